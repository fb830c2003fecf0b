"""A timer for `poll` that counts the time in which the host is suspended. The timeout of `poll` itself does not."""

import os
import select
import sys
from contextlib import suppress

from zraft.system.clock import CLOCK, boot_ms

SLICE_MS = 100.0
"""The longest single wait on a system without kernel timers, and so the longest delay after a suspend."""


class BootTimer:
    """Ends a wait for descriptors at a time of `boot_ms`."""

    def __init__(self) -> None:
        self._fd = -1
        if sys.platform == "linux" and hasattr(os, "timerfd_create"):
            with suppress(OSError):  # As in a sandbox; `wait` then waits in slices.
                self._fd = os.timerfd_create(CLOCK, flags=os.TFD_NONBLOCK)
        self._at_ms: float | None = None
        self._is_armed = False
        """Whether the kernel has taken the last setting."""

    def fileno(self) -> int:
        """Return the descriptor that becomes readable when the timer fires; -1 if the system has no such timers."""
        return self._fd

    def set(self, at_ms: float | None) -> None:
        """Fire at `at_ms` of `boot_ms`, at once if that is past, or never if None; replaces the previous setting."""
        if self._is_armed and at_ms == self._at_ms:
            return
        # Zero would mean "never", so the earliest time is one nanosecond after boot.
        at_ns = 0 if at_ms is None else max(1, int(at_ms * 1e6))
        self._at_ms = at_ms
        self._is_armed = False
        if sys.platform == "linux" and self._fd >= 0:
            with suppress(OSError):  # As above.
                os.timerfd_settime_ns(self._fd, flags=os.TFD_TIMER_ABSTIME, initial=at_ns)
                self._is_armed = True

    def wait(self, poll: select.poll) -> list[tuple[int, int]]:
        """Wait until a descriptor of `poll` is ready or the timer fires; return the ready ones.

        It may return earlier.
        """
        if not self._is_armed:
            return poll.poll(None if self._at_ms is None else min(SLICE_MS, max(0.0, self._at_ms - boot_ms())))
        poll.register(self._fd, select.POLLIN)
        try:
            return [ready for ready in poll.poll() if ready[0] != self._fd]
        finally:
            poll.unregister(self._fd)
