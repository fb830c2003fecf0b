"""Reads from the stacks of a program's threads what they are doing."""

import gc
import inspect
import operator
import signal
import sys
import threading
import traceback
from collections.abc import Callable, Iterable
from itertools import pairwise
from types import FrameType
from typing import Any

Calls = dict[tuple[str, str], FrameType]
"""The frames of a stack, by module and function."""
_THREAD_POOL, _PROCESS_POOL = "concurrent.futures.thread", "concurrent.futures.process"
_IDLE = {
    ("queue", "get"),
    ("asyncio.base_events", "_do_shutdown"),
    ("multiprocessing.queues", "_feed"),
    *(("multiprocessing.pool", name) for name in ("worker", "_handle_workers", "_handle_tasks")),
}
"""A thread inside these functions waits for work, or its pool lists that work elsewhere."""


def current_frames() -> dict[int, FrameType]:
    """Return the innermost frame of each thread, by the thread's id.

    In Python 3.11, a garbage collection inside `sys._current_frames` can deadlock the whole process (CPython issue
    106883). So the collector is off during that call. `map` runs the steps without bytecode between them, so that no
    other thread can turn the collector on too early, or fork while it is off.
    """
    if not gc.isenabled():
        return sys._current_frames()
    steps: tuple[Callable[[], Any], ...] = gc.disable, sys._current_frames, gc.enable
    try:
        return dict([*map(operator.call, steps)][1])
    except BaseException:  # An audit hook may forbid the call.
        gc.enable()
        raise


def calls_in(frame: FrameType | None) -> Calls:
    """Return a frame and its callers."""
    frames = () if frame is None else traceback.walk_stack(frame)
    return {(each.f_globals.get("__name__", ""), each.f_code.co_name): each for each, _ in frames}


def program_threads() -> list[threading.Thread]:
    """Return the threads that the program has started, without those of zraft."""
    foreign = threading._DummyThread
    started = (each for each in threading.enumerate() if each is not threading.main_thread())
    return [each for each in started if not isinstance(each, foreign) and not each.name.startswith("zraft")]


def background_work(ignored: tuple[str, str]) -> dict[object, str]:
    """Return the busy threads and the unfinished jobs of pools, each with the name of a thread.

    A thread inside the function `ignored` does not count.
    """
    threads, frames = program_threads(), current_frames()
    stacks = [(each, calls_in(frames.get(each.ident or 0))) for each in threads]
    return {job: each.name for each, calls in stacks if ignored not in calls for job in _jobs_of(each, calls)}


def _jobs_of(thread: threading.Thread, calls: Calls) -> Iterable[object]:
    if (worker := calls.get((_THREAD_POOL, "_worker"))) is not None:
        running = [calls[_THREAD_POOL, "run"]] if (_THREAD_POOL, "run") in calls else []
        return running or ([] if worker.f_locals["work_queue"].empty() else [object()])
    if (pending := getattr(thread, "pending_work_items", None)) is not None:  # The manager of a ProcessPoolExecutor.
        return list(pending.values())
    if (collector := calls.get(("multiprocessing.pool", "_handle_results"))) is not None:
        return list(collector.f_locals["cache"].values())
    if ("queue", "get") in calls and calls["queue", "get"].f_locals.get("timeout") is not None:
        return [(thread, "polls")]  # It will look at a flag soon, and may have more to do then.
    return [] if _IDLE & calls.keys() else [thread]


def lives_in_threads() -> bool:
    """Return whether a thread outside the pools of `concurrent.futures` keeps the program alive."""
    workers = getattr(sys.modules.get(_THREAD_POOL), "_threads_queues", ())
    own = (each for each in program_threads() if each not in workers and type(each).__module__ != _PROCESS_POOL)
    return any(not each.daemon for each in own)


def is_from_signal_handler(error: BaseException) -> bool:
    """Return whether a signal handler has raised an exception. A handler gets the interrupted frame as an argument."""
    handlers = [getattr(signal.getsignal(each), "__code__", None) for each in signal.valid_signals()]
    for (caller, _), (called, _) in pairwise(traceback.walk_tb(error.__traceback__)):
        names, rest, _, values = inspect.getargvalues(called)
        more = values.get(rest or "")
        if called.f_code in handlers or any(
            each is caller for each in (*map(values.get, names), *(more if isinstance(more, tuple) else ()))
        ):
            return True
    return False
