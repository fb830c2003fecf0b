"""The replicated state of a node: all state machines, and the sessions that make client commands exactly-once.

`Machines.apply` applies every committed entry, in log order. It applies a batch of commands only if its session exists
and the batch is newer than the session's newest one (thesis §6.3). If the newest batch comes again, the client gets the
same answers again. An older batch is never applied, and its answers are no longer known.

Applying and answering are `zraft.machines.work.Work`: they can pause between commands, and the key-value store also
within one. From feature level 3 on, a batch ends early once it has taken its share of work or of room for answers. The
client sends the other commands again, after those of other clients.

All nodes decide alike: the session table and its limits change only with log entries, and are part of the snapshot.
Session 0 belongs to the cluster itself and is not in the table; see `zraft.machines.machine.Proactive`.

From feature level 5 on, all nodes refuse the commands for a machine that is not enabled (`user.versions`). Below it, a
node that finds a command for a machine that it does not have stops. If it skipped the command, its state would differ
from that of the others.

A command goes through these methods, in order:

1. `applying` and `_apply_command` decode the entry, and `_apply_in_session` answers a retry.
2. `_apply_batch` handles the cluster's own batches: a new feature level, or a step of a `migration`.
3. `_apply_commands` loops over the commands, pauses between them, and decides where the batch ends.
4. `_apply_next` calls the machine, and turns its exception into an answer.

A *key* here is a client's access key, and *the secret* is that of the nodes, which may do everything. *Effort* is the
key-value store's count of its work, which rises equally on all nodes. `own` has the users' machines; such a machine
*waits* until the cluster has enabled it.
"""

import sys
from collections.abc import Callable, Container, Iterable, Iterator
from copy import copy
from operator import itemgetter
from random import Random

import msgspec

from zraft.errors import AccessDenied, AnswerTooLong, InvalidRequest, StoreFull, UnfitMachine, ZraftError
from zraft.machines import failures, feature_level
from zraft.machines.catalog.store import Catalog
from zraft.machines.classes import SHELL_MARK, is_adapter
from zraft.machines.digest import digest_of
from zraft.machines.keys.commands import Key
from zraft.machines.keys.store import Keys
from zraft.machines.kv.keyspace import KeySpace
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import (
    Applied,
    Evolving,
    Lease,
    Numbering,
    Observer,
    Proactive,
    ScheduledCommand,
    StateMachine,
)
from zraft.machines.old_data import migration
from zraft.machines.quota import Quota
from zraft.machines.session_table import KEPT_BYTES_MAX, Session, SessionTable
from zraft.machines.snapshot_format import SnapshotHead, read_snapshot, restore_machine, snapshot_of, write_snapshot
from zraft.machines.user.call_timer import COMMAND, QUERY, Unwatched, Watch
from zraft.machines.user.chunks import SnapshotFailed
from zraft.machines.user.versions import WAITS, OwnMachines, not_mounted
from zraft.machines.work import SLICE_ITEMS, Work, finish
from zraft.raft.types import (
    ENTRY_BYTES,
    Ballot,
    Entry,
    EntryId,
    EntryKind,
    Index,
    Membership,
    NodeId,
    Schemas,
    Term,
    decode_membership,
)
from zraft.wire.comparison import Digests
from zraft.wire.requests import (
    ANSWER_BYTES_MAX,
    ANSWERS_BYTES_MAX,
    OVERTAKEN,
    REVOKED,
    SESSION_TTL_MS,
    SESSIONS_MAX,
    Answer,
    Batch,
    Header,
    Outcome,
    OwnedSessionChange,
    SessionChange,
)
from zraft.wire.script_lease import LeaseState
lazy from zraft.machines.replicated import shell

