"""A timer for `poll` that counts the time in which the host is suspended. The timeout of `poll` itself does not."""

import os
import select
import struct

from zraft.system import libc
from zraft.system.clock import CLOCK, boot_ms

SLICE_MS = 100.0
"""The longest single wait on a system without kernel timers, and so the longest delay after a suspend."""
_TFD_TIMER_ABSTIME = 1


class BootTimer:
    """Ends a wait for descriptors at a time of `boot_ms`."""

    def __init__(self) -> None:
        self._fd = libc.call("timerfd_create", CLOCK, os.O_CLOEXEC | os.O_NONBLOCK)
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
        # A struct itimerspec: no interval, and then the time in seconds and nanoseconds.
        setting = struct.pack("@llll", 0, 0, *divmod(at_ns, 1_000_000_000))
        self._at_ms = at_ms
        self._is_armed = libc.call("timerfd_settime", self._fd, _TFD_TIMER_ABSTIME, setting, None) == 0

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
