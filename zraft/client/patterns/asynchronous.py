"""Singleton, once and semaphore for asyncio. The blocking classes decide; these only wait differently."""

import asyncio
import inspect
import threading
from collections.abc import Callable, Generator
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import Any, Self

from zraft.client.awaiting import awaited, call
from zraft.client.caller import Caller
from zraft.client.locks import Lock
from zraft.client.locktimes import LockTimes
from zraft.client.patterns import blocks
from zraft.client.patterns.once import Once
from zraft.client.patterns.runs import Callback, Run
from zraft.client.patterns.semaphore import Semaphore, Slot
from zraft.client.patterns.singleton import Singleton, check_callbacks


class _TaskRun(Run):
    """Runs `on_start` as a task. A stop cancels that, waits for its end, and then calls `on_stop`."""

    def __init__(self, owner: "AsyncSingleton", name: str, wake: Callable[[], None]) -> None:
        super().__init__(name, wake)
        assert owner.loop is not None, "the singleton has begun"
        self._owner, self._loop, self._stopped = owner, owner.loop, asyncio.Event()
        self.tasks: list[asyncio.Task[None]] = []

    @property
    def is_caller(self) -> bool:
        """Whether its event loop calls."""
        try:
            return asyncio.get_running_loop() is self._loop
        except RuntimeError:
            return False

    def begin(self) -> None:
        """Start the task."""
        self._post(lambda: self.tasks.append(asyncio.create_task(self._serve())))

    def stop(self) -> None:
        """Cancel the task."""
        self._post(self._stopped.set)

    def _post(self, work: Callable[[], None]) -> None:
        try:
            self._loop.call_soon_threadsafe(work)
        except RuntimeError:  # The loop is closed, so nothing can run here any more.
            self._owner.begin_closing()
            self._end()

    async def _serve(self) -> None:
        work = asyncio.create_task(self._call("its task", self._owner.on_start))
        self.tasks.append(work)
        try:
            await self._stopped.wait()
        except asyncio.CancelledError:  # The loop is shutting down.
            self._owner.begin_closing()
            raise
        finally:
            try:
                self._stopped.set()
                if not work.cancelling():
                    work.cancel()
                await asyncio.wait([work])
                await self._call("on_stop", self._owner.on_stop)
            finally:
                self._end()

    async def _call(self, what: str, callback: Callback) -> None:
        try:
            if callback is not None and inspect.isawaitable(result := callback()):
                await result
        except asyncio.CancelledError as error:
            if not self._stopped.is_set() and not self.tasks[0].cancelling():
                self._fail(what, error)
            raise
        except Exception as error:  # noqa: BLE001 - it is logged, and another gets its turn
            self._fail(what, error)


class AsyncSingleton:
    """A task that runs in one process at a time; see `AsyncClient.singleton`. Outside a loop, it begins when it is awaited."""

    def __init__(
        self,
        caller: Caller,
        name: str | bytes,
        ttl_s: float,
        times: LockTimes,
        *,
        on_start: Callback,
        on_stop: Callback,
    ) -> None:
        check_callbacks(takes_coroutines=True, on_start=on_start, on_stop=on_stop)
        self.on_start, self.on_stop = on_start, on_stop
        self.loop: asyncio.AbstractEventLoop | None = None
        self._make = partial(Singleton, caller, name, ttl_s, times, self._new_run)
        self._part, self._is_closed = self._make(), False
        self._run: _TaskRun | None = None
        with suppress(RuntimeError):
            self._begin(asyncio.get_running_loop())

    def _begin(self, loop: asyncio.AbstractEventLoop) -> None:
        if self.loop is None or self._is_closed:
            self.loop, self._is_closed = loop, False
            self._part = self._make().start()

    def _new_run(self, name: str, wake: Callable[[], None]) -> Run:
        self._run = _TaskRun(self, name, wake)
        return self._run

    @property
    def is_active(self) -> bool:
        """Whether the task may run here now."""
        return self._part.is_active

    @property
    def token(self) -> int:
        """The fencing token of the present or the last turn; 0 before the first."""
        return self._part.token

    def begin_closing(self) -> None:
        """Do what `close` does, and return at once."""
        self._is_closed = True
        self._part.begin_closing()

    async def close(self) -> None:
        """Cancel the task, and hand over to the next in line. The task may call this too, and then does not wait."""
        self.begin_closing()
        if self._run is None or asyncio.current_task() not in self._run.tasks:
            await asyncio.shield(asyncio.to_thread(self._part.close))

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        self._begin(asyncio.get_running_loop())
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


class _Holder:
    """What has a turn."""

    def __init__(self, part: Once | Semaphore | Slot) -> None:
        self._part = part

    @property
    def token(self) -> int:
        """The fencing token."""
        return self._part.token

    @property
    def lost(self) -> threading.Event:
        """Set when the turn may be over: end at once what it protects."""
        return self._part.lost


class AsyncOnce(_Holder):
    """A block whose work succeeds once, for ``async with``; see `Client.once`."""

    _part: Once

    def __bool__(self) -> bool:
        return bool(self._part)

    async def __aenter__(self) -> bool:
        return await call(self._part.enter)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await call(self._part.exit, has_failed=error is not None)


class AsyncSlot(_Holder):
    """One slot of a semaphore."""

    _part: Slot
    release = awaited(Lock.release)
    wait_lost = awaited(Lock.wait_lost)

    @property
    def slot(self) -> int:
        """Its number, from 0."""
        return self._part.slot


class AsyncSemaphore(_Holder):
    """Lets some holders in at a time, for ``async with``; see `Semaphore`."""

    _part: Semaphore
    acquire = awaited(Semaphore.acquire)
    release = awaited(Semaphore.release)

    @property
    def slot(self) -> int:
        """The number of the slot, from 0."""
        return self._part.slot

    async def wait_lost(self, timeout_s: float | None = None) -> bool:
        """Wait until `lost` is set; return False if the time is over first."""
        return await call(self._part.present.wait_lost, timeout_s)

    async def __aenter__(self) -> AsyncSlot:
        slot = await call(self._part.take, None)
        assert slot is not None, "it waits without a limit"
        blocks.begin(self, slot)
        return AsyncSlot(slot)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await call(self._part.give, blocks.end(self, self._part.present), is_unwinding=error is not None)