OWN_SESSION = 0
"""The session of commands that the cluster itself proposes; no client has it."""
REPLY_BYTES_MAX = 1 << 20
"""Once the answers in a reply reach this size, the remaining queries are deferred: the client sends them again."""
EFFORT_MAX = 200_000
"""The `KeyValueStore.effort` after which the rest of a batch is deferred: about half a second."""
_DONE = bytes([Answer.DONE])
_INVALID = bytes([Answer.INVALID])
_DEFERRED = bytes([Answer.DEFERRED])
_encode = msgspec.msgpack.Encoder().encode
_decode_batch = msgspec.msgpack.Decoder(Batch).decode
_decode_change = msgspec.msgpack.Decoder(OwnedSessionChange).decode
_decode_ballot = msgspec.msgpack.Decoder(Ballot).decode
_decode_answers = msgspec.msgpack.Decoder(list[bytes]).decode


class Result(msgspec.Struct, frozen=True, gc=False):
    """The result of an entry or of a request with queries; becomes the `zraft.wire.requests.Reply` to the client."""

    outcome: int
    """A `zraft.wire.requests.Outcome`."""
    value: list[bytes] | int | None = None
    """For commands and queries: one answer each, which begins with its `Answer`. For a new session: its number."""
    message: str = ""
    """The reason of a failure, for people."""


_NOTHING = Result(Outcome.DONE)


