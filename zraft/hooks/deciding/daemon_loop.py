"""Finds a service whose runs keep exiting with 0 and leaving processes, under ``on_success: restart``. No I/O.

zraft ends those processes before each restart. If they are a daemon that the run has only launched, the job does no
work. If they are helpers of a worker, all is well. Only a health check can tell the two apart.
"""

LOOP_RUNS = 2
"""How many such runs in a row count as a loop."""


class DaemonLoop:
    """Follows one run of the service, and the automatic restarts that continue it."""

    def __init__(self) -> None:
        self._runs = 0
        """How many runs in a row have left processes."""
        self._longest_ms = 0.0
        """The duration of the longest of those runs."""
        self._has_check_passed = False

    def check_passed(self) -> None:
        """Record that the health check passes. From then on, it is up to the check to find a fault."""
        self._has_check_passed = True

    def exited(self, lasted_ms: float, *, has_left_processes: bool) -> None:
        """Record that a run has exited with 0, and is to start again."""
        if has_left_processes:
            self._runs += 1
            self._longest_ms = max(self._longest_ms, lasted_ms)
        else:
            self._runs = 0
            self._longest_ms = 0

    def goes_on(self, running_ms: float) -> bool:
        """Return whether there is such a loop, given that the current run has lasted `running_ms`.

        A run that lasts twice as long as the earlier ones is taken to stay in the foreground, which ends the loop.
        """
        return self._runs >= LOOP_RUNS and not self._has_check_passed and running_ms < 2 * self._longest_ms
