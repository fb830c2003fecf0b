"""The ``-- CMD`` of ``zraft leader --watch`` and ``zraft status --watch``, and the signals that end such a watch.

`RunSchedule` decides when the command runs, and `CommandRunner` carries that out.
"""

import math
import shutil
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from typing import Any, NamedTuple

import zmq

from zraft.errors import ConfigError
from zraft.hooks.running.command_runner import Runner
from zraft.signals import STOPPING, StopSignals

RETRY_LOWER_MS = 1_000
"""The first pause before a failed command runs again. It doubles with each failure."""
RETRY_UPPER_MS = 30_000
"""The longest such pause."""


def now_ms() -> float:
    """Return the time on the clock of a watch."""
    return time.monotonic() * 1_000


class Occasion(NamedTuple):
    """A change for which the command runs, such as a new leader."""

    kind: str
    """What has changed, such as ``leader``, for the warning about a failed run."""
    name: str
    """The new value, such as ``n1, term 3``, for the same warning."""
    variables: Mapping[str, str]
    """The environment variables that describe the change to the command."""


class RunSchedule[News]:
    """Decides when the command runs, and for which news, that is, changes that the watch has seen; no I/O.

    The caller reports all news (`changed`) and the end of each run (`ended`), and starts the command when
    `next` returns some.
    """

    def __init__(self) -> None:
        self.running: News | None = None
        """The news for which the command runs now."""
        self.due_ms: float | None = None
        """When to call `next`; None while the command runs or is not needed."""
        self._wanted: News | None = None
        """The latest news, until the command has succeeded for it."""
        self._pause_ms = RETRY_LOWER_MS
        """The pause after the next failure."""

    def changed(self, news: News, now_ms: float) -> None:
        """Schedule a run for this news, instead of an earlier run that has not started."""
        self._wanted = news
        self._pause_ms = RETRY_LOWER_MS
        if self.running is None:
            self.due_ms = now_ms

    def next(self, now_ms: float) -> News | None:
        """Return the news for which to start the command now; None if no run is due."""
        if self.due_ms is None or now_ms < self.due_ms:
            return None
        assert self.running is None, "due while it runs"
        self.running = self._wanted
        self.due_ms = None
        return self.running

    def ended(self, now_ms: float, *, succeeded: bool) -> float | None:
        """Record the end of a run; return the pause in milliseconds before it is retried, None if it is not."""
        ran = self.running
        self.running = None
        if self._wanted != ran:  # Newer news has come during the run.
            self.due_ms = now_ms
            return None
        if succeeded:
            self._wanted = None
            return None
        pause_ms = self._pause_ms
        self.due_ms = now_ms + pause_ms
        self._pause_ms = min(2 * pause_ms, RETRY_UPPER_MS)
        return pause_ms


class CommandRunner:
    """Runs the command as `RunSchedule` says; does nothing if there is no command.

    A run that lasts `limit_ms` is ended, and has failed. Raises `ConfigError` if the command does not exist.
    """

    def __init__(
        self, arguments: Sequence[str], poller: zmq.Poller, warn: Callable[[str], None], limit_ms: float = math.inf
    ) -> None:
        if arguments and shutil.which(arguments[0]) is None:
            raise ConfigError(
                f"{arguments[0]}: no such command; give the path of an executable file, or a name on PATH"
            )
        self._arguments = list(arguments)
        self._poller = poller
        self._warn = warn
        self._limit_ms = limit_ms
        self._schedule: RunSchedule[Occasion] = RunSchedule()
        self._run: Runner | None = None
        """The command that runs now, if any."""
        self._end_at_ms = math.inf
        """When that run is ended for taking too long."""
        self._has_timed_out = False

    @property
    def is_behind(self) -> bool:
        """Whether the command has yet to succeed for the newest occasion."""
        return self._schedule.running is not None or self._schedule.due_ms is not None

    def changed(self, occasion: Occasion) -> None:
        """Schedule a run."""
        if self._arguments:
            self._schedule.changed(occasion, now_ms())

    def follow(self, due_ms: Callable[[], float], take: Callable[[list[Any]], None]) -> int:
        """Run the loop of a watch until SIGINT, SIGTERM or SIGHUP; return the exit code.

        `take` gets the poller's readable sources in each turn, and at `due_ms` at the latest.
        """
        signals = StopSignals()
        # SIGHUP ends the watch too, unless it is ignored, as under nohup.
        signals.catch(() if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else (signal.SIGHUP,))
        self._poller.register(signals.fileno(), zmq.POLLIN)
        with suppress(KeyboardInterrupt), closing(self):
            while not signals.numbers:
                # Either a run is in progress and has a timeout, or the next one is due at some time.
                command_due_ms = self._end_at_ms if self._schedule.due_ms is None else self._schedule.due_ms
                wait_ms = max(0, math.ceil(min(due_ms(), command_due_ms) - now_ms()))
                ready = [source for source, _ in self._poller.poll(wait_ms)]
                signals.take()
                self._check_run(ready)
                take(ready)
                if (occasion := self._schedule.next(now_ms())) is not None:
                    self._start(occasion)
            for number in STOPPING:  # A second signal cuts the grace period short.
                signal.signal(number, signal.default_int_handler)
        return 128 + signal.SIGINT if signal.SIGINT in signals.numbers else 0

    def _check_run(self, ready: list[Any]) -> None:
        """Handle the exit of the running command, or end it at its timeout."""
        if self._run is None:
            return
        if self._run.fileno() in ready and self._run.receive():
            self._poller.unregister(self._run.fileno())
            failure = self._run.wait().failure
            self.close()
            self._ended(f"has not ended within {self._limit_ms / 1_000:g} s" if self._has_timed_out else failure)
        elif now_ms() >= self._end_at_ms:
            self._has_timed_out = True
            self._end_at_ms = math.inf
            self._run.end()

    def _start(self, occasion: Occasion) -> None:
        try:
            self._run = Runner(self._arguments, has_input=False, has_terminal=False)
        except OSError as error:
            self._ended(f"cannot be run: {error.strerror}")
        else:
            self._has_timed_out = False
            self._end_at_ms = now_ms() + self._limit_ms
            self._run.begin(occasion.variables)
            self._poller.register(self._run.fileno(), zmq.POLLIN)

    def _ended(self, failure: str) -> None:
        """Record the end of a run, and warn if it has failed. `failure` is empty after a success."""
        ran = self._schedule.running
        assert ran is not None, "a run ended that had not started"
        self._end_at_ms = math.inf
        pause_ms = self._schedule.ended(now_ms(), succeeded=not failure)
        if failure:
            next_step = (
                f"not retried: there is a newer {ran.kind}" if pause_ms is None else f"retry in {pause_ms / 1_000:g} s"
            )
            self._warn(f"{self._arguments[0]} for {ran.name}: {failure}; {next_step}")

    def close(self) -> None:
        """End a running command."""
        if self._run is not None:
            self._run.close()
            self._run = None
