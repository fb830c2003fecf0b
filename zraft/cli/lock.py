"""``zraft lock``: runs a command while no other machine runs one for the same name."""

import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from math import inf, isfinite
from pathlib import Path
from typing import Annotated

import typer

from zraft.cli.options import ConfigFile
from zraft.cli.target import find_config
from zraft.client.client import Client
from zraft.client.leases import RENEWALS, Lease
from zraft.client.locks import Lock
from zraft.config import Config
from zraft.errors import ConfigError, OutcomeUnknown, SessionExpired, Unavailable, ZraftError
from zraft.machines.kv.commands import LEASE_S_MAX, printable
from zraft.system import family
from zraft.system.clock import boot_ms
from zraft.system.signalqueue import SignalQueue
from zraft.system.terminal import take_foreground

app = typer.Typer(add_completion=False)

FAILED, LOST = 125, 124
NOT_FOUND, NOT_RUNNABLE = 127, 126
GUARD = Path(__file__).with_name("lockguard.py")
FORWARDED = {
    *(signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT),
    *(signal.SIGUSR1, signal.SIGUSR2),
}
"""Signals that the command gets."""
_OUT_OF_REACH = (Unavailable, OutcomeUnknown, SessionExpired)
"""Errors after which the line is joined again."""


@app.command()
def lock(
    name: Annotated[str, typer.Argument(metavar="NAME", help="What the lock is for.")],
    command: Annotated[list[str], typer.Argument(metavar="-- CMD", help="What to run, with its arguments.")],
    *,
    ttl: Annotated[
        float,
        typer.Option("--ttl", min=1, metavar="SECONDS", help="When others get the lock if this machine vanishes."),
    ] = 10.0,
    grace: Annotated[
        float, typer.Option("--grace", min=0, metavar="SECONDS", help="Time between SIGTERM and SIGKILL.")
    ] = 3.0,
    wait: Annotated[
        float | None, typer.Option("--wait", min=0, metavar="SECONDS", help="Give up after waiting this long.")
    ] = None,
    config_file: ConfigFile = None,
) -> None:
    """Run CMD while no other machine runs one for NAME.

    It waits in line for the lock, and CMD gets ZRAFT_FENCING_TOKEN, a number that rises with each holder. CMD keeps the
    terminal and standard input. When CMD exits, processes that it has left behind are ended, and the next in line begins.

    If the cluster cannot be reached, or this command is killed or stopped, a guard ends CMD and all its descendants before
    the lock can pass to another machine. This holds under the same conditions as for leader scripts: zraft help leader-scripts.

    Exit codes: that of CMD, or 128 and the number of the signal that ended it; 124 the lock was lost, or not free in time;
    125 zraft failed; 126 CMD cannot be run; 127 CMD does not exist; 2 a mistake in these options or the configuration.
    """
    if not name:
        raise ConfigError("NAME: is empty; name what the lock is for")
    config = find_config(config_file)
    _check_times(config, ttl, grace)
    if shutil.which(command[0]) is None:
        raise typer.Exit(_not_runnable(command[0]))
    signals = SignalQueue(_awaited())  # Before the threads of the client begin.
    family.become_subreaper()  # Should the guard be killed, what it leaves behind is found here.
    try:
        with Client(config) as client:
            raise typer.Exit(_hold(client.lock(name, ttl), command, _Times(config, grace), wait, signals))
    except ZraftError as error:
        print(f"zraft: {error}", file=sys.stderr)
        raise typer.Exit(FAILED) from error


def _awaited() -> set[signal.Signals]:
    """Return the signals to wait for. One that is ignored, as SIGHUP under nohup, stays so."""
    return {signal.SIGCHLD, *(each for each in FORWARDED if signal.getsignal(each) is not signal.SIG_IGN)}


class _Times:
    """The times that the guard needs.

    Parameters
    ----------
    config
        Has the conditions under which zraft keeps its promise.
    grace_s
        Time between SIGTERM and SIGKILL.
    """

    def __init__(self, config: Config, grace_s: float) -> None:
        self.grace_ms = grace_s * 1_000
        self.margin_ms = config.hooks.kill_margin_ms
        self.drift = config.hooks.clock_drift_max

    def until_ms(self, lease: Lease) -> float:
        """Return when nothing may be left of the command, by the clock of `boot_ms`."""
        return lease.confirmed_ms + certain_ms(lease.ttl_s, self.drift) - self.margin_ms


