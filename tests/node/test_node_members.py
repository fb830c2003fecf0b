"""Node processes that join a running cluster, lead it, and leave it."""

import json
import shutil
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.node.node_rig import ENDS, NodeProcess, NodeRig
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import config
from zraft.client.client import Client
from zraft.errors import InvalidRequest
from zraft.raft.types import Endpoints
from zraft.wire.requests import Hello, JoinRequest, Outcome, TransferRequest

pytestmark = pytest.mark.processes
Make = Callable[..., NodeRig]


def newcomer(rig: NodeRig, id: str, *options: str) -> NodeProcess:
    """Start a node whose configuration lists the cluster and the node itself."""
    place = {end: f"ipc://{id}.{end}" for end in ENDS}
    document = {**rig.document, "nodes": [*rig.document["nodes"], {"id": id, **place}]}
    file = rig.place / f"{id}.yaml"
    file.write_text(json.dumps(document))
    rig.config = config.load(file, env={})
    return rig.start(id, "--config", str(file), *options)


def endpoints(place: Path, id: str) -> Endpoints:
    return Endpoints(*(f"ipc://{place}/{id}.{end}" for end in ENDS))


def until_voting(client: Client, *nodes: str) -> None:
    def voting() -> bool:
        known = client.members.list()
        return not known.changing and {each.node: each.role for each in known.members} == dict.fromkeys(nodes, "voter")

    eventually(f"{nodes} vote", voting)


def lead(rig: NodeRig, id: str) -> None:
    """Transfer leadership to a node."""

    def leads() -> bool:
        status = rig.status(id)
        assert status is not None
        if status["leader"] not in (id, None):
            rig.ask(status["leader"], TransferRequest(0, id))
        return status["role"] == "leader" and rig.settled() == id

    eventually(f"{id} leads", leads)


@pytest.fixture
def three(rig: Make) -> NodeRig:
    made = rig()
    made.up()
    return made


@pytest.fixture
def client(three: NodeRig) -> Client:
    made = Client(config.load(three.file, env={}), timeout_s=10)
    yield made
    made.close()


def test_joined_node_is_found_after_restart(three: NodeRig, client: Client) -> None:
    four = newcomer(three, "n4", "--join")
    four.printed("add this node with zraft member add n4")
    client.kv.put("before", b"1")
    client.members.add("n4", endpoints(three.place, "n4"))
    until_voting(client, "n1", "n2", "n3", "n4")
    four.printed("joined the cluster")
    for id, node in three.nodes.items():
        node.signal(signal.SIGKILL)
        node.ended()
        three.start(id, *(("--config", str(three.place / "n4.yaml")) if id == "n4" else ()))
    three.settled()
    lead(three, "n4")
    client.kv.put("after", b"2")
    nodes = {**dict.fromkeys(three.ids), "n4": None}
    for id in nodes:
        hello = three.ask(id, Hello(0))
        assert hello is not None
        assert hello.result["nodes"] == {node.id: node.client for node in three.config.nodes}
        status = three.status(id)
        assert status is not None
        assert set(status["members"]) == set(nodes)
    assert client.kv.get("before") == b"1"


@pytest.mark.thorough
def test_returning_node_accepts_unknown_leader(three: NodeRig, client: Client) -> None:
    leader = three.settled()
    away = next(id for id in three.ids if id != leader)
    newcomer(three, "n4", "--join").printed("not a member of a cluster yet")
    three.nodes[away].signal(signal.SIGKILL)
    three.nodes[away].ended()
    client.members.add("n4", endpoints(three.place, "n4"))
    until_voting(client, "n1", "n2", "n3", "n4")
    lead(three, "n4")
    client.kv.put("key", b"value")
    three.start(away)
    assert three.settled() == "n4"
    assert client.members.list().leader == "n4"


def test_removed_node_logs_it_and_starts_no_election(three: NodeRig, client: Client) -> None:
    gone = three.settled()
    client.members.remove(gone)
    three.nodes[gone].printed("removed from the cluster")
    left = [id for id in three.ids if id != gone]
    until_voting(client, *left)
    leader = client.members.list()
    for round in range(20):
        client.kv.put("key", str(round).encode())
    restarted = three.nodes[gone]
    restarted.signal(signal.SIGTERM)
    assert restarted.ended() == 0
    three.start(gone).printed("removed from the cluster")
    for round in range(20):
        client.kv.put("key", str(round).encode())
    now = client.members.list()
    assert (now.leader, now.term) == (leader.leader, leader.term)
    status = three.status(gone)
    assert status is not None
    # After a restart it does not know that its removal is committed, so it may ask for pre-votes (thesis §4.2.2).
    assert status["role"] in ("learner", "pre_candidate")
    assert status["term"] <= leader.term
    client.members.add(gone, endpoints(three.place, gone))
    until_voting(client, *left, gone)


def test_node_is_replaced_in_one_change(three: NodeRig, client: Client) -> None:
    newcomer(three, "n4", "--join").printed("not a member of a cluster yet")
    client.members.add("n4", endpoints(three.place, "n4"), replaces="n2")
    until_voting(client, "n1", "n3", "n4")
    three.nodes["n2"].printed("removed from the cluster")


def test_priority_decides_who_leads(rig: Make) -> None:
    made = rig()
    made.start("n1", ZRAFT_PRIORITY="0")
    made.start("n2")
    made.start("n3", ZRAFT_PRIORITY="5")
    eventually("n3 leads", lambda: made.settled() == "n3", within_s=10)
    made.nodes["n3"].signal(signal.SIGTERM)
    assert made.nodes["n3"].ended() == 0
    assert made.settled() == "n2"


def test_first_node_of_a_grown_cluster_founds_no_second_one(rig: Make) -> None:
    one = rig(nodes=1)
    one.up()
    without_join = one.file.read_text()
    second = endpoints(one.place, "n2")
    with Client(one.config, timeout_s=PATIENCE_S) as client:
        with pytest.raises(InvalidRequest, match="join: true"):
            client.members.add("n2", second)
        reply = one.ask("n1", JoinRequest(0, ("n2",), second), within_s=PATIENCE_S)
        assert reply is not None and reply.outcome == Outcome.INVALID and "join: true" in reply.message
        one.document["nodes"][0]["join"] = True
        one.write()
        newcomer(one, "n2", "--join")
        client.members.add("n2", second)
        until_voting(client, "n1", "n2")
        one.file.write_text(without_join)  # As in a cluster that has grown with an earlier release.
        client.members.add("n3", endpoints(one.place, "n3"))
        one.write()
    for node in one.nodes.values():
        node.signal(signal.SIGKILL)
        node.ended()
    shutil.rmtree(one.place / "data" / "n1")
    one.start("n1").printed("not a member of a cluster yet")


def test_only_voter_with_join_and_its_data_leads(rig: Make) -> None:
    one = rig(nodes=1)
    one.up()
    one.nodes["n1"].signal(signal.SIGTERM)
    one.nodes["n1"].ended()
    one.document["nodes"][0]["join"] = True
    one.write()
    assert one.up() == "n1"
