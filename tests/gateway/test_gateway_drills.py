"""The buttons of the page: they harm nodes as ``zraft cluster`` does."""

from collections.abc import Iterator

import pytest

from tests.gateway.gateway_rig import Gateway
from tests.gateway.stream import Stream, leader_of
from tests.support.cluster_rig import temporary_cluster

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def harmed() -> Iterator[Gateway]:
    """Yield the gateway of a cluster that tests may harm; each test leaves it whole."""
    with temporary_cluster("zh") as clusters:
        clusters.control_line("up", "--nodes", "3", "--detach")
        clusters.remember()
        gateway = Gateway(clusters)
        yield gateway
        assert gateway.end() == 0
        clusters.remember()
        clusters.stop_and_check(3)


def state_of(name: str, scene: dict) -> str:
    return next(node["state"] for node in scene["nodes"] if node["name"] == name)


def test_killed_leader_is_followed_by_another(harmed: Gateway) -> None:
    with Stream(harmed) as stream:
        stream.until("the buttons", lambda scene: scene["faults"] == ["n1", "n2", "n3"] and leader_of(scene))
        before = leader_of(stream.scene)
        answer = harmed.post("/faults/kill", {"node": "leader"})
        assert answer.code == 200 and answer.text.startswith(f"{before} ") and "\n" not in answer.text
        after = stream.until(
            "another leader", lambda scene: leader_of(scene) not in (None, before) and leader_of(scene)
        )
        stream.until("its election", lambda scene: scene["elections"][-1]["leader"] == after)
        stream.until("the reason", lambda scene: "was killed" in scene["elections"][-1]["why"])
        stream.until("its votes", lambda _: {"asks", "yes"} <= {move["what"] for move in stream.moves})
        stream.until("all are well", lambda scene: scene["verdict"]["level"] == "OK")


def test_paused_node_stays_and_goes_on(harmed: Gateway) -> None:
    with Stream(harmed) as stream:
        stream.until("a leader", leader_of)
        node = next(each["name"] for each in stream.scene["nodes"] if each["state"] == "follower")
        assert harmed.post("/faults/pause", {"node": node}).code == 200
        stream.until("it is paused", lambda scene: state_of(node, scene) == "paused")
        assert harmed.post("/faults/resume", {"node": node}).code == 200
        stream.until("it goes on", lambda scene: state_of(node, scene) == "follower")


def test_cut_network_is_shown_and_healed(harmed: Gateway) -> None:
    with Stream(harmed) as stream:
        leader = stream.until("a leader", leader_of)
        assert harmed.post("/faults/partition", {"groups": [[leader]]}).text.startswith("partitioned: ")
        stream.until("the cut", lambda scene: [leader] in scene["groups"] and state_of(leader, scene) == "ISOLATED")
        stream.until("the verdict", lambda scene: f"{leader} is partitioned" in scene["verdict"]["advice"])
        assert harmed.post("/faults/heal", {}).text == "all links restored"
        stream.until("all is well", lambda scene: not scene["groups"] and scene["verdict"]["level"] == "OK")


@pytest.mark.parametrize(
    ("path", "body", "code"),
    [
        ("kill", {"node": "n9"}, 400),
        ("kill", {}, 422),
        ("kill", {"node": "n1", "and": "more"}, 422),
        ("kill", "node=n1", 422),
        ("partition", {"groups": []}, 422),
        ("partition", {"groups": [["n1", "n9"]]}, 400),
        ("partition", {"groups": [["n1", "n2", "n3"]]}, 400),
        ("explode", {"node": "n1"}, 422),
    ],
)
def test_wrong_request_changes_nothing(harmed: Gateway, path: str, body: object, code: int) -> None:
    answer = harmed.post(f"/faults/{path}", body)
    assert answer.code == code and "Traceback" not in answer.text


def test_page_of_another_site_may_not_harm(harmed: Gateway) -> None:
    body = {"node": "n1"}
    assert harmed.post("/faults/resume", body, Origin="http://elsewhere.example").code == 403
    assert harmed.post("/faults/resume", body, Origin="null").code == 403
    assert harmed.post("/faults/resume", body, Origin=harmed.url).code == 200


def test_faults_can_be_disabled(harmed: Gateway) -> None:
    """A gateway that is told so has no buttons, and refuses what they ask for."""
    gateway = Gateway(harmed.clusters, ZRAFT_CLUSTER_FAULTS="disabled")
    with Stream(gateway) as stream:
        assert stream.until("a scene", lambda scene: "faults" in scene and leader_of(scene))
        assert stream.scene["faults"] == []
    answer = gateway.post("/faults/kill", {"node": "n1"})
    assert answer.code == 400 and "cluster.faults" in answer.text
    assert gateway.end() == 0
