"""Repeats the preflight check of the job in a thread, so that a slow file system never blocks the loop.

The *preflight check* finds out whether this host could start a hook, without running it.
"""

import threading
import time
from collections.abc import Callable, Sequence

from zraft.hooks.checking.preflight import CleanupNeeds, Needs, why_cannot_clean_up, why_cannot_run
from zraft.job.script_env import env_file_warnings
from zraft.text import one_line

EVERY_S = 3.0
ASK_MANAGER_EVERY_S = 15.0
"""That needs a process, so it is done less often, unless it has found a fault."""
_FAILURE_LENGTH_MAX = 400
"""The longest text of a failure. It is short because each heartbeat carries it."""


def cleanup_obstacle(hook: CleanupNeeds | None) -> str:
    """Return why a follower hook could not start, in a form for heartbeats; empty if it could. This may block."""
    return one_line(why_cannot_clean_up(hook))[:_FAILURE_LENGTH_MAX]


class PreflightWatch:
    """Knows whether this host could start `job`, and read `env_files`. The job's first check runs at once."""

    def __init__(
        self,
        job: Needs | None,
        env_files: Sequence[str] = (),
        power_off: Needs | None = None,
        ask_manager: Callable[[], str] | None = None,
    ) -> None:
        self._job = job
        self._ask_manager = ask_manager
        """Returns why the managed service cannot be the job. Only the thread calls it, so it delays no start."""
        self._service_fault = ""
        self.env_files = env_files
        self.file_warnings = self._check_files()
        """What is wrong with `env_files`. The node stays fit, since it still has the last good values."""
        self._power_off = power_off
        self.power_off_failure = ""
        """Why the power-off hook could not start. The node stays fit, since it needs that only after a lost host."""
        self._cleanup: CleanupNeeds | None = None
        self.cleanup_obstacle = ""
        """Why the follower hook could not start. The node stays fit, since it can still run the job."""
        self._is_due = threading.Event()
        """Set to wake the thread before `EVERY_S` is over."""
        self._is_closed = False
        self.failure = self._check()
        """What the newest check has found. It stays as it is while the file system does not answer."""

    def start(self) -> None:
        """Repeat the check until `close`."""
        threading.Thread(target=self._repeat, name="preflight", daemon=True).start()

    def follow(self, job: Needs) -> None:
        """Check this job from now on, and do so at once."""
        self._job = job
        self._is_due.set()

    def follow_cleanup(self, hook: CleanupNeeds | None) -> None:
        """Check this follower hook from now on, and at once if it is another one."""
        if hook != self._cleanup:
            self._cleanup = hook
            self._is_due.set()

    def close(self) -> None:
        """Let the thread end. This does not wait for it, since it may hang."""
        self._is_closed = True
        self._is_due.set()

    def _check(self) -> str:
        why = "" if self._job is None else why_cannot_run(self._job)
        return one_line(why or self._service_fault)[:_FAILURE_LENGTH_MAX]

    def _check_files(self) -> list[str]:
        return [one_line(warning) for file in self.env_files for warning in env_file_warnings(file)]

    def _repeat(self) -> None:
        ask_at = 0.0
        while not self._is_closed:
            self._is_due.wait(EVERY_S)
            self._is_due.clear()
            if self._ask_manager is not None and time.monotonic() >= ask_at and not self._is_closed:
                self._service_fault = self._ask_manager()
                ask_at = time.monotonic() + (EVERY_S if self._service_fault else ASK_MANAGER_EVERY_S)
            self.failure = self._check()
            self.cleanup_obstacle = cleanup_obstacle(self._cleanup)
            self.power_off_failure = "" if self._power_off is None else one_line(why_cannot_run(self._power_off))
            self.file_warnings = self._check_files()
