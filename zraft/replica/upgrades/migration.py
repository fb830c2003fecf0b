"""The leader's part in a migration: writes the state of a class into the log; see `zraft.machines.migration`."""

from collections.abc import Callable
from math import inf

import msgspec

from zraft.errors import StorageError
from zraft.machines import migration
from zraft.machines.migration import Command, Completed, Step
from zraft.machines.state import OWN_SESSION, Machines
from zraft.machines.user.chunks import chunks_of
from zraft.raft.core import Raft
from zraft.raft.types import EntryId, EntryKind, Term
from zraft.replica.environment import Export, Exporter
from zraft.wire.confidential import Confidential
from zraft.wire.requests import Batch

UNCOMMITTED_BYTES_MAX = 1 << 20
"""The uncommitted bytes at which a migration pauses, so that it does not delay the commands of clients."""
LOOK_EVERY_MS = 10.0
WITHIN_MS, RETRY_MS = 600_000.0, 10_000.0
"""The timeout of a migration attempt, and the minimum delay after a failed attempt."""
_encode = msgspec.msgpack.Encoder().encode


class Migrations:
    """Copies the leader's state of a class to all nodes through the log, when the class's codec is upgraded."""

    def __init__(self, raft: Raft, machines: Machines, export: Exporter, log: Callable[[str, str], None]) -> None:
        self._raft = raft
        self._machines = machines
        self._begin_export = export
        self._log = log
        self._term: Term = 0
        """The term to which the current attempt and the retry times belong."""
        self._last: EntryId | None = None
        """The newest step that this node has proposed."""
        self._export: Export | None = None
        self._next: Command | None = None
        """A step that the core has not accepted yet."""
        self._until = inf
        self._retry_at: dict[str, float] = {}
        """When to retry each machine's failed migration; infinite until a command may have removed the cause."""
        self._warnings: dict[str, str] = {}
        """The warning about each machine's last migration, if it failed or showed a divergence."""

    @property
    def warnings(self) -> list[str]:
        """The warnings about classes in which this node had diverged, or whose state it could not hand over."""
        return list(self._warnings.values())

    @property
    def polls(self) -> bool:
        """Whether a migration is due or in progress, so that `turn` may have work at any time."""
        classes = self._machines.own.classes
        return bool(classes) and (
            self._machines.migration is not None or any(c.awaits_migration for c in classes.values())
        )

    def deadline(self, now: float) -> float:
        """Return when to call `turn` next, if nothing happens before."""
        return inf if self._export is None else now + LOOK_EVERY_MS

    def turn(self, now: float) -> None:
        """Propose the next entries of a migration: its start, pieces of state, or its end. Only for a leader."""
        if not self._machines.own.classes:
            return
        if self._term != self._raft.term:
            self.close()
            self._term = self._raft.term
            self._last = None
            self._retry_at = {}
        attempt = self._machines.migration
        if attempt is None:
            self.close()
            self._begin(now)
        while attempt is not None and self._raft.log.uncommitted_bytes < UNCOMMITTED_BYTES_MAX:
            self._next = self._next or self._next_step(attempt.machine, now)
            if self._next is None or not self._propose(self._next, now):
                return
            self._next = None

    def _begin(self, now: float) -> None:
        for name, machine in self._machines.own.classes.items():
            if machine.awaits_migration and now >= self._retry_at.get(name, 0.0):
                if self._raft.is_established and (self._last is None or self._last.index <= self._machines.index):
                    self._propose(Command(Step.BEGIN, name), now)
                return

    def _next_step(self, name: str, now: float) -> Command | None:
        if self._export is None:
            return None
        try:
            piece = self._export.take()
            if piece is None and now >= self._until:
                raise StorageError("it did not finish in time")
        except StorageError as error:
            public = f"the state machine {name} is not upgraded, so its nodes may have diverged"
            self._warn(
                name,
                Confidential(f"{public}: {error}; send a command that removes the cause, or fix the class", public),
            )
            self._retry_at[name] = inf
            self.close()
            return Command(Step.ABORT, name)
        if piece == b"":
            self.close()
            return Command(Step.END, name)
        return None if piece is None else Command(Step.PIECE, name, piece)

    def _propose(self, command: Command, now: float) -> bool:
        data = _encode(Batch(OWN_SESSION, 0, migration.MACHINE, [migration.encode(command)]))
        id = self._raft.propose(EntryKind.COMMAND, data, now)
        self._last = id or self._last
        return id is not None

    def applied(self, entry: EntryId, now: float) -> None:
        """Note an entry that was just applied. If it has begun an attempt of this node, export the state as of now."""
        machines = self._machines
        name = self._machines.last_machine
        if self._retry_at.get(name) == inf:
            self._retry_at[name] = now + RETRY_MS
        attempt = machines.migration
        if entry == self._last and attempt is not None and not attempt.pieces and self._export is None:
            machine = machines.own.classes[attempt.machine]
            self._export = self._begin_export(lambda: chunks_of(attempt.machine, machine))
            self._until = now + WITHIN_MS

    def completed(self, done: Completed, *, is_replayed: bool) -> None:
        """Report the end of a migration. A replay from a legacy snapshot may differ although this node never did."""
        self._warnings.pop(done.machine, None)
        if done.difference and not is_replayed:
            self._warn(
                done.machine,
                f"the state machine {done.machine} had diverged from the leader in {done.difference}, by what"
                " snapshots before zraft 0.11 have lost; this node has taken the leader's state: check these values",
            )
        else:
            self._log("INFO", f"the state machine {done.machine} has the leader's state, in the codec of zraft 0.11")

    def _warn(self, name: str, text: str) -> None:
        self._warnings[name] = text
        self._log("WARNING", text)

    def close(self) -> None:
        """End the export, if there is one."""
        if self._export is not None:
            self._export.close()
        self._export = None
        self._next = None
