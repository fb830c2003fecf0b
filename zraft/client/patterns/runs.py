"""One run of the work of a singleton, from its start to its stop."""

import inspect
import logging
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable

log = logging.getLogger("zraft.singleton")
"""It has no `NullHandler`: nobody waits for a singleton, so its failures must show even without a setup of `logging`."""
Callback = Callable[[], object] | None


class Run(ABC):
    """The common part of runs in a thread and in a task. `wake` is called when it has failed or ended."""

    def __init__(self, name: str, wake: Callable[[], None]) -> None:
        self._name, self._wake = name, wake
        self.has_failed = False
        self.has_ended = False
        """Whether it was stopped, and nothing is left of it."""

    @property
    @abstractmethod
    def is_caller(self) -> bool:
        """Whether the calling thread is part of it, and so cannot wait for its end."""

    @abstractmethod
    def begin(self) -> None:
        """Start the work, and return at once."""

    @abstractmethod
    def stop(self) -> None:
        """Have the work end."""

    def _fail(self, what: str, error: BaseException) -> None:
        log.error("singleton %s: %s has failed", self._name, what, exc_info=error)
        self.has_failed = True
        self._wake()

    def _end(self) -> None:
        self.has_ended = True
        self._wake()


class ThreadRun(Run):
    """Calls `on_start` in a thread of its own, so that `on_stop` comes in time however long that takes.

    An `on_start` that outlasts `on_stop` may have started something afterwards. So `on_stop` is then called again.
    """

    def __init__(self, on_start: Callback, on_stop: Callback, name: str, wake: Callable[[], None]) -> None:
        super().__init__(name, wake)
        self._on_start, self._on_stop = on_start, on_stop
        self._thread = threading.Thread(target=self._start, name=f"zraft-singleton {name}", daemon=True)
        self._lock = threading.Lock()
        """Held during `stop`."""
        self._is_starting, self._is_stopped = True, False

    @property
    def is_caller(self) -> bool:
        """Whether `on_start` calls."""
        return threading.current_thread() is self._thread

    def begin(self) -> None:
        """Call `on_start`."""
        self._thread.start()

    def stop(self) -> None:
        """Call `on_stop`."""
        with self._lock:
            self._is_stopped = True
            self._call("on_stop", self._on_stop)
            if not self._is_starting:
                self._end()

    def _start(self) -> None:
        has_returned = self._call("on_start", self._on_start)
        with self._lock:
            self._is_starting = False
            self.has_failed |= not has_returned
            is_late = self._is_stopped
        if is_late:
            self.stop()
        self._wake()

    def _call(self, what: str, callback: Callback) -> bool:
        try:
            if callback is not None and inspect.iscoroutine(result := callback()):
                result.close()
                raise TypeError(f"{what} returns a coroutine, which nothing awaits; use AsyncClient.singleton")
        except BaseException as error:
            log.error("singleton %s: %s has failed", self._name, what, exc_info=error)
            return False
        return True
