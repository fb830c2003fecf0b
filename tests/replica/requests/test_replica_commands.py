"""Commands: each is answered exactly once, after it is applied; invalid ones never reach the log."""

from typing import Any

import msgspec
import pytest

from tests.replica.replies import journal, value_in
from tests.replica.virtual_cluster import HEARTBEAT_MS, VirtualCluster, VirtualNode
from tests.replica.virtual_state import standing
from zraft.machines.kv.commands import Delete, Get, Put
from zraft.raft.types import EntryKind, Role
from zraft.wire.requests import (
    BATCH_BYTES_MAX,
    CALLS_MAX,
    Answer,
    CloseSession,
    Commands,
    Header,
    OpenSession,
    Outcome,
    Queries,
    Reply,
    TransferRequest,
)

pytestmark = pytest.mark.medium


def test_command_is_answered_after_apply(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    leader.effects.clear()
    asked = cluster.put(leader, session, b"k", b"v")
    index = leader.replica.raft.log.last_index + 1
    assert cluster.answered(asked) == Reply(asked, Outcome.DONE, [b"\x00\x02"], leader.id, "", Header(2, leader.term))
    assert journal(leader, asked) == [f"apply {index}", "reply"]
    assert leader.replica.raft.log.entry(index).kind == EntryKind.COMMAND


def test_uncommitted_command_is_not_answered(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    cluster.isolate(leader.id)
    asked = cluster.put(leader, session, b"k")
    cluster.run(300)
    assert cluster.answer(asked) is None


def test_batch_is_applied_and_answered_in_order(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    batch = cluster.batch(session, Put(b"a", b"1"), Put(b"", b"x"), b"nonsense", Put(b"a", b"2"), Delete(b"a"))
    reply = cluster.call(leader, Commands(0), batch)
    assert reply.outcome == Outcome.DONE
    kinds = [answer[0] for answer in reply.result]
    assert kinds == [Answer.DONE, Answer.EMPTY_KEY, Answer.INVALID, Answer.DONE, Answer.DONE]
    assert b"the key is empty" in reply.result[1]
    assert leader.machines.store.revision == 4


def test_retry_gets_first_answer_without_apply(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    batch = cluster.batch(session, Put(b"k", b"v"))
    first, second = cluster.call(leader, Commands(0), batch), cluster.call(leader, Commands(0), batch)
    assert (first.outcome, first.result) == (second.outcome, second.result) == (Outcome.DONE, [b"\x00\x02"])
    assert leader.machines.store.revision == 2


def test_two_pending_retries_apply_once(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    batch = cluster.batch(session, Put(b"k", b"v"))
    before = leader.replica.raft.log.last_index
    asked = [cluster.ask(leader, Commands(0), batch) for _ in range(3)]
    assert [cluster.answered(id).result for id in asked] == [[b"\x00\x02"]] * 3
    assert leader.replica.raft.log.last_index == before + 1, "repetitions wait for the entry of the first request"
    assert leader.machines.store.revision == 2


def test_retry_at_next_leader_gets_first_answer(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    batch = cluster.batch(session, Put(b"k", b"v"))
    first = cluster.call(leader, Commands(0), batch)
    leader.kill()
    other = cluster.led()
    second = cluster.call(other, Commands(0), batch)
    assert (second.outcome, second.result) == (first.outcome, first.result)
    assert other.machines.store.revision == 2


def test_old_batch_of_session_is_not_applied(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    old, new = (cluster.batch(session, Put(b"k", value)) for value in (b"old", b"new"))
    assert cluster.call(leader, Commands(0), new).outcome == Outcome.DONE
    reply = cluster.call(leader, Commands(0), old)
    assert (reply.outcome, reply.result) == (Outcome.UNKNOWN, None)
    assert value_in(cluster.answered(cluster.read(leader, Get(b"k"))).result[0]) == b"new"


def test_closed_or_unknown_session_is_expired(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    assert cluster.call(leader, CloseSession(0, session)).outcome == Outcome.DONE
    for number in (session, 4_711, (1 << 64) - 1):
        reply = cluster.call(leader, Commands(0), cluster.batch(number, Put(b"k", b"v")))
        assert reply.outcome == Outcome.SESSION_EXPIRED
    assert leader.machines.store.revision == 1


def test_sessions_get_different_numbers(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    numbers = [cluster.open_session(leader) for _ in range(3)]
    assert len({session, *numbers}) == 4
    assert len(leader.machines.sessions) == 4


@pytest.mark.parametrize("number", [0])
def test_session_zero_is_refused(cluster: VirtualCluster, leader: VirtualNode, number: int) -> None:
    assert cluster.call(leader, CloseSession(0, number)).outcome == Outcome.INVALID


@pytest.mark.parametrize("number", [-1, 4_711, (1 << 64) - 1])
def test_closing_unknown_session_ends_none(
    cluster: VirtualCluster, leader: VirtualNode, session: int, number: int
) -> None:
    assert cluster.call(leader, CloseSession(0, number)).outcome == Outcome.DONE
    assert cluster.answered(cluster.put(leader, session, b"k")).outcome == Outcome.DONE


# -- what never gets in ------------------------------------------------------------------------------------------------


def bad_batches() -> dict[str, tuple[bytes, str]]:
    many = msgspec.msgpack.encode([1, 1, "kv", [b""] * (CALLS_MAX + 1)])
    return {
        "oversize": (bytes(BATCH_BYTES_MAX + 1), f"batch too large: {BATCH_BYTES_MAX + 1} bytes"),
        "empty": (b"", "not a batch of commands"),
        "noise": (b"\xc1\xc1", "not a batch of commands"),
        "nested": (b"\x91" * 100_000, "not a batch of commands"),
        "another shape": (msgspec.msgpack.encode({"session": 1}), "not a batch of commands"),
        "too many": (many, f"length <= {CALLS_MAX}"),
        "a machine named too long": (msgspec.msgpack.encode([1, 1, "m" * 65, []]), "length <= 64"),
        "of the cluster's own session": (msgspec.msgpack.encode([0, 1, "kv", []]), "`int` >= 1"),
        "of no session": (msgspec.msgpack.encode([-1, 1, "kv", []]), "`int` >= 1"),
        "a later version's": (msgspec.msgpack.encode([1, 1, "kv", [], 0]), "not a batch of commands"),
    }


@pytest.mark.parametrize("what", bad_batches())
def test_invalid_batch_is_refused(cluster: VirtualCluster, leader: VirtualNode, what: str) -> None:
    batch, why = bad_batches()[what]
    last = leader.replica.raft.log.last_index
    reply = cluster.call(leader, Commands(0), batch)
    assert (reply.outcome, reply.result) == (Outcome.INVALID, None)
    assert why in reply.message
    assert len(reply.message) < 200
    assert leader.replica.raft.log.last_index == last


def test_command_for_missing_machine_is_refused(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    reply = cluster.call(leader, Commands(0), cluster.batch(session, b"c", machine="other"))
    assert reply.outcome == Outcome.INVALID and reply.message.startswith("no machine 'other' is mounted; start")
    reply = cluster.answered(cluster.read(leader, Get(b"k"), machine="other"))
    assert reply.result[0][0] == Answer.INVALID


def test_largest_batch_is_applied(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    big = [Put(b"k%d" % number, bytes(1 << 20)) for number in range(11)]
    reply = cluster.call(leader, Commands(0), cluster.batch(session, *big))
    assert [answer[0] for answer in reply.result] == [Answer.DONE] * 11
    cluster.settled()
    assert {node.machines.store.revision for node in cluster.nodes.values()} == {12}


def test_leader_without_quorum_limits_entries(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    cluster.isolate(leader.id)
    value = bytes(1 << 20)
    asked = [cluster.put(leader, session, b"k", value) for _ in range(80)]
    cluster.run(50)
    refused = [reply for id in asked if (reply := cluster.answer(id)) is not None]
    assert {reply.outcome for reply in refused} == {Outcome.REFUSED}
    assert leader.replica.raft.log.uncommitted_bytes <= leader.replica.raft.settings.uncommitted_bytes_max
    assert 0 < len(refused) < 80


# -- nodes that do not lead ---------------------------------------------------------------------------------------------


def requests(cluster: VirtualCluster) -> list[tuple[Any, bytes | None]]:
    return [
        (Commands(0), cluster.batch(1, Put(b"k", b"v"))),
        (Queries(0, "kv", []), None),
        (OpenSession(0), None),
        (CloseSession(0, 1), None),
        (TransferRequest(0), None),
    ]


@pytest.mark.parametrize("number", range(5))
def test_follower_refuses_and_names_leader(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, number: int
) -> None:
    request, batch = requests(cluster)[number]
    reply = cluster.call(follower, request, batch)
    assert (reply.outcome, reply.result, reply.leader) == (Outcome.REFUSED, None, leader.id)
    assert "does not lead" in reply.message


@pytest.mark.parametrize("number", range(5))
def test_refusal_has_no_hint_without_leader(number: int) -> None:
    cluster = VirtualCluster().start()
    request, batch = requests(cluster)[number]
    cluster["n1"].requests.append((b"client", msgspec.structs.replace(request, id=99), batch))
    reply = cluster.answered(99)
    assert (reply.outcome, reply.leader) == (Outcome.REFUSED, None)


def test_transferring_leader_refuses_and_names_successor(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    cluster.cut.add((leader.id, follower.id))  # The one that it tells will never hear of it.
    assert cluster.call(leader, TransferRequest(0, follower.id)).outcome == Outcome.DONE
    reply = cluster.answered(cluster.put(leader, session, b"k"))
    assert (reply.outcome, reply.leader) == (Outcome.REFUSED, follower.id)


def test_candidate_delays_requests_until_election_ends(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    standing(cluster, leader, follower)
    asked, read = cluster.put(follower, session, b"k"), cluster.read(follower, Get(b"k"))
    assert cluster.answered(asked).outcome == cluster.answered(read).outcome == Outcome.DONE
    assert follower.replica.raft.log.entry(follower.replica.raft.role.first_own_index + 1).kind == EntryKind.COMMAND


def test_undecided_candidate_refuses_requests(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    standing(cluster, leader, follower)
    cluster.isolate(follower.id)
    asked, began = cluster.put(follower, session, b"k"), cluster.now
    reply = cluster.answered(asked)
    assert (reply.outcome, reply.leader) == (Outcome.REFUSED, None)
    assert follower.role is Role.CANDIDATE
    assert cluster.now - began == HEARTBEAT_MS


def test_voter_names_candidate(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    standing(cluster, leader, follower)
    cluster.until(lambda: leader.replica.raft.voted_for == follower.id)
    reply = cluster.answered(cluster.put(leader, session, b"k"))
    assert (reply.outcome, reply.leader) == (Outcome.REFUSED, follower.id)


def test_candidate_names_no_leader(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    leader.kill()
    cluster.isolate(follower.id)
    cluster.until(lambda: follower.role is Role.PRE_CANDIDATE)
    reply = cluster.answered(cluster.put(follower, session, b"k"))
    assert (reply.outcome, reply.leader) == (Outcome.REFUSED, None)
