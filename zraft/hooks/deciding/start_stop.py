"""Warns if the leader hook has no mode, but seems to need ``mode: oneshot``. No I/O.

Once such a hook has exited by itself, zraft assumes that it has started a service, which a *cleanup* must stop: a run
of the follower hook or of the stop hook. The guard then releases the script lease only after that cleanup. But only in
mode ``oneshot`` does the duration of the lease include time for a cleanup. So without a mode, the lease may expire
during a slow cleanup, and the next leader starts the job while it is still running here.
"""

from collections.abc import Iterable
from math import inf

from zraft.hooks.deciding.guarantee import waits_ms
from zraft.hooks.guard.script_lease import CLEANERS
from zraft.hooks.programs import HookSettings
from zraft.wire.event_types import HookEvent, HookState

_FIX = "set mode: oneshot in hooks.leader (--leader-mode oneshot)"
_INTERRUPTED = (
    "the leader hook was ended before it could exit, so the next leader has not waited for the cleanup;"
    f" if it starts a job, {_FIX}; if it is the job, set mode: service"
)


def describe_bound(settings: HookSettings) -> str:
    """Return how long the next leader waits for the cleanup, and how to change that; empty if the mode decides."""
    if settings.lasting is not None:
        return ""
    return (
        "after the leader hook exited by itself, the next leader waits for the follower or stop hook,"
        f" but at most {waits_ms(settings):,} ms ({waits_ms(settings) / 1_000:.1f} s);"
        f" if that script can take longer, or a handover can interrupt the leader hook, {_FIX}"
    )


class StartStopWatch:
    """Watches a node's `hook` events, to warn if a leader hook without a mode needs ``mode: oneshot``."""

    def __init__(self, settings: HookSettings, past: Iterable[HookEvent] = ()) -> None:
        self._settings = settings
        self._applies = settings.lasting is None
        """Whether the user has a leader hook without a mode, and a cleanup hook."""
        self.advice = ""
        """Advice on how long the next leader waits for a cleanup; set once the leader hook has exited by itself."""
        self._is_logged = False
        """Whether `observe` has returned `advice` for the log already."""
        self._was_interrupted = False
        """Whether the guard has killed a leader hook before it could exit."""
        self._needs_cleanup = False
        """Whether the leader hook has exited by itself, and no cleanup has ended since."""
        self._cleanup = "", inf
        """The event name and the start time of the running cleanup hook."""
        self._slow_cleanup = ""
        """The event name of a cleanup hook that took longer than the next leader waits."""
        self._replay(past)

    def _replay(self, past: Iterable[HookEvent]) -> None:
        """Replay the `hook` events of the node's earlier processes, so that a warning about the last cleanup stays.

        A slow stop hook could not be reported otherwise, since its node exits with it.
        """
        for event in past:
            if self._needs_cleanup:  # A later run has followed, so the slow cleanup was not the last one.
                self._slow_cleanup = ""
            self.observe(event, inf, leads=False)
        self._is_logged = False
        self._was_interrupted = False

    def observe(self, event: HookEvent, now_ms: float, *, leads: bool) -> str:
        """Handle a `hook` event; return a warning for the log, or an empty text."""
        name = event.event
        state = event.state
        program = self._settings.programs.get(name)
        if not self._applies or program is None or event.hook != program.argv[0]:
            return ""
        if name == "leader" and state == HookState.KILLED and not self._needs_cleanup:
            self._was_interrupted = True
            return _INTERRUPTED
        # Output with a duration is the guard's remark that the hook has exited, but that its processes go on.
        has_left_processes = leads and state == HookState.OUTPUT and event.duration_ms is not None
        if name == "leader" and (state == HookState.ENDED or has_left_processes):
            self._needs_cleanup = True
            self.advice = describe_bound(self._settings)
            was_logged = self._is_logged
            self._is_logged = True
            return "" if was_logged else self.advice
        if name in CLEANERS and self._needs_cleanup and state == HookState.STARTED:
            self._cleanup = name, now_ms
        elif name in CLEANERS and self._needs_cleanup and event.is_over:
            self._needs_cleanup = False
            self._cleanup = ("", inf)
            if (event.duration_ms or 0) > waits_ms(self._settings):
                self._slow_cleanup = name
                return self.warning(now_ms)
        return ""

    def warning(self, now_ms: float) -> str:
        """Return a warning if a cleanup outlasts the next leader's wait, or the leader hook was killed; else ""."""
        name, began_ms = self._cleanup
        slow = self._slow_cleanup
        if not slow and name and now_ms - began_ms > waits_ms(self._settings):
            slow = name  # The running cleanup has taken too long already.
        if not slow:
            return _INTERRUPTED if self._was_interrupted else ""
        return (
            f"the {slow} hook has taken longer than the {waits_ms(self._settings):,} ms that the next leader"
            f" waits, so the job may have run on two nodes at once; {_FIX}"
        )
