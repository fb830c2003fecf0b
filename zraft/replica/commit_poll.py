"""Lets a follower with waiting watches poll its leader for the commit index.

A leader sends its commit index with its next entries or heartbeat. So after the last write, a watch at a follower would
wait for a heartbeat, and so would the next waiter for a lock. A follower whose last entries are not known to be
committed asks for a read index instead: the leader then starts a heartbeat round at once. Without watches, and while
entries follow each other closely, this costs nothing.
"""

from math import inf

from zraft.raft.core import Raft
from zraft.raft.types import Index
from zraft.replica.leader_tasks import ROUND

FIRST_WAIT_MS = 2.0
"""The delay before the first poll."""
BACKOFF_FACTOR = 4
"""By how much the delay grows with each poll. Polling ends when the delay reaches a heartbeat interval."""


class CommitPoll:
    """Decides when a follower polls its leader for the commit index."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._seen: tuple[Index, Index] | None = None
        """The commit index and the last durable index, while a poll may be due."""
        self._wait_ms = FIRST_WAIT_MS
        self.deadline = inf
        """When to call `turn` next, if nothing happens before."""

    def turn(self, now: float, *, is_watched: bool) -> bool:
        """Poll the leader for the commit index if that is due; return whether the core has a message to send."""
        raft = self._raft
        seen = raft.log.commit_index, raft.log.stable_index
        if not is_watched or raft.log.stable_index <= raft.log.commit_index or raft.leader == raft.id:
            self._seen = None
            self.deadline = inf
        elif seen != self._seen:
            self._seen = seen
            self._wait_ms = FIRST_WAIT_MS
            self.deadline = now + FIRST_WAIT_MS
        elif now >= self.deadline:
            self._wait_ms *= BACKOFF_FACTOR
            self.deadline = now + self._wait_ms if self._wait_ms < raft.settings.heartbeat_interval_ms else inf
            return raft.read_index(ROUND, now, follower=True)
        return False
