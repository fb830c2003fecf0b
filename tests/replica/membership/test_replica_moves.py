"""Changes of leadership, by themselves or on request: what waiting clients are told."""

import msgspec
import pytest

from tests.replica.replies import journal, value_in
from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.machines.kv.commands import Get, Put
from zraft.raft.messages import AppendEntries
from zraft.raft.types import Entry, EntryId, EntryKind, Role
from zraft.wire.requests import Commands, OpenSession, Outcome, TransferRequest


def test_lost_leadership_refuses_reads_and_leaves_commands_open(
    cluster: VirtualCluster, leader: VirtualNode, session: int
) -> None:
    cluster.isolate(leader.id)
    asked = [cluster.put(leader, session, b"k"), cluster.ask(leader, OpenSession(0))]
    read = cluster.read(leader, Get(b"k"))
    for id in asked:
        reply = cluster.answered(id)
        assert (reply.outcome, reply.leader) == (Outcome.UNKNOWN, None)
        assert reply.message == "leadership moved while it was in flight"
    assert cluster.answered(read).outcome == Outcome.REFUSED
    assert leader.role != Role.LEADER
    assert leader.replica.pending.count == 0


def test_unknown_command_may_commit_without_answer(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    """It reached the followers, and their acknowledgements did not come back: the next leader commits it."""
    cluster.cut |= {(other, leader.id) for other in cluster.ids}
    batch = cluster.batch(session, Put(b"k", b"v"))
    asked = cluster.ask(leader, Commands(0), batch)
    assert cluster.answered(asked).outcome == Outcome.UNKNOWN
    other = cluster.led(other_than=leader.id)
    cluster.heal()
    cluster.settled()
    assert other.machines.store.revision == leader.machines.store.revision == 2
    assert cluster.call(cluster.led(), Commands(0), batch).result == [b"\x00\x02"]


def test_overwritten_unknown_command_never_happens(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    cluster.isolate(leader.id)
    batch = cluster.batch(session, Put(b"k", b"lost"))
    asked = cluster.ask(leader, Commands(0), batch)
    other = cluster.led(other_than=leader.id)
    assert cluster.answered(cluster.put(other, session, b"k", b"kept")).outcome == Outcome.DONE
    cluster.heal()
    cluster.settled()
    assert cluster.answered(asked).outcome == Outcome.UNKNOWN
    stored = leader.machines.query("kv", msgspec.msgpack.encode(Get(b"k")))
    assert value_in(stored) == b"kept"


def test_leader_that_becomes_follower_answers_all_clients(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    """In one turn its log is cut and another's entries take the place of its own."""
    cluster.isolate(leader.id)
    asked = [cluster.put(leader, session, b"k"), cluster.read(leader, Get(b"k"))]
    cluster.run(10)
    cluster.led(other_than=leader.id)
    leader.paused = True
    cluster.run(3_000)
    cluster.heal()
    leader.paused = False
    outcomes = [cluster.answered(id).outcome for id in asked]
    assert outcomes == [Outcome.UNKNOWN, Outcome.REFUSED]
    cluster.settled()


def test_command_of_the_next_leader_is_applied_and_not_the_own_one_at_its_index(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    cluster.isolate(leader.id)
    cluster.put(leader, session, b"own")
    cluster.run(10)
    log = leader.replica.raft.log
    term, index = log.last.term, log.last.index
    batch = cluster.batch(session, Put(b"other", b""), sequence=1)
    other = Entry(term + 1, index, EntryKind.COMMAND, log.last_time_ms, batch)
    leader.hear(follower.id, AppendEntries(term + 1, EntryId(term, index - 1), index, [other]))
    leader.turn()
    assert [*leader.machines.store.space.entries] == [b"other"]


def test_overwritten_entry_does_not_answer_request(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    """All in one turn: a newer term, the other's entry at the index of our own, and that it is committed."""
    cluster.isolate(leader.id)
    asked = cluster.put(leader, session, b"k")
    cluster.run(10)
    raft = leader.replica.raft
    own = raft.log.last
    before = EntryId(raft.log.term_at(own.index - 1) or 0, own.index - 1)
    others = Entry(own.term + 1, own.index, EntryKind.TICK, raft.log.last_time_ms, b"")
    leader.effects.clear()
    leader.hear(follower.id, AppendEntries(own.term + 1, before, own.index, [others]))
    leader.turn()
    assert journal(leader, asked) == [f"apply {own.index}", "reply"]
    reply = cluster.answer(asked)
    assert reply is not None
    assert (reply.outcome, reply.result) == (Outcome.UNKNOWN, None)
    assert reply.message == "overwritten by an entry of another leader"


# -- leadership on request ---------------------------------------------------------------------------------------------


def test_leadership_goes_to_named_target(cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode) -> None:
    reply = cluster.call(leader, TransferRequest(0, follower.id))
    assert (reply.outcome, reply.result) == (Outcome.DONE, follower.id)
    assert cluster.led(other_than=leader.id) is follower
    assert follower.term == leader.term


def test_leadership_goes_to_any_node_without_target(cluster: VirtualCluster, leader: VirtualNode) -> None:
    reply = cluster.call(leader, TransferRequest(0))
    assert cluster.led(other_than=leader.id).id == reply.result


@pytest.mark.parametrize("target", ["n9", "", "itself", "x" * 64])
def test_impossible_transfer_is_refused(cluster: VirtualCluster, leader: VirtualNode, target: str) -> None:
    reply = cluster.call(leader, TransferRequest(0, leader.id if target == "itself" else target))
    assert reply.outcome == Outcome.INVALID
    assert reply.message.startswith(f"{leader.id} is already" if target == "itself" else f"{target} is not a voter; ")
    cluster.run(3_000)
    assert leader.role == Role.LEADER


def test_leadership_does_not_go_to_silent_node(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode
) -> None:
    follower.kill()
    cluster.run(1_500)
    reply = cluster.call(leader, TransferRequest(0, follower.id))
    assert (reply.outcome, reply.message) == (Outcome.INVALID, f"{follower.id} does not answer")
    other = next(id for id in cluster.ids if id not in (leader.id, follower.id))
    assert cluster.call(leader, TransferRequest(0)).result == other
    assert cluster.led(other_than=leader.id).id == other
