"""Nodes of another cluster at the endpoints of a client, a cluster that begins anew, and what the client logs."""

import logging
import time
from collections.abc import Callable

import pytest

from tests.client.fake_cluster import SWALLOW, FakeCluster, Masked
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import Client
from zraft.errors import ClusterReplaced, OutcomeUnknown, Unavailable
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.state import Machines
from zraft.wire import link, names, requests
from zraft.wire.codec import Codec

Connect = Callable[..., Client]
CALLS = {
    "put": lambda client: client.kv.put("a", b"1"),
    "get": lambda client: client.kv.get("a"),
    "members": lambda client: client.members.list(),
    "pause": lambda client: client.pause_hooks(),
    "status": lambda client: client.status(),
    "events": lambda client: client.history.events(),
}


def belong_to(cluster: FakeCluster, cluster_id: int, *nodes: str) -> None:
    """Have nodes answer in the name of a cluster. All but the leader refuse."""
    for name in nodes:
        cluster.nodes[name].codec = Masked(Codec(cluster.config.cluster_id, name, 1), Codec(cluster_id, name, 1))


@pytest.mark.medium
@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("running", [("n1", "n2", "n3"), ("n2",)], ids=["all", "one"])
def test_call_fails_with_the_cause_before_its_timeout(cluster, connect, monkeypatch, call, running) -> None:
    monkeypatch.setattr(link, "ABSENT_S", 0.2)
    cluster.leader = None
    belong_to(cluster, 7, *running)
    cluster.start(*running)
    began = time.monotonic()
    with pytest.raises(ClusterReplaced, match=r"n2\.c.* belong to another cluster now: .* open a new client"):
        CALLS[call](connect(timeout_s=20))
    assert time.monotonic() - began < 10


@pytest.mark.parametrize("call", ["put", "members", "status"])
@pytest.mark.long
def test_node_without_a_leader_speaks_against_a_replacement(cluster, connect, monkeypatch, call) -> None:
    monkeypatch.setattr(link, "ABSENT_S", 0.1)
    cluster.leader = None
    belong_to(cluster, 7, "n1")
    cluster.start("n1", "n2")
    client = connect(timeout_s=0.4)
    eventually("n2 answers", lambda: client.kv.submit_get("a").exception() and cluster.seen[-1].node == "n2")
    if call == "status":
        assert [node for node, status in client.status().items() if status] == ["n2"]
        return
    with pytest.raises(Unavailable, match="n1[^;]*belongs to another cluster") as raised:
        CALLS[call](client)
    assert raised.type is Unavailable


def test_nodes_that_are_down_for_a_moment_are_waited_for(cluster, connect, monkeypatch) -> None:
    monkeypatch.setattr(link, "ABSENT_S", 60.0)
    cluster.leader = "n2"
    belong_to(cluster, 7, "n1")
    cluster.start("n1")
    put = connect().kv.submit_put("a", b"1")
    cluster.wait_for(lambda: len(cluster.seen) > 3)
    cluster.start("n2")
    assert put.result() == 1


