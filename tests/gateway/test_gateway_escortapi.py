"""Nodes, positions, elections, leaders and logs over HTTP, with and without a leader."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from zraft import config
from zraft.config import Config
from zraft.errors import InvalidRequest, NotFound
from zraft.gateway.rest.escort import find_node

pytestmark = pytest.mark.processes
NODES = ["n1", "n2", "n3"]


def data(gateway: Gateway, path: str) -> Any:
    """Return the data of a successful answer."""
    answer = gateway.get(path)
    assert answer.code == 200, answer
    assert (answer.json.keys(), answer.json["status"]) == ({"status", "data", "message"}, "OK")
    return answer.json["data"]


def test_status_lists_operations(gateway: Gateway) -> None:
    message = gateway.get("/status").json["message"]
    assert (message["internal_ip"], message["port"]) == (gateway.host, gateway.port)
    endpoints = {each["locator"]: each for each in message["endpoints"]}
    assert {"/status", "/nodes?ip=<ip>", "/nodes/move?x=<x>&y=<y>", "/nodes/position"} <= endpoints.keys()
    assert endpoints["/status"]["method"] == "GET"
    assert all(each["description"] for each in endpoints.values())
    assert data(gateway, "/status")["leader"] == gateway.clusters.leader()


def test_nodes_are_listed_with_their_roles(gateway: Gateway) -> None:
    rows = data(gateway, "/nodes")
    assert [row["_name"] for row in rows] == NODES
    assert [row["_name"] for row in rows if row["state"] == "leader"] == [gateway.clusters.leader()]


def test_one_node_is_shown_by_name(gateway: Gateway) -> None:
    found = data(gateway, "/nodes?ip=n2")
    assert (found["name"], found["node"]["_name"]) == ("n2", "n2")
    assert found["age"]["uptime"].startswith("up ")
    assert found["node"]["commit_index"] > 0
    refused = gateway.get("/nodes?ip=10.1.2.3")
    assert (refused.code, refused.json["status"], refused.json["data"]) == (404, "404", None)


def test_full_list_has_positions(gateway: Gateway) -> None:
    rows = eventually("all have places", lambda: [row["message"] for row in data(gateway, "/nodes/full")])
    places = {row["node"]: row["position"] for row in data(gateway, "/nodes/position")}
    assert {row["name"]: row["node"]["_position"] for row in rows} == places


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_move_moves_all_nodes(gateway: Gateway, method: str) -> None:
    def places() -> dict[str, Any]:
        return {row["node"]: row["position"] for row in data(gateway, "/nodes/position")}

    eventually("all have places", lambda: None not in places().values())
    before = places()
    answer = gateway.ask(method, "/nodes/move?x=3&y=-1.5")
    assert answer.code == 200
    assert answer.json["message"] == f"Nodes moved successfully. Controlled by leader {gateway.clusters.leader()}"
    assert places() == {node: [x + 3, y - 1.5] for node, (x, y) in before.items()}


@pytest.mark.parametrize(
    ("site", "code"), [("same-origin", 200), ("none", 200), ("same-site", 403), ("cross-site", 403)]
)
def test_page_of_another_site_cannot_move(gateway: Gateway, site: str, code: int) -> None:
    answer = gateway.get("/nodes/move?x=0&y=0", Sec_Fetch_Site=site)
    assert answer.code == code


@pytest.mark.parametrize(
    ("headers", "code"),
    [
        ({"Referer": "http://other.example/"}, 403),
        ({"User_Agent": "Mozilla/5.0", "Accept_Language": "en"}, 403),
        ({"User_Agent": "Mozilla/5.0", "Accept_Language": "en", "Sec_Fetch_Site": "none"}, 200),
        ({"User_Agent": "Mozilla/5.0 PowerShell/7.4.0"}, 200),
        ({"User_Agent": "node", "Accept_Language": "*"}, 200),
    ],
)
def test_browser_that_names_no_site_cannot_move(gateway: Gateway, headers: dict[str, str], code: int) -> None:
    assert gateway.get("/nodes/move?x=0&y=0", **headers).code == code


@pytest.mark.parametrize("path", ["/nodes/move?x=far", "/nodes/move?x=nan", "/elections?term=-1", "/logs?last=0"])
def test_invalid_parameter_is_refused_in_envelope(gateway: Gateway, path: str) -> None:
    answer = gateway.get(path)
    assert (answer.code, answer.json["status"], answer.json["data"]) == (422, "422", None)
    assert path.partition("?")[2].partition("=")[0] in answer.json["message"]


def test_move_needs_a_distance(gateway: Gateway) -> None:
    answer = gateway.post("/nodes/move", {"x": 1, "y": 2})
    assert answer.code == 400 and "/nodes/move?x=1&y=2" in answer.json["message"]


def test_elections_and_leaders_are_listed_by_term(gateway: Gateway) -> None:
    leader = gateway.clusters.leader()
    leaders = data(gateway, "/leaders")
    term = max(leaders, key=int)
    assert leaders[term]["_name"] == leader
    assert data(gateway, f"/leaders?term={term}") == leaders[term]
    election = data(gateway, f"/elections?term={term}")
    assert election == data(gateway, "/elections")[term]
    won = next(each for each in election["candidates"] if each["outcome"] == "won")
    assert (won["node"], election["leader"]) == (leader, leader)
    assert leader in won["votes_for"]
    assert won["expected"] == NODES
    assert won["by_timeout"] is (won["cause"] == "timeout")


@pytest.mark.parametrize("path", ["/elections", "/leaders"])
def test_unknown_term_is_not_found(gateway: Gateway, path: str) -> None:
    answer = gateway.get(f"{path}?term=999999")
    assert (answer.code, answer.json["data"]) == (404, None)
    assert answer.json["message"].endswith("for term (Term 999999)")


def test_logs_show_all_nodes_or_one(gateway: Gateway) -> None:
    rows = data(gateway, "/logs?last=5")
    assert [row["message"]["name"] for row in rows] == NODES
    assert all(0 < len(row["message"]["logs"]) <= 5 for row in rows)
    one = data(gateway, "/logs?ip=n3&last=2")
    newest, before = one["logs"]
    assert (one["name"], newest["index"] - before["index"]) == ("n3", 1)


# -- addresses ---------------------------------------------------------------------------------------------------------


def tcp_config(*hosts: str) -> Config:
    nodes = [
        config.Node(f"n{number}", *(f"tcp://{host}:{port}" for port in (7101, 7102, 7103)))
        for number, host in enumerate(hosts, 1)
    ]
    return Config(nodes=tuple(nodes))


@pytest.mark.parametrize("text", ["n2", "10.0.0.2", "10.0.0.2:7102", " 10.0.0.2:7101 "])
def test_node_is_found_by_name_or_address(text: str) -> None:
    assert find_node(tcp_config("10.0.0.1", "10.0.0.2"), text) == "n2"


def test_unclear_address_is_refused() -> None:
    with pytest.raises(NotFound):
        find_node(tcp_config("10.0.0.1"), "10.0.0.11")
    with pytest.raises(InvalidRequest, match="n1, n2 have this address"):
        find_node(tcp_config("10.0.0.1", "10.0.0.1"), "10.0.0.1")


# -- without a leader --------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def alone() -> Iterator[Gateway]:
    """Yield a gateway of a cluster in which only one of three nodes runs."""
    with temporary_cluster("za") as made:
        made.control_line("up", "--nodes", "3", "--detach")
        made.remember()
        made.leader()
        gateway = Gateway(made)
        assert gateway.post("/register_topic/", {"name": "orders"}).code == 200
        eventually("all have places", lambda: None not in places_of(gateway))
        stop_all_but_one(made)
        eventually("there is no leader", lambda: data(gateway, "/status")["leader"] is None)
        yield gateway
        assert gateway.end() == 0


def places_of(gateway: Gateway) -> list[Any]:
    return [row["position"] for row in data(gateway, "/nodes/position")]


def stop_all_but_one(clusters: Cluster) -> None:
    for node in NODES[1:]:
        clusters.control_line("stop", node)


def timed(gateway: Gateway, method: str, path: str, body: Any = None) -> tuple[int, Any]:
    """Send a request that must be answered within the time limit of 5 s, and a second for the way."""
    begin = time.monotonic()
    answer = gateway.ask(method, path, body)
    assert time.monotonic() - begin < 7
    return answer.code, answer.json


def test_known_data_is_shown_without_a_leader(alone: Gateway) -> None:
    """The message says that it is not confirmed, or which nodes do not answer."""
    code, answer = timed(alone, "GET", "/nodes")
    assert (code, answer["message"]) == (200, "no answer from n2, n3")
    assert [row["term"] is None for row in answer["data"]] == [False, True, True]
    for path in ("/elections", "/leaders", "/nodes/position", "/nodes/full"):
        code, answer = timed(alone, "GET", path)
        assert code == 200, path
        assert answer["data"], path
        assert "not confirmed" in answer["message"], path
    code, answer = timed(alone, "GET", "/logs")
    assert [row["status"] for row in answer["data"]] == ["OK", "503", "503"]


def test_request_without_a_leader_gets_reason(alone: Gateway) -> None:
    """All are sent at once, because each may take the whole time limit."""
    requests = [
        ("GET", "/api/v1/raft/"),
        ("POST", "/nodes/move?x=1"),
        ("GET", "/logs?ip=n3"),
        ("GET", "/get_topic/orders"),
        ("POST", "/register_topic/", {"name": "more"}),
        ("POST", "/metadata_fetch/"),
    ]
    with ThreadPoolExecutor(len(requests)) as threads:
        answers = list(threads.map(lambda request: timed(alone, *request), requests))
    for request, (code, answer) in zip(requests, answers, strict=True):
        assert code == 503, request
        assert answer.get("message") or answer["error"]["message"], request
