"""Backups: the whole replicated state at one moment, sent to a client in pieces. Used by ``zraft snapshot save``.

The moment is that of a linearizable read, so a backup contains every write acknowledged before the request (thesis
§6.4). An `Export` makes the pieces outside the event loop, and needs no disk space. A request for a piece that is not
ready is refused with `IN_PROGRESS`, and the client asks again. A backup does not use the snapshots of log compaction,
because a newer snapshot replaces them before a slow client has read them.

A stale backup needs no leader: it has what this node knows to be committed.

A backup can only be read forwards. Its newest piece is kept, so that it can be sent again if the reply is lost. A
backup that is no longer read is dropped, because it keeps old state in memory.

A *context* is the number by which the core reports a read as confirmed.
"""

import hashlib
from collections.abc import Callable

import msgspec

from zraft.errors import StorageError
from zraft.machines.keys.commands import Key
from zraft.machines.state import Machines
from zraft.machines.user.chunks import SnapshotFailed
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.ready import ReadReady
from zraft.raft.types import EntryId, EntryKind, Index, Membership
from zraft.replica.environment import Export, Exporter, Network
from zraft.wire.requests import IN_PROGRESS, REVOKED, BackupPiece, BackupRequest, From, Outcome, Reply

BACKUPS_MAX = 4
"""Limit of backups at one node, including those that wait to start."""
IDLE_MS_MAX = 30_000
"""How long a backup is kept while its client requests nothing."""
CONTEXTS_FROM = 1 << 48
"""The lowest ReadIndex context of backups; the contexts of all other reads are lower."""


class _Waiting(msgspec.Struct, frozen=True):
    """A client that waits for its backup to start."""

    client: bytes
    wanted: BackupRequest
    led: bool
    """Whether this node led when it received the request. If not, `reads_lost` reports a lost read."""
    key: Key | None


class _Backup:
    """A backup in progress."""

    def __init__(self, last: EntryId, time_ms: int, membership: Membership, export: Export, now: float) -> None:
        self.last = last
        self.time_ms = time_ms
        self.membership = membership
        self.requested_at = now
        """When the client last requested a piece."""
        self.offset = 0
        """The position of `piece` in the backup."""
        self.piece = b""
        """The newest piece; empty until the first one is ready."""
        self.is_last = False
        """Whether `piece` ends the backup."""
        self.export = export
        self._next_piece: bytes | None = None
        """The piece after the newest, once it is taken from the export."""
        self._digest = hashlib.sha256()
        self.warning = ""

    def advance(self) -> bool:
        """Advance to the next piece; return False if that is not ready. Raises as `Export.take` does.

        A piece is ready once it is known whether another one follows.
        """
        piece = self._next_piece = self._next_piece or self.export.take()
        if piece is None or (following := self.export.take()) is None:
            return False
        self.offset += len(self.piece)
        self.piece = piece
        self._next_piece = following
        self.is_last = not following
        self._digest.update(piece)
        if self.is_last:
            self.export.close()
        return True

    @property
    def sha256(self) -> bytes | None:
        """Hash of the whole backup, once the newest piece is the last one."""
        return self._digest.digest() if self.is_last else None


