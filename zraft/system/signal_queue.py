"""Waits for signals one at a time, in the main thread."""

import os
import signal
from typing import NamedTuple

from zraft.system.descriptors import is_readable, pipe

OWN_SIGNALS = tuple(number for number in signal.Signals if number.name == "SIGPWR")
"""Signals beyond those of POSIX that people and tools send, and that end a process."""
_SI_KERNEL = 0x80
"""The origin of a signal from the terminal (sigaction(2))."""
_DAY_S = 86_400.0


class Received(NamedTuple):
    """A signal that has arrived."""

    number: int
    is_from_terminal: bool = False
    """Whether the terminal sent it, to the whole process group. Known only if `SignalQueue.knows_origins`."""
    sender: int = 0
    """The process that has sent it. Known only if `SignalQueue.knows_origins`."""


class SignalQueue:
    """Blocks signals, so that they wait for `take`. Create it before any thread begins, since threads inherit that."""

    def __init__(self, numbers: set[signal.Signals]) -> None:
        self._numbers = numbers
        signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
        self._timed_wait = getattr(signal, "sigtimedwait", None)
        self.knows_origins = self._timed_wait is not None
        if not self.knows_origins:  # Without sigtimedwait, Python writes the number of each signal to a pipe.
            self._arrived, writing = pipe()
            signal.set_wakeup_fd(writing, warn_on_full_buffer=False)
            for number in numbers:
                signal.signal(number, lambda number, frame: None)

    def take(self, within_s: float = _DAY_S) -> Received | None:
        """Return the next signal; None if none arrives in time, or within a day."""
        within_s = min(within_s, _DAY_S)
        if self._timed_wait is not None:
            found = self._timed_wait(self._numbers, within_s)
            if found is None:
                return None
            return Received(found.si_signo, found.si_code == _SI_KERNEL, found.si_pid)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, self._numbers)
        try:
            return Received(os.read(self._arrived, 1)[0]) if is_readable(self._arrived, within_s) else None
        finally:
            signal.pthread_sigmask(signal.SIG_BLOCK, self._numbers)
