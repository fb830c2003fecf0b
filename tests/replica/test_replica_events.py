"""Events of a node: elections, memberships, transfers, lost data and heartbeats."""

from typing import Any

import pytest

from tests.client.publishing_node import publish_raw
from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.machines.kv.commands import Put, encode
from zraft.raft.messages import RequestVote
from zraft.raft.types import Role
from zraft.wire import events
from zraft.wire.event_types import HookEvent
from zraft.wire.events import Event, Publisher
from zraft.wire.requests import Batch, Commands, TransferRequest


def told(node: VirtualNode, kind: str) -> list[dict[str, Any]]:
    return [event.data for event in node.events if event.kind == kind]


def test_won_election_is_published_with_votes(cluster: VirtualCluster, leader: VirtualNode) -> None:
    (won,) = told(leader, "candidacy")
    assert won.pop("duration_ms") > 0
    others = [id for id in cluster.ids if id != leader.id]
    assert [*won.pop("votes_for")] in [sorted([leader.id, other]) for other in others]
    expected = tuple(cluster.ids)
    assert won == {"outcome": "won", "term": 1, "votes_against": (), "expected": expected, "cause": "timeout"}
    assert [told(cluster[id], "candidacy") for id in others] == [[], []]


def test_lost_election_is_published_and_logged(cluster: VirtualCluster, leader: VirtualNode) -> None:
    candidate, other = (node for node in cluster.nodes.values() if node is not leader)
    leader.kill()

    def drop_the_votes() -> bool:
        asked = [effect for effect in candidate.effects if effect[0] == "send" and isinstance(effect[2], RequestVote)]
        cluster.network = [packet for packet in cluster.network if packet.source != other.id or not asked]
        other.paused = bool(asked)
        return candidate.role == Role.PRE_CANDIDATE and bool(asked)

    candidate.replica.raft.role.timeout_ms = 0
    other.replica.raft.role.timeout_ms = 100_000
    cluster.until(drop_the_votes, "the candidacy ends")
    lost = told(candidate, "candidacy")[-1]
    assert (lost["term"], lost["outcome"], lost["votes_for"]) == (2, "timeout", (candidate.id,))
    assert ("INFO", "election lost in term 2: no majority answered in time") in candidate.lines


def test_committed_membership_is_published_once(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode
) -> None:
    memberships = told(follower, "membership")
    assert memberships[-1]["registered"] == memberships[-1]["voters"] == tuple(cluster.ids)
    assert [each["index"] for each in memberships] == sorted({each["index"] for each in memberships})
    follower.kill()
    follower.start()
    cluster.settled()
    assert told(follower, "membership") == memberships
    assert told(leader, "membership") == memberships


def test_transfer_is_published(cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode) -> None:
    cluster.call(leader, TransferRequest(0, follower.id))
    cluster.until(lambda: follower.role == Role.LEADER, "the other leads")
    both = {"done": True, "why": "transferred by command", "reason": "command"}
    assert told(leader, "transfer") == [{"target": follower.id, **both}]
    assert told(follower, "transfer") == [{"leader": leader.id, **both}]
    assert told(follower, "candidacy")[-1]["cause"] == "transfer"


def test_lost_data_is_published(cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode) -> None:
    follower.kill()
    follower.wipe()
    follower.start()
    cluster.until(lambda: told(leader, "data_lost"), "the leader notices")
    assert told(leader, "data_lost") == [{"node": follower.id}]


@pytest.mark.parametrize("heartbeats", [False, True])
def test_heartbeats_are_published_if_configured(heartbeats: bool) -> None:
    cluster = VirtualCluster().start()
    for node in cluster.nodes.values():
        node.replica.heartbeats = heartbeats
    leader = cluster.settled()
    cluster.run(500)
    told_here = told(leader, "heartbeat")
    assert bool(told_here) is heartbeats
    assert {each["what"] for each in told_here} <= {"sent"}
    for node in cluster.nodes.values():
        sent = {each["round"] for each in told_here if each["peer"] == node.id}
        received = {each["round"] for each in told(node, "heartbeat") if each["what"] == "received"}
        assert all(each["peer"] == leader.id for each in told(node, "heartbeat") if each["what"] == "received")
        assert bool(received) is (heartbeats and node is not leader)
        assert received <= sent
        assert len(sent - received) <= 1  # One may be under way.


def test_events_for_file_are_recorded_without_subscriber() -> None:
    recorded: list[Event] = []
    emitted: list[Event] = []
    publisher = Publisher(
        "c", "n1", 1, lambda: 7, emitted.append, has_audience=lambda kind: False, record=recorded.append
    )
    for kind in events.KINDS:
        publish_raw(publisher, kind, about=kind)
    run = {"hook": "/a", "seq": 1, "event": "leader", "term": 0}
    publisher.publish(HookEvent(**run, state="output", line="x"))
    publisher.publish(HookEvent(**run, state="ended"), nulls=["signal"])
    unrecorded = {"status", "entry", "log", "rejected"}
    assert [event.kind for event in recorded] == [*(kind for kind in events.KINDS if kind not in unrecorded), "hook"]
    assert recorded[-1].data == run | {"state": "ended", "signal": None}
    assert emitted == []
    assert [event.kind for event in publisher.recent(100)][: len(events.KINDS)] == list(events.KINDS)


@pytest.mark.parametrize(("count", "size"), [(5, 10), (500, 100), (5, 20_000), (1, 20_000)])
def test_event_of_an_entry_has_its_text_at_any_size(
    cluster: VirtualCluster, leader: VirtualNode, session: int, count: int, size: int
) -> None:
    puts = [encode(Put(b"k%d" % number, bytes(size))) for number in range(count)]
    cluster.answered(cluster.ask(leader, Commands(0), encode(Batch(session, 1, "kv", puts))))
    cluster.settled()
    for node in cluster.nodes.values():
        text = told(node, "entry")[-1]["text"]
        assert text == node.replica.status(log=1).log[-1].text
        assert "k0" in text and text.endswith(f"; and {count - 3} more") == (count > 3)
