"""Keeps the commit index on disk, so that a node that restarts without a quorum still has its state.

Raft does not need that (paper figure 2, "volatile state"): a leader repeats the commit index. But without a leader,
stale reads and backups would see only the last snapshot.
"""

from math import inf

from zraft.raft.core import Raft
from zraft.raft.types import EntryId, Index
from zraft.storage.write_queue import WriteQueue

FLUSH_MS = 2_000.0
"""How long a commit index waits to piggyback on a log write before it is flushed. A busy node never syncs for it."""


class CommitRecord:
    """Persists the commit index of one node; `stored` is the index found on disk at startup, or 0."""

    def __init__(self, raft: Raft, disk: WriteQueue, stored: Index) -> None:
        self._log = raft.log
        self._disk = disk
        self._noted = max(stored, raft.log.commit_index)
        """The newest commit index that was found on disk or passed to it."""
        # Without a stored index, the commit index is known only if the log ends with its snapshot.
        is_known = stored > 0 or (raft.log.commit_index > 0 and raft.log.commit_index == raft.log.last_index)
        self._readable_from: float = self._noted if is_known else inf
        """The index that stale reads wait for. If the disk has none, it is infinite until a leader tells one."""
        self.deadline = inf
        """When to call `turn` next."""

    def turn(self, now: float) -> None:
        """Pass a new commit index to the disk, and have it flushed once the node is idle."""
        log = self._log
        has_new_durable_commit = log.commit_index > self._noted and log.stable_index > self._noted
        if has_new_durable_commit:
            index = self._noted = min(log.commit_index, log.stable_index)
            self._readable_from = min(self._readable_from, index)
            self._disk.note_commit(EntryId(log.term_at(index) or 0, index))
            self.deadline = now + FLUSH_MS
        elif now >= self.deadline:
            self.deadline = inf
            self._disk.flush_commit()

    def refusal(self) -> str:
        """Return why this node cannot answer from its own state yet; empty if it can."""
        if self._log.last_applied >= self._readable_from:
            return ""
        if self._log.commit_index >= self._readable_from:
            return "is still applying its log"
        return "has no state to read until it hears a leader"
