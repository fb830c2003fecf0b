"""Prints the health of a cluster that runs in the foreground, whenever it has changed for more than a moment.

A `Verdict` is that health as ``zraft status`` shows it, with a level such as ``OK`` or ``DEGRADED``.
"""

from collections.abc import Callable

from zraft.admin.observe.findings import Level, Verdict
from zraft.job.state.job_state import Cause

LASTING_MS = 3_000
"""How long a change must last to be printed. Elections and restarts take less time, and have lines of their own."""


class VerdictLines:
    """Decides when a new verdict is worth a line."""

    def __init__(self, show: Callable[[str], None]) -> None:
        self._show = show
        self._shown_level = Level.OK
        self._pending_level: Level | None = None
        """The level of a changed verdict that is not printed yet; None if there is none."""
        self._since_ms = 0.0
        """When that change was first seen."""
        self._shown_causes: set[Cause | None] = {None}
        """The faults of the job that were shown at this level. Each is shown once, so a crash loop is no flood."""

    def look(self, verdict: Verdict, now_ms: float, cause: Cause | None = None) -> None:
        """Print the present verdict if it is new and has lasted. `cause` is what is wrong with the job."""
        if verdict.level is self._shown_level and cause in self._shown_causes:
            self._pending_level = None
        # A change that is seen for the first time starts the timer.
        elif verdict.level is not self._pending_level:
            self._pending_level = verdict.level
            self._since_ms = now_ms
        elif now_ms - self._since_ms >= LASTING_MS:
            # At a new level, the causes that were shown at the old one are forgotten.
            self._shown_causes = {None, cause, *(self._shown_causes if verdict.level is self._shown_level else ())}
            self._shown_level = verdict.level
            self._pending_level = None
            for line in verdict.lines():
                self._show(line)
