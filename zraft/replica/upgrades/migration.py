"""The leader's part in a migration: writes the state of a class into the log; see `zraft.machines.old_data.migration`.

Old data: only a class of 0.9 or 0.10 needs that.

An attempt is a series of log entries, its *steps*. The leader proposes `Step.BEGIN`. When that entry is applied, the
leader starts an `Export` of the class's state. It proposes each piece of the export as a `Step.PIECE`, and then
`Step.END`. If the export fails, it proposes `Step.ABORT` instead, and retries after the next command for that class.
"""

from collections.abc import Callable
from math import inf

import msgspec

from zraft.errors import StorageError
from zraft.machines.old_data import migration
from zraft.machines.old_data.migration import Command, Completed, Step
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
"""How often to poll a running export for its next piece."""
WITHIN_MS = 600_000.0
"""The timeout of a migration attempt."""
RETRY_MS = 10_000.0
"""The minimum delay after a failed attempt."""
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
        self._last_proposed: EntryId | None = None
        """The id of the newest step that this node has proposed in this term."""
        self._export: Export | None = None
        """The running export of the state; None outside an attempt of this node."""
        self._pending_step: Command | None = None
        """A step that the core has refused, and that must be proposed again before any other."""
        self._export_deadline = inf
        """When the running export times out."""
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
            self._last_proposed = None
            self._retry_at = {}
        attempt = self._machines.migration
        if attempt is None:
            self.close()
            self._begin(now)
        while attempt is not None and self._raft.log.uncommitted_bytes < UNCOMMITTED_BYTES_MAX:
            self._pending_step = self._pending_step or self._next_step(attempt.machine, now)
            if self._pending_step is None or not self._propose(self._pending_step, now):
                return
            self._pending_step = None

    def _begin(self, now: float) -> None:
        """Propose to begin the first migration that is due, unless this leader's last step is not applied yet."""
        for name, machine in self._machines.own.classes.items():
            if machine.awaits_migration and now >= self._retry_at.get(name, 0.0):
                may_propose = self._raft.is_established and (
                    self._last_proposed is None or self._last_proposed.index <= self._machines.index
                )
                if may_propose:
                    self._propose(Command(Step.BEGIN, name), now)
                return

    def _next_step(self, name: str, now: float) -> Command | None:
        """Return the next step from the export: a piece, the end, or the abort; None if none is ready."""
        if self._export is None:
            return None
        try:
            piece = self._export.take()
            if piece is None and now >= self._export_deadline:
                raise StorageError("it did not finish in time")
        except StorageError as error:
            without_values = f"the state machine {name} is not upgraded, so its nodes may have diverged"
            self._warn(
                name,
                Confidential(
                    f"{without_values}: {error}; send a command that removes the cause, or fix the class",
                    without_values,
                ),
            )
            self._retry_at[name] = inf
            self.close()
            return Command(Step.ABORT, name)
        if piece == b"":
            self.close()
            return Command(Step.END, name)
        return None if piece is None else Command(Step.PIECE, name, piece)

    def _propose(self, command: Command, now: float) -> bool:
        """Propose a step; return whether the core has accepted it."""
        data = _encode(Batch(OWN_SESSION, 0, migration.MACHINE, [migration.encode(command)]))
        id = self._raft.propose(EntryKind.COMMAND, data, now)
        self._last_proposed = id or self._last_proposed
        return id is not None

    def applied(self, entry: EntryId, now: float) -> None:
        """Note an entry that was just applied. If it has begun an attempt of this node, export the state as of now."""
        machines = self._machines
        name = self._machines.last_machine
        retry_awaits_command = self._retry_at.get(name) == inf
        if retry_awaits_command:
            self._retry_at[name] = now + RETRY_MS
        attempt = machines.migration
        if entry == self._last_proposed and attempt is not None and not attempt.pieces and self._export is None:
            machine = machines.own.classes[attempt.machine]
            self._export = self._begin_export(lambda: chunks_of(attempt.machine, machine))
            self._export_deadline = now + WITHIN_MS

    def completed(self, done: Completed, *, is_replayed: bool) -> None:
        """Report the end of a migration. A replay from a legacy snapshot may differ although this node never did."""
        self._warnings.pop(done.machine, None)
        if done.difference and not is_replayed:
            self._warn(
                done.machine,
                f"the state machine {done.machine} had diverged from the leader in {done.difference}, by what"
                " snapshots in the legacy codec have lost; this node has taken the leader's state: check these values",
            )
        else:
            self._log("INFO", f"the state machine {done.machine} has the leader's state, in the exact codec")

    def _warn(self, name: str, text: str) -> None:
        self._warnings[name] = text
        self._log("WARNING", text)

    def close(self) -> None:
        """End the export, if there is one."""
        if self._export is not None:
            self._export.close()
        self._export = None
        self._pending_step = None
