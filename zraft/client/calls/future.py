"""A future that takes no lock until a thread waits for it.

A future of the standard library creates a lock and a condition at once, and takes the lock at each step of its life.
That doubles the time that the client spends on a put, and ``zraft bench`` loses a quarter. Programs with many calls in
flight use callbacks, or wait only at the end.

`QuickFuture` creates its condition when it is first asked for, by `result`, by `concurrent.futures.wait` and the like.
These rely on the state changing only under the condition. So the thread that finishes the future and the first one that
waits race for one slot of a dictionary. If the waiter wins, the state changes under its condition. If it loses, the
future is finished before it has a condition.
"""

import logging
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from threading import Condition
from typing import Any

from zraft.system.own_threads import own_thread

# The states of a future in the standard library, whose functions read `_state`.
PENDING = "PENDING"
RUNNING = "RUNNING"
FINISHED = "FINISHED"
CANCELLED = "CANCELLED"
CANCELLED_AND_NOTIFIED = "CANCELLED_AND_NOTIFIED"
_DONE = frozenset((FINISHED, CANCELLED, CANCELLED_AND_NOTIFIED))
_CONDITION = "condition"
"""The key in `_once` for which the finishing thread and the first waiter race."""
_LATE_CONDITION = "late condition"
"""The key in `_once` of the condition that is created after the future has finished without one."""
_FATE = "fate"
"""The key in `_once` for which cancelling and starting race. Its value is CANCELLED or RUNNING."""
_TOO_LATE: Any = sentinel("_TOO_LATE")
"""What the finishing thread stores in place of a condition, if no thread has waited yet."""
_HELD_S = 0.25
"""The timeout for acquiring a future's condition. A running thread holds it for much less."""
_log = logging.getLogger("concurrent.futures")


class QuickFuture[Result](Future[Result]):
    """Behaves as a `concurrent.futures.Future`, and costs less as long as no thread waits for it."""

    def __init__(self) -> None:
        # All attributes of the base class, except for its condition. Its own `__init__` would create that.
        self._state = PENDING
        self._result: Any = None
        self._exception: BaseException | None = None
        self._waiters: list[Any] = []
        self._done_callbacks: list[Callable[[Future[Result]], object]] = []
        self._once: dict[str, Any] = {}
        """Decides races between threads: the first `setdefault` of a key wins, since that method is atomic."""

    @property
    def _condition(self) -> Condition:  # type: ignore[override]
        """The condition that functions of the base class and of `concurrent.futures` use."""
        found: Condition = self._once.get(_CONDITION) or self._once.setdefault(_CONDITION, Condition())
        if found is _TOO_LATE:
            self._state = FINISHED  # The finishing thread may not have set the state yet.
            found = self._once.get(_LATE_CONDITION) or self._once.setdefault(_LATE_CONDITION, Condition())
        return found

    # -- for the consumer ----------------------------------------------------------------------------------------------

    def done(self) -> bool:
        """Return whether the future has a result or an error, or was cancelled."""
        return self._state in _DONE

    def cancelled(self) -> bool:
        """Return whether the future was cancelled."""
        return self._state in (CANCELLED, CANCELLED_AND_NOTIFIED)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Wait until the future is done; return its error, or None if it has a result."""
        error = self._exception if self._state == FINISHED else super().exception(timeout)
        if error is not None:
            self._note_error_read()
        return error

    def result(self, timeout: float | None = None) -> Result:
        """Wait until the future is done; return its result, or raise its error."""
        if self._state == FINISHED and self._exception is None:
            result: Result = self._result
            return result
        try:
            return super().result(timeout)
        except BaseException as error:
            if error is self._exception:
                self._note_error_read()
            raise

    def _get_snapshot(self) -> tuple[bool, bool, Any, BaseException | None]:
        """Return the outcome to `asyncio.wrap_future`, which calls neither `result` nor `exception`."""
        done, cancelled, result, error = super()._get_snapshot()  # type: ignore[misc]
        if error is not None:
            self._note_error_read()
        return done, cancelled, result, error

    def _note_error_read(self) -> None:
        """Do nothing. A subclass learns here that the consumer has got the error."""

    def add_done_callback(self, fn: Callable[[Future[Result]], object]) -> None:
        """Call `fn` with this future when it is done; at once if it is done already."""
        self._done_callbacks.append(fn)
        if self._state in _DONE:
            self._call_back()

    def cancel(self) -> bool:
        """Cancel the future unless it has started; return whether it is cancelled."""
        if self._once.setdefault(_FATE, CANCELLED) != CANCELLED:
            return False
        condition = self._condition
        with condition:
            if self._state == PENDING:
                self._state = CANCELLED
            condition.notify_all()
        self._call_back()
        return True

    # -- for the producer ----------------------------------------------------------------------------------------------

    def set_running_or_notify_cancel(self) -> bool:
        """Mark the future as running, so that it cannot be cancelled; return False if it was cancelled before."""
        if self._once.setdefault(_FATE, RUNNING) == RUNNING:
            self._state = RUNNING
            return True
        condition = self._condition
        with condition:
            self._state = CANCELLED_AND_NOTIFIED
            for waiter in self._waiters:
                waiter.add_cancelled(self)
            condition.notify_all()
        return False

    def set_result(self, result: Result) -> None:
        """Set the result."""
        self._finish(result, None)

    def set_exception(self, exception: BaseException | None) -> None:
        """Set the error."""
        self._finish(None, exception)

    def _finish(self, result: Any, exception: BaseException | None) -> None:
        """Store the outcome, wake the threads that wait, and run the callbacks."""
        if self._state in _DONE or self._once.setdefault(_FATE, RUNNING) != RUNNING:
            raise InvalidStateError(f"{self._state}: {self!r}")
        self._result = result
        self._exception = exception
        condition = self._once.setdefault(_CONDITION, _TOO_LATE)
        if condition is _TOO_LATE:
            self._state = FINISHED
        elif condition.acquire(timeout=_HELD_S):
            self._tell_waiters(condition)
        else:
            # The condition's holder may be waiting in a signal handler for another call, which this thread must serve.
            own_thread("zraft-future", self._finish_later, condition).start()
            return
        if self._done_callbacks:
            self._call_back()

    def _finish_later(self, condition: Condition) -> None:
        """Do the rest of `_finish` in a thread of its own, which can wait for the condition without a limit."""
        condition.acquire()
        self._tell_waiters(condition)
        self._call_back()

    def _tell_waiters(self, held: Condition) -> None:
        """Mark the future as finished, wake its waiters, and release the condition `held`."""
        try:
            self._state = FINISHED
            for waiter in self._waiters:
                tell = waiter.add_result if self._exception is None else waiter.add_exception
                tell(self)
            held.notify_all()
        finally:
            held.release()

    def _call_back(self) -> None:
        """Call the callbacks that no other thread has taken."""
        while self._done_callbacks:
            try:
                callback = self._done_callbacks.pop(0)
            except IndexError:
                return  # Another thread was faster.
            try:
                callback(self)
            except Exception:  # noqa: BLE001 - as in the standard library: it must not disturb the others
                _log.exception("exception calling callback for %r", self)


class Wakeup(QuickFuture[None]):
    """A one-shot event that wakes a sleeping thread or task."""

    def ring(self) -> None:
        """Wake the sleeping thread or task. Thread-safe and idempotent."""
        # Only the first caller finds its own object stored, so the result is set once.
        if self._once.setdefault("rung", own := object()) is own:
            with suppress(InvalidStateError):  # The task that slept was cancelled.
                self.set_result(None)
