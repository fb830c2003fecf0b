"""The loop of ``zraft leader --watch``: reports each new leader, and runs a command for it.

The loop waits for three things: news of the leader, the end of the command, and signals. `RunSchedule` decides when the
command runs, `CommandRunner` carries that out.
"""

import math
import shutil
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import Any

import zmq

from zraft.client.observe.leader import SILENT_MS, Leader, Leadership
from zraft.config import Config
from zraft.errors import ConfigError
from zraft.hooks.running.runner import Runner
from zraft.signals import STOPPING, StopSignals

UNANSWERED_MS = 2 * SILENT_MS
"""After this long without an answer, no node answers: each was asked at least once in that time."""
RETRY_LOWER_MS, RETRY_UPPER_MS = 1_000, 30_000
"""Pause before a failed command runs again: the first one, which then doubles up to the second."""


def watch(
    config: Config, show: Callable[[Leader], None], arguments: Sequence[str] = (), *, warn: Callable[[str], None]
) -> int:
    """Follow the leader until SIGINT, SIGTERM or SIGHUP; return the exit code.

    `show` gets the current leader, then each new one; terms only rise. The command in `arguments`, if any, runs for
    each. `warn` gets a line when a run has failed, and when no node answers.

    Raises
    ------
    ConfigError
        The command does not exist.
    """
    if arguments and shutil.which(arguments[0]) is None:
        raise ConfigError(f"{arguments[0]}: no such command; give the path of an executable file, or a name on PATH")
    signals = StopSignals()
    signals.catch(() if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else (signal.SIGHUP,))
    leadership = Leadership(config, _now_ms())
    unanswered = (
        f"no node of {config.cluster.name} answers ({config.source}); watching until one does; see zraft cluster status"
    )
    warned_at = -math.inf  # The last answer before the last warning: there is one warning for each silence.
    runner = CommandRunner(arguments, leadership.poller, warn)
    leadership.poller.register(signals.fileno(), zmq.POLLIN)
    with suppress(KeyboardInterrupt), closing(leadership), closing(runner):
        while not signals.numbers:
            due = min(leadership.deadline(_now_ms()), runner.due_ms)
            ready = [source for source, _ in leadership.poller.poll(max(0, math.ceil(due - _now_ms())))]
            signals.take()
            new_leader = leadership.take(ready, _now_ms())
            if warned_at < leadership.heard_at <= _now_ms() - UNANSWERED_MS:
                warned_at = leadership.heard_at
                warn(unanswered)
            if new_leader is not None:
                show(new_leader)
                runner.leader_changed(new_leader)
            runner.advance(ready)
        for number in STOPPING:  # A second signal cuts the grace period short.
            signal.signal(number, signal.default_int_handler)
    return 128 + signal.SIGINT if signal.SIGINT in signals.numbers else 0


def _now_ms() -> float:
    return time.monotonic() * 1_000


# -- the command that follows the leader -------------------------------------------------------------------------------


class RunSchedule:
    """Decides when the command runs, and for which leader; no I/O.

    The caller reports each new leader (`leader_changed`) and the end of each run (`ended`), and starts the command when
    `next` returns a leader.
    """

    def __init__(self) -> None:
        self.running: Leader | None = None
        """The leader for which the command runs now."""
        self.due_ms: float | None = None
        """When to call `next`; None while the command runs or is not needed."""
        self._wanted: Leader | None = None
        """The newest leader, until the command has succeeded for it."""
        self._pause_ms = RETRY_LOWER_MS

    def leader_changed(self, leader: Leader, now_ms: float) -> None:
        """Schedule a run for a new leader, instead of one for an earlier leader that has not started."""
        self._wanted, self._pause_ms = leader, RETRY_LOWER_MS
        if self.running is None:
            self.due_ms = now_ms

    def next(self, now_ms: float) -> Leader | None:
        """Return the leader for which to start the command now; None if no run is due."""
        if self.due_ms is None or now_ms < self.due_ms:
            return None
        assert self.running is None, "due while it runs"
        self.running, self.due_ms = self._wanted, None
        return self.running

    def ended(self, now_ms: float, *, succeeded: bool) -> float | None:
        """Record the end of a run; return the pause in milliseconds before it is retried, None if it is not."""
        ran, self.running = self.running, None
        if self._wanted != ran:
            self.due_ms = now_ms
            return None
        if succeeded:
            self._wanted = None
            return None
        pause_ms = self._pause_ms
        self.due_ms, self._pause_ms = now_ms + pause_ms, min(2 * pause_ms, RETRY_UPPER_MS)
        return pause_ms


class CommandRunner:
    """Runs the command as `RunSchedule` says; does nothing if there is no command."""

    def __init__(self, arguments: Sequence[str], poller: zmq.Poller, warn: Callable[[str], None]) -> None:
        self._arguments = list(arguments)
        self._poller = poller
        self._warn = warn
        self._schedule = RunSchedule()
        self._run: Runner | None = None

    @property
    def due_ms(self) -> float:
        """The latest time for the next call of `advance`."""
        return math.inf if self._schedule.due_ms is None else self._schedule.due_ms

    def leader_changed(self, leader: Leader) -> None:
        """Schedule a run for a new leader."""
        if self._arguments:
            self._schedule.leader_changed(leader, _now_ms())

    def advance(self, ready: list[Any]) -> None:
        """Process the end of the command, and start it if a run is due."""
        if self._run is not None and self._run.fileno() in ready and self._run.receive():
            self._poller.unregister(self._run.fileno())
            failure = self._run.wait().failure
            self.close()
            self._ended(failure)
        new_leader = self._schedule.next(_now_ms())
        if new_leader is not None:
            self._start(new_leader)

    def _start(self, leader: Leader) -> None:
        environment = {
            "ZRAFT_LEADER": leader.node,
            "ZRAFT_LEADER_ENDPOINT": leader.endpoint,
            "ZRAFT_TERM": str(leader.term),
        }
        try:
            self._run = Runner(self._arguments, has_input=False, has_terminal=False)
        except OSError as error:
            self._ended(f"cannot be run: {error.strerror}")
        else:
            self._run.begin(environment)
            self._poller.register(self._run.fileno(), zmq.POLLIN)

    def _ended(self, failure: str) -> None:
        leader = self._schedule.running
        assert leader is not None, "a run ended that had not started"
        pause_ms = self._schedule.ended(_now_ms(), succeeded=not failure)
        if failure:
            then = "not retried: there is a newer leader" if pause_ms is None else f"retry in {pause_ms / 1_000:g} s"
            self._warn(f"{self._arguments[0]} for {leader.node}, term {leader.term}: {failure}; {then}")

    def close(self) -> None:
        """End a running command."""
        if self._run is not None:
            self._run.close()
            self._run = None
