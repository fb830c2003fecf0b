"""Checks all answers against a replay of the committed log, in linear time.

This is the invariant C1: clients were told the results that the log gives, in the order of their requests. Its rules:

===========  ===========================================================================================================
answers      Each answer is what the replay gives at its place in the log.
once         A successful operation is in the log, and a failed one is not. Every batch in the log was sent by a client.
real time    An operation comes after all that had returned before its invocation: a read sees them, a write follows.
place        Each answer has the index and term of an entry in the log. For a command, it is the entry of its batch.
===========  ===========================================================================================================

A linearizability checker knows neither the log nor an index for each answer. With them, this checker can judge several
keys and machines at once, and thousands of operations on each.

The replay is the reference for all nodes. It is as simple as possible, and shares only the state machines and the entry
format with them.

"Own" has two meanings here. `OWN_SESSION` marks the cluster's own commands, and `OwnMachines` is about users' own state
machines. Such a machine *waits* until the log has enabled it, and until then each of its answers is `WAITS`.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from zraft.errors import InvalidRequest, StoreFull
from zraft.machines import failures, feature_level
from zraft.machines.kv import commands as kv
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import NOT_ENABLED, SCHEMA_NOT_ENABLED, Applied, Observer, StateMachine
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.user.versions import WAITS, OwnMachines
from zraft.raft.types import FEATURE_LEVEL, Ballot, Entry, EntryKind, Membership, decode_membership
from zraft.simulation.checkers.watches import Changes
from zraft.simulation.history import Ending, Kind, Operation
from zraft.simulation.violation import Violation
from zraft.wire.requests import SESSION_TTL_MS, SESSIONS_MAX, Answer, Batch, SessionChange

OWN_SESSION = 0
"""Commands of the cluster itself have no session, and so no protection against duplicates."""
Place = tuple[int, int]
"""Where an operation took effect: an index of the log, and a position in that entry."""
_READS = (Kind.READ, Kind.STALE)
ELSEWHERE = (kv.LEASE_TIMES, kv.CHANGES)
"""The targets of queries that no state machine answers. `leases` and `watches` check those."""
_UNKNOWN = [bytes([Answer.INVALID]) + text.encode() for text in (kv.UNKNOWN_COMMAND, kv.UNKNOWN_QUERY)]
"""The answers to a command and to a query that the key-value store does not know."""
_decode_batch = msgspec.msgpack.Decoder(Batch).decode
_decode_change = msgspec.msgpack.Decoder(SessionChange).decode
_decode_ballot = msgspec.msgpack.Decoder(Ballot).decode


class LogChecker:
    """Compares a history with the log.

    `log` has all committed entries from index 1, and `machines` must be empty.

    Attributes
    ----------
    places : dict
        Where each operation took effect, by its number. Operations without an effect are missing. Complete after
        `check`.
    machines : mapping
        The state machines; after `check`, in the final state that all nodes must have.
    """

    def __init__(
        self,
        operations: Sequence[Operation],
        log: Sequence[Entry],
        machines: Mapping[str, StateMachine],
    ) -> None:
        self._operations = operations
        self._log = log
        self._replay = Replay(log, machines)
        self.machines = machines
        self.store = self._replay.store
        self.changes = Changes()
        """All changes of the key-value store; complete after `check`."""
        self.places: dict[int, Place] = {}
        self._batches: defaultdict[tuple[int, int], list[Operation]] = defaultdict(list)
        """The commands of each batch, by session and sequence number."""
        self._reads: defaultdict[int, list[Operation]] = defaultdict(list)
        """The queries that were answered at each index."""

    def check(self) -> None:
        """Check everything.

        First the operations are sorted by where they belong in the log. Then the log is replayed, and after each entry
        its batch and the reads at its index are compared. Last come the checks for missing writes and for real time.

        Raises
        ------
        Violation
            The first violation of C1 that is found.
        """
        for number, entry in enumerate(self._log, 1):
            assert entry.index == number, f"entry {entry.index} is at place {number} of the log"
        for operation in self._operations:
            if operation.machine not in ELSEWHERE:
                self._add(operation)
        self._check_reads(self._reads.get(0, []))
        for outcome in self._replay.outcomes():
            if outcome.answers is not None and outcome.batch is not None and outcome.batch.session != OWN_SESSION:
                self._check_batch(outcome, outcome.batch)
            self._check_reads(self._reads.get(outcome.entry.index, []))
            self.changes.note(self.store)
        for operation in self._operations:
            if operation.kind is Kind.WRITE and operation.is_ok and operation.number not in self.places:
                raise _violation(operation, "the log does not contain it, or did not apply it")
        self._check_real_time()

    def _add(self, operation: Operation) -> None:
        """File an operation under its batch or its index, and check the place in its answer."""
        if operation.kind is Kind.WRITE:
            self._batches[operation.session, operation.sequence].append(operation)
        if not operation.is_ok:
            return
        self._check_place(operation)
        if operation.kind in _READS:
            self._reads[operation.index].append(operation)
        elif operation.kind is not Kind.WRITE:
            self.places[operation.number] = (operation.index, 0)

    def _check_place(self, operation: Operation) -> None:
        """Check that an answer has the index and term of an entry, and for a write, that it is the right entry."""
        if not 0 <= operation.index <= len(self._log):
            raise _violation(operation, f"the log ends at {len(self._log)}")
        if not operation.index:
            if operation.writes:
                raise _violation(operation, "it was answered before the first entry")
            return
        entry = self._log[operation.index - 1]
        if entry.term != operation.term:
            raise _violation(operation, f"entry {entry.index} has term {entry.term}")
        if operation.kind is Kind.WRITE and not _is_batch(entry, operation):
            raise _violation(operation, f"entry {entry.index} is not its batch")
        if operation.kind is Kind.OPEN and not _opens(entry, operation):
            raise _violation(operation, f"entry {entry.index} does not open that session")
        if operation.kind is Kind.CLOSE and not _closes(entry, operation):
            raise _violation(operation, f"entry {entry.index} does not close that session")

    def _check_batch(self, outcome: EntryOutcome, batch: Batch) -> None:
        """Compare a batch that is carried out at this entry with its operations."""
        index = outcome.entry.index
        operations = self._batches.get((batch.session, batch.sequence), [])
        if [operation.request for operation in operations] != batch.commands:
            raise Violation("C1", f"no client has sent the batch of entry {index}: {batch}")
        for operation, answer in zip(operations, outcome.answers or [], strict=True):
            self.places[operation.number] = (index, operation.position)
            if operation.machine != batch.machine:
                raise _violation(operation, f"entry {index} is for the state machine {batch.machine}")
            if operation.ending is Ending.FAILED:
                raise _violation(operation, f"it took effect at {index}")
            if operation.is_ok and not _is_same(operation.answer, answer):
                raise _violation(operation, f"the answer at {index} is {answer!r}")
            if operation.is_ok and operation.index < index:
                raise _violation(operation, f"it was answered before it took effect at {index}")

    def _check_reads(self, reads: list[Operation]) -> None:
        """Compare the answers to queries with the current state of the replay."""
        for read in reads:
            self.places[read.number] = (read.index, read.position)
            answer = self._replay.query(read.machine, read.request)
            if not _is_same(read.answer, answer):
                raise _violation(read, f"the answer at {read.index} is {answer!r}")

    def _check_real_time(self) -> None:
        """Check that each operation took effect after all that had returned before it was invoked."""
        known = [each for each in self._operations if each.machine not in ELSEWHERE]
        # An event is an invocation or a return: its number in the history, its operation, and whether it is a return.
        events = [(each.invoked, each, False) for each in known if each.number in self.places]
        events += [(each.returned, each, True) for each in known if each.is_ok and each.returned is not None]
        events.sort(key=lambda event: event[0])
        newest: Operation | None = None
        floor = 0
        """The highest index of all operations that have returned; `newest` has it."""
        for _, operation, is_return in events:
            index, _ = self.places[operation.number]
            if is_return and index > floor:
                floor = index
                newest = operation
            elif not is_return and newest is not None and _is_premature(operation, index, floor):
                raise _violation(
                    operation, f"it took effect at {index}, but this had returned before: {describe(newest)}"
                )


def _is_same(answer: bytes, wanted: bytes) -> bool:
    """Return whether a client got the right answer.

    A leader adds the reason if the cluster does not know a command yet.
    """
    if answer[0] == wanted[0] == Answer.INVALID and wanted.endswith(SCHEMA_NOT_ENABLED.encode()):
        return SCHEMA_NOT_ENABLED.encode() in answer or NOT_ENABLED.encode() in answer
    return answer == wanted or (wanted in _UNKNOWN and answer.startswith(wanted))


def _is_premature(operation: Operation, index: int, floor: int) -> bool:
    """Return whether an operation at `index` misses one that had returned at index `floor` before it was invoked."""
    if operation.kind is Kind.STALE:
        return False
    return index <= floor if operation.writes else index < floor


def _is_batch(entry: Entry, operation: Operation) -> bool:
    if entry.kind != EntryKind.COMMAND:
        return False
    batch = _decode_batch(entry.data)
    return (batch.session, batch.sequence) == (operation.session, operation.sequence)


def _opens(entry: Entry, operation: Operation) -> bool:
    return (
        entry.kind == EntryKind.SESSION and not _decode_change(entry.data).closes and operation.session == entry.index
    )


def _closes(entry: Entry, operation: Operation) -> bool:
    return entry.kind == EntryKind.SESSION and _decode_change(entry.data).closes == operation.session


def _violation(operation: Operation, why: str) -> Violation:
    return Violation("C1", f"{describe(operation)}: {why}")


def describe(operation: Operation) -> str:
    """Return an operation as text, on one line."""
    what = f"{operation.kind.value} of {operation.client.decode(errors='backslashreplace')}"
    batch = f" batch {operation.session}/{operation.sequence}.{operation.position}" if operation.sequence else ""
    place = f" at {operation.index}@{operation.term} answered {operation.answer!r}" if operation.is_ok else ""
    when = f"{operation.invoked_ms:.3f} ms"
    return (
        f"#{operation.number} {what}{batch} {operation.machine} {operation.request!r}"
        f" ({when}) {operation.ending.value}{place}"
    )


class EntryOutcome(msgspec.Struct, frozen=True):
    """The result of one entry."""

    entry: Entry
    batch: Batch | None = None
    """The batch in the entry, if there is one."""
    answers: list[bytes] | None = None
    """One answer per command: a `requests.Answer` and the result. None if the batch was not carried out here."""


class Replay:
    """Applies a log to empty state machines, entry by entry from index 1.

    Attributes
    ----------
    machines : mapping
        The state machines after the last entry that `outcomes` has yielded.
    """

    def __init__(self, log: Sequence[Entry], machines: Mapping[str, StateMachine]) -> None:
        self._log = log
        self.machines = machines
        self._observers = {name: each for name, each in sorted(machines.items()) if isinstance(each, Observer)}
        store = machines[kv.MACHINE]
        assert isinstance(store, KeyValueStore), "the key-value store is another machine"
        self.store = store
        self._sessions = ExpectedSessions()
        self._leader: str | None = None
        self._membership: Membership | None = None
        self._level = 0
        """The feature level that the log has enabled so far."""
        self._user_machines = OwnMachines(machines)
        self._last: Entry | None = None

    def outcomes(self) -> Iterator[EntryOutcome]:
        """Apply the entries, and yield the outcome of each."""
        for entry in self._log:
            self._sessions.expire(entry.time_ms)
            self._last = entry
            yield self._apply(entry)

    def _apply(self, entry: Entry) -> EntryOutcome:
        match entry.kind:
            case EntryKind.COMMAND:
                batch = _decode_batch(entry.data)
                return EntryOutcome(entry, batch, self._carry_out(batch, entry))
            case EntryKind.SESSION:
                self._sessions.change(entry.index, _decode_change(entry.data), entry.time_ms)
            case EntryKind.NOOP:
                ballot = _decode_ballot(entry.data)
                self._leader = ballot.leader
                self._notify(lambda observer, at: observer.leader_elected(ballot, at), entry)
            case EntryKind.MEMBERSHIP:
                membership = self._membership = decode_membership(entry.data)
                self._notify(lambda observer, at: observer.membership_changed(membership, at), entry)
        return EntryOutcome(entry)

    def _notify(self, call: Callable[[Any, Applied], None], entry: Entry) -> None:
        """Call each state machine that observes elections and membership changes, unless it is not enabled yet."""
        for name, observer in self._observers.items():
            if not self._user_machines.waits(name, self._level):
                call(observer, self._applied(entry, OWN_SESSION, name))

    def _applied(self, entry: Entry, session: int, machine: str) -> Applied:
        place = (entry.index, entry.term, entry.time_ms, session, self._leader, self._membership)
        return Applied(*place, self._level, version=self._user_machines.version(machine))

    def _carry_out(self, batch: Batch, entry: Entry) -> list[bytes] | None:
        """Apply a batch and return its answers; None if it is a duplicate, or its session is not open."""
        is_from_cluster = batch.session == OWN_SESSION
        if not is_from_cluster and not self._sessions.admit(batch.session, batch.sequence, entry.time_ms):
            return None
        at = self._applied(entry, batch.session, batch.machine)
        if batch.machine == feature_level.MACHINE:
            level, schemas = feature_level.read_all(batch.commands)
            self._user_machines.add(schemas, self._level, level)
            self._level = max(self._level, level)
            self.store.raise_level(self._level, at)
            return []
        if self._user_machines.waits(batch.machine, self._level):
            return [WAITS] * len(batch.commands)
        machine = self.machines[batch.machine]
        return [
            answer_to(batch.machine, partial(machine.apply, command, at), self._level, is_command=True)
            for command in batch.commands
        ]

    def query(self, machine: str, query: bytes) -> bytes:
        """Return the answer to a query in the current state."""
        target = self.machines[machine]
        if self._user_machines.waits(machine, self._level):
            return WAITS
        if isinstance(target, Adapter) and self._last is not None:
            target.stand_at(self._applied(self._last, OWN_SESSION, machine))
        return answer_to(machine, lambda: target.query(query), self._level)


def answer_to(name: str, call: Callable[[], bytes], level: int = FEATURE_LEVEL, *, is_command: bool = False) -> bytes:
    """Return the answer that a client gets for a call of the machine `name` at `level`: a result or an error."""
    # Below this feature level, the result of a command is not converted to bytes.
    is_strict = is_command and level < feature_level.OWN_MACHINES
    try:
        return bytes([Answer.DONE]) + (call() if is_strict else failures.as_bytes(call()))
    except (InvalidRequest, StoreFull) as error:
        return failures.refusal_answer(error, with_code=not is_command or level >= feature_level.CODES)
    except KeyboardInterrupt, MemoryError:
        raise
    except BaseException as error:  # noqa: BLE001 - any exception of a machine becomes the answer
        return failures.failure_answer(name, error, level, is_command=is_command)


class Session(msgspec.Struct):
    """One client session."""

    used_ms: int
    sequence: int = 0


class ExpectedSessions:
    """The client sessions at one point of the log, after the thesis (§6.3).

    This is a simple version of `zraft.machines.session_table`: it looks at every session for each entry.
    """

    def __init__(self) -> None:
        self._ttl_ms = SESSION_TTL_MS
        self._count_max = SESSIONS_MAX
        self._open: dict[int, Session] = {}
        """The open sessions by number, the most recently used last."""

    def expire(self, now_ms: int) -> None:
        """Close the sessions that are idle for too long at the time of the next entry."""
        for number in [each for each, session in self._open.items() if now_ms - session.used_ms > self._ttl_ms]:
            del self._open[number]

    def change(self, index: int, change: SessionChange, now_ms: int) -> None:
        """Apply an entry that opens or closes a session, and the limits in it. A new session has the number `index`."""
        self._ttl_ms = change.ttl_ms
        self._count_max = change.count_max
        self.expire(now_ms)
        self._limit(self._count_max)
        if change.closes:
            self._open.pop(change.closes, None)
            return
        self._limit(self._count_max - 1)
        self._open[index] = Session(now_ms)

    def _limit(self, count: int) -> None:
        """Close the least recently used sessions until `count` are left."""
        for number in list(self._open)[: max(0, len(self._open) - count)]:
            del self._open[number]

    def admit(self, number: int, sequence: int, now_ms: int) -> bool:
        """Return whether to carry out a batch: its session is open, and has had no sequence number as high."""
        session = self._open.pop(number, None)
        if session is None:
            return False
        session.used_ms = now_ms
        self._open[number] = session
        if sequence <= session.sequence:
            return False
        session.sequence = sequence
        return True