def certain_ms(ttl_s: float, drift: float) -> float:
    """Return how long a lease certainly lasts if the rates of both clocks are wrong by `drift`."""
    return ttl_s * 1_000 * (1 - drift) / (1 + drift)


def _check_times(config: Config, ttl_s: float, grace_s: float) -> None:
    """Refuse a time to live in which CMD would have to end at each change of leader."""
    if not ttl_s <= LEASE_S_MAX or not isfinite(grace_s):
        raise ConfigError(f"--ttl {ttl_s:g} --grace {grace_s:g}: give seconds, at most {LEASE_S_MAX:,}")
    times = _Times(config, grace_s)
    change_ms = 2 * config.election.timeout_upper_ms + config.heartbeat.interval_ms
    needed = times.grace_ms + times.margin_ms + change_ms
    if certain_ms(ttl_s, times.drift) - ttl_s * 1_000 / RENEWALS < needed:
        shortest = needed / 1_000 / (certain_ms(1, times.drift) / 1_000 - 1 / RENEWALS)
        raise ConfigError(
            f"--ttl {ttl_s:g} is too short for --grace {grace_s:g}, a change of leader and late clocks: give {shortest:.1f} or more"
        )


def _not_runnable(program: str) -> int:
    exists = os.path.exists(program)
    print(f"zraft: {program}: {'cannot be run' if exists else 'no such command'}; correct the command", file=sys.stderr)
    return NOT_RUNNABLE if exists else NOT_FOUND


def _hold(lock: Lock, command: Sequence[str], times: _Times, wait_s: float | None, signals: SignalQueue) -> int:
    """Wait for the lock, run the command, and give the lock back."""
    # In the group of this process, the command gets the signals of the terminal by itself, and is found as a descendant.
    guard = _Guard(command, times, has_own_group=family.knows_only_groups() or not signals.knows_origins)
    try:
        return _hold_with(guard, lock, wait_s, signals)
    finally:
        guard.dismiss()


def _hold_with(guard: "_Guard", lock: Lock, wait_s: float | None, signals: SignalQueue) -> int:
    """Do that with a guard; return the exit code."""
    waiting = _Waiting(lock, wait_s)
    while not waiting.is_over.is_set():
        got = signals.take()
        if got is not None and got.number != signal.SIGCHLD:
            lock.give_up(waiting.given_up)
            waiting.join()
            lock.release()
            return 128 + got.number
    if waiting.failure is not None:
        raise waiting.failure
    if lock.turn is None:
        print(
            f"zraft: not free in time: key {printable(lock.behind)} comes first; --wait gives it longer",
            file=sys.stderr,
        )
        return LOST
    try:
        return _run(guard, lock.turn.lease, lock.token, signals)
    finally:
        _release(lock)


def _release(lock: Lock) -> None:
    try:
        lock.release()
    except ZraftError as error:
        print(f"zraft: the lock ends by itself, since it could not be given back: {error}", file=sys.stderr)


class _Waiting(threading.Thread):
    """Waits for the lock, so that signals can end that; SIGCHLD tells the main thread that it is over."""

    def __init__(self, lock: Lock, wait_s: float | None) -> None:
        super().__init__(name="zraft-lock", daemon=True)
        self._lock, self._wait_s = lock, wait_s
        self.failure: BaseException | None = None
        self.is_over = threading.Event()
        self.given_up = threading.Event()
        """Ends the waiting when it is set."""
        self._main = threading.get_ident()
        self.start()

    def run(self) -> None:
        """Wait for the lock; join the line again if the cluster was out of reach in the meantime."""
        until = inf if self._wait_s is None else time.monotonic() + self._wait_s
        is_waiting = True
        while is_waiting:
            try:
                left_s = None if until == inf else max(0.0, until - time.monotonic())
                self._lock.join(b"", left_s, self.given_up)
                is_waiting = False
            except BaseException as error:  # noqa: BLE001 - raised again by the main thread
                is_late = time.monotonic() >= until or self.given_up.is_set()
                is_waiting = isinstance(error, _OUT_OF_REACH) and self._lock.has_joined and not is_late
                self.failure = None if is_waiting else error
        self.is_over.set()
        signal.pthread_kill(self._main, signal.SIGCHLD)


