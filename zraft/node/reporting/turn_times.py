"""Times the turns of the event loop."""

from collections.abc import Callable

import msgspec
from loguru import logger

from zraft.node.reporting.counters import NodeCounters
from zraft.node.reporting.slow_calls import SlowCalls
from zraft.node.reporting.slow_host import SlowHost


class TurnTimes(msgspec.Struct):
    """Measures each turn, and separates the node's own time from that of a slow host or a user's state machine."""

    now_ms: Callable[[], float]
    counters: NodeCounters
    slow_calls: SlowCalls
    slow_host: SlowHost
    longest_ms: float = 0.0
    """The longest turn since the last status, without long calls of users' machines, which no restart would fix."""

    def began(self, now: float) -> None:
        """Record the start of a turn."""
        self.slow_calls.spent_ms = 0.0
        self.slow_host.turn_began(now)

    def ended(self, began: float) -> float:
        """Record the end of a turn; return the time."""
        now = self.now_ms()
        if (own_ms := now - began - self.slow_calls.spent_ms) > self.longest_ms:
            self.longest_ms = own_ms
        self.counters.turn_ended((now - began) / 1_000)
        return now

    def start_over(self, heartbeat_ms: int) -> None:
        """Forget the longest turn, and log it if it could have delayed a heartbeat."""
        if self.longest_ms > heartbeat_ms:
            logger.debug("slow event loop: the longest turn of the last second took {:.0f} ms", self.longest_ms)
        self.longest_ms = 0.0
