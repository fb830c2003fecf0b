"""Passes results from a client's threads to an asyncio event loop, with one wakeup for many results.

`asyncio.wrap_future` wakes the loop for each result, which takes longer than the rest of a call.
"""

import asyncio
import weakref
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import ClassVar


class Mailbox:
    """A queue of callbacks that other threads post to one asyncio event loop."""

    _of_loops: ClassVar[weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, Mailbox]] = weakref.WeakKeyDictionary()

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = weakref.ref(loop)
        self._waiting: deque[Callable[[], object]] = deque()
        self._is_rung = False
        """Whether the loop has been woken to run the waiting callbacks, so that it needs no further wakeup."""

    @classmethod
    def here(cls) -> Mailbox:
        """Return the mailbox of the running event loop."""
        loop = asyncio.get_running_loop()
        return cls._of_loops.get(loop) or cls._of_loops.setdefault(loop, cls(loop))

    def post(self, work: Callable[[], object]) -> None:
        """Schedule a callback on the event loop, from any thread. The callback must be short, and must not raise."""
        self._waiting.append(work)
        if (loop := self._loop()) is None or loop.is_closed():  # No task can be waiting.
            self._waiting.clear()
        elif not self._is_rung:
            self._is_rung = True
            with suppress(RuntimeError):  # The loop was closed just now.
                loop.call_soon_threadsafe(self._empty)

    def _empty(self) -> None:
        self._is_rung = False  # Reset first, or a callback posted just now could be left in the queue.
        while self._waiting:
            self._waiting.popleft()()

    def awaitable[Result](self, future: Future[Result]) -> asyncio.Future[Result]:
        """Wrap a concurrent future in an asyncio future. Cancelling either cancels the other."""
        made: _LinkedFuture[Result] = _LinkedFuture()
        made.original = future
        future.add_done_callback(lambda _: self.post(partial(_copy, future, made)))
        return made


class _LinkedFuture[Result](asyncio.Future[Result]):
    """The asyncio future that stands for the concurrent future `original`, and passes a cancellation on to it."""

    original: Future[Result]

    def cancel(self, msg: object = None) -> bool:
        self.original.cancel()
        return super().cancel(msg)


def _copy[Result](future: Future[Result], linked: asyncio.Future[Result]) -> None:
    """Give the result, error or cancellation of a finished concurrent future to its asyncio future."""
    if linked.done():
        return
    if future.cancelled():
        linked.cancel()
    elif (error := future.exception()) is None:
        linked.set_result(future.result())
    else:  # A future of asyncio refuses `StopIteration`, which a user's `read` may raise.
        linked.set_exception(RuntimeError(repr(error)) if isinstance(error, StopIteration) else error)
