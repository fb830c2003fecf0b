"""Times the syncs of the disk thread, to tell a slow disk from one that hangs."""

from collections.abc import Callable
from math import inf

REMEMBERED_MS = 10_000.0
"""How long a slow sync shows in the status."""


class SyncTimes:
    """Implements `zraft.system.disk.SyncWatcher`. The disk thread writes, and the event loop reads."""

    def __init__(self, now_ms: Callable[[], float]) -> None:
        self._now_ms = now_ms
        self._began_at = inf
        """When the sync in progress began; `inf` if there is none."""
        self._last = self._slowest = -inf, 0.0
        """The end and the duration of the newest sync, and of the slowest recent one."""

    def began(self) -> None:
        """Record the start of a sync."""
        self._began_at = self._now_ms()

    def ended(self) -> None:
        """Record that the sync has completed."""
        now = self._now_ms()
        self._last = (now, now - self._began_at)
        self._began_at = inf
        # This sync took at least as long as the slowest one, or the slowest one is too long ago.
        if self._last[1] >= self._slowest[1] or now > self._slowest[0] + REMEMBERED_MS:
            self._slowest = self._last

    def slowest_ms(self, now_ms: float) -> float:
        """Return the duration of the slowest recent sync, including one in progress."""
        recent = [took_ms for at, took_ms in (self._last, self._slowest) if now_ms <= at + REMEMBERED_MS]
        return max(0.0, now_ms - self._began_at, *recent)

    def still_complete(self, now_ms: float, patience_ms: float) -> bool:
        """Return whether the disk still completes syncs at about its recent pace, give or take `patience_ms`.

        A write may then take long only because it has to wait for several syncs.
        """
        ended_at, took_ms = self._last
        return now_ms - (ended_at if self._began_at == inf else self._began_at) < patience_ms + 2 * took_ms
