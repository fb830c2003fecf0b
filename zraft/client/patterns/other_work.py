"""Tells whether a singleton's work may still go on in this process, after its callbacks have returned.

The callbacks may have started threads, tasks or child processes. Python's public API does not tell for which code these
work, or whether they are idle. So each of them counts as possible work. So does a child that has ended during the run,
and the mere import of gevent, eventlet or trio.
"""

import resource
import sys
import threading
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
lazy from asyncio import AbstractEventLoop

from zraft.system.family import has_children
from zraft.system.own_threads import program_threads
from zraft.system.threads import is_in_signal_handler

_HIDDEN_SCHEDULERS = ("gevent", "eventlet", "trio")
"""Packages whose units of work neither `threading` nor `asyncio` lists."""
_closers: list[tuple[threading.Thread, AbstractEventLoop | None, object]] = []
"""The thread, event loop and task of each caller that is `leaving`."""


@contextmanager
def leaving() -> Iterator[None]:
    """Declare, during a block, that the calling thread or task has finished its work, and so does not count.

    That is known if it is leaving the ``with`` block of its work, or the program. Any other caller of ``close`` may be
    in the middle of a step, and so may the code that a signal handler has interrupted.
    """
    if is_in_signal_handler():
        yield
        return
    loop = None
    task = None
    if (asyncio := sys.modules.get("asyncio")) is not None:
        with suppress(RuntimeError):  # No loop runs in this thread.
            # Without a loop, the first call raises, and both stay None.
            loop, task = asyncio.get_running_loop(), asyncio.current_task()
    _closers.append(closer := (threading.current_thread(), loop, task))
    try:
        yield
    finally:
        _closers.remove(closer)


class OtherWork:
    """Detects work other than the callbacks of one run of a singleton. Create this object before the run begins."""

    def __init__(self) -> None:
        self._ended_children = resource.getrusage(resource.RUSAGE_CHILDREN)

    def is_possible(self, finished: Collection[object]) -> bool:
        """Return whether anything can be at work, apart from the `finished` threads and tasks."""
        # First the threads and tasks: their last act may be to start a child.
        others: set[object] = {*program_threads()}
        for _, loop, _ in (closers := _closers.copy()):
            others.update(() if loop is None else sys.modules["asyncio"].all_tasks(loop))
        # Each entry of `closers` has a thread and a task that have finished their work, so these do not count.
        if others.difference(finished, *closers) or any(name in sys.modules for name in _HIDDEN_SCHEDULERS):
            return True
        # A child that has ended may have left a process behind, as ``os.system("job &")`` does.
        return has_children() or resource.getrusage(resource.RUSAGE_CHILDREN) != self._ended_children
