"""`client.members`, and nodes that joined after a client was created."""

import threading
import time
from collections.abc import Callable
from contextlib import closing
from typing import Any

import msgspec
import pytest

from tests.client.fake_cluster import SERVE, SWALLOW, FakeCluster, FakeNode
from tests.support.awaiting import ANSWER_S, PATIENCE_S
from zraft.client.client import Client
from zraft.client.transport import event_loop as wire
from zraft.client.transport import leader_request
from zraft.client.transport.topology import Topology
from zraft.config import Node
from zraft.errors import InvalidRequest, OutcomeUnknown, Unavailable
from zraft.raft.types import Endpoints
from zraft.wire import requests
from zraft.wire.requests import Joining, Member, Members, MembershipChange, MembersRequest, Outcome, Reply

pytestmark = pytest.mark.medium

Connect = Callable[..., Client]
AT = Endpoints("tcp://127.0.0.1:1", "tcp://127.0.0.1:2", "tcp://127.0.0.1:3")
KNOWN = Members("n1", 1, 7, False, (Member("n1", "voter", True, None, None, 7, True, False, AT),))
DONE = Reply(0, Outcome.DONE, msgspec.to_builtins(KNOWN))
BUSY = Reply(0, Outcome.REFUSED, message="busy")


class Script:
    """The leader's answers to requests about the membership, in order. The last one is repeated."""

    def __init__(self, cluster: FakeCluster, *answers: Reply | str) -> None:
        self.answers = list(answers)
        self.asked: list[Any] = []
        cluster.behaviour = self

    def __call__(self, name: str, request: Any, batch: requests.Batch | None) -> str | Reply:
        if not isinstance(request, MembersRequest | MembershipChange):
            return SERVE
        self.asked.append(msgspec.structs.replace(request, id=0))
        return self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]


@pytest.fixture
def client(cluster: FakeCluster, brisk: None, connect: Connect) -> Client:
    cluster.start()
    return connect()


def test_members_methods_send_their_request(cluster: FakeCluster, client: Client) -> None:
    script = Script(cluster, DONE)
    members = client.members
    calls = {
        MembersRequest(0): members.list(),
        MembershipChange(0, (Joining("n4", AT),)): members.add("n4", AT),
        MembershipChange(0, (Joining("n4", AT, "n1"),), True): members.add("n4", AT, manual=True, replaces="n1"),
        MembershipChange(0, promote=("n4", "n5")): members.promote("n4", "n5"),
        MembershipChange(0, renew=("n2",)): members.renew("n2"),
        MembershipChange(0, remove=("n1",)): members.remove("n1"),
    }
    assert all(known == KNOWN for known in calls.values())
    assert script.asked == list(calls)


def test_members_finds_the_leader(cluster: FakeCluster, client: Client) -> None:
    for name in cluster.nodes:
        cluster.leader = name
        Script(cluster, DONE)
        assert client.members.list() == KNOWN


@pytest.mark.parametrize(
    "first",
    [
        Reply(0, Outcome.REFUSED, None, None, "another change of membership is under way"),
        Reply(0, Outcome.UNKNOWN, None, None, "leadership moved while it was in flight"),
        SWALLOW,
    ],
)
def test_members_repeats_unanswered_changes(cluster: FakeCluster, client: Client, first: Reply | str) -> None:
    script = Script(cluster, first, DONE)
    assert client.members.remove("n3") == KNOWN
    assert script.asked == [MembershipChange(0, remove=("n3",))] * 2


def test_invalid_change_raises_the_leaders_message(cluster: FakeCluster, client: Client) -> None:
    script = Script(cluster, Reply(0, Outcome.INVALID, None, None, "of the 2 voters that it would leave"))
    with pytest.raises(InvalidRequest, match="of the 2 voters that it would leave"):
        client.members.remove("n3")
    assert len(script.asked) == 1


def test_unanswered_change_is_unknown_and_read_unavailable(cluster: FakeCluster, brisk: None, connect: Connect) -> None:
    cluster.start()
    client = connect(timeout_s=ANSWER_S)
    Script(cluster, SWALLOW)
    with pytest.raises(OutcomeUnknown, match=r"n1[^;]*: silent.*zraft member list"):
        client.members.remove("n3")
    with pytest.raises(Unavailable, match="n1[^;]*: silent"):  # The time may end while it asks another node.
        client.members.list()


