"""The snapshots of one node: which are kept, how far the log may be compacted, and the one being received (paper §7).

A snapshot covers a prefix of the log. Two are kept, and the log from the end of the older one. So if the newest is
damaged, the node can still start from the older one. And a follower that gets a snapshot finds the entries after it
still in the leader's log. This module handles no bytes: the caller of the core moves them, and reports the progress.
"""

from zraft.raft.messages import InstallSnapshot
from zraft.raft.types import Snapshot

KEPT = 2
"""How many of its own snapshots a node keeps."""


class Snapshots:
    """The snapshots on disk, oldest first, and the one being received."""

    def __init__(self, kept: tuple[Snapshot, ...]) -> None:
        self.kept = list(kept)
        """Snapshots that are durable here, oldest first; the log begins at or before the end of the first."""
        self.incoming: Snapshot | None = None
        """The snapshot that the leader is sending."""
        self.offset = 0
        """How many bytes of it are on disk."""
        self.is_writing = False
        """Whether a piece of it is being written to disk."""

    @property
    def newest(self) -> Snapshot | None:
        """The newest kept snapshot."""
        return self.kept[-1] if self.kept else None

    def taken(self, snapshot: Snapshot) -> Snapshot | None:
        """Keep a snapshot that this node took; return the one up to whose end the log may be compacted, if any.

        If a newer snapshot of the leader was installed in the meantime, this one is useless: the log begins after it.
        """
        if self.newest is not None and snapshot.last.index <= self.newest.last.index:
            return None
        self.kept = [*self.kept, snapshot][-KEPT:]
        return self.kept[0] if len(self.kept) == KEPT else None

    def installed(self, snapshot: Snapshot) -> None:
        """Keep only `snapshot`, which covers more than the log did."""
        self.kept = [snapshot]

    def lost(self, snapshot: Snapshot) -> None:
        """Forget a damaged snapshot. Until the next one is taken, there may be none for compacted entries."""
        self.kept = [each for each in self.kept if each != snapshot]

    def take(self, piece: InstallSnapshot) -> bool:
        """Return whether `piece` is the next one and must be written to disk.

        If not, `offset` is where the next piece begins, unless one is being written (`is_writing`). A snapshot that is
        new here, or was lost in a crash, begins at 0, even if the sender assumes another offset.
        """
        if piece.snapshot != self.incoming:
            self.incoming = piece.snapshot
            self.offset = 0
            self.is_writing = False
        if self.is_writing or piece.offset != self.offset:
            return False
        self.is_writing = True
        return True

    def stored(self, snapshot: Snapshot, offset: int) -> bool:
        """Record that the disk has `offset` bytes; False if another snapshot is being received now."""
        if snapshot != self.incoming:
            return False
        self.offset = offset
        self.is_writing = False
        if offset == snapshot.size:
            self.incoming = None
            self.offset = 0
        return True