def test_client_goes_on_when_its_cluster_is_back(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect(timeout_s=PATIENCE_S)
    client.kv.put("a", b"1")
    cluster.leader = None
    belong_to(cluster, 7, *cluster.nodes)
    for put in [client.kv.submit_put("a", b"refused") for _ in range(2_000)]:
        assert isinstance(put.exception(), ClusterReplaced)
    cluster.stop("n3")
    cluster.leader = "n3"
    belong_to(cluster, cluster.config.cluster_id, "n3")
    cluster.start("n3")
    eventually("n3 is reached", lambda: not client.kv.submit_get("a").exception())
    assert client.kv.put("a", b"2") == 2


def test_no_refusal_is_lost_while_connections_are_made_again(cluster, connect, monkeypatch) -> None:
    monkeypatch.setattr(names, "MISTAKEN_S", 0.005)
    cluster.start("n1")
    client = connect(node="n1")
    client.kv.put("a", b"1")
    cluster.leader = None
    belong_to(cluster, 7, "n1")
    for _ in range(100):
        calls = [client.kv.submit_get("a"), client.kv.submit_put("a", b"2")]
        assert [type(call.exception()) for call in calls] == [ClusterReplaced] * 2


def test_write_that_the_old_cluster_has_got_stays_unknown(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect(timeout_s=2 * PATIENCE_S)
    client.kv.put("a", b"1")
    cluster.behaviour = lambda *_: SWALLOW
    put = client.kv.submit_put("a", b"2")
    cluster.wait_for(lambda: cluster.of(requests.Commands)[1:])
    cluster.stop()
    cluster.leader = None
    belong_to(cluster, 7, *cluster.nodes)
    cluster.start()
    with pytest.raises(OutcomeUnknown, match="restored or replaced"):
        put.result(PATIENCE_S)


@pytest.mark.parametrize("old_writes", [1, 2, 5])
def test_clients_that_get_the_same_session_number_lose_nothing(cluster, connect, old_writes) -> None:
    cluster.start()
    old, new = connect(), connect()
    for _ in range(old_writes):
        old.kv.put("before", b"")
    cluster.machines = Machines({"kv": KeyValueStore()})
    revisions = [client.kv.put(f"k{n}", b"") for n, client in enumerate([new, new, old, new, old, old, new])]
    assert revisions == [1, 2, 3, 4, 5, 6, 7]
    assert len(new.kv.list()) == 7


# -- logging -----------------------------------------------------------------------------------------------------------


def lines(caplog: pytest.LogCaptureFixture) -> list[tuple[str, str]]:
    found = [(each.levelname, each.getMessage()) for each in caplog.records if each.name == "zraft.client"]
    caplog.clear()
    return [(level, text.replace(" of zraft ()", "")) for level, text in found]


def test_each_change_is_logged_once(cluster: FakeCluster, connect: Connect, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "zraft.client")
    cluster.start()
    client = connect(endpoints=[cluster.nodes["n1"].endpoint])
    client.kv.put("a", b"1")
    assert [line for line in lines(caplog) if "refused" not in line[1]] == [("INFO", "n1 leads")]
    client.kv.put("a", b"1")
    assert lines(caplog) == []
    cluster.leader, seen = None, len(cluster.seen)
    cluster.stop("n1")
    put = client.kv.submit_put("a", b"2")
    cluster.wait_for(lambda: len(cluster.seen) > seen + 6)
    cluster.leader = "n2"
    put.result()
    logged = [(level, text.partition(" (the")[0].partition(";")[0]) for level, text in lines(caplog)]
    for line in (
        "n2 has refused a request (does not lead)",
        "n3 has refused a request (does not lead)",
        "n2 leads, after n1",
    ):
        assert logged.count(("INFO", line)) == 1, logged
    # The put may be sent before the client knows that the connection has broken, which is a change of its own.
    of_n1 = [line for line in logged if line[1].startswith("n1 ")]
    assert {level for level, _ in of_n1} == {"WARNING"} and len({*of_n1}) == len(of_n1), logged


@pytest.mark.medium
@pytest.mark.usefixtures("brisk")
def test_silence_and_an_expired_session_are_logged(cluster, connect, caplog) -> None:
    caplog.set_level(logging.INFO, "zraft.client")
    cluster.start()
    client = connect()
    client.kv.put("a", b"1")
    cluster.machines.sessions.end(1)
    client.kv.put("a", b"2")
    assert ("INFO", "session 1 has expired; opening another one") in lines(caplog)
    cluster.behaviour, seen = (lambda *_: SWALLOW), len(cluster.seen)
    get = client.kv.submit_get("a")
    cluster.wait_for(lambda: sum(each.node == "n1" for each in cluster.seen[seen:]) > 2)
    cluster.serve()
    get.result()
    assert [line for line in lines(caplog) if line[1].startswith("n1")] == [
        ("WARNING", "n1 is silent; trying again"),
        ("INFO", "n1 serves requests again"),
    ]
