"""The simulator finds bugs: each test breaks the code in one way, and a simulation must report the right invariant.

`monkeypatch` breaks the code, only in this process. One of the first seeds must find the bug.
"""

from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from zraft.machines.session_table import Session
from zraft.machines.state import Machines
from zraft.raft import quorum
from zraft.raft.candidate import Candidate
from zraft.raft.core import Voter
from zraft.raft.leader import Leader
from zraft.raft.log import Log
from zraft.raft.ready import ReadReady, Ready
from zraft.raft.transfer import LeadershipTransfer
from zraft.raft.types import EntryId
from zraft.replica.replica import Replica
from zraft.simulation.disk import DiskFile
from zraft.simulation.invariants import InvariantChecker
from zraft.simulation.node import CheckedNetwork
from zraft.simulation.plan import draw
from zraft.simulation.run import run
from zraft.simulation.violation import Violation
from zraft.storage.recovery import Found
from zraft.wire import codec
from zraft.wire.requests import Outcome, Queries, Reply

pytestmark = pytest.mark.long

EVENTS = 4_000
SEEDS_MAX = 100
Patch = pytest.MonkeyPatch


def found(*numbers: str, **changes: Any) -> None:
    """Check that one of the first seeds violates one of these invariants, and no earlier seed another one.

    `changes` to the plans make the bug likely to show.
    """
    for seed in range(SEEDS_MAX):
        report = run(msgspec.structs.replace(draw(seed, nodes=3), events=EVENTS, **changes))
        if report.violation:
            assert report.broken in numbers, report.violation
            return
    raise AssertionError(f"nothing found in {SEEDS_MAX} seeds")


def test_response_sent_before_it_is_durable(monkeypatch: Patch) -> None:
    carry_out = Replica._carry_out

    def hasty(self: Replica, ready: Ready) -> None:
        if ready.write is not None:
            self._send(ready.write.responses)
        carry_out(self, ready)

    monkeypatch.setattr(Replica, "_carry_out", hasty)
    found("I7")


def test_two_votes_in_one_term(monkeypatch: Patch) -> None:
    answer_vote = Voter.answer_vote

    def generous(self: Voter, *args: Any) -> None:
        self.voted_for = None
        answer_vote(self, *args)

    monkeypatch.setattr(Voter, "answer_vote", generous)
    found(
        "I8", "I7", "I1", election_lower_ms=100.0, election_upper_ms=110.0, faults={"isolate": 500.0, "kill_all": 900.0}
    )


@pytest.mark.thorough
def test_earlier_terms_entry_committed_by_counting(monkeypatch: Patch) -> None:
    def maybe_commit(self: Leader) -> None:
        log = self.state.log
        held = {peer: each.match_index for peer, each in self.progress.items() if self.reconfiguration.counts(peer)}
        index = quorum.reached(held | {self.state.id: log.stable_index}, self.state.memberships.current)
        if index > log.commit_index:
            self.state.commit(index)
            self.reconfiguration.committed()

    monkeypatch.setattr(Leader, "maybe_commit", maybe_commit)
    found("I10")


