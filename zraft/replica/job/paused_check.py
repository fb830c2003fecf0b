"""The rule for a health check that fails while the hooks are paused. No I/O.

An operator pauses the hooks to work on the service, so its check is expected to fail. If leadership moved for that,
the job would follow it at the resume, however healthy the service is by then.
"""

from enum import Enum, auto
from math import inf

from zraft.hooks.deciding.health_check import CheckResult


class _Phase(Enum):
    """Where a node is between a pause and the next result that counts."""

    ACTIVE = auto()
    """A failing check counts."""
    PAUSED = auto()
    RESUMED = auto()
    """The newest result may still be from the pause."""
    RECOVERING = auto()
    """The check has passed since the resume, but not yet as often in a row as its setting `rise` requires."""


class PausedCheck:
    """Excuses a failing health check during a pause, and afterwards until the check has judged the service again."""

    def __init__(self) -> None:
        self._phase = _Phase.ACTIVE
        self.deadline = inf
        """When to call `observe` next, if neither the check nor the pause changes."""

    @property
    def is_excused(self) -> bool:
        """Whether the job's node keeps leadership although its check fails."""
        return self._phase is not _Phase.ACTIVE

    def observe(self, check: CheckResult, now_ms: float, *, is_paused: bool) -> None:
        """Follow the pause, the check and the time."""
        if is_paused:
            self._phase = _Phase.PAUSED
            self.deadline = inf
            return
        if self._phase is _Phase.PAUSED:
            self._phase = _Phase.RESUMED
            self.deadline = now_ms + check.round_ms  # By then, a run that began after the resume has ended.
        if self._phase is _Phase.RESUMED and now_ms >= self.deadline:
            self._phase = _Phase.RECOVERING
            self.deadline = inf
        has_newest_run_passed = check.confirmed_run >= 0
        is_recovering = bool(check.failure) and has_newest_run_passed
        if self._phase is _Phase.RECOVERING and not is_recovering:
            self._phase = _Phase.ACTIVE
