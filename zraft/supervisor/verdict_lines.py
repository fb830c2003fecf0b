"""Prints how the cluster is whenever that has changed for more than a moment, on the terminal on which it runs."""

from collections.abc import Callable

from zraft.client.observe.findings import Level, Verdict
from zraft.job.state.jobstate import Cause

LASTING_MS = 3_000
"""Elections and restarts take less time, and have lines of their own."""


class VerdictLines:
    """Decides when a new verdict is worth a line."""

    def __init__(self, show: Callable[[str], None]) -> None:
        self._show = show
        self._shown = Level.OK
        self._new: Level | None = None
        """The level of a verdict that is news; None if there is none."""
        self._since_ms = 0.0
        self._causes: set[Cause | None] = {None}
        """The faults of the job that were shown at this level. Each is shown once, so a crash loop is no flood."""

    def look(self, verdict: Verdict, now_ms: float, cause: Cause | None = None) -> None:
        """Take in the present verdict, and what is wrong with the job."""
        if verdict.level is self._shown and cause in self._causes:
            self._new = None
        elif verdict.level is not self._new:
            self._new = verdict.level
            self._since_ms = now_ms
        elif now_ms - self._since_ms >= LASTING_MS:
            self._causes = {None, cause, *(self._causes if verdict.level is self._shown else ())}
            self._shown = verdict.level
            self._new = None
            for line in verdict.lines():
                self._show(line)
