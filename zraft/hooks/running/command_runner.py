"""Runs the ``-- CMD`` of ``zraft lock``, ``zraft leader --watch`` and ``zraft kv watch`` under `guard/command.py`.

That *guard* is a child process which ends the command if this process dies, or before the command's lock expires. Its
docstring lists the orders that `Runner` sends to it, and the reports that come back.
"""

import os
import selectors
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Literal, NamedTuple

from zraft.hooks.guard.command import READY, WAITING
from zraft.signals import name_of
from zraft.system import family
from zraft.system.clock import boot_ms
from zraft.system.execute import TRANSIENT_ERRORS, inherited_descriptors, inherited_environment
from zraft.system.signal_queue import SignalQueue
from zraft.system.terminal import take_foreground

GUARD = Path(__file__).parents[1] / "guard" / "command.py"
GRACE_MS = 5_000
"""Time between SIGTERM and SIGKILL for a command that runs when its watch ends."""
Leftovers = Literal["end", "spare", "wait"]
"""What the guard does with the processes that a command leaves behind."""
_STOPPING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
_LOOK_MS = 100
"""How often to check, after a stop signal, whether the guard only waits for background processes."""
_EXIT_S = 1.0
"""How long `Runner.close` waits after SIGKILL. The guard goes on alone with a process that it may not kill."""


class Result(NamedTuple):
    """How a run has ended."""

    how: str
    """How the command ended: ``exit``, ``signal``, ``lost`` or ``failed``; empty if the guard was killed."""
    number: int = 0
    """The exit code, or the signal."""
    reason: str = ""
    has_waited: bool = False
    """Whether the command had succeeded, and the guard waited for its background processes."""

    @property
    def failure(self) -> str:
        """What went wrong, for a message; empty after exit code 0."""
        if self.how == "exit":
            return f"exit code {self.number}" if self.number else ""
        if self.how == "signal":
            return f"ended by {name_of(self.number)}"
        return f"cannot be run: {self.reason}" if self.how == "failed" else "its guard was killed"

    @property
    def is_unrunnable(self) -> bool:
        """Whether the command could not be started, for a reason that does not pass by itself."""
        return self.how == "failed" and self.reason not in map(os.strerror, TRANSIENT_ERRORS)


