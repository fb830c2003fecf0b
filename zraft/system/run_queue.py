"""The time that the main thread has waited for a CPU, as Linux counts it."""

import os


class RunQueue:
    """Reads the scheduler's statistics. Time in which the thread sleeps or is stopped does not count."""

    def __init__(self) -> None:
        try:
            self._descriptor: int | None = os.open("/proc/self/schedstat", os.O_RDONLY)
        except FileNotFoundError, PermissionError:
            self._descriptor = None

    def waited_ms(self) -> float:
        """Return the total wait so far; always 0 on a system without these statistics."""
        if self._descriptor is None:
            return 0.0
        return int(os.pread(self._descriptor, 128, 0).split()[1]) / 1e6  # The second field, in nanoseconds.

    def close(self) -> None:
        """Close the file of the statistics."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None
