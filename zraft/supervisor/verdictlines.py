"""Prints how the cluster is whenever that has changed for more than a moment, on the terminal on which it runs."""

from collections.abc import Callable

from zraft.client.observe.verdict import Level, Verdict

LASTING_MS = 3_000
"""Elections and restarts take less time, and have lines of their own."""


class VerdictLines:
    """Decides when a new verdict is worth a line."""

    def __init__(self, show: Callable[[str], None]) -> None:
        self._show = show
        self._shown = Level.OK
        self._new: Level | None = None
        """Another level than the one shown; None if there is none."""
        self._since_ms = 0.0

    def look(self, verdict: Verdict, now_ms: float) -> None:
        """Take in the present verdict."""
        if verdict.level is self._shown:
            self._new = None
        elif verdict.level is not self._new:
            self._new, self._since_ms = verdict.level, now_ms
        elif now_ms - self._since_ms >= LASTING_MS:
            self._shown, self._new = verdict.level, None
            for line in verdict.lines():
                self._show(line)
