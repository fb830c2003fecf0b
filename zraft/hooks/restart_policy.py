"""What follows when the leader hook exits by itself. No I/O.

The first row that applies counts. The manual has the same table, in ``job-reference.md``.

=====================================================================  =============================================
the hook                                                               then
=====================================================================  =============================================
is no service, and exits with 0                                        it has done its work
is a service, exits with 0 after 1 s or more, and has ``on_success:    it starts again at once, on the same node
restart``
is a service without that, exits with 0 within 5 s or its start        those processes count as the service
period, and leaves processes
exits with 126 or 127                                                  another node takes over
exits with 75, or has ``on_failure: retry``                            it starts again here, after the backoff
has ``on_failure: ignore``                                             nothing
otherwise                                                              another node takes over
=====================================================================  =============================================

A service is its main process. Except in the third row, its other processes are ended when that has exited.
"""

from enum import Enum, StrEnum, auto
from typing import NamedTuple

from zraft.config.job.definition import Mode
from zraft.system.process_tree import Exit
from zraft.wire.script_exit import Result, ScriptExit

RESTART_AFTER_MS = 1_000
"""A service that exits with 0 sooner has failed, also with ``on_success: restart``. That prevents a tight loop."""
DAEMON_WITHIN_MS = 5_000
"""The time in which a program such as plain nginx puts itself into the background."""
BACKOFF_FIRST_MS = 1_000
SERVICE_BACKOFF_MAX_MS = 10_000
"""The default of ``hooks.backoff_max_ms`` for a service."""
OTHER_BACKOFF_MAX_MS = 300_000
"""Its default in the other modes."""
STEADY_AFTER_MS = 300_000
"""After a run of this length, the backoff begins at its first value again."""


class OnFailure(StrEnum):
    """What happens when a leader hook fails. The hooks of `RETRIED_EVENTS` are repeated unless ignored."""

    STEP_DOWN = "step_down"
    """Another node should lead."""
    BLOCK = "block"
    """Only for the follower hook, whose default it is: no node starts the job until a retry has succeeded."""
    RETRY = "retry"
    """The hook runs again on this node, after a delay."""
    IGNORE = "ignore"
    """The node stays leader, and does not run the hook again."""


class Outcome(Enum):
    """What the end of a leader hook asks for."""

    DONE = auto()
    RESTART = auto()
    RETRY = auto()
    TRANSFER = auto()
    IGNORED = auto()


class RestartPolicy(NamedTuple):
    """The settings of a leader hook that decide what follows its exit."""

    mode: Mode = Mode.ANY
    on_failure: OnFailure = OnFailure.STEP_DOWN
    restarts_on_success: bool = False
    start_period_ms: int = 0
    configured_backoff_max_ms: int | None = None

    @property
    def daemon_within_ms(self) -> int:
        """How soon a service must exit with 0 for its remaining processes to count as the service; 0 for never."""
        return 0 if self.restarts_on_success else max(DAEMON_WITHIN_MS, self.start_period_ms)

    @property
    def backoff_max_ms(self) -> int:
        """The longest wait before this node runs a failed hook again."""
        default_ms = SERVICE_BACKOFF_MAX_MS if self.mode is Mode.SERVICE else OTHER_BACKOFF_MAX_MS
        return self.configured_backoff_max_ms or default_ms

    def is_daemon(self, lasted_ms: float) -> bool:
        """Return whether a service that exits with 0 after this time goes on in the processes that it has left."""
        return Exit(0, lasted_ms).allows_daemon(self.daemon_within_ms)

    def outcome(self, end: ScriptExit, lasted_ms: float) -> Outcome:
        """Return what follows once no process of a run is left."""
        has_succeeded = end.result is Result.SUCCEEDED
        if has_succeeded and self.mode is not Mode.SERVICE:
            return Outcome.DONE
        if has_succeeded and self.restarts_on_success and lasted_ms >= RESTART_AFTER_MS:
            return Outcome.RESTART
        if end.cannot_run:
            return Outcome.TRANSFER
        if end.asks_again or self.on_failure is OnFailure.RETRY:
            return Outcome.RETRY
        return Outcome.IGNORED if self.on_failure is OnFailure.IGNORE else Outcome.TRANSFER

    def advice(self, *, has_left_processes: bool) -> str:
        """Return what to do about a service whose exit with 0 has counted as a failure."""
        if has_left_processes:
            return "it has left processes, which zraft has ended: run the program in the foreground"
        if self.restarts_on_success:
            on_purpose = f"a run of under {RESTART_AFTER_MS // 1_000} s is a failure, also with --on-success restart"
        else:
            on_purpose = "if the job exits on purpose, add --on-success restart"
        return f"{on_purpose}; if it is a hook that should run once, give it --leader-mode oneshot"


class Backoff:
    """The waits of one node after failures of its leader hook. They double, up to `max_ms`."""

    def __init__(self, max_ms: float) -> None:
        self._max_ms = max_ms
        self._next_ms: float = BACKOFF_FIRST_MS

    def reset(self) -> None:
        """Begin at the first value again."""
        self._next_ms = BACKOFF_FIRST_MS

    def served(self, lasted_ms: float) -> None:
        """Reset the backoff if a run, with its automatic restarts, has lasted long enough to count as steady."""
        if lasted_ms > STEADY_AFTER_MS:
            self.reset()

    def next_wait_ms(self) -> float:
        """Return the wait after one more failure."""
        wait_ms = min(self._next_ms, self._max_ms)
        self._next_ms = 2 * wait_ms
        return wait_ms
