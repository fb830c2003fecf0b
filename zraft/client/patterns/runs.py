"""One run of the work of a singleton, from its start to its stop.

A run *quits* if its work ends by itself, and *ends* when its last callback has returned.
"""

import inspect
import logging
import threading
import traceback
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextvars import ContextVar

from zraft.errors import WrongArgument
from zraft.system.clock import boot_ms

log = logging.getLogger("zraft.singleton")
"""The logger of singletons, without a `NullHandler`.

No caller waits for a singleton, so its failures must show even without a setup of `logging`.
"""
Callback = Callable[[], object] | None
AT_ONCE_MS = 500
"""A `run` callback that returns within this time may have been ended by the previous run's late `on_stop`."""
_CURRENT: ContextVar[Run | None] = ContextVar("run", default=None)


class Callbacks:
    """The user's callbacks of a singleton, validated at once so that they do not fail later in another thread."""

    def __init__(self, on_start: Callback, on_stop: Callback, run: Callback, *, takes_coroutines: bool) -> None:
        # The first traceback imports modules. That fails later if a callback fails for lack of file descriptors.
        traceback.format_exception(Exception())
        for name, each in {"on_start": on_start, "on_stop": on_stop, "run": run}.items():
            if each is not None and not callable(each):
                raise WrongArgument(f"{name} must be a function, not {type(each).__name__}; pass it without ()")
            if inspect.iscoroutinefunction(each) and not takes_coroutines:
                raise WrongArgument(f"{name} is a coroutine function; use AsyncClient.singleton")
        if on_start is not None and run is not None:
            raise WrongArgument("give either on_start, which returns, or run, which blocks until on_stop")
        self.on_start = on_start
        self.on_stop = on_stop
        self.run = run
        self.was_stopped_late = False
        """Whether the previous run's `on_stop` was called after its `run` callback had ended."""


class Run(ABC):
    """One execution of a singleton's callbacks, in a thread or a task. Calls `wake` when the work quits or ends."""

    def __init__(self, callbacks: Callbacks, name: str, wake: Callable[[], None]) -> None:
        self._callbacks = callbacks
        self._name = name
        self._wake = wake
        self.has_quit = False
        """Whether the work has failed, or `run` has returned by itself."""
        self.gives_way = False
        """Whether the work has quit, since an obstacle keeps it from working."""
        self.has_ended = False
        """Whether the last callback has returned."""
        self.workers: list[object] = []
        """The threads and tasks that call the callbacks. They outlast `has_ended` by a moment."""
        self._began_ms = boot_ms()
        self._follows_late_stop = callbacks.was_stopped_late
        callbacks.was_stopped_late = False
        self._spawned: set[threading.Thread] = set()
        """The threads that `on_start` has started. Unlike tasks, threads inherit no context."""

    @property
    @abstractmethod
    def is_caller(self) -> bool:
        """Whether the calling thread executes this run, and so cannot wait for its end."""

    @abstractmethod
    def begin(self) -> None:
        """Start the work, and return at once."""

    @abstractmethod
    def stop(self) -> None:
        """Tell the singleton's work to stop."""

    @abstractmethod
    def interrupt(self) -> None:
        """Insist on the stop, because the grace period is over and the lock is lost."""

    def is_current(self) -> bool:
        """Return whether the calling thread or task is known to do this work."""
        return _CURRENT.get() is self or threading.current_thread() in self._spawned

    def give_way(self, obstacle: str) -> None:
        """Quit, so that a standby gets the lock."""
        log.error("singleton %s gives up its lock, and queues again: %s", self._name, obstacle)
        self.has_quit = True
        self.gives_way = True

    def _make_current(self) -> None:
        _CURRENT.set(self)

    def _log_failure(self, what: str, error: BaseException) -> None:
        log.error("singleton %s: %s has failed", self._name, what, exc_info=error)

    def _quit(self, *, has_returned: bool, blocks: bool) -> bool:
        """Report that the work has ended by itself, to give up the lock; return whether to call `on_stop`.

        If `on_stop` is called after a blocking `run` has ended, its effect may stay pending, as in `socketserver`, and
        end the next `run` at once. That next run gets no `on_stop` of its own, which would again stay pending, and so
        end every later run too.
        """
        if has_returned:
            log.warning("singleton %s: run has returned, so this process gives up its lock", self._name)
        has_had_stop = has_returned and self._follows_late_stop and boot_ms() < self._began_ms + AT_ONCE_MS
        self._callbacks.was_stopped_late = blocks and not has_had_stop
        self.has_quit = True
        self._wake()
        return not has_had_stop

    def _end(self) -> None:
        self.has_ended = True
        self._wake()


