"""Logs the warnings that stand in the status of a node: each when it is new, and then at a limited rate."""

from collections.abc import Callable, Iterable

AGAIN_MS = 60_000.0
"""Time between two lines with the same warning, also if it comes and goes."""


class Reminders:
    """The warnings that were logged lately; `warn` writes to the log."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._logged_at: dict[str, float] = {}

    def log(self, warnings: Iterable[str], now_ms: float) -> None:
        """Log those of the present warnings that are due."""
        self._logged_at = {line: at for line, at in self._logged_at.items() if now_ms < at + AGAIN_MS}
        for line in warnings:
            if line not in self._logged_at:
                self._logged_at[line] = now_ms
                self._warn(line)
