"""Inspects the threads of a process: their stacks, for diagnoses, and whether they keep the program alive."""

import inspect
import signal
import sys
import threading
import traceback
from itertools import pairwise
from types import FrameType

from zraft.system.own_threads import program_threads

Calls = dict[tuple[str, str], FrameType]
"""The frames of a stack, by module and function."""
_THREAD_POOL = "concurrent.futures.thread"
_PROCESS_POOL = "concurrent.futures.process"


def calls_in(frame: FrameType | None) -> Calls:
    """Return a frame and its callers."""
    frames = () if frame is None else traceback.walk_stack(frame)
    return {(each.f_globals.get("__name__", ""), each.f_code.co_name): each for each, _ in frames}


def lives_in_threads() -> bool:
    """Return whether a thread outside the pools of `concurrent.futures` keeps the program alive."""
    workers = getattr(sys.modules.get(_THREAD_POOL), "_threads_queues", ())
    others = (each for each in program_threads() if each not in workers and type(each).__module__ != _PROCESS_POOL)
    return any(not each.daemon and each is not threading.main_thread() for each in others)


def is_from_signal_handler(error: BaseException) -> bool:
    """Return whether a signal handler has raised an exception."""
    return _has_signal_handler([frame for frame, _ in traceback.walk_tb(error.__traceback__)])


def is_in_signal_handler() -> bool:
    """Return whether a signal handler has called this function."""
    return _has_signal_handler([frame for frame, _ in traceback.walk_stack(inspect.currentframe())][::-1])


def _has_signal_handler(frames: list[FrameType]) -> bool:
    """Return whether one of these frames, the outermost first, is that of a signal handler.

    A frame counts if it runs an installed handler, or has its caller's frame as an argument, as any handler does.
    """
    handlers = [getattr(signal.getsignal(each), "__code__", None) for each in signal.valid_signals()]
    for caller, called in pairwise(frames):
        names, varargs_name, _, values = inspect.getargvalues(called)
        varargs = values.get(varargs_name or "")
        # Python calls a handler with the interrupted frame, so look for the caller among all arguments, also in *args.
        if called.f_code in handlers or any(
            each is caller for each in (*map(values.get, names), *(varargs if isinstance(varargs, tuple) else ()))
        ):
            return True
    return False
