"""``zraft lock``: runs a command while no other host runs one for the same name."""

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

from zraft.cli import flock
from zraft.cli.common.options import ConfigFile
from zraft.cli.common.streams import say
from zraft.cli.common.target import client_config
from zraft.client.client import Client
from zraft.client.lockholders import ONCE
from zraft.client.locks import Lock
from zraft.client.patterns.locktimes import LockTimes, checked_times
from zraft.config import Config
from zraft.errors import ClusterReplaced, ConfigError, OutcomeUnknown, SessionExpired, Unavailable, ZraftError
from zraft.hooks.guard.children import kill_all_descendants
from zraft.hooks.runner import Leftovers, Result, Runner
from zraft.machines.kv.commands import printable
from zraft.system import family
from zraft.system.execute import NOT_FOUND, NOT_RUNNABLE
from zraft.system.signalqueue import SignalQueue
from zraft.text import fit, one_line

app = typer.Typer(add_completion=False)

FAILED, LOST = 125, 124
FORWARDED = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2}
"""Signals that the command gets."""
QUIET_S = 2.0
"""How long a command on a terminal waits for a lock before it names the holder."""
_HOST_SHOWN_MAX = 64
Ttl = Annotated[
    float, typer.Option("--ttl", min=1, metavar="SECONDS", help="When others get the lock if this host vanishes.")
]
Wait = Annotated[
    float | None, typer.Option("--wait", min=0, metavar="SECONDS", help="Give up after waiting this long.")
]
Grace = Annotated[float, typer.Option("--grace", min=0, metavar="SECONDS", help="Time between SIGTERM and SIGKILL.")]


@app.command(cls=flock.FlockCommand)
def lock(
    name: Annotated[str, typer.Argument(metavar="NAME", help="What the lock is for.")],
    words: Annotated[
        list[str] | None, typer.Argument(metavar="-- CMD", help="What to run, with its arguments.")
    ] = None,
    *,
    ttl: Ttl = 10.0,
    grace: Grace = 3.0,
    wait: Wait = None,
    nonblock: flock.Nonblock = False,
    timeout: flock.Timeout = None,
    conflict_code: flock.ConflictCode = None,
    script: flock.Script = None,
    spares_children: flock.Close = False,
    verbose: flock.Verbose = False,
    config_file: ConfigFile = None,
    _exclusive: flock.Exclusive = False,
    _shared: flock.Shared = False,
    _unlock: flock.Unlock = False,
    _no_fork: flock.NoFork = False,
) -> None:
    """Run CMD while no other host runs one for NAME.

    It waits in the lock's queue, and CMD gets ZRAFT_FENCING_TOKEN, a number that rises with each holder. CMD
    keeps the terminal and standard input. When CMD exits, processes that it has left behind are ended, and the
    next waiter begins.

    If the cluster cannot be reached, or this command is killed or stopped, a guard ends CMD and all its
    descendants before the lock can pass to another host. This holds under the same conditions as for leader
    scripts: zraft help failover.

    It takes the usual options of flock, and a command without --: zraft lock -n /var/lock/job CMD

    Exit codes: that of CMD, or 128 and the number of the signal that ended it; 124 the lock was lost, or not free in
    time; 125 zraft failed; 126 CMD cannot be run; 127 CMD does not exist; 2 a mistake in these options or the
    configuration. With -n or -w, a lock that is not free gives 1 and no error message.
    """
    if not name:
        raise ConfigError("NAME: is empty; name what the lock is for")
    command = flock.command_of(name, words, script)
    waits = [each for each in (0.0 if nonblock else None, timeout, wait) if each is not None]
    if conflict_code is None and (nonblock or timeout is not None):
        conflict_code = flock.CONFLICT
    with (
        guarded(command, client_config(config_file), ttl, grace) as guard,
        released(guard.client.lock(name, ttl)) as held,
    ):
        began = time.monotonic()
        if not guard.wait(name, held, min(waits, default=None)):
            if conflict_code is None or verbose:
                say_not_free(held)
            raise typer.Exit(LOST if conflict_code is None else conflict_code)
        if verbose:
            say(f"getting the lock took {time.monotonic() - began:.3f} s")
        code = guard.run(held, "spare" if spares_children else "end")
    raise typer.Exit(code)


def say_not_free(lock: Lock) -> None:
    """Name the key for which a lock has waited in vain."""
    say(f"not free in time: key {printable(lock.behind)} comes first; --wait gives it longer")


