"""What differs between real nodes, and must not matter to a state machine: clocks, random numbers, hashes.

A *twin* is a child process that runs a user's machine with fixed values for all of these, so that a test gives the same
result each time. The functions here patch the standard library for the whole process, so only a twin may call them.
"""

import gc
import os
import random
import sys
import time
from collections.abc import Callable
from datetime import UTC, date, datetime
from itertools import count
from typing import Any

import msgspec

CLOCKS = ((1_942_235_267.654321, 0.001), (1.25, 0.37))
"""Two fake clocks, each as its start time and the seconds by which it advances at each reading.

Their dates differ in every part, and the numbers and dates that are drawn as arguments lie between them.
"""
_REPLACED: list[object] = []
"""Keeps replaced methods alive: code that has run already may still point to them."""


class Circumstances(msgspec.Struct, frozen=True):
    """The circumstances of one twin."""

    clock: int
    """Index into `CLOCKS`."""
    randomness: int
    """Seeds `random` and `os.urandom`, and so `uuid` and `secrets`."""
    hashes: int
    """PYTHONHASHSEED, which decides the order of a set of strings."""


def set_randomness(seed: int) -> None:
    """Seed all common sources of random numbers."""
    random.seed(seed)
    os.urandom = random._urandom = random.Random(seed).randbytes  # type: ignore[attr-defined]  # noqa: S311


def set_clock(number: int) -> None:
    """Replace the clocks of `time` and `datetime`. Call it before the import of a module that may keep a reference."""
    now = count(*CLOCKS[number]).__next__
    for name in ("time", "monotonic", "perf_counter", "process_time", "clock_gettime"):
        setattr(time, name, lambda *_: now())
        setattr(time, f"{name}_ns", lambda *_: int(now() * 1e9))
    for name in ("localtime", "gmtime", "ctime"):
        setattr(time, name, _with_default(getattr(time, name), 0, now))
    time.asctime = _with_default(time.asctime, 0, time.localtime)
    time.strftime = _with_default(time.strftime, 1, time.localtime)
    _set_class_method(date, "today", lambda kind: kind.fromtimestamp(now()))
    _set_class_method(datetime, "now", lambda kind, tz=None: kind.fromtimestamp(now(), tz))
    _set_class_method(datetime, "utcnow", lambda kind: kind.fromtimestamp(now(), UTC).replace(tzinfo=None))


def _with_default(function: Callable[..., Any], position: int, default: Callable[[], Any]) -> Callable[..., Any]:
    """Return `function` with another default for its last argument, which is at `position`."""
    return lambda *given: (
        # Use the default if the caller has left that argument out, or has passed None.
        function(*given[:position], default()) if given[position:] in ((), (None,)) else function(*given)
    )


def _set_class_method(kind: type, name: str, function: Callable[..., Any]) -> None:
    """Replace a method of a built-in class in place, because msgspec could not store instances of a subclass."""
    # `vars` gives a read-only proxy; the garbage collector reveals the dictionary behind it.
    (attributes,) = gc.get_referents(vars(kind))
    _REPLACED.append(attributes[name])
    attributes[name] = classmethod(function)
    sys._clear_internal_caches()  # Python caches the methods of classes.
