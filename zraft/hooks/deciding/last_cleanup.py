"""Follows the cleanups after the newest run of the leader hook: how the last one ended, and whether one timed out.

A cleanup is the run of the follower hook, or of the stop hook, that stops what the leader hook has started.

A retry after a timeout proves little. A service that is still shutting down may already count as "not running", so the
retry succeeds at once, and the next leader starts too early. Only a first try that succeeds shows that the timeout is
long enough. No I/O.
"""

from collections.abc import Iterable

from zraft.hooks.deciding.leftovers import START_IT_ELSEWHERE
from zraft.hooks.programs import HookSettings
from zraft.raft.types import Term
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.script_exit import ExitReason, Result, ScriptExit
from zraft.wire.script_lease import CleanupResult

_SETTINGS = {"follower": "--follower-timeout", "stop": "hooks.stop.timeout_ms"}
"""What sets the timeout of each cleanup hook."""


class LastCleanup:
    """Watches a node's `hook` events, beginning with the `past` ones of its earlier processes."""

    def __init__(self, settings: HookSettings, past: Iterable[HookEvent] = ()) -> None:
        self.result: CleanupResult | None = None
        """How the newest cleanup that had a run to undo has ended."""
        self._uncleaned_term: Term = 0
        """The term of the newest run of the leader hook; 0 once a cleanup has undone it."""
        self._is_first_try = False
        """Whether no cleanup has ended since that run started."""
        self._timed_out = ""
        """The event of the hook that has timed out; empty once the cleanup of a later run succeeds at its first try."""
        self._has_left_processes = False
        """Whether that hook had exited with 0 in time, and only processes that it left were still running."""
        self.use(settings)
        for event in past:
            self.observe(event)

    def use(self, settings: HookSettings) -> None:
        """Watch the cleanup hooks of these settings. The warning about a hook ends with its removal."""
        self._cleanup_hooks = settings.cleanup.own
        self._timeouts_ms = {event: settings.programs[event].timeout_ms or 0 for event in self._cleanup_hooks}
        self._blocks = settings.cleanup.blocks
        if self._timed_out not in self._cleanup_hooks:
            self._timed_out = ""

    def observe(self, event: HookEvent) -> None:
        """Handle a `hook` event."""
        if event.event == "leader" and event.state in (HookState.STARTED, HookState.FAILED):
            self._uncleaned_term = event.term
            self._is_first_try = True
        elif event.event in self._cleanup_hooks and self._uncleaned_term and (end := ScriptExit.of_event(event)):
            self._cleanup_ended(event, end)

    def _cleanup_ended(self, event: HookEvent, end: ScriptExit) -> None:
        """Update `result` and the warning. A timeout of an earlier try stays in the result of its retries."""
        has_succeeded = end.result is Result.SUCCEEDED
        is_timeout = end.reason == ExitReason.TIMEOUT or event.ended_leftovers
        had_timed_out = not self._is_first_try and self.result is not None and self.result.has_timed_out
        if is_timeout:
            self._timed_out = event.event
            has_exited_in_time = event.duration_ms is not None and event.duration_ms < self._timeouts_ms[event.event]
            self._has_left_processes = end.has_code_0 and has_exited_in_time
        elif has_succeeded and self._is_first_try:
            self._timed_out = ""
        has_timed_out = is_timeout or had_timed_out
        self.result = CleanupResult(
            term=self._uncleaned_term,
            has_succeeded=has_succeeded,
            has_timed_out=has_timed_out,
            has_left_processes=has_timed_out and self._has_left_processes,
        )
        if has_succeeded:
            self._uncleaned_term = 0
        self._is_first_try = False

    @property
    def warning(self) -> str:
        """For ``zraft status``; empty unless a cleanup has timed out."""
        if not self._timed_out:
            return ""
        if self._has_left_processes:
            return (
                f"the {self._timed_out} hook exited with 0, but left a process, which zraft ended at its timeout."
                " If that process was stopping the service, the job may have run on two nodes at once."
                f" {START_IT_ELSEWHERE}. To see which program it was, run: zraft job logs"
            )
        advice = f"If the service needs more time to stop, raise {_SETTINGS[self._timed_out]}"
        if not self._blocks:
            return f"the {self._timed_out} hook timed out, so the job may have run on two nodes at once. {advice}"
        if self.result is not None and not self.result.has_succeeded:
            return f"the {self._timed_out} hook timed out, and has not succeeded since. {advice}"
        return (
            f"the {self._timed_out} hook timed out, and succeeded later. If the service was still stopping then,"
            f" the job may have run on two nodes at once. {advice}"
        )
