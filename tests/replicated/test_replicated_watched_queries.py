"""Watched queries at the leader, in virtual time."""

from typing import Any

import msgspec
import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_state import levels
from tests.replicated.plain_machine import Board
from zraft.keys import as_text
from zraft.machines import feature_level
from zraft.machines.keys import commands as keys
from zraft.machines.keys.store import Keys
from zraft.machines.kv.commands import Put
from zraft.replica.budget import BUDGET_MS
from zraft.replica.requests import query_watches
from zraft.wire.query_watch import Watched, answer_digest
from zraft.wire.requests import (
    QUERY_WATCHES,
    REVOKED,
    Answer,
    Commands,
    MembershipChange,
    Outcome,
    Queries,
    Reply,
    TransferRequest,
)

DIFFERS, SAME = bytes([Answer.DONE]), bytes([Answer.DEFERRED])
SOON_MS = 50


class Watching(VirtualCluster):
    """Three nodes with two boards."""

    def __init__(self) -> None:
        self.boards: list[Board] = []
        super().__init__(mount=self._mount)
        self.start().until(lambda: min(levels(self)) >= feature_level.KEYS, "all nodes know keys")
        self.run(1_000)
        self.leader = self.settled()
        self.session = self.open_session(self.leader)
        self.board = self.boards[self.ids.index(self.leader.id)]

    def _mount(self) -> dict[str, Any]:
        self.boards.append(Board())
        return {"board": self.boards[-1], "other": Board(), keys.MACHINE: Keys()}

    def write(self, *commands: Any, machine: str = "board") -> None:
        reply = self.call(self.leader, Commands(0), self.batch(self.session, *commands, machine=machine))
        assert {answer[0] for answer in reply.result} == {Answer.DONE}

    def watch(self, *known: str, client: str = "a", machine: str = "board", node: VirtualNode | None = None) -> int:
        """Send a request for queries, each with its known answer, as ``name=text``."""
        parts = (each.encode().partition(b"=") for each in known)
        queries = [msgspec.msgpack.encode(Watched(machine, name, answer_digest(text))) for name, _, text in parts]
        id = self.ask(node or self.leader, Queries(0, QUERY_WATCHES, queries), client=client.encode())
        self.run(1)
        return id

    def soon(self, id: int) -> Reply | None:
        self.run(SOON_MS)
        return self.answer(id)

    def add_key(self, name: str, role: str, prefix: bytes = b"") -> None:
        self.keys[name.encode()] = public = as_text(name.encode().ljust(32))
        self.write(keys.Create(name, public, role, prefix), machine=keys.MACHINE)


@pytest.fixture
def cluster() -> Watching:
    return Watching()


def test_only_the_clients_whose_answer_differs_are_woken(cluster: Watching) -> None:
    first, second = cluster.watch("x=", "y=", "y="), cluster.watch("x=", client="b")
    cluster.write(b"x=", b"z=1")
    assert cluster.soon(first) is None
    cluster.write(b"y=1")
    assert cluster.soon(first).result == [SAME, DIFFERS, DIFFERS]
    assert cluster.soon(second) is None
    cluster.write(b"x=1")
    assert cluster.soon(second).result == [DIFFERS]


def test_answer_that_is_outdated_already_gets_its_reply_at_once(cluster: Watching) -> None:
    cluster.write(b"x=2")
    current = cluster.watch("x=2")
    assert cluster.soon(cluster.watch("x=1", client="b")).result == [DIFFERS]
    assert cluster.answer(current) is None


def test_entry_that_any_machine_may_follow_is_a_change(cluster: Watching) -> None:
    waiting = cluster.watch("x=")
    cluster.board.texts["x"] = "as an observer of the membership would"
    assert cluster.soon(waiting) is None
    follower = next(node for node in cluster.running if node is not cluster.leader)
    cluster.call(cluster.leader, MembershipChange(0, remove=(follower.id,)))
    assert cluster.soon(waiting).result == [DIFFERS]


def test_query_that_begins_to_fail_wakes_its_client(cluster: Watching) -> None:
    cluster.write(b"x=a bad text")
    waiting = cluster.watch("x=a bad text")
    cluster.write(b"x=bad")
    assert cluster.soon(waiting).result == [DIFFERS]


def test_equal_queries_are_answered_once_and_only_after_commands_for_their_machine(cluster: Watching) -> None:
    waiting = [cluster.watch("x=", client=f"c{number}") for number in range(200)]
    cluster.write(Put(b"k", b"v"), machine="kv")
    cluster.write(b"x=1", machine="other")
    assert cluster.board.asked == [b"x"]
    cluster.write(b"x=1")
    cluster.run(SOON_MS)
    assert [cluster.answer(id).result for id in waiting] == [[DIFFERS]] * 200
    assert cluster.board.asked == [b"x"] * 2


