"""Runs a command under a lock, for ``zraft lock`` and ``zraft once``.

The command runs under a guard, a separate process that ends it before the lock can pass to another host. Each renewal
of the lock's lease extends the guard's deadline.

The main thread sleeps in a `SignalQueue`, which hands it one signal at a time. So other threads wake it by sending it
SIGCHLD. An exit code of 128 plus a signal's number means that this signal has ended the command, as in a shell.
"""

import logging
import os
import shutil
import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from math import inf
from queue import SimpleQueue
from typing import Annotated, NamedTuple

import typer

from zraft.cli.common import durations
from zraft.cli.common.streams import say
from zraft.cli.common.width import fit
from zraft.client.client import Client
from zraft.client.leases import lock_log
from zraft.client.locks import Lock, Waiter
from zraft.client.patterns.lock_times import LockTimes, checked_times
from zraft.config import Config
from zraft.errors import ClusterReplaced, OutcomeUnknown, SessionExpired, Unavailable, ZraftError
from zraft.hooks.running.command_runner import Leftovers, Result, Runner
from zraft.machines.kv.commands import printable
from zraft.system import family
from zraft.system.execute import NOT_FOUND, NOT_RUNNABLE
from zraft.system.process_tree import kill_all_descendants
from zraft.system.signal_queue import SignalQueue
from zraft.text import one_line

FAILED = 125
"""The exit code if zraft itself has failed."""
LOST = 124
"""The exit code if the lock was lost, or was not free in time."""
FORWARDED = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2}
"""Signals that the command gets."""
QUIET_S = 2.0
"""How long a command on a terminal waits for a lock before it names the lock holder."""
AGAIN_S = 0.1
"""The pause between two tries during an outage, so that a call that fails at once cannot spin."""
_HOST_SHOWN_MAX = 64
Ttl = Annotated[
    float,
    typer.Option(
        "--ttl",
        metavar="SECONDS",
        parser=durations.seconds(least=1),
        help="When others get the lock if this host vanishes.",
    ),
]
Wait = Annotated[
    float | None,
    typer.Option(
        "--wait",
        metavar="SECONDS",
        parser=durations.seconds(least=0),
        help="Wait this long for the lock, and for a quorum.",
    ),
]
Grace = Annotated[
    float,
    typer.Option(
        "--grace", metavar="SECONDS", parser=durations.seconds(least=0), help="Time between SIGTERM and SIGKILL."
    ),
]


def say_not_free(lock: Lock) -> None:
    """Name the key for which a lock has waited in vain."""
    say(f"not free in time: key {printable(lock.behind)} comes first; --wait gives it longer")


class Waiting:
    """A wait for a lock. It lasts `lock_s` behind other holders, and `quorum_s` while the cluster does not serve.

    Both times count from now. Without `lock_s`, there is no limit. Without `quorum_s`, only a waiter that has been in
    the queue outlasts an outage. Each call keeps the client's full timeout, however little time is left.
    """

    def __init__(self, client: Client, lock: Lock, lock_s: float | None, quorum_s: float | None) -> None:
        now = time.monotonic()
        self._client = client
        self._lock = lock
        self._lock_until = inf if lock_s is None else now + lock_s
        self._quorum_until = now + (quorum_s or 0.0)
        self._given_up = threading.Event()

    def outlast_outages[Outcome](self, step: Callable[[], Outcome]) -> Outcome:
        """Return the result of `step`; repeat it after an outage, while time is left."""
        while True:
            try:
                return step()
            except ClusterReplaced:
                raise
            except Unavailable, OutcomeUnknown, SessionExpired:
                until = max(self._quorum_until, self._lock_until if self._lock.has_joined else -inf)
                if time.monotonic() >= until or self._given_up.wait(AGAIN_S):
                    raise

    def acquire(self) -> Waiter | None:
        """Wait in the lock's queue; return the holder, or None if the lock was not free in time."""
        if time.monotonic() < self._quorum_until:
            # A lease counts from its request. One that had waited for the quorum could be too old for the guard.
            self._client.kv.revision()
        left_s = None if self._lock_until == inf else max(0.0, self._lock_until - time.monotonic())
        return self._lock.join(b"", left_s, self._given_up)

    def give_up(self) -> None:
        """End the wait, from another thread."""
        self._lock.give_up(self._given_up)


class Guard(NamedTuple):
    """A command with its started guard, and the client and signals that are needed to run it under a lock."""

    client: Client
    program: str
    runner: Runner
    times: LockTimes
    signals: SignalQueue

    def wait[Outcome](self, name: str, waiting: Waiting, step: Callable[[], Outcome]) -> Outcome:
        """Return the result of `step`, which acquires the lock through `waiting`. A signal ends this program."""
        return _wait(waiting, step, self.signals, partial(_waiting_text, self.client, os.fsencode(name)))

    def run(self, lock: Lock, leftovers: Leftovers) -> int:
        """Run the command while the lock is held; return the exit code.

        `leftovers` says what to do with processes that the command leaves behind: end them, spare them, or wait.
        """
        return _exit_code(self.program, _run(self.runner, lock, self.times, self.signals, leftovers))