class ThreadRun(Run):
    """Calls `on_start` or `run` in a thread of its own, so that `on_stop` comes in time however long that takes.

    An `on_start` that outlasts `on_stop` may have started something afterwards. So `on_stop` is then called again.
    """

    def __init__(self, callbacks: Callbacks, name: str, wake: Callable[[], None]) -> None:
        super().__init__(callbacks, name, wake)
        target = self._start if callbacks.run is None else self._block
        self._thread = threading.Thread(target=target, name=f"zraft-singleton {name}", daemon=True)
        self.workers.append(self._thread)
        self._lock = threading.Lock()
        """The mutex that `stop` holds while it calls `on_stop`."""
        self._is_working = True
        """Whether `on_start` has yet to return. With `run` it stays True, since that thread ends the run itself."""
        self._is_stopped = False
        """Whether a thread has taken on the stop, so that no other calls `on_stop` for it."""

    @property
    def is_caller(self) -> bool:
        """Whether the calling thread is the one that executes `on_start` or `run`."""
        return threading.current_thread() is self._thread

    def begin(self) -> None:
        """Start the thread that calls `on_start` or `run`."""
        self._thread.start()

    def stop(self) -> None:
        """Call `on_stop`, unless the thread of `run` does."""
        with self._lock:
            if not self._is_stopped:
                self._is_stopped = True
                self._call("on_stop", self._callbacks.on_stop)
                if not self._is_working:
                    self._end()

    def interrupt(self) -> None:
        """Do nothing, since Python cannot interrupt a thread."""

    def _start(self) -> None:
        """Call `on_start`, in the run's thread; call `on_stop` again if the stop has come meanwhile."""
        before = threading.enumerate()
        has_returned = self._call("on_start", self._callbacks.on_start)
        self._spawned = {*threading.enumerate()}.difference(before)
        with self._lock:
            # `is_late` says that `on_stop` was called while `on_start` was still running.
            self._is_working, is_late = False, self._is_stopped
            if not has_returned:
                self._quit(has_returned=False, blocks=False)
        if is_late:
            if self._callbacks.on_start is not None and self._callbacks.on_stop is not None:
                log.warning(
                    "singleton %s: on_start has outlasted on_stop, which is called again; "
                    "pass work that blocks as run=",
                    self._name,
                )
            self._call("on_stop", self._callbacks.on_stop)
            self._end()

    def _block(self) -> None:
        """Call `run`, in the run's thread; if it ends before a stop, give up the lock."""
        has_returned = self._call("run", self._callbacks.run)
        with self._lock:
            was_stopped = self._is_stopped
            self._is_stopped = True
        # In this thread, since an `on_stop` may wait for ever for work that has never begun.
        if not was_stopped and self._quit(has_returned=has_returned, blocks=True):
            self._call("on_stop", self._callbacks.on_stop)
        self._end()

    def _call(self, what: str, callback: Callback) -> bool:
        """Call a callback; log a failure, and return whether it has succeeded."""
        self._make_current()
        try:
            if callback is not None and inspect.iscoroutine(result := callback()):
                result.close()
                raise TypeError(f"{what} returns a coroutine, which nothing awaits; use AsyncClient.singleton")
        except BaseException as error:  # noqa: BLE001 - it is logged, and another process takes over
            self._log_failure(what, error)
            return False
        return True