def test_idle_client_gets_a_reply_after_three_seconds_and_is_forgotten(cluster: Watching) -> None:
    began, entries = cluster.now, cluster.leader.replica.raft.log.last_index
    assert cluster.answered(cluster.watch("x=")).result == [SAME]
    assert cluster.now - began == pytest.approx(3_000, abs=5)
    assert cluster.leader.replica.raft.log.last_index == entries
    cluster.write(b"x=1")
    assert cluster.board.asked == [b"x"]


def test_new_request_replaces_that_of_the_same_client(cluster: Watching) -> None:
    first, second = cluster.watch("x="), cluster.watch("y=")
    assert cluster.soon(first).result == [SAME]
    cluster.write(b"x=1")
    assert cluster.soon(second) is None


def test_slow_queries_stay_within_the_budget_of_a_turn(cluster: Watching, monkeypatch: pytest.MonkeyPatch) -> None:
    query, node, turn, lengths = cluster.board.query, cluster.leader, cluster.leader.turn, []

    def slow(asked: bytes) -> bytes:
        cluster.now += 5
        return query(asked)

    def timed() -> None:
        began = cluster.now
        turn()
        lengths.append(cluster.now - began)

    monkeypatch.setattr(cluster.board, "query", slow)
    monkeypatch.setattr(node, "turn", timed)
    waiting = cluster.watch(*[f"x{number}=" for number in range(400)], "last=old")
    assert cluster.answered(waiting).result == [SAME] * 400 + [DIFFERS]
    assert max(lengths) < 3 * BUDGET_MS and cluster.led() is node


def test_only_the_leader_lets_clients_wait(cluster: Watching) -> None:
    follower = next(node for node in cluster.running if node is not cluster.leader)
    refusal = cluster.soon(cluster.watch("x=", node=follower))
    assert (refusal.outcome, refusal.leader) == (Outcome.REFUSED, cluster.leader.id)
    waiting = cluster.watch("x=")
    cluster.call(cluster.leader, TransferRequest(0, follower.id))
    assert cluster.soon(waiting).outcome == Outcome.REFUSED


def test_leader_that_differs_lets_no_client_wait(cluster: Watching, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster.board, "apply", lambda command, at: b"odd")
    waiting = cluster.watch("x=")
    cluster.write(b"x=1")
    why = "has diverged from the majority in the state machine board"
    cluster.until(lambda: cluster.leader.replica.comparison.differences, "it knows that it differs")
    again = cluster.watch("x=", client="b")
    assert cluster.answered(waiting).message == cluster.answered(again).message == why


def test_keys_need_the_right_to_query_and_lose_it_with_their_revocation(cluster: Watching) -> None:
    for name, role, prefix in (("reader", "read", b""), ("monitor", "monitor", b""), ("confined", "read", b"in/")):
        cluster.add_key(name, role, prefix)
    for name in ("monitor", "confined"):
        assert cluster.soon(cluster.watch("x=", client=name)).outcome == Outcome.DENIED
    for machine in (keys.MACHINE, "kv"):
        assert cluster.soon(cluster.watch("x=", client="reader", machine=machine)).outcome == Outcome.INVALID
    waiting, other = cluster.watch("x=", client="reader"), cluster.watch("x=")
    assert cluster.soon(waiting) is None
    cluster.write(keys.Revoke("reader"), machine=keys.MACHINE)
    assert (cluster.soon(waiting).outcome, cluster.answer(waiting).message) == (Outcome.DENIED, REVOKED)
    assert cluster.answer(other) is None


@pytest.mark.parametrize(("limit", "value"), [("WAITING_MAX", 2), ("WATCHED_MAX", 2), ("WATCHED_BYTES_MAX", 60)])
def test_client_beyond_a_limit_is_refused_until_there_is_room(
    cluster: Watching, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(query_watches, limit, value)
    cluster.watch("x=")
    cluster.watch("y=", client="b")
    assert cluster.soon(cluster.watch("y=", client="b")) is None
    assert cluster.soon(cluster.watch("y=", client="c")).message.startswith("busy")
    cluster.write(b"x=1")
    assert cluster.soon(cluster.watch("y=", client="c")) is None


def test_garbage_is_refused(cluster: Watching) -> None:
    assert cluster.call(cluster.leader, Queries(0, QUERY_WATCHES, [b"\xc1"])).outcome == Outcome.INVALID
