"""The writes that a program has submitted, so that none is lost in silence when its client ends.

A write counts as submitted if the program has got its future. A blocking or awaited call raises its own error, and
zraft deals with the errors of its own commands.
"""

import atexit
import itertools
import sys
import time
import weakref
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, NamedTuple

from zraft.errors import OutcomeUnknown
from zraft.system.clock import monotonic
from zraft.system.host import this_process
from zraft.system.threads import is_from_signal_handler

_LOOK_S = 0.002
"""How often `SubmittedWrites.wait` looks at the writes. It takes no lock, so that a signal handler may wait too."""
_UNREAD = "this is the error of a submitted write, whose future the program has not read"
_in_use: weakref.WeakSet[SubmittedWrites] = weakref.WeakSet()
"""Those that the exit of the process has to finish."""
_with_failures: set[SubmittedWrites] = set()
"""Keeps the errors of a client that the program drops without closing it."""


class _Failure(NamedTuple):
    number: int
    """The position in the order in which the writes have failed."""
    error: BaseException


class SubmittedWrites:
    """The submitted writes of one client in one process that are unfinished, or whose errors are unread."""

    def __init__(self, timeout_s: float) -> None:
        self.unfinished: set[Future[Any]] = set()
        """The calls without an outcome. Each removes itself after its callbacks, which may submit further writes."""
        self._timeout_s = timeout_s
        self._process = this_process()
        self._numbers = itertools.count()
        self._unread: weakref.WeakValueDictionary[int, UnreadError] = weakref.WeakValueDictionary()
        """The unread errors whose futures still exist."""
        self._first_dropped: _Failure | None = None
        """The first unread error whose future was freed. It stays unread, so later ones of that kind are not kept."""
        self.is_in_use = False

    def begin(self) -> None:
        """Have the exit of this process wait for the writes."""
        self.is_in_use = True
        _in_use.add(self)
        processes = sys.modules.get("multiprocessing.process")
        if processes is not None and processes.parent_process() is not None:  # Such a child may skip `atexit`.
            sys.modules["multiprocessing.util"].Finalize(None, _finish_at_exit, exitpriority=0)

    def failed(self, error: BaseException) -> UnreadError:
        """Record the error of a write. Only the future of that write may refer to the result."""
        number = next(self._numbers)
        unread = self._unread[number] = UnreadError(self, _Failure(number, error))
        if self in _in_use:
            _with_failures.add(self)
        return unread

    def dropped(self, failure: _Failure) -> None:
        """Record that a future was freed before its error was read."""
        if self._first_dropped is None or failure.number < self._first_dropped.number:
            self._first_dropped = failure

    def wait(self, since: float) -> None:
        """Wait until all writes are finished, or the client's timeout has passed `since` that time."""
        while self.unfinished and monotonic() < since + self._timeout_s:
            time.sleep(_LOOK_S)

    def end(self) -> BaseException | None:
        """Return the error to report, if any: the first unread one, or else one for the unfinished writes."""
        _in_use.discard(self)
        _with_failures.discard(self)
        count = sum(not call.done() for call in self.unfinished.copy())
        kept = [unread.failure for each in self._unread.valuerefs() if (unread := each()) is not None]
        if failures := [*filter(None, [*kept, self._first_dropped])]:
            error = min(failures, key=lambda failure: failure.number).error
            error.add_note(_UNREAD)
            return error
        if not count:
            return None
        return OutcomeUnknown(
            f"the client ended with {count:,} of its submitted writes unanswered; each is applied once or never; "
            "read the data back"
        )


class UnreadError:
    """The error of a submitted write, until the program reads it. It is freed together with the write's future."""

    def __init__(self, writes: SubmittedWrites, failure: _Failure) -> None:
        self._writes = writes
        self.failure: _Failure | None = failure
        """None once the program has read the error."""

    def __del__(self) -> None:
        if self.failure is not None:
            self._writes.dropped(self.failure)


def waits_for_writes(failure: BaseException | None) -> bool:
    """Return whether a client's block that ends with `failure` waits for the writes. An interruption does not."""
    if isinstance(failure, SystemExit):
        return not is_from_signal_handler(failure)
    return isinstance(failure, Exception | GeneratorExit)  # A loop that breaks has closed a generator.


def report_with(failure: BaseException, error: BaseException) -> None:
    """Print an error of `SubmittedWrites.end`, and add it as a note to the exception that ends the client."""
    failure.add_note(_failure_line(error))
    with suppress(OSError, ValueError):  # A broken or closed stderr must not replace the program's exception.
        print(_failure_line(error), file=sys.stderr)  # A program that catches the exception shows no note.


def _failure_line(error: BaseException) -> str:
    """Return the line for an error of `SubmittedWrites.end` that cannot be raised."""
    return f"zraft: a submitted write has failed: {type(error).__name__}: {error}"


@atexit.register
def _finish_at_exit() -> None:
    """Wait for the writes of the clients that were not closed, and print their errors, also after Ctrl-C."""
    since = monotonic()
    own = [each for each in _in_use if each._process == this_process()]
    try:
        for writes in own:
            writes.wait(since)
    finally:
        for writes in own:
            if (error := writes.end()) is not None:
                print(_failure_line(error), file=sys.stderr)
