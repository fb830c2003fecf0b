"""Reads the job's files and the configuration in threads, so that a slow file system never blocks the loop."""

import threading
from collections.abc import Callable
from functools import partial
from math import inf
from typing import NamedTuple

from zraft.errors import ZraftError
from zraft.system.descriptors import Bell

READ_MS_MAX = 4_000
"""How long a read may take. A command waits a little longer, so that it receives the refusal."""
_THREADS_MAX = 16
"""Beyond that, a read gets no thread, and runs into its timeout."""


class _Waiting(NamedTuple):
    """A read that has begun. Its thread appends to `then` what the loop must call."""

    then: list[Callable[[], None]]
    refuse: Callable[[str], None]
    limit_ms: int
    until_ms: float


class BackgroundReads:
    """Runs each read in a thread, and wakes the loop when its result is there."""

    def __init__(self) -> None:
        self._waiting: list[_Waiting] = []
        self._threads: list[threading.Thread] = []
        """They may outlive their requests, if the file system hangs."""
        self._bell = Bell()
        self.deadline = inf
        """When to call `finish` at the latest."""

    def fileno(self) -> int:
        """Return the descriptor that is readable when `finish` must be called."""
        return self._bell.fileno()

    def begin[Found](
        self,
        read: Callable[[], Found],
        use: Callable[[Found], None],
        refuse: Callable[[str], None],
        now_ms: float,
        limit_ms: int = READ_MS_MAX,
    ) -> None:
        """Begin to call `read`. `finish` passes its result to `use`, or to `refuse` why there is none."""
        then: list[Callable[[], None]] = []

        def run() -> None:
            try:
                then.append(partial(use, read()))
            except (ZraftError, ValueError) as error:
                then.append(partial(refuse, str(error)))
            self._bell.ring()

        self._threads = [each for each in self._threads if each.is_alive()]
        if len(self._threads) < _THREADS_MAX:
            self._threads.append(threading.Thread(target=run, daemon=True))
            try:
                self._threads[-1].start()
            except RuntimeError as error:  # The job may have used up the processes of its user.
                then.append(partial(refuse, f"the files could not be read: {error}"))
                self._bell.ring()
        self._waiting.append(_Waiting(then, refuse, limit_ms, now_ms + limit_ms))
        self.deadline = min(self.deadline, now_ms + limit_ms)

    def finish(self, now_ms: float) -> None:
        """Pass on the results that are there, and refuse each read that has taken too long."""
        self._bell.clear()
        waiting = self._waiting
        self._waiting = []
        for each in waiting:
            if each.then:
                each.then[0]()
            elif now_ms >= each.until_ms:
                each.refuse(f"the files could not be read within {each.limit_ms // 1_000} s; look at their disk")
            else:
                self._waiting.append(each)
        self.deadline = min((each.until_ms for each in self._waiting), default=inf)
