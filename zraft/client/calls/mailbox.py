"""Brings what the threads of a client have finished to an event loop, and wakes that once for many.

`asyncio.wrap_future` wakes it for each, which takes longer than the rest of a call.
"""

import asyncio
import weakref
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import ClassVar, TypeVar

Result = TypeVar("Result")


class Mailbox:
    """The work that other threads have for one event loop."""

    _of_loops: ClassVar[weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, "Mailbox"]] = weakref.WeakKeyDictionary()

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = weakref.ref(loop)
        self._waiting: deque[Callable[[], object]] = deque()
        self._is_rung = False

    @classmethod
    def here(cls) -> "Mailbox":
        """Return that of the running loop."""
        loop = asyncio.get_running_loop()
        return cls._of_loops.get(loop) or cls._of_loops.setdefault(loop, cls(loop))

    def post(self, work: Callable[[], object]) -> None:
        """Have the loop call a function that is short and does not raise. Any thread may do this."""
        self._waiting.append(work)
        if (loop := self._loop()) is None or loop.is_closed():  # So nobody waits.
            self._waiting.clear()
        elif not self._is_rung:
            self._is_rung = True
            with suppress(RuntimeError):  # It was closed just now.
                loop.call_soon_threadsafe(self._empty)

    def _empty(self) -> None:
        self._is_rung = False  # First, or what is posted just now could stay.
        while self._waiting:
            self._waiting.popleft()()

    def awaitable(self, future: Future[Result]) -> "asyncio.Future[Result]":
        """Return a future of the loop with the same outcome. Cancelling one cancels the other."""
        made: _Twin[Result] = _Twin()
        made.original = future
        future.add_done_callback(lambda _: self.post(partial(_copy, future, made)))
        return made


class _Twin(asyncio.Future[Result]):
    original: Future[Result]

    def cancel(self, msg: object = None) -> bool:
        self.original.cancel()
        return super().cancel(msg)


def _copy(future: Future[Result], twin: "asyncio.Future[Result]") -> None:
    if twin.done():
        return
    if future.cancelled():
        twin.cancel()
    elif (error := future.exception()) is None:
        twin.set_result(future.result())
    else:  # A future of asyncio refuses `StopIteration`, which a user's `read` may raise.
        twin.set_exception(RuntimeError(repr(error)) if isinstance(error, StopIteration) else error)
