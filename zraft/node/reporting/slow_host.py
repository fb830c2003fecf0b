"""Notices and logs that this node is *starved*: it could run, but waits for a CPU on a busy host."""

from collections.abc import Callable
from math import inf

from zraft.node.reporting.sync_times import REMEMBERED_MS
from zraft.system.run_queue import RunQueue

GAP_MS_MIN = 500.0
"""A shorter gap between two turns is usual on a busy host, whatever the election timeout is."""
READ_EVERY_MS = 1_000.0
WARN_EVERY_MS = 30_000.0


class SlowHost:
    """Detects gaps between turns that can cost an election, and in which the event loop waited for a CPU.

    `run_queue` counts such waits.
    """

    def __init__(self, run_queue: RunQueue, election_timeout_ms: float, log: Callable[[str, str], None]) -> None:
        self._run_queue = run_queue
        self._log = log
        self._logged_at: float | None = None
        self._gap_ms = max(GAP_MS_MIN, election_timeout_ms)
        """The shortest gap between two turns that counts."""
        self._turn_at = inf
        self._read_at = -inf
        self._starved_at = -inf
        self._total_ms = 0.0
        """The total wait for a CPU, as last read from `run_queue`."""
        self._starved_ms = 0.0
        """The wait in the newest gap that was at least half spent waiting for a CPU. It ended at `_starved_at`."""

    def turn_began(self, now_ms: float) -> None:
        """Record a turn of the event loop."""
        gap_ms = now_ms - self._turn_at
        self._turn_at = now_ms
        if gap_ms < self._gap_ms and now_ms < self._read_at + READ_EVERY_MS:
            return
        before_ms = self._total_ms
        self._total_ms = self._run_queue.waited_ms()
        self._read_at = now_ms
        waited_ms = min(gap_ms, self._total_ms - before_ms)
        if gap_ms >= self._gap_ms and waited_ms >= gap_ms / 2:
            self._starved_at = now_ms
            self._starved_ms = waited_ms

    def starved_ms(self, now_ms: float) -> int:
        """Return how long the loop waited for a CPU in its newest long gap; 0 if there was none lately."""
        return round(self._starved_ms) if now_ms <= self._starved_at + REMEMBERED_MS else 0

    def log(self, slowness: str, now_ms: float) -> None:
        """Log the result of `describe_slowness`: as information at first, and as a warning while it lasts."""
        if not slowness:
            self._logged_at = None
        elif self._logged_at is None or now_ms >= self._logged_at + WARN_EVERY_MS:
            self._log("INFO" if self._logged_at is None else "WARNING", f"this node {slowness}")
            self._logged_at = now_ms

    def close(self) -> None:
        """Close the statistics."""
        self._run_queue.close()
