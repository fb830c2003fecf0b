"""Singleton, once and semaphore for asyncio, as thin wrappers around the blocking classes.

Each wrapper keeps its blocking object in `_part`, and `perform` runs that object's steps in the calling task. A
singleton still has a thread for its lock. That thread calls `begin`, `stop` and `interrupt` of a `_TaskRun`, which
passes them on to the event loop.
"""

import asyncio
import inspect
import sys
import threading
from collections.abc import Callable, Coroutine, Generator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import Any, Self, cast

from zraft.client.calls.awaiting import awaited, call, perform
from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import described
from zraft.client.locks import Lock
from zraft.client.patterns.attempts import failure_of
from zraft.client.patterns.call_sites import CallSite
from zraft.client.patterns.exit_callbacks import AsyncBlockManager, entry_site
from zraft.client.patterns.lock_times import LockTimes
from zraft.client.patterns.once import Once
from zraft.client.patterns.other_work import leaving
from zraft.client.patterns.runs import Callback, Callbacks, Run, log
from zraft.client.patterns.semaphore import Semaphore, Slot
from zraft.client.patterns.singleton import Singleton
from zraft.errors import ZraftError
from zraft.system.own_threads import own_thread

_CANCEL_INTERVAL_MIN_S = 0.5
"""The shortest time between the cancellations of a task that keeps running without its lock."""


def _with_outcome(function: Callable[[], object]) -> tuple[Callable[[], None], asyncio.Future[object]]:
    """Return a target for a thread that calls `function`, and the future of that call."""
    outcome: Future[object] = Future()
    outcome.set_running_or_notify_cancel()

    def target() -> None:
        try:
            outcome.set_result(function())
        except BaseException as error:  # noqa: BLE001 - the task gets it
            outcome.set_exception(error)

    return target, asyncio.wrap_future(outcome)


async def close_in_thread(close: Callable[[], None]) -> None:
    """Run a blocking `close` in a new thread, where it continues even if this task is cancelled.

    A thread of the loop's pool would not do, since a singleton would count it as `other_work` and delay its handover.
    """
    if sys.is_finalizing():  # No thread can start any more, and `close` does not block.
        close()
        return
    target, outcome = _with_outcome(close)
    thread = own_thread("zraft-close", target)
    thread.daemon = False
    thread.start()
    await asyncio.shield(outcome)


