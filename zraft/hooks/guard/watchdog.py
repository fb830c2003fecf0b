"""Finds out that the node hangs, where systemd runs it and no supervisor of zraft does. Used by the guard.

The guard then kills the node alone, runs the follower hook as after any crash, and systemd starts a new node.
systemd's own ``WatchdogSec`` would signal the whole cgroup, and so cut the follower hook short.
"""

from collections.abc import Callable

LOOK_EVERY_MS = 2_000
"""A healthy node sends a ping each second, so it causes no extra wake-up."""


class Watchdog:
    """Counts the time for which the node has been silent. No I/O.

    `is_excused` says whether the node is busy in a user's state machine at a given time, which does not count as a
    hang; see `zraft.system.call_record`.
    """

    def __init__(self, limit_ms: float, now_ms: float, is_excused: Callable[[float], bool]) -> None:
        self.limit_ms = limit_ms
        self._is_excused = is_excused
        self._looked_at = now_ms
        self._silent_ms = 0.0

    @property
    def due_ms(self) -> float:
        """When to call `is_hung` next."""
        return self._looked_at + min(LOOK_EVERY_MS, self.limit_ms)

    def heard(self, now_ms: float) -> None:
        """Record a sign of life."""
        self._looked_at = now_ms
        self._silent_ms = 0.0

    def is_hung(self, now_ms: float) -> bool:
        """Return whether the node has been silent for too long."""
        if now_ms < self.due_ms:
            return False
        # If this call is late, the guard did not run either. Then the whole host has stood still, as in a suspend.
        self._silent_ms += self.due_ms - self._looked_at
        self._looked_at = now_ms
        if self._is_excused(now_ms):
            self.heard(now_ms)
        return self._silent_ms >= self.limit_ms