def _run(guard: "_Guard", lease: Lease, token: int, signals: SignalQueue) -> int:
    """Run the command under its guard; return the exit code."""
    guard.begin(lease, token)
    while guard.process.poll() is None:
        left_s = guard.overdue_in_s(lease)
        got = signals.take(left_s) if left_s > 0 else None
        if left_s <= 0:
            guard.process.kill()  # It is stopped, or hangs. `exit_code` ends what it leaves behind.
            guard.process.wait()
        elif got is not None and got.number in FORWARDED and (guard.has_own_group or not got.is_from_terminal):
            guard.pass_on(got.number)
    lease.on_renewal = None
    return guard.exit_code()


class _Guard:
    """The process that will run the command; see `lockguard`. It starts while this program waits for the lock."""

    def __init__(self, command: Sequence[str], times: _Times, *, has_own_group: bool) -> None:
        self._program, self._times = command[0], times
        self.has_own_group = has_own_group
        """Whether the command leads a process group."""
        self._has_begun = self._has_passed_on = False
        its_orders, self._orders = os.pipe()
        self._reports, its_reports = os.pipe()
        os.set_blocking(self._orders, False)  # The guard reads at once; if it does not, the lock must not wait for it.
        numbers = (its_orders, its_reports, int(times.grace_ms))
        self.process = subprocess.Popen(  # noqa: S603 - the user's own command, and no shell
            [sys.executable, "-S", "-E", "-s", str(GUARD), *map(str, numbers), *command],
            pass_fds=(its_orders, its_reports),
        )
        os.close(its_orders)
        os.close(its_reports)

    def begin(self, lease: Lease, token: int) -> None:
        """Run the command, for as long as the lease is certain."""
        self._has_begun = True
        self.order(f"begin {token} {self._times.until_ms(lease)}{' group' if self.has_own_group else ''}")

        def extend() -> None:
            self.order("end" if lease.lost.is_set() else f"until {self._times.until_ms(lease)}")

        lease.on_renewal = extend
        extend()

    def overdue_in_s(self, lease: Lease) -> float:
        """Return in how many seconds the guard has used half of its margin, unless the lease is kept alive."""
        return (self._times.until_ms(lease) + self._times.margin_ms / 2 - boot_ms()) / 1_000

    def dismiss(self) -> None:
        """End a guard that has not begun. One that has ends the command first, and then itself."""
        if not self._has_begun:
            self.process.kill()
            self.process.wait()

    def order(self, line: str) -> None:
        """Send an order; the guard may have ended."""
        try:
            os.write(self._orders, f"{line}\n".encode())
        except (BrokenPipeError, BlockingIOError):
            return

    def _result(self) -> str:
        """Return the last report. Take the terminal back from a command that had a process group of its own."""
        report = os.read(self._reports, 1 << 16).decode("utf-8", "replace")
        if not report.startswith("group "):
            return report
        line, _, result = report.partition("\n")
        group = int(line.removeprefix("group "))
        family.follow(-group)
        if take_foreground(group) and result == f"signal {signal.SIGINT:d}" and not self._has_passed_on:
            os.killpg(0, signal.SIGINT)  # Ctrl-C was meant for the script that has called this program, too.
        return result

    def pass_on(self, number: int) -> None:
        """Send a signal to the command."""
        self._has_passed_on = True
        self.order(f"signal {number}")

    def exit_code(self) -> int:
        """Return the exit code that the report of the guard stands for."""
        program = self._program
        how, _, rest = self._result().partition(" ")
        if how == "exit":
            return int(rest)
        if how == "signal":
            return 128 + int(rest)
        if how == "failed":
            code, _, reason = rest.partition(" ")
            print(f"zraft: {program}: cannot be run: {reason}", file=sys.stderr)
            return int(code)
        if how == "lost":
            print(f"zraft: the lock was lost, so {program} was ended", file=sys.stderr)
            return LOST
        _end_orphans()
        print(f"zraft: the guard of {program} was killed or did not act, so {program} was ended", file=sys.stderr)
        return FAILED


def _end_orphans() -> None:
    """Kill what a killed guard has left behind."""
    from zraft.hooks.guard.children import kill_all_descendants  # noqa: PLC0415 - hardly ever needed

    kill_all_descendants()
