"""Logs the ongoing warnings of a node's status: each when it is new, and then at a limited rate."""

from collections.abc import Callable, Iterable

AGAIN_MS = 60_000.0
"""Time between two lines with the same warning, also if it comes and goes."""


class Reminders:
    """Logs ongoing warnings through `warn`, each at most once per `AGAIN_MS`."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._logged_at: dict[str, float] = {}

    def log(self, warnings: Iterable[str], now_ms: float) -> None:
        """Log each of `warnings` that was not logged within the last `AGAIN_MS`."""
        self._logged_at = {line: at for line, at in self._logged_at.items() if now_ms < at + AGAIN_MS}
        for line in warnings:
            if line not in self._logged_at:
                self._logged_at[line] = now_ms
                self._warn(line)