class Machines:
    """The replicated state of one node.

    `machines` must be the same on every node. `ttl_ms` and `count_max` are the configured limits of sessions, which the
    node only proposes while it leads; those in effect come from the log. For `answers_bytes_max`, see `SessionTable`.

    `on_failure` gets the machine's name and each exception that is not an InvalidRequest, for the node's log. `watch`
    times the calls of machines.
    """

    def __init__(
        self,
        machines: dict[str, StateMachine],
        *,
        ttl_ms: int = SESSION_TTL_MS,
        count_max: int = SESSIONS_MAX,
        answers_bytes_max: int = KEPT_BYTES_MAX,
        on_failure: Callable[[str, BaseException], None] | None = None,
        watch: Watch | None = None,
    ) -> None:
        # The machines, and those among them that have a special role.
        self._machines = dict(machines)
        self.own = OwnMachines(machines)
        """The users' machines, and their enabled schemas."""
        self._all_observers = {name: each for name, each in sorted(machines.items()) if isinstance(each, Observer)}
        """The machines that follow elections and membership changes, ordered by name."""
        self._proactive = {name: each for name, each in sorted(machines.items()) if isinstance(each, Proactive)}
        self._store = next((each for each in machines.values() if isinstance(each, KeyValueStore)), None)
        self._pausing = {name: each for name, each in machines.items() if type(each) is KeyValueStore}
        """The machines that can pause within a command or query."""
        self.keys = next((each for each in machines.values() if isinstance(each, Keys)), Keys())
        """The keys of clients."""

        # The sessions, and the configuration of this node.
        self.sessions = SessionTable(answers_bytes_max)
        self._ttl_ms = ttl_ms
        self._count_max = count_max
        self._on_failure = on_failure
        self._watch = watch or Unwatched()

        # The replicated state beside the machines and the sessions.
        self.index: Index = 0
        """Index of the last entry applied."""
        self.term: Term = 0
        """Term of that entry."""
        self.time_ms = 0
        """Cluster time: the time of that entry."""
        self.leader: NodeId | None = None
        """The leader of that term, from the term's ballot."""
        self.membership: Membership | None = None
        """The last committed membership."""
        self.lease_state = LeaseState()
        """The state of the script lease, with its holder, according to the log."""
        self.log_bytes = 0
        """Size of all entries applied: their data, and `ENTRY_BYTES` for each."""
        self.feature_level = 0
        """The feature level of the cluster; see `feature_level`."""

        # What the node reads after an entry or a query.
        self.last_batch: Batch | None = None
        """The commands of the last entry applied; None if it has none. Not part of the state."""
        self.last_key: Key | None = None
        """The key that has sent them; None for the secret. Not part of the state."""
        self.migration: migration.Attempt | None = None
        """The migration that has begun. No snapshot may be taken until it has ended."""
        self.last_migration: migration.Completed | None = None
        """The migration that the last entry applied has completed. Not part of the state."""
        self.time_queries = 0
        """How many queries have read the cluster's time. Not part of the state."""

    @property
    def _observers(self) -> list[tuple[str, Observer]]:
        return [(name, each) for name, each in self._all_observers.items() if self.has_begun(name)]

    @property
    def last_machine(self) -> str:
        """The machine to which the last entry applied was sent; empty if there is none."""
        return "" if self.last_batch is None else self.last_batch.machine

    def apply(self, entry: Entry, *, batch: Batch | None = None) -> Result:
        """Apply the next committed entry without a pause; see `applying`."""
        return finish(self.applying(entry, batch=batch))

    def applying(self, entry: Entry, *, batch: Batch | None = None) -> Work[Result]:
        """Apply the next committed entry. Until that is done, the state must not be read; it may be restored.

        `batch` is the decoded data of a COMMAND entry, if the caller has it already.

        Raises
        ------
        ConfigError
            The entry is for a machine that is not mounted.
        ZraftError
            A machine ran out of memory.
        """
        assert entry.index == self.index + 1, f"entry {entry.index} applied right after {self.index}"
        assert entry.time_ms >= self.time_ms, f"time fell from {self.time_ms} to {entry.time_ms} at {entry.index}"
        self.sessions.expire(entry.time_ms)
        self.last_batch = None
        self.last_key = None
        self.last_migration = None
        is_command = entry.kind == EntryKind.COMMAND
        if is_command:
            result = yield from self._apply_command(entry, batch)
        else:
            result = self._apply_other(entry)
        self.index = entry.index
        self.term = entry.term
        self.time_ms = entry.time_ms
        self.log_bytes += len(entry.data) + ENTRY_BYTES
        return result

    def _apply_other(self, entry: Entry) -> Result:
        """Apply an entry that has no commands."""
        if entry.kind == EntryKind.SESSION:
            return self._apply_session_change(entry)
        if entry.kind == EntryKind.NOOP:  # The first entry of a new leader.
            ballot = _decode_ballot(entry.data)
            self.leader = ballot.leader
            self.migration = None
            for name, observer in self._observers:
                observer.leader_elected(ballot, self._at(entry, 0, name))
        elif entry.kind == EntryKind.MEMBERSHIP:
            self.membership = decode_membership(entry.data)
            self.lease_state.keep_drains_of(self.membership.members)
            for name, observer in self._observers:
                observer.membership_changed(self.membership, self._at(entry, 0, name))
        elif entry.kind == EntryKind.SCRIPT_LEASE and not self.lease_state.apply(entry.data, entry.term, entry.time_ms):
            return Result(Outcome.INVALID, message="not a change of the script lease")
        return _NOTHING

    def _at(self, entry: Entry, session: int, machine: str) -> Applied:
        """Return the `Applied` that a machine gets for an entry."""
        return Applied(
            entry.index,
            entry.term,
            entry.time_ms,
            session,
            self.leader,
            self.membership,
            self.feature_level,
            self.last_key,
            self.own.version(machine),
        )

    def _here(self, machine: str) -> Applied:
        """Return the `Applied` of the last entry, for a call that has no entry of its own."""
        place = (self.index, self.term, self.time_ms, OWN_SESSION, self.leader, self.membership)
        return Applied(*place, self.feature_level, version=self.own.version(machine))

    def _apply_command(self, entry: Entry, batch: Batch | None) -> Work[Result]:
        if batch is None:
            try:
                batch = _decode_batch(entry.data)
            except msgspec.MsgspecError, ValueError:
                return Result(Outcome.INVALID, message="not a batch of commands")
        self.last_batch = batch
        if batch.session == OWN_SESSION:
            return (yield from self._apply_batch(batch, entry))
        return (yield from self._apply_in_session(batch, entry))

    def _apply_in_session(self, batch: Batch, entry: Entry) -> Work[Result]:
        """Apply a client's batch if it is new. Answer a retry of the newest batch from the session."""
        session = self.sessions.use(batch.session, entry.time_ms)
        if session is None:
            return Result(Outcome.SESSION_EXPIRED, message=f"session {batch.session} is gone")
        if session.owner:
            self.last_key = self.keys.by_public.get(session.owner)
            if self.last_key is None:
                return Result(Outcome.DENIED, message=REVOKED)
        if batch.sequence > session.sequence:
            return (yield from self._apply_new_batch(session, batch, entry))
        if batch.sequence == session.sequence and session.sequence:
            return Result(Outcome.DONE, _decode_answers(session.answers))
        return Result(Outcome.UNKNOWN, message=f"batch {batch.sequence} comes after {session.sequence}: {OVERTAKEN}")

    def _apply_new_batch(self, session: Session, batch: Batch, entry: Entry) -> Work[Result]:
        result = yield from self._apply_batch(batch, entry)
        if result.outcome == Outcome.DONE:
            self.sessions.keep_answers(session, batch.sequence, _encode(result.value))
        return result

    def _apply_batch(self, batch: Batch, entry: Entry) -> Work[Result]:
        """Apply the commands of a batch, and return one answer for each, also for those that are deferred."""
        if batch.machine == feature_level.MACHINE:
            return self._raise_level(*feature_level.read_all(batch.commands), entry)
        # Old data: a class that has data in the legacy codec is migrated once.
        if batch.machine == migration.MACHINE and batch.session == OWN_SESSION:
            return (yield from self._migrate(migration.decode(batch.commands[0])))
        # Old data: below level 5, a user's machine takes commands without being enabled.
        if batch.machine not in self._machines and self.feature_level < feature_level.OWN_MACHINES:
            raise not_mounted(batch.machine, f"entry {entry.index} of the log is for")
        if self.own.waits(batch.machine, self.feature_level):
            return Result(Outcome.DONE, [WAITS] * len(batch.commands))
        answers = _Answers(self.feature_level)
        at = self._at(entry, batch.session, batch.machine)
        yield from self._apply_commands(batch, at, answers)
        if self.migration is not None and self.migration.machine == batch.machine:
            applied = batch.commands[: len(answers.given)]
            self.migration.noted.extend((msgspec.structs.replace(batch, commands=[each]), at) for each in applied)
        return Result(Outcome.DONE, answers.given + [_DEFERRED] * (len(batch.commands) - len(answers.given)))

    def _migrate(self, command: migration.Command) -> Work[Result]:
        """Apply one step of a migration."""
        attempt = self.migration
        machine = self.own.classes[command.machine]
        if command.step is migration.Step.BEGIN:
            self.migration = migration.Attempt(command.machine, [], []) if machine.awaits_migration else None
        elif attempt is None or command.step is migration.Step.ABORT:
            self.migration = None
        elif command.step is migration.Step.PIECE:
            attempt.pieces.append(command.piece)
        else:  # `Step.END`: restore the leader's state, and apply the commands since `Step.BEGIN` to it.
            own_state = machine.state
            restore_machine(command.machine, machine, attempt.pieces, self._watch)
            for batch, at in attempt.noted:
                yield
                yield from self._apply_commands(batch, at, _Answers(self.feature_level))
            if not (difference := machine.difference_from(own_state)):
                machine.state = own_state
            machine.awaits_migration = False
            self.migration = None
            self.last_migration = migration.Completed(command.machine, difference)
        return _NOTHING

    def _raise_level(self, level: int, schemas: Schemas, entry: Entry) -> Result:
        """Use new features from here on. A later leader may have proposed the same again."""
        self.own.add(schemas, self.feature_level, level)
        self.migration = None
        if level > self.feature_level:
            self.feature_level = level
            for name, machine in sorted(self._machines.items()):
                if isinstance(machine, Evolving) and not self.own.waits(name, self.feature_level):
                    machine.raise_level(level, self._at(entry, OWN_SESSION, name))
        return _NOTHING

    def _apply_commands(self, batch: Batch, at: Applied, answers: _Answers) -> Work[None]:
        """Add the answers to the commands of a batch, up to the first that is deferred.

        The commands are taken in slices. A slice of plain puts is applied in one pass, if the batch is far from its
        limits. Any other slice is applied command by command. Each bare ``yield`` allows a pause.
        """
        store = self._pausing.get(batch.machine)
        effort_limit = store.effort + EFFORT_MAX if store is not None else 0
        for start in range(0, len(batch.commands), SLICE_ITEMS):
            if start:
                yield
            commands = batch.commands[start : start + SLICE_ITEMS]
            has_headroom = store is not None and store.effort < effort_limit and answers.size < ANSWERS_BYTES_MAX // 2
            if store is not None and has_headroom and self._apply_puts(store, commands, at, answers):
                continue
            while (number := len(answers.given)) < start + len(commands):
                if number > start:
                    yield
                is_over_limit = answers.size >= ANSWERS_BYTES_MAX or (
                    store is not None and store.effort >= effort_limit
                )
                if is_over_limit and answers.may_defer:
                    return
                answer = yield from self._apply_next(batch, at, answers)
                answers.add(self._fitted(batch.machine, answer, answers))

    def _apply_puts(self, store: KeyValueStore, commands: list[bytes], at: Applied, answers: _Answers) -> bool:
        """Carry out commands in one pass, if all of them are plain puts; return whether they are."""
        try:
            results = store.apply_puts(commands, b"" if at.key is None else at.key.prefix)
        except MemoryError as error:
            raise _no_memory(at, self.last_machine, f"{len(commands)} puts") from error
        if results is not None:
            answers.add(*[_DONE + result for result in results])
        return results is not None

    def _apply_next(self, batch: Batch, at: Applied, answers: _Answers) -> Work[bytes]:
        """Apply the first command that has no answer yet, and return its answer.

        A machine that cannot pause may apply several commands at once (see `_apply_whole`). Then the answer to the last
        one is returned, and the others are added to `answers`. The answer is the same on every node, even if the
        machine raises.
        """
        store = self._pausing.get(batch.machine)
        try:
            try:
                if store is None:
                    return _DONE + self._apply_watched(batch, at, answers)
                return _DONE + (yield from store.applying(batch.commands[len(answers.given)], at))
            except (InvalidRequest, StoreFull, AccessDenied) as refusal:
                # Old data: below level 3, a refusal has no code.
                return failures.refusal_answer(refusal, with_code=at.feature_level >= feature_level.CODES)
        except MemoryError as error:
            raise _no_memory(at, batch.machine, f"command {len(answers.given) + 1} of {len(batch.commands)}") from error
        except failures.MissingZone as error:
            raise UnfitMachine(
                f"entry {at.index} of the log, for the state machine {batch.machine}: {error}, and start the node again"
            ) from error
        except BaseException as error:
            failures.reraise_ctrl_c(error)
            if store is not None and isinstance(error, GeneratorExit):
                raise  # The paused work was abandoned, because a snapshot replaces the state.
            return self._report_failure(batch.machine, error, is_command=True)

    def _apply_watched(self, batch: Batch, at: Applied, answers: _Answers) -> bytes:
        """Call `apply` of a machine that cannot pause, while the `Watch` times it."""
        self._watch.begin(batch.machine, COMMAND, batch.commands[len(answers.given)])
        try:
            result = _apply_whole(self._machines[batch.machine], batch.commands, at, answers, self._watch.goes_on)
            # Old data: below level 5, str and None are no results.
            return failures.as_bytes(result) if at.feature_level >= feature_level.OWN_MACHINES else result
        finally:
            self._watch.end()

    def _query_watched(self, name: str, query: bytes) -> bytes:
        """Call `query` of a machine that cannot pause, while the `Watch` times it."""
        if is_adapter(machine := self._machines[name]):
            machine.stand_at(self._here(name))
        self._watch.begin(name, QUERY, query)
        try:
            if query.startswith(SHELL_MARK):
                return shell.answer(machine.interface if is_adapter(machine) else None, query)
            return failures.as_bytes(machine.query(query))
        finally:
            if is_adapter(machine) and machine.has_read_time:
                self.time_queries += 1
            self._watch.end()

    def _fitted(self, name: str, answer: bytes, answers: _Answers) -> bytes:
        """Return the answer to a command, or what replaces it if it does not fit into the reply."""
        if not answers.may_defer:  # Old data: below feature level 3, the limit is for all answers together.
            size = answers.size + len(answer)
            if size <= ANSWERS_BYTES_MAX:
                return answer
            return self._replace_long_answer(name, size, "it was carried out, but ")
        if len(answer) <= ANSWER_BYTES_MAX or answer[0] != Answer.DONE:
            return answer[:ANSWER_BYTES_MAX]
        error = AnswerTooLong(
            f"it was carried out, but the answer of the machine {name} has {len(answer):,} bytes;"
            f" {ANSWER_BYTES_MAX:,} at most"
        )
        if self._on_failure is not None:
            self._on_failure(name, error)
        return failures.refusal_answer(error)

    def _replace_long_answer(self, name: str, size: int, done: str = "") -> bytes:
        """Report an answer that does not fit into a reply, and return the one that replaces it."""
        error = failures.answers_too_long(name, size)
        if self._on_failure is not None:
            self._on_failure(name, error)
        return _INVALID + f"{done}{error}".encode(errors="backslashreplace")

    def _report_failure(self, name: str, error: BaseException, *, is_command: bool = False) -> bytes:
        """Report a bug in a machine, and return the answer for it."""
        if self._on_failure is not None:
            self._on_failure(name, error)
        return failures.failure_answer(name, error, self.feature_level, is_command=is_command)

    def _apply_session_change(self, entry: Entry) -> Result:
        try:
            change = _decode_change(entry.data)
        except msgspec.MsgspecError, ValueError:
            return Result(Outcome.INVALID, message="not a change of a session")
        self.sessions.limit(change.ttl_ms, change.count_max, entry.time_ms)
        if change.closes:
            self.sessions.end(change.closes)
            return _NOTHING
        self.sessions.register(entry.index, entry.time_ms, change.owner)
        return Result(Outcome.DONE, entry.index)

    def session_change(self, closes: int = 0, key: Key | None = None) -> SessionChange:
        """Return the session change to propose as leader: end session `closes`, or for 0 register one for `key`."""
        if key is None:
            return SessionChange(closes, self._ttl_ms, self._count_max)
        return OwnedSessionChange(closes, self._ttl_ms, self._count_max, key.public)

    def has(self, name: str) -> bool:
        """Return whether a machine of that name is mounted."""
        return name in self._machines

    def has_begun(self, name: str) -> bool:
        """Return whether a machine of this node is in use: its feature level has begun, or it has been enabled."""
        # Old data: a built-in machine is in no snapshot from before its level.
        level_has_begun = self.feature_level >= feature_level.MACHINES_FROM.get(name, 0)
        return level_has_begun and not self.own.waits(name, self.feature_level)

    @property
    def space(self) -> KeySpace | None:
        """The entries of the key-value store; None if there is no such machine."""
        return None if self._store is None else self._store.space

    @property
    def quota(self) -> Quota:
        """The quota of the key-value store and the catalog."""
        return Quota() if self._store is None else self._store.quota

    @property
    def effort(self) -> int:
        """See `KeyValueStore.effort`."""
        return 0 if self._store is None else self._store.effort

    @property
    def header(self) -> Header:
        """Revision and term as of the last finished revision and entry."""
        return Header(0 if self._store is None else self._store.space.revision, self.term)

    @property
    def leases(self) -> dict[int, Lease]:
        """The leases of the key-value store, by number, in the order in which they were granted."""
        return self._store.space.leases if self._store is not None else {}

    @property
    def proactive(self) -> Iterable[str]:
        """Names of the machines that may have scheduled commands."""
        return [name for name in self._proactive if self.has_begun(name)]

    def next_scheduled(self, name: str, random: Random) -> ScheduledCommand | None:
        """Return the next scheduled command of a proactive machine; None if it has none or fails."""
        try:
            return failures.check_scheduled(self._proactive[name].errand(random))
        except BaseException as error:  # noqa: BLE001 - otherwise it would stop every leader in turn
            failures.reraise_ctrl_c(error)
            self._report_failure(name, error)
            return None

    def query(self, machine: str, query: bytes) -> bytes:
        """Answer one query without a pause; see `answering`."""
        return finish(self.answering(machine, query))

    def answering(self, machine: str, query: bytes, key: Key | None = None) -> Work[bytes]:
        """Answer one query from the current state; the answer begins with its `zraft.wire.requests.Answer`.

        `key` is that of the client; None for the secret.
        """
        target = self._machines.get(machine)
        store = self._pausing.get(machine)
        if target is None:
            return _INVALID + failures.no_machine(machine).encode()
        if store is None and self.own.waits(machine, self.feature_level):
            return WAITS
        try:
            try:
                if store is None:
                    answer = _DONE + self._query_watched(machine, query)
                else:
                    answer = _DONE + (yield from store.answering(query, key, self.time_ms))
            except (InvalidRequest, AccessDenied) as refusal:
                answer = failures.refusal_answer(refusal)
        except BaseException as error:
            failures.reraise_ctrl_c(error)
            if store is not None and isinstance(error, GeneratorExit):
                raise  # The paused work was abandoned, because a snapshot replaces the state.
            return self._report_failure(machine, error)
        return answer if len(answer) <= ANSWERS_BYTES_MAX else self._replace_long_answer(machine, len(answer))

    def snapshot(self) -> Iterator[bytes]:
        """Return the whole state as of this call, in pieces of at most 256 KiB; equal on all nodes at one index."""
        limits = (self.sessions.ttl_ms, self.sessions.count_max)
        replicated = (self.leader, self.membership, *limits, copy(self.lease_state), self.log_bytes)
        head = SnapshotHead(self.index, self.term, self.time_ms, *replicated)
        parts = [(name, snapshot_of(name, machine)) for name, machine in self._machines.items() if self.has_begun(name)]
        # Old data: a snapshot of level 0 has no level, and one below level 5 has it among the other parts.
        if self.feature_level:
            parts.append((feature_level.MACHINE, iter(feature_level.commands(self.feature_level, self.own.enabled))))
        parts.sort(key=itemgetter(0))
        if self.feature_level >= feature_level.OWN_MACHINES:
            # The schemas come first, so that a restore refuses a class that is too old before it reads its part.
            parts.sort(key=lambda part: part[0] != feature_level.MACHINE)
        return write_snapshot(head, self.sessions.copy(), parts)

    def digests(self, names: Container[str] = ()) -> Digests:
        """Return the digest of the snapshot of each of these machines, or of all; that takes as long as a snapshot."""
        found = {}
        failed = []
        for name, machine in sorted(self._machines.items()):
            if (names and name not in names) or not self.has_begun(name):
                continue
            try:
                compared = machine.as_compared() if is_adapter(machine) else machine
                found[name] = digest_of(snapshot_of(name, compared))
            except SnapshotFailed as failure:
                failed.append(f"{name} ({failure.why})")
            except BaseException as error:  # noqa: BLE001 - the other machines can still be compared
                failures.reraise_ctrl_c(error)
                failed.append(f"{name} ({failures.describe_error(error)})")
        return Digests(self.index, found, f"cannot take a snapshot of {', '.join(failed)}" if failed else "")

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the whole state by the one that `snapshot` returned; the chunks may be cut differently.

        Raises
        ------
        StorageError
            The snapshot is incomplete, or holds a machine that is not mounted. The state is then unusable.
        """
        head, sessions, self.feature_level = read_snapshot(chunks, self._machines, self.own, self._watch)
        self.index = head.index
        self.term = head.term
        self.time_ms = head.time_ms
        self.leader = head.leader
        self.membership = head.membership
        self.migration = None
        self.lease_state = head.lease_state
        self.log_bytes = head.log_bytes
        self.sessions.restore(sessions, head.session_ttl_ms, head.sessions_max)

    @property
    def highest_number(self) -> int:
        """The highest of term, index, and the revisions of the built-in machines."""
        return max(self.term, self.index, *self._revisions().values())

    def _revisions(self) -> dict[str, int]:
        return {
            name: each.revision for name, each in self._machines.items() if isinstance(each, KeyValueStore | Catalog)
        }

    def leap(self, last: EntryId, membership: Membership, *, keeps_sessions: bool) -> None:
        """Skip ahead to `last`, which no earlier log can have reached, and start a new membership.

        A recovered cluster may have lost entries. The numbers assigned in those entries must not be assigned
        again. Revisions continue at the new index. The numbers of a user's machine are unknown, so they leap as
        far as the term.

        `last` must be after the last applied entry, and in a later term.
        """
        assert last.index > self.index and last.term > self.term, f"no leap: {last} after {self.index}@{self.term}"
        revisions = self._revisions()
        by = last.term - self.term
        self.index = last.index
        self.term = last.term
        self.leader = None
        self.membership = membership
        self.migration = None
        if not keeps_sessions:
            self.sessions.restore((), self.sessions.ttl_ms, self.sessions.count_max)
        for name, observer in self._observers:
            observer.membership_changed(membership, self._here(name))
        for name, machine in sorted(self._machines.items()):
            if isinstance(machine, Numbering) and not self.own.waits(name, self.feature_level):
                machine.leap(last.index - revisions[name] if name in revisions else by)


class _Answers:
    """The answers to one batch so far, under the rules of a feature level."""

    def __init__(self, level: int) -> None:
        self.may_defer = level >= feature_level.DEFERRING
        """Whether the batch may end early, so that the client sends the remaining commands again."""
        self.given: list[bytes] = []
        self.size = 0

    def add(self, *answers: bytes) -> None:
        self.given += answers
        self.size += sum(map(len, answers))


def answer_all(
    answering: Callable[[bytes], Work[bytes]], queries: list[bytes], is_late: Callable[[], bool]
) -> Work[Result]:
    """Answer the queries of one request in order, at least one.

    The rest is deferred after `REPLY_BYTES_MAX`, or once `is_late` returns True.
    """
    answers: list[bytes] = []
    size = 0
    for query in queries:
        if size >= REPLY_BYTES_MAX or (answers and is_late()):
            break
        answer = yield from answering(query)
        size += len(answer)
        answers.append(answer)
    return Result(Outcome.DONE, answers + [_DEFERRED] * (len(queries) - len(answers)))


def _apply_whole(
    machine: StateMachine, commands: list[bytes], at: Applied, answers: _Answers, goes_on: Callable[[bytes], bool]
) -> bytes:
    """Call a machine that cannot pause, with the same room for recursion on every node, and return the result.

    As long as `goes_on` allows it, a result in bytes is added to `answers` instead, and the next command follows at
    once. For short commands, a return to the caller would take longer than the command itself.
    """
    given = answers.given
    last = len(commands) - 1
    previous_limit = sys.getrecursionlimit()
    machine_limit = failures.stack_depth() + failures.FRAMES_MAX - 1
    try:
        while True:
            sys.setrecursionlimit(machine_limit)
            result = machine.apply(commands[number := len(given)], at)
            # The answer is one byte longer than the result. Near the limit of a reply, the caller must check it.
            is_plain = type(result) is bytes and (size := answers.size + len(result) + 1) < ANSWERS_BYTES_MAX // 2
            if not is_plain or number == last or not goes_on(commands[number + 1]):
                return result
            given.append(_DONE + result)
            answers.size = size
    finally:
        sys.setrecursionlimit(previous_limit)


def _no_memory(at: Applied, machine: str, what: str) -> ZraftError:
    return ZraftError(
        f"entry {at.index} of the log: the state machine {machine!r} had not the memory for {what};"
        " this node stops rather than differ from the others: give it more, and start it again"
    )