def test_change_without_any_node_is_unavailable(cluster: FakeCluster, connect: Connect) -> None:
    with pytest.raises(Unavailable, match="n1 n2 n3: not connected"):
        connect(timeout_s=0.2).members.remove("n3")


def test_timeout_error_lists_the_refusals(cluster: FakeCluster, brisk: None, connect: Connect) -> None:
    cluster.start()
    Script(cluster, Reply(0, Outcome.REFUSED, None, None, "another change is under way"))
    with pytest.raises(Unavailable, match="n1: another change is under way"):
        connect(timeout_s=ANSWER_S).members.remove("n3")


@pytest.mark.parametrize(("last", "error"), [(BUSY, Unavailable), (SWALLOW, OutcomeUnknown)], ids=["refused", "lost"])
def test_retry_in_flight_at_the_deadline_is_awaited(cluster, monkeypatch, last, error) -> None:
    """The client's clock stands still, and leaps to the deadline when the node gets the retry."""
    cluster.start()
    asked = []

    def clock() -> float:
        if len(asked) < 2:
            return 0.0
        seen_deadline.set()
        return 0.2 + (time.monotonic() - asked[1] if last is SWALLOW else 0)

    def behaviour(name, request, batch):
        asked.append(time.monotonic())
        if len(asked) == 1:
            return BUSY
        assert seen_deadline.wait(PATIENCE_S)
        return last

    seen_deadline, cluster.behaviour = threading.Event(), behaviour
    monkeypatch.setattr(leader_request, "monotonic", clock)
    monkeypatch.setattr(leader_request, "PAUSE_S", 0.0)
    topology = msgspec.structs.replace(Topology.of(cluster.config), endpoints={"n1": cluster.config.node("n1").client})
    with closing(leader_request.LeaderClient(topology, 0.1)) as leader, pytest.raises(error):
        leader.ask(lambda id: requests.HooksPause(id, True), 0.2, changes=True)
    assert len(asked) == 2, "nothing is sent after the deadline"


def test_retry_in_flight_at_the_deadline_does_not_hide_why_the_outcome_is_unknown(cluster, monkeypatch) -> None:
    """The clock is that of the test above. It stands still, so a wait beyond the answer would never end."""
    cluster.start()
    asked = []
    seen_deadline = threading.Event()

    def clock() -> float:
        if len(asked) < 2:
            return 0.0
        seen_deadline.set()
        return 0.2

    def behaviour(name, request, batch):
        asked.append(request)
        assert len(asked) == 1 or seen_deadline.wait(PATIENCE_S)
        return Reply(0, Outcome.UNKNOWN, None, None, "it has lost its quorum")

    cluster.behaviour = behaviour
    monkeypatch.setattr(leader_request, "monotonic", clock)
    monkeypatch.setattr(leader_request, "PAUSE_S", 0.0)
    topology = msgspec.structs.replace(Topology.of(cluster.config), endpoints={"n1": cluster.config.node("n1").client})
    with closing(leader_request.LeaderClient(topology, 0.1)) as leader, pytest.raises(OutcomeUnknown, match="quorum"):
        leader.ask(lambda id: requests.HooksPause(id, True), 0.2, changes=True)


@pytest.mark.parametrize("bad", ["127.0.0.1:1", "tcp://*:1", ""])
def test_invalid_endpoint_is_not_sent(cluster: FakeCluster, client: Client, bad: str) -> None:
    with pytest.raises(InvalidRequest, match="an endpoint must"):
        client.members.add("n4", Endpoints(AT.peer, bad, AT.events))
    assert not cluster.of(MembershipChange)


def test_answer_of_another_version_is_reported(cluster: FakeCluster, client: Client) -> None:
    Script(cluster, Reply(0, Outcome.DONE, {"strange": 1}))
    with pytest.raises(Unavailable, match="the same version"):
        client.members.list()


# -- nodes that joined later -------------------------------------------------------------------------------------------


@pytest.fixture
def grown(cluster: FakeCluster) -> FakeCluster:
    """Add n4 to the running nodes. `old` returns the configuration without it."""
    known = cluster.config
    new = Node("n4", *(f"ipc://{cluster.directory}/n4.{role}" for role in "pce"))
    cluster.config = msgspec.structs.replace(known, nodes=(*known.nodes, new))
    cluster.nodes["n4"] = FakeNode(cluster, "n4")
    cluster.start()
    cluster.leader = "n4"
    return cluster


def old(cluster: FakeCluster) -> Any:
    return msgspec.structs.replace(cluster.config, nodes=cluster.config.nodes[:3])