@contextmanager
def guarded(command: list[str], config: Config, ttl_s: float, grace_s: float) -> Iterator[Guard]:
    """Start the guard of a command, and yield it. A `ZraftError` within the block ends the program with `FAILED`."""
    times = checked_times(config, ttl_s, grace_s, ("--ttl", "--grace"))
    if shutil.which(command[0]) is None:
        raise typer.Exit(_not_runnable(command[0]))
    warnings = logging.StreamHandler()  # Reports a key that blocks the lock for ever, even with -n.
    warnings.setFormatter(logging.Formatter("zraft: %(message)s"))
    lock_log.addHandler(warnings)
    family.become_subreaper()  # If the guard is killed, this process inherits its descendants.
    runner = Runner(command, grace_ms=times.grace_ms)  # Its guard starts now, so that the command can begin at once.
    signals = SignalQueue(_signals_to_await())  # This must exist before the client starts its threads.
    try:
        with closing(runner), Client(config) as client:
            yield Guard(client, command[0], runner, times, signals)
    except ZraftError as error:
        say(str(error))
        raise typer.Exit(FAILED) from error


def _signals_to_await() -> set[signal.Signals]:
    """Return the signals to wait for. One that is ignored, as SIGHUP under nohup, stays so."""
    return {signal.SIGCHLD, *(each for each in FORWARDED if signal.getsignal(each) is not signal.SIG_IGN)}


def _not_runnable(program: str) -> int:
    """Print why a program cannot be run; return the exit code that a shell would give."""
    exists = os.path.exists(program)
    say(f"{program}: {'cannot be run' if exists else 'no such command'}; correct the command")
    return NOT_RUNNABLE if exists else NOT_FOUND


def _wait[Outcome](
    waiting: Waiting, step: Callable[[], Outcome], signals: SignalQueue, describe: Callable[[], str]
) -> Outcome:
    """Return the result of `step`. A thread waits for it, so that a signal can end this program."""
    main_thread = threading.get_ident()
    with _notices(describe) as notices, ThreadPoolExecutor(1, "zraft-lock") as thread:
        joining = thread.submit(waiting.outlast_outages, step)
        joining.add_done_callback(lambda _: signal.pthread_kill(main_thread, signal.SIGCHLD))
        while not joining.done():
            if not notices.empty():
                say(notices.get())
            received = signals.take()
            if received is not None and received.number != signal.SIGCHLD:
                waiting.give_up()
                raise typer.Exit(128 + received.number)
    return joining.result()


@contextmanager
def _notices(describe: Callable[[], str]) -> Iterator[SimpleQueue[str]]:
    """Give a queue that gets the result of `describe` after `QUIET_S`, if standard error is a terminal.

    SIGCHLD then wakes the calling thread. The block does not wait for `describe`, which may need the cluster.
    """
    notices: SimpleQueue[str] = SimpleQueue()
    caller = threading.get_ident()

    def notify() -> None:
        notices.put(describe())
        signal.pthread_kill(caller, signal.SIGCHLD)

    timer = threading.Timer(QUIET_S, notify)
    timer.daemon = True
    if os.isatty(2):
        timer.start()
    try:
        yield notices
    finally:
        timer.cancel()


def _waiting_text(client: Client, name: bytes) -> str:
    """Return the line that names a lock and its holder."""
    waiting = f"waiting for {printable(name)}"
    try:
        holder = next((each for each in client.locks(name) if each.holds), None)
    except ZraftError as error:
        return f"{waiting}; its holder is unknown: {one_line(str(error))}"
    if holder is None or holder.host is None:
        return f"{waiting}; see zraft locks"
    return f"{waiting}, held by {fit(one_line(holder.host), _HOST_SHOWN_MAX)}, pid {holder.pid}"


@contextmanager
def released(lock: Lock) -> Iterator[Lock]:
    """Give the lock back after a block, if it is held."""
    try:
        yield lock
    finally:
        try:
            lock.release()
        except ZraftError as error:
            say(f"the lock will expire, since it could not be released: {error}")


def _run(runner: Runner, lock: Lock, times: LockTimes, signals: SignalQueue, leftovers: Leftovers) -> Result:
    """Run the command for as long as the lock's lease is certain to be valid."""
    assert lock.holder is not None, "the lock is held"
    lease = lock.holder.lease

    def extend() -> None:
        # Called after each renewal: end the command if the lease is lost, or else move the guard's deadline.
        if lease.lost.is_set():
            runner.end()
        else:
            runner.extend(times.until_ms(lease.confirmed_ms, lease.ttl_s))

    # The command normally stays in the process group of this process, where it gets the terminal's signals directly.
    # It needs its own group if descendants can be found only by their group, or if the sender of a signal is unknown.
    has_own_group = family.knows_only_groups() or not signals.knows_origins
    until_ms = times.until_ms(lease.confirmed_ms, lease.ttl_s)
    runner.begin_locked(lock.token, until_ms, has_own_group=has_own_group, leftovers=leftovers)
    lease.on_renewal = extend
    extend()
    return runner.supervise(
        signals, times.margin_ms, lambda: say("the command has exited; waiting for its background processes")
    )


def _exit_code(program: str, result: Result) -> int:
    """Print what has gone wrong with a run, if anything; return the exit code of this program."""
    if result.has_waited and result.how == "signal":
        say(f"the background processes of {program} were ended, so nothing is recorded")
    if result.how == "lost":
        say(f"the lock was lost, so {program} was ended")
        return LOST
    if not result.how:  # The guard has not reported how the command ended.
        kill_all_descendants()
        say(f"the guard of {program} was killed or did not act, so {program} was ended")
        return FAILED
    if result.how == "failed":
        say(f"{program}: {result.failure}")
    return 128 + result.number if result.how == "signal" else result.number
