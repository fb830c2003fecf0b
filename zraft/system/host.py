"""What a library must know of the program that it runs in: whether that has forked, and whether it handles signals."""

import _signal  # type: ignore[import-not-found]
import os
import signal
import sys
import threading
from collections.abc import Callable
from math import inf

from zraft.system.clock import monotonic

_SIGNALS = [int(number) for number in signal.valid_signals()]
HEARS_WITHIN_S = 0.5
"""The longest delay until the main thread handles a signal that has not woken it."""
_forks: list[None] = []
"""Gets one item in the child of each fork, so its length is the number of forks that led to this process."""
os.register_at_fork(after_in_child=lambda: _forks.append(None))


def this_process() -> int:
    """Return a number that differs from that of every ancestor of this process.

    A process id alone may be used again, and servers that are written in C fork without telling Python.
    """
    return len(_forks) << 32 | os.getpid()  # The number of forks in the high bits, and the process id in the low ones.


def halt_unless(process: int) -> None:
    """Block for ever unless `this_process` still returns `process`.

    Unlike a thread, a greenlet lives on after a fork. It must neither touch what belongs to the parent, nor end:
    `threading` has forgotten it, and would print an error.
    """
    while this_process() != process:
        threading.Event().wait()


def may_run_handlers() -> bool:
    """Return whether a signal handler of the program can interrupt this thread.

    Python's default handler for Ctrl-C does not count.
    """
    if threading.get_ident() != threading.main_thread().ident:
        return False
    # `signal.getsignal` would look each result up in an enumeration, which takes twenty times as long.
    return any(
        handler is not signal.default_int_handler for handler in filter(callable, map(_signal.getsignal, _SIGNALS))
    )


def wait_hearing_signals(wait: Callable[[float], object], timeout_s: float | None) -> bool:
    """Call `wait` with a time limit until it returns something true; return False if `timeout_s` is over first.

    A signal that comes just before a sleep, or that another thread gets, does not wake the main thread. Python would
    run its handler only after the sleep, so that a program which waits for a lock could ignore Ctrl-C for ever.

    During interpreter shutdown it does not wait, because no other thread runs that could end the wait.
    """
    if sys.is_finalizing():
        return bool(wait(0.0))
    until = inf if timeout_s is None else monotonic() + timeout_s
    longest_s = HEARS_WITHIN_S if threading.get_ident() == threading.main_thread().ident else threading.TIMEOUT_MAX
    while not wait(max(0.0, min(until - monotonic(), longest_s))):
        if monotonic() >= until:
            return False
    return True
