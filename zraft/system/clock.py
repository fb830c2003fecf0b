"""A clock that never jumps, counts the time in which the host is suspended, and is the same for all its processes."""

import os
import time

_BOOTTIME = 7
"""CLOCK_BOOTTIME of Linux, for a Python that lacks the name. macOS has no clock with this number."""
_STARTTIME = 19
"""Position of `starttime` in ``/proc/PID/stat`` after the name in parentheses (proc(5): field 22)."""


def _choose() -> int:
    """Return the id of the clock that counts a suspend on this system."""
    clock: int = getattr(time, "CLOCK_BOOTTIME", _BOOTTIME)
    try:
        time.clock_gettime_ns(clock)
    except OSError:
        # On macOS it goes on during sleep (clock_gettime(3)); `time.monotonic` does not.
        return time.CLOCK_MONOTONIC
    return clock


CLOCK = _choose()
_MONOTONIC: int = getattr(time, "CLOCK_UPTIME_RAW", time.CLOCK_MONOTONIC)
"""The clock of `time.monotonic`: CLOCK_UPTIME_RAW on macOS, and CLOCK_MONOTONIC elsewhere."""


def monotonic() -> float:
    """Return what `time.monotonic` returns, also while a test has replaced that function, as freezegun does."""
    return time.clock_gettime(_MONOTONIC)


def boot_ms() -> float:
    """Return the time in milliseconds."""
    return time.clock_gettime_ns(CLOCK) / 1e6


def process_start_ms() -> float:
    """Return when this process was started, on the clock of `boot_ms`; so durations can include the time of imports."""
    try:
        with open("/proc/self/stat", "rb") as file:
            fields = file.read().rpartition(b")")[2].split()
    except OSError:
        return boot_ms() - time.process_time() * 1_000  # A starting process hardly waits, so CPU time is close.
    return int(fields[_STARTTIME]) * 1_000 / os.sysconf("SC_CLK_TCK")