def test_quorum_smaller_than_majority(monkeypatch: Patch) -> None:
    monkeypatch.setattr(quorum, "majority", lambda count: max(1, count // 2))
    found("I6", "I3", "I1", "I5", "I10")


def test_candidate_whose_own_vote_is_not_durable(monkeypatch: Patch) -> None:
    ask = Candidate.ask

    def hasty(self: Candidate) -> None:
        ask(self)
        self.state.sends += self.state.responses
        self.state.responses.clear()

    monkeypatch.setattr(Candidate, "ask", hasty)
    found("I7")


def test_late_message_that_removes_acknowledged_entries(monkeypatch: Patch) -> None:
    def conflict(self: Log, entries: list[Any]) -> int | None:
        return next((i for i, entry in enumerate(entries) if entry.index > self.commit_index), None)

    monkeypatch.setattr(Log, "conflict", conflict)
    found("I9", "I6", "I3", append_bytes_max=1, faults={"reorder": 0.2, "late_duplicate": 0.2})


@pytest.mark.thorough
def test_read_answered_before_it_is_confirmed(monkeypatch: Patch) -> None:
    def read(self: Leader, context: Any) -> None:
        if isinstance(context, int):
            self.state.reads.append(ReadReady(context, 0))
        else:
            proper(self, context)

    proper = Leader.read
    monkeypatch.setattr(Leader, "read", read)
    busy = {"clients": 8, "client_think_ms": 30.0, "client_timeout_ms": 100.0}
    found("I13", election_lower_ms=100.0, election_upper_ms=1_000.0, faults={"isolate": 1_000.0}, **busy)


def test_batch_applied_twice(monkeypatch: Patch) -> None:
    def command(self: Machines, entry: Any, batch: Any) -> Any:
        session = self.sessions.use(batch.session, entry.time_ms) if batch is not None else None
        if isinstance(session, Session):
            session.sequence = 0
        return applied(self, entry, batch)

    applied = Machines._apply_command
    monkeypatch.setattr(Machines, "_apply_command", command)
    found("I15")


def test_sync_without_effect(monkeypatch: Patch) -> None:
    monkeypatch.setattr(DiskFile, "datasync", lambda self: None)
    found("I17")


def test_damaged_messages_accepted(monkeypatch: Patch) -> None:
    class Nothing:
        size = codec._CRC.size
        pack = codec._CRC.pack

        def unpack_from(self, *args: Any) -> tuple[Any]:
            class Anything:
                __eq__ = lambda self, other: True
                __ne__ = lambda self, other: False
                __hash__ = None

            return (Anything(),)

    monkeypatch.setattr(codec, "_CRC", Nothing())
    found("I22")


def test_leadership_transfer_that_never_ends(monkeypatch: Patch) -> None:
    monkeypatch.setattr(LeadershipTransfer, "_abort", lambda self: True)
    found("I24", faults={"transfer": 60.0, "single_link": 300.0, "loss": 0.2})


def test_request_answered_twice(monkeypatch: Patch) -> None:
    reply = CheckedNetwork.reply

    def twice(self: CheckedNetwork, client: bytes, answer: Reply) -> None:
        reply(self, client, answer)
        reply(self, client, answer)

    monkeypatch.setattr(CheckedNetwork, "reply", twice)
    found("I20")


ROT = {"faults": {"bit_rot": 300.0, "kill": 5_000.0}, "clients": 3, "client_think_ms": 400.0}
"""Bits flip on disks, and slots have time to cover the last write."""


@pytest.mark.thorough
def test_damaged_log_end_taken_for_interrupted_write(monkeypatch: Patch) -> None:
    monkeypatch.setattr(Found, "acknowledged", property(lambda self: EntryId(0, 0)))
    found("I17", **ROT)


def test_lost_entries_that_were_acknowledged_are_forgotten(monkeypatch: Patch) -> None:
    monkeypatch.setattr(Found, "acknowledged", property(lambda self: EntryId(0, 0)))
    found("I17", **ROT)


def test_each_copy_of_a_duplicated_read_is_checked() -> None:
    """Each copy has its own lower bound for the index. The later copy may be refused first."""
    checker, read = InvariantChecker(1, lambda: Machines({})), Queries(7, "kv", [b""])
    node: Any = SimpleNamespace(id="n1", notes=SimpleNamespace(requests={}), machines=SimpleNamespace(index=1))
    for entry in ("1@1", "2@1", "3@1"):
        checker.committed.append(entry)  # type: ignore[arg-type]
        checker.note_request(node, b"c", read, 7)
    checker.check_reply(node, b"c", Reply(7, Outcome.REFUSED))
    checker.check_reply(node, b"c", Reply(7, Outcome.DONE))
    with pytest.raises(Violation, match="at index 1; 2 was committed"):
        checker.check_reply(node, b"c", Reply(7, Outcome.DONE))