class Guard(NamedTuple):
    """What runs a command under a lock."""

    client: Client
    program: str
    runner: Runner
    times: LockTimes
    signals: SignalQueue

    def wait(self, name: str, lock: Lock, wait_s: float | None) -> bool:
        """Return whether the lock of that name came in time."""
        return _wait(lock, wait_s, self.signals, partial(_waiting_text, self.client, os.fsencode(name)))

    def run(self, lock: Lock, leftovers: Leftovers) -> int:
        """Run the command while the lock is held; return the exit code."""
        return _exit_code(self.program, _run(self.runner, lock, self.times, self.signals, leftovers))


@contextmanager
def guarded(command: list[str], config: Config, ttl_s: float, grace_s: float) -> Iterator[Guard]:
    """Give the guard of a command. An error of zraft within the block ends the program with `FAILED`."""
    times = checked_times(config, ttl_s, grace_s, ("--ttl", "--grace"))
    if shutil.which(command[0]) is None:
        raise typer.Exit(_not_runnable(command[0]))
    warnings = logging.StreamHandler()  # Of a key that keeps the lock taken for ever, even with -n.
    warnings.setFormatter(logging.Formatter("zraft: %(message)s"))
    for logger in (Lock.__module__, f"zraft.{ONCE}"):
        logging.getLogger(logger).addHandler(warnings)
    family.become_subreaper()  # Should the guard be killed, what it leaves behind is found here.
    runner = Runner(command, grace_ms=times.grace_ms)  # Its guard starts now, so that the command can begin at once.
    signals = SignalQueue(_awaited())  # Before the threads of the client begin.
    try:
        with closing(runner), Client(config) as client:
            yield Guard(client, command[0], runner, times, signals)
    except ZraftError as error:
        say(str(error))
        raise typer.Exit(FAILED) from error


def _awaited() -> set[signal.Signals]:
    """Return the signals to wait for. One that is ignored, as SIGHUP under nohup, stays so."""
    return {signal.SIGCHLD, *(each for each in FORWARDED if signal.getsignal(each) is not signal.SIG_IGN)}


def _not_runnable(program: str) -> int:
    exists = os.path.exists(program)
    say(f"{program}: {'cannot be run' if exists else 'no such command'}; correct the command")
    return NOT_RUNNABLE if exists else NOT_FOUND


def _wait(lock: Lock, wait_s: float | None, signals: SignalQueue, describe: Callable[[], str]) -> bool:
    """Return whether the lock came in time. A thread waits for it, so that a signal can end this program meanwhile."""
    given_up, main = threading.Event(), threading.get_ident()
    with _notices(describe) as notices, ThreadPoolExecutor(1, "zraft-lock") as thread:
        joining = thread.submit(_join, lock, wait_s, given_up)
        joining.add_done_callback(lambda _: signal.pthread_kill(main, signal.SIGCHLD))
        while not joining.done():
            if not notices.empty():
                say(notices.get())
            got = signals.take()
            if got is not None and got.number != signal.SIGCHLD:
                lock.give_up(given_up)
                raise typer.Exit(128 + got.number)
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


def _join(lock: Lock, wait_s: float | None, given_up: threading.Event) -> bool:
    """Return whether the lock came in time; join the queue again if the cluster was out of reach in the meantime."""
    until = inf if wait_s is None else time.monotonic() + wait_s
    while True:
        try:
            return lock.join(b"", None if until == inf else max(0.0, until - time.monotonic()), given_up) is not None
        except ClusterReplaced:
            raise
        except (Unavailable, OutcomeUnknown, SessionExpired):
            if not lock.has_joined or time.monotonic() >= until or given_up.is_set():
                raise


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
    """Run the command for as long as the lease is certain."""
    assert lock.holder is not None, "the lock is held"
    lease = lock.holder.lease

    def extend() -> None:
        if lease.lost.is_set():
            runner.end()
        else:
            runner.extend(times.until_ms(lease.confirmed_ms, lease.ttl_s))

    # In the group of this process, the command gets the signals of the terminal by itself, and is found
    # as a descendant.
    has_own_group = family.knows_only_groups() or not signals.knows_origins
    until_ms = times.until_ms(lease.confirmed_ms, lease.ttl_s)
    runner.begin_locked(lock.token, until_ms, has_own_group=has_own_group, leftovers=leftovers)
    lease.on_renewal = extend
    extend()
    return runner.supervise(
        signals, times.margin_ms, lambda: say("the command has exited; waiting for its background processes")
    )


def _exit_code(program: str, result: Result) -> int:
    if result.has_waited and result.how == "signal":
        say(f"the background processes of {program} were ended, so nothing is recorded")
    if result.how == "lost":
        say(f"the lock was lost, so {program} was ended")
        return LOST
    if not result.how:
        kill_all_descendants()
        say(f"the guard of {program} was killed or did not act, so {program} was ended")
        return FAILED
    if result.how == "failed":
        say(f"{program}: {result.failure}")
    return 128 + result.number if result.how == "signal" else result.number