class _TaskRun(Run):
    """Runs `on_start` or `run` as a task. A stop cancels the task, waits for its end, and then calls `on_stop`.

    A plain function as `run` gets a thread, which cannot be cancelled. So `on_stop` comes before that thread ends.
    """

    def __init__(
        self, owner: AsyncSingleton, callbacks: Callbacks, name: str, wake: Callable[[], None], grace_s: float
    ) -> None:
        super().__init__(callbacks, name, wake)
        self._grace_s = grace_s
        assert owner.loop is not None, "the singleton has begun"
        self._owner = owner
        self._loop = owner.loop
        self._stopped = asyncio.Event()
        self.tasks: list[asyncio.Task[None]] = []
        """First the supervising task, which runs `_serve`; then the task of the user's work, which runs `_work`."""
        self._is_lock_lost = False
        self._blocking: asyncio.Future[object] | None = None
        """The future of a non-async `run` callback, which executes in a separate thread."""
        self._needs_stop = True
        """Whether `on_stop` is to be called. `Run._quit` decides that if the work ends by itself."""

    @property
    def is_caller(self) -> bool:
        """Whether the calling code runs on this run's event loop, and so must not block until the run ends."""
        try:
            return asyncio.get_running_loop() is self._loop
        except RuntimeError:
            return False

    def begin(self) -> None:
        """Start the task."""
        self._post(lambda: asyncio.create_task(self._serve()))

    def stop(self) -> None:
        """Cancel the task."""
        self._post(self._stopped.set)

    def interrupt(self) -> None:
        """Cancel the task again, and keep doing so until it ends."""
        if not (self._is_lock_lost or self.has_ended):
            self._is_lock_lost = True
            self._post(self._cancel_again)

    def _cancel_again(self) -> None:
        """Cancel the task of the work, if it exists yet; repeat that later unless it has ended."""
        for work in self.tasks[1:]:
            if work.cancel():
                self._loop.call_later(max(self._grace_s, _CANCEL_INTERVAL_MIN_S), self._cancel_again)

    def _post(self, work: Callable[[], object]) -> None:
        """Schedule a callback on the event loop from the singleton's thread; end the run if the loop is closed."""
        try:
            self._loop.call_soon_threadsafe(work)
        except RuntimeError:  # The loop is closed, so nothing can run here any more.
            self._owner.begin_closing()
            self._end()

    def _register_task(self) -> None:
        """Record the running task. Its creator cannot, since an eager task runs before `create_task` returns."""
        task = asyncio.current_task()
        assert task is not None, "the callbacks run in tasks"
        self.tasks.append(task)
        self.workers.append(task)

    async def _serve(self) -> None:
        """Supervise the run: start the task of the work, wait for the stop, cancel that task, and call `on_stop`."""
        self._register_task()
        self._make_current()
        work = asyncio.create_task(self._work())
        try:
            await self._stopped.wait()
        except asyncio.CancelledError:  # The loop is shutting down.
            self._owner.begin_closing()
            raise
        finally:
            try:
                self._stopped.set()
                await self._cancel(work)
                await self._finish()
            finally:
                self._end()

    async def _cancel(self, work: asyncio.Task[None]) -> None:
        """Cancel the task, and wait for its end. An overdue task may wait for a thread that only `on_stop` ends.

        A loop that shuts down cancels this wait, but itself waits for the task. The lock must stay until then.
        """
        # The work's own `cancelling()` proves nothing: timeouts and task groups increase it too.
        is_cancelled_by_shutdown = self.tasks[0].cancelling() and work.cancelling()
        if not is_cancelled_by_shutdown:
            work.cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.wait([work], timeout=self._grace_s)
        if not work.done():
            with suppress(asyncio.CancelledError):
                await self._call_on_stop()
        while not work.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([work])

    async def _work(self) -> None:
        """Run `on_start` or `run`; give up the lock if the callback fails, or if `run` returns before a stop."""
        self._register_task()
        run = self._callbacks.run
        has_returned = False
        try:
            work = run if inspect.iscoroutinefunction(run) else self._run_in_thread
            has_returned = await self._call("its task", self._start if run is None else work)
        finally:
            if not self._is_stopping and (run is not None or not has_returned):
                self._needs_stop = self._quit(has_returned=has_returned, blocks=self._blocking is not None)

    async def _start(self) -> None:
        on_start = self._callbacks.on_start
        if on_start is not None and inspect.isawaitable(result := on_start()):
            await result
            if self._callbacks.on_stop is None and not self._is_stopping:
                log.warning(
                    "singleton %s: on_start has returned, and this process keeps the lock; "
                    "pass the task as run=, so that its end releases the lock",
                    self._name,
                )

    async def _run_in_thread(self) -> None:
        assert self._callbacks.run is not None, "only `run` gets a thread"
        self._blocking = self._in_thread(self._callbacks.run)
        if inspect.isawaitable(result := await asyncio.shield(self._blocking)):  # As from ``lambda: poll(url)``.
            self._blocking = None
            await result

    async def _finish(self) -> None:
        """Call `on_stop`, and then wait for the thread of a blocking `run`."""
        blocking = self._blocking
        is_running = blocking is not None and not blocking.done()
        await self._call_on_stop()
        if is_running:
            await self._call("run", lambda: blocking)

    async def _call_on_stop(self) -> None:
        """Call `on_stop`; in a thread if `run` has one, since it may then block until that thread ends."""
        if self._needs_stop and (on_stop := self._callbacks.on_stop) is not None:
            await self._call("on_stop", on_stop if self._blocking is None else partial(self._stop_in_thread, on_stop))

    async def _stop_in_thread(self, on_stop: Callable[[], object]) -> None:
        if inspect.isawaitable(result := await self._in_thread(on_stop)):
            await result

    def _in_thread(self, function: Callable[[], object]) -> asyncio.Future[object]:
        """Call a function in a daemon thread. In the loop's pool, a call that hangs would block the exit."""

        def work() -> object:
            self._make_current()
            return function()

        target, outcome = _with_outcome(work)
        self.workers.append(
            thread := threading.Thread(target=target, name=f"zraft-singleton {self._name}", daemon=True)
        )
        thread.start()
        return outcome

    @property
    def _is_stopping(self) -> bool:
        """Whether the run was told to stop, or the event loop shuts down and has cancelled the supervising task."""
        return self._stopped.is_set() or bool(self.tasks[0].cancelling())

    async def _call(self, what: str, callback: Callback) -> bool:
        """Call a callback, and await its result if necessary; log a failure, and return whether it has succeeded."""
        try:
            if callback is not None and inspect.isawaitable(result := callback()):
                await result
        except asyncio.CancelledError as error:
            if not self._is_stopping:
                self._log_failure(what, error)
            raise
        except Exception as error:  # noqa: BLE001 - it is logged, and another process takes over
            self._log_failure(what, error)
            return False
        return True