def test_client_finds_a_leader_that_joined_later(grown: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wire, "LEARN_EVERY_S", 1_000)  # Only the leader's name may trigger the question.
    client = Client(old(grown))
    assert client.kv.put("key", b"value") == 1
    assert client.kv.get("key") == b"value"
    assert set(client.topology().endpoints) == {"n1", "n2", "n3", "n4"}
    asked = grown.of(requests.Hello)
    assert 1 <= len(asked) <= 3, "one question to each node that named it"
    client.close()


@pytest.mark.usefixtures("brisk")
def test_client_finds_a_leader_that_has_moved(grown: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wire, "LEARN_EVERY_S", 1_000)
    nodes = (
        *grown.config.nodes[:3],
        msgspec.structs.replace(grown.config.nodes[3], client=f"ipc://{grown.directory}/old"),
    )
    with Client(msgspec.structs.replace(grown.config, nodes=nodes)) as client:
        assert client.kv.put("key", b"value") == 1
        assert client.topology().endpoints["n4"] == grown.config.nodes[3].client
        grown.stop("n4")
        grown.leader = "n1"
        assert client.kv.put("key", b"again") == 2


def test_members_asks_a_leader_that_joined_later(grown: FakeCluster) -> None:
    Script(grown, DONE)
    client = Client(old(grown))
    assert client.members.list() == KNOWN
    client.close()


def test_members_reads_no_connection_that_an_answer_of_the_same_poll_has_replaced(grown, monkeypatch):
    """n1 tells that n2 has moved, while an answer from the old address of n2 waits too."""
    Script(grown, DONE)
    at = {node.id: node.client for node in grown.config.nodes}
    topology = msgspec.structs.replace(Topology.of(grown.config), endpoints={"n1": at["n1"], "n2": at["n3"]})
    readable = leader_request.readable

    def together(sockets, timeout_s):
        if len(sockets) > 2:  # The client has learned of all nodes.
            return readable(sockets, timeout_s)
        awaited = sockets if client._hello_ids else sockets[:1]
        return awaited if all(readable([socket], 0.01) for socket in awaited) else []

    monkeypatch.setattr(leader_request, "readable", together)
    monkeypatch.setattr(leader_request, "read_moved", lambda _, known: {"n2"} if known["n2"] != at["n2"] else set())
    with closing(leader_request.LeaderClient(topology, PATIENCE_S)) as client:
        reply = client.ask(MembersRequest, time.monotonic() + PATIENCE_S, changes=False)
    assert leader_request.read_result(reply, Members) == KNOWN


def test_client_learns_new_nodes_before_the_old_ones_leave(grown: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    grown.leader = "n1"
    client = Client(old(grown), timeout_s=PATIENCE_S)
    client.kv.put("key", b"1")
    assert set(client.topology().endpoints) == {"n1", "n2", "n3"}
    monkeypatch.setattr(wire, "LEARN_EVERY_S", 0.0)
    client._caller.connection._loop._learn_at = 0.0
    client.kv.put("key", b"2")
    client.kv.put("key", b"3")
    assert set(client.topology().endpoints) == {"n1", "n2", "n3", "n4"}
    grown.stop("n1", "n2", "n3")
    grown.leader = "n4"
    assert client.kv.get("key") == b"3"
    client.close()


def test_members_remembers_the_endpoints_of_members(grown: FakeCluster) -> None:
    n4 = grown.config.node("n4")
    members = (Member("n4", "voter", True, None, None, 7, True, False, Endpoints(n4.peer, n4.client, n4.events)),)
    Script(grown, Reply(0, Outcome.DONE, msgspec.to_builtins(Members("n4", 1, 7, False, members))))
    client = Client(old(grown), timeout_s=PATIENCE_S)
    assert client.members.list().leader == "n4"
    grown.stop("n1", "n2", "n3")
    assert client.members.list().leader == "n4"
    client.close()


def test_client_finds_the_leader_after_a_lost_connection(grown: FakeCluster) -> None:
    """The connection breaks before the node has reported the leader's endpoint. Another node reports it."""
    client = Client(old(grown), timeout_s=PATIENCE_S)
    grown.nodes["n1"].hold = True
    write = client.kv.submit_put("key", b"value")
    grown.wait_for(lambda: grown.nodes["n1"].kept or grown.store.revision)
    grown.stop("n1")
    assert client.wait(write) == 1
    client.close()
