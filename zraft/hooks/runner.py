"""Runs the ``-- CMD`` of ``zraft lock``, ``zraft leader --watch`` and ``zraft kv watch`` under a guard: `guard/command.py`."""

import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import NamedTuple

from zraft.signals import name_of
from zraft.system import family
from zraft.system.clock import boot_ms
from zraft.system.signalqueue import SignalQueue
from zraft.system.terminal import take_foreground

GUARD = Path(__file__).parent / "guard" / "command.py"
GRACE_MS = 5_000
"""Time between SIGTERM and SIGKILL for a command that runs when its watch ends."""
_EXIT_S = 1.0
"""How long `Runner.close` waits after SIGKILL. The guard goes on alone with a process that it may not kill."""


class LockTimes(NamedTuple):
    """When the command of a lock must end. The margin and the drift are those of leader scripts."""

    grace_ms: float
    margin_ms: float
    drift: float

    def certain_ms(self, ttl_s: float) -> float:
        """Return how long a lease certainly lasts if the rates of both clocks are wrong."""
        return ttl_s * 1_000 * (1 - self.drift) / (1 + self.drift)

    def until_ms(self, confirmed_ms: float, ttl_s: float) -> float:
        """Return when nothing may be left of the command, if the last confirmed keep-alive was sent at `confirmed_ms`."""
        return confirmed_ms + self.certain_ms(ttl_s) - self.margin_ms

    def shortest_ttl_s(self, outage_ms: float, renewals: int) -> float:
        """Return the time to live with which the command outlasts an outage that begins just before a keep-alive."""
        return (self.grace_ms + self.margin_ms + outage_ms) / (self.certain_ms(1) - 1_000 / renewals)


class Result(NamedTuple):
    """How a run has ended."""

    how: str
    """The first word of the guard's report; empty if the guard was killed."""
    number: int = 0
    """The exit code, or the signal."""
    reason: str = ""

    @property
    def failure(self) -> str:
        """What went wrong, for a message; empty after exit code 0."""
        if self.how == "exit":
            return f"exit code {self.number}" if self.number else ""
        if self.how == "signal":
            return f"ended by {name_of(self.number)}"
        return f"cannot be run: {self.reason}" if self.how == "failed" else "its guard was killed"


class Runner:
    """One run of a command. The guard starts at once, and the command at `begin`. `close` must follow in any case.

    Parameters
    ----------
    command
        The program, found on PATH, and its arguments.
    variables
        What is added to its environment.
    stdin
        Its standard input, as for `subprocess.Popen`.
    has_terminal
        False runs it in another session, which Ctrl-C does not reach.
    """

    def __init__(
        self,
        command: Sequence[str],
        variables: Mapping[str, str],
        *,
        grace_ms: float = GRACE_MS,
        stdin: int | None = None,
        has_terminal: bool = True,
    ) -> None:
        self._grace_ms, self._until_ms = grace_ms, 0.0
        self._has_begun = self._has_own_group = self._has_passed_on = False
        self._report = b""
        its_orders, orders = os.pipe()
        reports, its_reports = os.pipe()
        os.set_blocking(orders, False)  # The guard reads at once; if it does not, a lock must not wait for it.
        self._orders, self._reports = os.fdopen(orders, "wb", 0), os.fdopen(reports, "rb", 0)
        try:
            self._guard = subprocess.Popen(  # noqa: S603 - the user's own command, and no shell
                [sys.executable, "-S", "-E", "-s", GUARD, *map(str, (its_orders, its_reports, grace_ms)), *command],
                stdin=stdin,
                env=os.environ | variables,
                pass_fds=(its_orders, its_reports),
                start_new_session=not has_terminal,
            )
        finally:
            os.close(its_orders)
            os.close(its_reports)

    def begin(self, token: int | None = None, until_ms: float = inf, *, has_own_group: bool = False) -> None:
        """Start the command. With a deadline, a time of `boot_ms`, nothing of it is left by then, or after its exit."""
        self._has_begun, self._has_own_group, self._until_ms = True, has_own_group, until_ms
        self._order(f"begin {'-' if token is None else token} {until_ms}{' group' if has_own_group else ''}")

    def extend(self, until_ms: float) -> None:
        """Move the deadline; any thread may."""
        self._until_ms = max(self._until_ms, until_ms)
        self._order(f"until {until_ms}")

    def end(self) -> None:
        """Have the command and its descendants ended: SIGTERM, and SIGKILL after the grace period."""
        self._order("end")

    def _order(self, line: str) -> None:
        with suppress(BrokenPipeError, ValueError):  # The guard has ended, or the run is closed.
            self._orders.write(f"{line}\n".encode())

    def fileno(self) -> int:
        """Return the descriptor to poll for reading; when it is readable, call `receive`."""
        return self._reports.fileno()

    def receive(self) -> bool:
        """Read what the guard reports; return whether it has ended."""
        data = self._reports.read(1 << 16)
        self._report += data
        return not data

    def supervise(self, signals: SignalQueue, margin_ms: float) -> Result:
        """Pass signals on until the run has ended. Kill a guard that is late by half of the margin: it is stopped, or hangs."""
        while self._guard.poll() is None:
            left_ms = self._until_ms + margin_ms / 2 - boot_ms()
            if left_ms <= 0:
                self._guard.kill()
                break
            got = signals.take(left_ms / 1_000)
            if got is not None and got.number != signal.SIGCHLD and (self._has_own_group or not got.is_from_terminal):
                self._has_passed_on = True
                self._order(f"signal {got.number}")
        return self.wait()

    def wait(self, data: bytes | None = None) -> Result:
        """Write `data` to a standard input that is a pipe, and wait for the end. Take the terminal back from the command."""
        self._guard.communicate(data)
        self.receive()
        *groups, last = self._report.decode("utf-8", "replace").split("\n")
        for group in (int(line.removeprefix("group ")) for line in groups):
            if not last:
                family.follow(-group)
            if take_foreground(group) and last == f"signal {signal.SIGINT:d}" and not self._has_passed_on:
                os.killpg(0, signal.SIGINT)  # Ctrl-C was meant for the script that has called this program, too.
        how, _, rest = last.partition(" ")
        number, _, reason = rest.partition(" ")
        return Result(how, int(number or 0), reason)

    def close(self) -> None:
        """End what still runs, and wait for that. An exception, as from a second Ctrl-C, cuts the grace period short."""
        try:
            if not self._has_begun:
                self._guard.kill()
            self.end()
            with suppress(subprocess.TimeoutExpired):
                self._guard.wait(self._grace_ms / 1_000)
        finally:
            self._orders.close()
            self._reports.close()
            with suppress(subprocess.TimeoutExpired):
                self._guard.wait(_EXIT_S)