class AsyncSingleton:
    """A task that runs in one process at a time; see `AsyncClient.singleton`.

    If it is created outside an event loop, it starts when it is awaited.
    """

    def __init__(
        self,
        caller: Caller,
        name: str | bytes,
        ttl_s: float,
        times: LockTimes,
        callbacks: Callbacks,
        *,
        fast_handover: bool = False,
    ) -> None:
        self._callbacks = callbacks
        self.on_start = callbacks.on_start
        self.on_stop = callbacks.on_stop
        self.loop: asyncio.AbstractEventLoop | None = None
        self._make = partial(Singleton, caller, name, ttl_s, times, self._new_run, fast_handover=fast_handover)
        self._part = self._make()
        self._is_closed = False
        self._run: _TaskRun | None = None
        self._grace_s = times.grace_ms / 1_000
        with suppress(RuntimeError):  # No event loop runs.
            self._begin(asyncio.get_running_loop())

    def _begin(self, loop: asyncio.AbstractEventLoop) -> None:
        """Start a new blocking singleton for `loop`, unless one runs. It takes over the old one's `_obstacle` check."""
        if self.loop is None or self._is_closed:
            self.loop = loop
            self._is_closed = False
            obstacle = self._part._obstacle
            self._part = self._make()
            self._part._obstacle = obstacle
            self._part.start()

    def _new_run(self, name: str, wake: Callable[[], None]) -> Run:
        self._run = _TaskRun(self, self._callbacks, name, wake, self._grace_s)
        return self._run

    @property
    def is_active(self) -> bool:
        """Whether this process holds the singleton's lock now, and may run the task."""
        return self._part.is_active

    @property
    def token(self) -> int:
        """The fencing token of this process's current or last run; 0 before the first."""
        return self._part.token

    @property
    def error(self) -> ZraftError | None:
        """Why the task cannot start; see `Singleton`."""
        return self._part.error

    @property
    def was_standby(self) -> bool:
        """Whether this process has ever waited as a standby for another holder."""
        return self._part.was_standby

    def begin_closing(self) -> None:
        """Start cancelling the task and releasing the lock, without waiting for either."""
        self._is_closed = True
        self._part.begin_closing()

    async def close(self) -> None:
        """Cancel the task, and hand over to the next standby. The task may call this too, and then does not wait."""
        self.begin_closing()
        if self._run is None or asyncio.current_task() not in self._run.tasks:
            await close_in_thread(self._part.close)

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        self._begin(asyncio.get_running_loop())
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with leaving():
            await self.close()
        if error is None and self.error is not None:
            raise self.error


class _Holder:
    """The base of the asyncio wrappers of once, semaphore and slot: exposes `token` and `lost`."""

    def __init__(self, part: Once | Semaphore | Slot) -> None:
        self._part = part

    @property
    def token(self) -> int:
        """The fencing token."""
        return self._part.token

    @property
    def lost(self) -> threading.Event:
        """The event that is set when the lock or slot may be lost: stop at once what it protects."""
        return self._part.lost


class AsyncOnce(_Holder, AsyncBlockManager):
    """A block whose work succeeds once, for ``async with``; see `Client.once`."""

    _part: Once

    def __bool__(self) -> bool:
        return bool(self._part)

    async def __aenter__(self) -> bool:
        return cast(bool, await perform(self._part._caller, self._part._begin_block(entry_site(self))))

    async def _exit(self, site: CallSite | None, error: BaseException | None) -> None:
        await perform(self._part._caller, self._part._end_block(site, failure_of(error)))


class AsyncSlot(_Holder):
    """One slot of a semaphore."""

    _part: Slot
    release = awaited(Lock.release)
    wait_lost = awaited(Lock.wait_lost)

    @property
    def slot(self) -> int:
        """The slot's number, from 0."""
        return self._part.slot


class AsyncSemaphore(_Holder, AsyncBlockManager):
    """A distributed semaphore for ``async with``; see `Semaphore`."""

    _part: Semaphore

    # No ``async def``: `asyncio.wait_for` may run the coroutine in another task, and the slot belongs to the caller.
    def acquire(
        self, timeout_s: float | None = None, timeout: float | None = None, *, blocking: bool = True
    ) -> Coroutine[Any, Any, bool]:
        """Wait for a slot; return False if none was free in time. The arguments are those of `Lock.acquire`."""
        return perform(self._part._caller, described(self._part.acquire)(timeout_s, timeout, blocking=blocking))

    def release(self) -> Coroutine[Any, Any, None]:
        """Release the caller's slot to the next waiter, as `Semaphore.release` does."""
        return perform(self._part._caller, described(self._part.release)())

    @property
    def slot(self) -> int:
        """The number of the calling task's slot, from 0."""
        return self._part.slot

    async def wait_lost(self, timeout_s: float | None = None) -> bool:
        """Wait until the caller's slot is lost or released; return False on timeout."""
        return await call(self._part.own_slot.wait_lost, timeout_s)

    async def __aenter__(self) -> AsyncSlot:
        return AsyncSlot(await perform(self._part._caller, self._part._begin_block(entry_site(self))))

    async def _exit(self, site: CallSite | None, error: BaseException | None) -> None:
        await perform(self._part._caller, self._part._end_block(site, error))
