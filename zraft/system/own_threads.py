"""Tells the threads of zraft from those of the program that uses it."""

import threading
import weakref
from collections.abc import Callable

_own: weakref.WeakSet[threading.Thread] = weakref.WeakSet()


def own_thread(name: str, target: Callable[..., object], *arguments: object) -> threading.Thread:
    """Return a daemon thread for zraft's own work, which `program_threads` leaves out."""
    _own.add(thread := threading.Thread(target=target, args=arguments, name=name, daemon=True))
    return thread


def program_threads() -> list[threading.Thread]:
    """Return the threads of the program, also its main thread."""
    return [each for each in threading.enumerate() if each not in _own]
