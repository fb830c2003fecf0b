"""The changes that are buffered for the streams of a gateway.

Each stream has a limit, which is much lower while the total backlog is large.
"""

import threading

from zraft.client.watches import Backlog
from zraft.machines.kv.commands import Change

BACKLOGS_BYTES_MAX = 128 << 20
"""The total backlog counts as large above this size."""
TIGHT_BYTES = 512 << 10
"""The limit for each stream while the total backlog is large."""


class Backlogs:
    """What the backlogs of all streams share: their lock, and their size."""

    def __init__(self) -> None:
        self.changed = threading.Condition()
        self.bytes = 0


class StreamBacklog(Backlog):
    """The backlog of one stream."""

    def __init__(self, backlogs: Backlogs) -> None:
        super().__init__()
        self._all = backlogs
        self.changed = backlogs.changed

    def add(self, changes: list[Change], *, may_pause: bool = True) -> None:
        """Count changes that have arrived."""
        before = self._bytes
        super().add(changes, may_pause=may_pause)
        self._all.bytes += self._bytes - before

    def remove(self, count: int, size: int) -> bool:
        """Count changes of this size as read; return whether that ends a pause."""
        self._all.bytes -= size
        return super().remove(count, size)

    def _fullness(self) -> float:
        """Return the used share of the stream's limit, which is the tight one while the total backlog is large."""
        return max(super()._fullness(), self._bytes / TIGHT_BYTES if self._all.bytes > BACKLOGS_BYTES_MAX else 0)
