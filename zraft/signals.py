"""Turns signals into a readable file descriptor, so that an event loop can wait for them together with its sockets.

Nothing happens inside a signal handler. Only the main thread may use these classes.
"""

import os
import signal
import time
from collections.abc import Iterable
from types import FrameType
from typing import Any, Self

from zraft.system.descriptors import pipe

STOPPING = (signal.SIGTERM, signal.SIGINT)
ALONE = signal.SIGUSR1
"""Tells a stopping node that no other node can take over leadership. Its hooks still get their time to end."""
CLUSTER_STOPS = signal.SIGUSR2
"""Tells a supervised node not to start the job any more, because the whole cluster is shutting down.

`ALONE` cannot mean this, because a stray SIGUSR1, as from logrotate, must stay harmless.
"""
CLUSTER_STOPS_MS = 3_000
"""How long that signal counts, so that a stray one cannot keep the job down. The supervisor repeats it."""
SAME_SIGNAL_MS = 250
"""Stop signals within this time count as one: a wrapper may forward what its whole group has got already."""


def name_of(number: int) -> str:
    """Return the name of a signal, for a message."""
    try:
        return signal.Signals(number).name
    except ValueError:  # Most real-time signals have none.
        return f"signal {number}"


class StopSignals:
    """SIGTERM and SIGINT: the first one asks for a clean stop, the second one for an immediate stop.

    It catches them after `catch` was called. `fileno` is then readable if a signal has arrived. Signals that arrive
    less than `same_within_ms` after the first one are dropped.
    """

    def __init__(self, same_within_ms: float = 0) -> None:
        self._same_within_ms = same_within_ms
        self._first_at_ms = 0.0
        self.numbers: list[int] = []
        """The received signals in order, without `ALONE`."""
        self.alone = False
        """Whether `ALONE` was received; only after `catch_alone`."""
        self.cluster_stops = False
        """Whether `CLUSTER_STOPS` was received since this was last reset; only after `catch_cluster_stop`."""
        self._fd, self._waker = pipe()
        """The end to poll for reading, and the end to which Python writes when a signal arrives."""
        self._previous_handlers: dict[int, Any] = {}

    def catch(self, also: Iterable[int] = ()) -> None:
        """Start to catch the signals, and those in `also`."""
        signal.set_wakeup_fd(self._waker, warn_on_full_buffer=False)
        for number in (*STOPPING, *also):
            self._previous_handlers[number] = signal.signal(number, self._note_stop)

    def _note_stop(self, number: int, _frame: FrameType | None) -> None:
        now_ms = time.monotonic() * 1_000
        if not self.numbers:
            self._first_at_ms = now_ms
        elif now_ms - self._first_at_ms < self._same_within_ms:
            return
        self.numbers.append(number)

    def close(self) -> None:
        """Give the signals back to their earlier handlers. `numbers` has all that have come until then."""
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)
        signal.set_wakeup_fd(-1)
        os.close(self._fd)
        os.close(self._waker)

    def catch_alone(self) -> None:
        """Start to catch `ALONE` too; only nodes use it."""
        signal.signal(ALONE, self._note_alone)

    def catch_cluster_stop(self) -> None:
        """Start to catch `CLUSTER_STOPS` too; only supervised nodes use it."""
        signal.signal(CLUSTER_STOPS, self._note_cluster_stop)

    def _note_cluster_stop(self, *_: object) -> None:
        self.cluster_stops = True

    def _note_alone(self, *_: object) -> None:
        self.alone = True

    def fileno(self) -> int:
        """Return the descriptor to poll for reading; call `take` when it is readable."""
        return self._fd

    def take(self) -> None:
        """Make the descriptor unreadable again."""
        try:
            os.read(self._fd, 4_096)
        except BlockingIOError:
            return  # It was already empty.

    def wanted(self) -> bool:
        """Return whether to stop immediately, because a second signal has arrived."""
        self.take()
        return len(self.numbers) > 1


class Wakeup:
    """Catches signals from `__enter__` to `__exit__`, and writes their numbers to a pipe.

    SIGHUP stays ignored if it is, as in a process that was started with nohup.
    """

    def __init__(self, numbers: Iterable[int]) -> None:
        self._numbers = tuple(numbers)
        self.fd, self._writer = pipe()
        """The descriptor to poll for reading, and the one that signals write to."""
        self._previous_handlers: dict[int, object] = {}
        self._previous_wakeup_fd = -1

    def __enter__(self) -> Self:
        self._previous_wakeup_fd = signal.set_wakeup_fd(self._writer, warn_on_full_buffer=False)
        for number in self._numbers:
            if number == signal.SIGHUP and signal.getsignal(number) is signal.SIG_IGN:
                continue
            self._previous_handlers[number] = signal.signal(number, _do_nothing)
        return self

    def __exit__(self, *exc_info: object) -> None:
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)  # type: ignore[arg-type]
        signal.set_wakeup_fd(self._previous_wakeup_fd)
        os.close(self.fd)
        os.close(self._writer)

    def read(self) -> list[int]:
        """Return the signals since the last call, oldest first."""
        try:
            return list(os.read(self.fd, 4_096))
        except BlockingIOError:
            return []


def _do_nothing(number: int, frame: FrameType | None) -> None:
    """Handle a signal, so that Python writes it to the wake-up descriptor instead of the default action."""


class MonitorSignals(Wakeup):
    """The signals of a monitor: those that end it, and those after which it must draw its screen again."""

    _ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    _REDRAWING = (signal.SIGWINCH, signal.SIGCONT)

    def __init__(self, *, is_screen: bool = False) -> None:
        super().__init__((*self._ENDING, *self._REDRAWING, *([signal.SIGTSTP] if is_screen else [])))
        self.suspended = False
        """Whether Ctrl-Z has asked a monitor with a screen to suspend itself. It must restore the terminal before."""
        self.ended = False
        """Whether a signal has asked the monitor to end."""

    def take(self) -> bool:
        """Read the received signals; return whether to draw the screen again."""
        numbers = self.read()
        self.ended = self.ended or any(number in numbers for number in self._ENDING)
        self.suspended = self.suspended or signal.SIGTSTP in numbers
        return bool(numbers)