class Runner:
    """Runs a command under a guard process. The guard starts at once, and the command at `begin`. `close` ends both.

    The command is found on PATH. It gets the descriptors, environment, signal mask and ignored signals that this
    process has inherited. Without `has_input` its standard input is empty, unless `begin` gives one. Without
    `has_terminal` it runs in another session, which Ctrl-C does not reach.

    After `begin_locked`, call `supervise`, which waits for the result. After `begin`, poll this object, and call
    `receive` until the run has ended, and then `wait`.
    """

    def __init__(
        self, command: Sequence[str], *, grace_ms: float = GRACE_MS, has_input: bool = True, has_terminal: bool = True
    ) -> None:
        self._grace_ms = grace_ms
        self._until_ms = 0.0
        """The time of `boot_ms` until which the lock is certain."""
        self._is_running = False
        self._has_own_group = False
        self._has_passed_on = False
        """Whether a signal was forwarded to the command."""
        self._report = b""
        """All that the guard has reported about the current run."""
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # If it is ignored, nothing tells that the guard has exited.
        its_orders, orders = os.pipe()
        reports, its_reports = os.pipe()
        self._orders = os.fdopen(orders, "wb", 0)
        self._reports = os.fdopen(reports, "rb", 0)
        # Signals stay blocked in the guard until it handles them.
        self._blocked = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            self._guard = subprocess.Popen(  # noqa: S603 - the user's own command, and no shell
                [sys.executable, "-S", "-E", "-s", GUARD, *map(str, (its_orders, its_reports, grace_ms)), *command],
                stdin=None if has_input else subprocess.DEVNULL,
                env=inherited_environment(),
                pass_fds=(its_orders, its_reports, *inherited_descriptors()),
                start_new_session=not has_terminal,
            )
        finally:
            os.close(its_orders)
            os.close(its_reports)
            signal.pthread_sigmask(signal.SIG_SETMASK, self._blocked)

    @property
    def is_ready(self) -> bool:
        """Whether the guard is alive and idle. After a run without a lock it mostly is, which saves a new start."""
        return not self._is_running and self._guard.poll() is None

    def begin(self, variables: Mapping[str, str | bytes], data: bytes | None = None) -> None:
        """Start the command without a lock, with `data` as its input. Its background processes may outlive it."""
        orders = [f"variable {(name.encode() + b'=' + os.fsencode(text)).hex()}" for name, text in variables.items()]
        # No token ("-") and no deadline; spare the background processes, and be ready to run again.
        self._begin(*orders, *([] if data is None else [f"input {data.hex()}"]), "begin - inf spare again")

    def begin_locked(self, token: int, until_ms: float, *, has_own_group: bool, leftovers: Leftovers) -> None:
        """Start the command under a lock, with its fencing token. It is killed by `until_ms`, a time of `boot_ms`."""
        self._has_own_group = has_own_group
        self._until_ms = until_ms
        # The word "group" is sent only for a command that gets a process group of its own.
        self._begin(f"begin {token} {until_ms}{' group' * has_own_group} {leftovers}")
        os.set_blocking(self._orders.fileno(), False)  # The guard reads at once; if not, the lock must not wait for it.

    def _begin(self, *orders: str) -> None:
        """Send the signal mask for the command, and then these orders, in one write."""
        self._is_running = True
        self._report = b""
        self._order("\n".join([f"blocked {' '.join(f'{number:d}' for number in self._blocked)}", *orders]))

    def extend(self, until_ms: float) -> None:
        """Extend the deadline by which the command is killed. Thread-safe."""
        self._until_ms = max(self._until_ms, until_ms)
        self._order(f"until {until_ms}")

    def end(self) -> None:
        """Have the command and its descendants ended: SIGTERM, and SIGKILL after the grace period."""
        self._order("end")

    def _order(self, line: str) -> None:
        with suppress(BrokenPipeError, ValueError):  # The guard has ended, or the run is closed.
            rest = memoryview(f"{line}\n".encode())
            while rest and (written := self._orders.write(rest)):
                rest = rest[written:]

    def fileno(self) -> int:
        """Return the descriptor to poll for reading; when it is readable, call `receive`."""
        return self._reports.fileno()

    def receive(self) -> bool:
        """Read what the guard reports; return whether the run has ended."""
        data = self._reports.read(1 << 16)
        self._report += data
        return not data or self._report.endswith(READY.encode())

    def supervise(self, signals: SignalQueue, margin_ms: float, on_long_wait: Callable[[], None]) -> Result:
        """Forward signals to the command until it has ended, and return its result.

        A guard that misses the deadline by half of the margin is killed: it is stopped, or hangs. A stop signal also
        ends the wait for background processes. If that wait lasts, `on_long_wait` is called once.
        """
        stop_signal = 0  # The newest signal that asks this program to stop; 0 for none.
        has_reported_wait = False
        while self._guard.poll() is None:
            left_ms = self._until_ms + margin_ms / 2 - boot_ms()
            if left_ms <= 0:
                self._guard.kill()
                break
            received = signals.take((min(left_ms, _LOOK_MS) if stop_signal else left_ms) / 1_000)
            # A signal from the terminal has reached the command already, if that shares this process group.
            if (
                received is not None
                and received.number != signal.SIGCHLD
                and (self._has_own_group or not received.is_from_terminal)
            ):
                self._has_passed_on = True
                self._order(f"signal {received.number}")
            stop_signal = received.number if received is not None and received.number in _STOPPING else stop_signal
            if stop_signal and self._is_waiting():
                self.end()
            # The wait for a signal has timed out. If only background processes are left, say so, but only once.
            elif received is None and not has_reported_wait and (has_reported_wait := self._is_waiting()):
                on_long_wait()
        result = self.wait()
        if stop_signal and result.how and result.has_waited:  # The signal has ended the background processes.
            return result._replace(how="signal", number=stop_signal)
        return result

    def _is_waiting(self) -> bool:
        """Return whether the command has succeeded, and the guard only waits for its background processes."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._reports, selectors.EVENT_READ)
            if selector.select(0):
                self.receive()
        return WAITING.encode() in self._report

    def wait(self) -> Result:
        """Wait for the end of the run. Take the terminal back from a command that had a process group of its own."""
        while not self._report.endswith(READY.encode()) and not self.receive():
            continue
        report = self._report.decode("utf-8", "replace")
        if not report.endswith(READY):
            self._guard.wait()
        self._is_running = False
        # What remains is a line "group PID" if the command had its own group, and then the result, such as "exit 0".
        *groups, last = report.removesuffix(READY).replace(WAITING, "").split("\n")
        for group in (int(line.removeprefix("group ")) for line in groups):
            if not last:  # The guard was killed before it could report a result.
                family.follow(-group)
            if take_foreground(group) and last == f"signal {signal.SIGINT:d}" and not self._has_passed_on:
                os.killpg(0, signal.SIGINT)  # Ctrl-C was meant for the script that has called this program, too.
        how, _, rest = last.partition(" ")
        number, _, reason = rest.partition(" ")
        return Result(how, int(number or 0), reason, WAITING in report)

    def close(self) -> None:
        """End the command and its guard, and wait. An exception, as from a second Ctrl-C, ends the grace period."""
        try:
            if not self._is_running:
                self._guard.kill()
            self.end()
            with suppress(subprocess.TimeoutExpired):
                self._guard.wait(self._grace_ms / 1_000)
        finally:
            self._orders.close()
            self._reports.close()
            with suppress(subprocess.TimeoutExpired):
                self._guard.wait(_EXIT_S)