class Backups:
    """Serves the backup requests of one node, piece by piece.

    A request waits in `_waiting` for its read, and in `_confirmed` until that read's index is applied. Its backup then
    starts, in `_backups`.

    `split_brain` returns the warning that, after a forced recovery, another part of the cluster has a leader too; empty
    if none has.
    """

    def __init__(
        self, raft: Raft, machines: Machines, network: Network, export: Exporter, split_brain: Callable[[], str] = str
    ) -> None:
        self._export = export
        self._split_brain = split_brain
        self._raft = raft
        self._machines = machines
        self._network = network
        self._backups: dict[int, _Backup] = {}
        """The backups in progress, by the number that the client has chosen (`BackupRequest.copy`)."""
        self._waiting: dict[int, _Waiting] = {}
        """By context: clients whose read is not confirmed yet."""
        self._confirmed: list[tuple[Index, _Waiting]] = []
        """Clients whose read is confirmed but not applied yet, in the order of their indices."""
        self._next_context = CONTEXTS_FROM

    @property
    def count(self) -> int:
        """Number of waiting requests."""
        return len(self._waiting) + len(self._confirmed)

    def request(self, client: bytes, wanted: BackupRequest, now: float, key: Key | None = None) -> None:
        """Send the requested piece of a backup, or start the backup if it is new."""
        backup = self._backups.get(wanted.copy)
        if backup is not None:
            backup.requested_at = now
            self._send_next(client, wanted, backup)
        elif wanted.offset:
            self._refuse(client, wanted, Outcome.INVALID, f"this node has no backup {wanted.copy}; start again")
        elif any(wanted.copy == waiting.wanted.copy for waiting in (*self._waiting.values(), *self._due())):
            self._refuse(client, wanted, Outcome.REFUSED, "this backup is about to start")
        elif not self._has_room():
            self._refuse(client, wanted, Outcome.REFUSED, f"busy: {BACKUPS_MAX} backups are in progress")
        elif wanted.is_stale and not self._raft.log.commit_index:
            why = f"{self._raft.id} knows of no committed entry; try another --node, or copy its data directory"
            self._refuse(client, wanted, Outcome.INVALID, why)
        elif wanted.is_stale:
            self._confirmed.insert(0, (self._raft.log.commit_index, _Waiting(client, wanted, False, key)))
        else:
            self._start_read(client, wanted, now, key)

    def _has_room(self) -> bool:
        """Return whether another backup may start.

        A completely sent one is kept only for a repeated request, and is dropped if needed.
        """
        ended = next((number for number, backup in self._backups.items() if backup.is_last), None)
        if ended is not None and len(self._backups) + self.count >= BACKUPS_MAX:
            self._drop(ended)
        return len(self._backups) + self.count < BACKUPS_MAX

    def _due(self) -> list[_Waiting]:
        return [waiting for _, waiting in self._confirmed]

    def _start_read(self, client: bytes, wanted: BackupRequest, now: float, key: Key | None) -> None:
        """Start the read that determines the moment of the backup."""
        context = self._next_context
        if self._raft.read_index(context, now, follower=wanted.source == From.ANY):
            self._next_context += 1
            self._waiting[context] = _Waiting(client, wanted, isinstance(self._raft.role, Leader), key)
        else:
            why = "this node knows no leader" if wanted.source == From.ANY else "this node does not lead"
            self._refuse(client, wanted, Outcome.REFUSED, why)

    def confirmed(self, reads: list[ReadReady]) -> list[ReadReady]:
        """Queue the backups whose ReadIndex is now confirmed; return the reads of other modules."""
        for read in reads:
            if read.context >= CONTEXTS_FROM:
                self._confirmed.append((read.index, self._waiting.pop(read.context)))
        return [read for read in reads if read.context < CONTEXTS_FROM]

    def reads_lost(self, contexts: list[int]) -> list[int]:
        """Refuse the requests of lost reads that were started here; return the other contexts."""
        for context in contexts:
            if context >= CONTEXTS_FROM:
                waiting = self._waiting.pop(context)
                self._refuse(waiting.client, waiting.wanted, Outcome.REFUSED, "leadership moved")
        return [context for context in contexts if context < CONTEXTS_FROM]

    def leadership_lost(self) -> None:
        """Refuse the requests that need this node as leader. Backups in progress continue."""
        led = {context: waiting for context, waiting in self._waiting.items() if waiting.led}
        for context, waiting in led.items():
            del self._waiting[context]
            self._refuse(waiting.client, waiting.wanted, Outcome.REFUSED, "leadership moved")

    @property
    def can_start(self) -> bool:
        """Whether a waiting backup can start, because its read index is applied."""
        if not self._confirmed:
            return False
        read_index, _ = self._confirmed[0]
        return read_index <= self._raft.log.last_applied

    def start(self, now: float) -> None:
        """Start the backups whose read is applied. The state must be that after a whole entry."""
        while self.can_start:
            _, waiting = self._confirmed.pop(0)
            self._start(waiting, now)

    def drop_unused(self, now: float) -> None:
        """Drop the backups that are no longer read. Called in every turn."""
        if not self._backups:
            return
        for number in [number for number, backup in self._backups.items() if now - backup.requested_at > IDLE_MS_MAX]:
            self._drop(number)

    def close(self) -> None:
        """Drop all backups."""
        for number in list(self._backups):
            self._drop(number)

    def _drop(self, number: int) -> None:
        self._backups.pop(number).export.close()

    def _start(self, waiting: _Waiting, now: float) -> None:
        machines = self._machines
        client = waiting.client
        wanted = waiting.wanted
        if machines.keys.is_revoked(waiting.key):
            self._refuse(client, wanted, Outcome.DENIED, REVOKED)
            return
        membership = self._raft.memberships.at(machines.index)
        last = EntryId(machines.term, machines.index)
        backup = _Backup(last, machines.time_ms, membership, self._export(machines.snapshot), now)
        backup.warning = self._warning(wanted)
        self._backups[wanted.copy] = backup
        self._send_next(client, wanted, backup)

    def _warning(self, wanted: BackupRequest) -> str:
        """Return which acknowledged writes a backup that begins now may lack."""
        node = self._raft.id
        if split_brain := self._split_brain():
            return f"{split_brain} This backup has only the side of {node}"
        if not wanted.is_stale:
            return ""
        count = len(self._raft.log.unapplied(EntryKind.COMMAND))
        rest = f", and its log has {count:,} more that may be committed; keep its data directory too" if count else ""
        return f"this is the own state of {node}: other nodes may have newer writes{rest}"

    def _send_next(self, client: bytes, wanted: BackupRequest, backup: _Backup) -> None:
        """Send the next piece of a backup, or repeat the last piece if the client asks for it again."""
        if wanted.offset == backup.offset + len(backup.piece) and not backup.is_last:
            try:
                is_ready = backup.advance()
            except StorageError as error:
                self._drop(wanted.copy)
                self._fail(client, wanted, error)
                return
            if not is_ready:  # The reply names no leader: the client would go there, and not find its backup.
                self._network.reply(
                    client, Reply(wanted.id, Outcome.REFUSED, IN_PROGRESS, None, "is making the backup")
                )
                return
        if wanted.offset == backup.offset:
            self._send(client, wanted, backup)
        else:
            place = f"it is at byte {backup.offset}, not at {wanted.offset}"
            self._refuse(
                client, wanted, Outcome.INVALID, f"backup {wanted.copy} can only be read forwards: {place}; start again"
            )

    def _send(self, client: bytes, wanted: BackupRequest, backup: _Backup) -> None:
        piece = BackupPiece(
            self._raft.id,
            backup.last,
            backup.time_ms,
            backup.membership,
            backup.offset,
            backup.piece,
            backup.sha256,
            backup.warning,
        )
        result = msgspec.to_builtins(piece, builtin_types=(bytes,))
        self._network.reply(client, Reply(wanted.id, Outcome.DONE, result, self._raft.leader))

    def _fail(self, client: bytes, wanted: BackupRequest, error: StorageError) -> None:
        why = f"{self._raft.id} cannot make the backup: {error}"
        if isinstance(error, SnapshotFailed):
            why = f"{error}; correct the class and restart the nodes"
        self._refuse(client, wanted, Outcome.INVALID, why)

    def _refuse(self, client: bytes, wanted: BackupRequest, outcome: Outcome, message: str) -> None:
        self._network.reply(client, Reply(wanted.id, outcome, None, self._raft.leader_hint, message))
