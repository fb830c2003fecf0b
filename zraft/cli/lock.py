"""``zraft lock``: runs a command while no other host runs one for the same name."""

import time
from typing import Annotated

import typer

from zraft.cli import flock
from zraft.cli.common.locked_run import LOST, Grace, Ttl, Wait, Waiting, guarded, released, say_not_free
from zraft.cli.common.options import ConfigFile
from zraft.cli.common.streams import say
from zraft.cli.common.target import client_config
from zraft.errors import ConfigError

app = typer.Typer(add_completion=False)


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
    descendants before the lock can pass to another host. This holds under the same conditions as for the
    job: zraft help failover.

    It takes the usual options of flock, and a command without --: zraft lock -n /var/lock/job CMD

    Exit codes: that of CMD, or 128 and the number of the signal that ended it; 124 the lock was lost, or not free in
    time; 125 zraft failed, or the cluster had no quorum; 126 CMD cannot be run; 127 CMD does not exist; 2 a mistake in
    these options or the configuration. With -n or -w, a lock that is not free gives 1 and no error message.
    """
    if not name:
        raise ConfigError("NAME: is empty; name what the lock is for")
    command = flock.command_of(name, words, script)
    # -n, -w and --wait each limit the wait for the lock, and the shortest limit counts.
    waits = [each for each in (0.0 if nonblock else None, timeout, wait) if each is not None]
    # flock's options bring flock's behaviour for a lock that is not free: its exit code, and no message.
    if conflict_code is None and (nonblock or timeout is not None):
        conflict_code = flock.CONFLICT
    with (
        guarded(command, client_config(config_file), ttl, grace) as guard,
        released(guard.client.lock(name, ttl)) as named_lock,
    ):
        began = time.monotonic()
        waiting = Waiting(guard.client, named_lock, min(waits, default=None), timeout if wait is None else wait)
        if guard.wait(name, waiting, waiting.acquire) is None:
            if conflict_code is None or verbose:
                say_not_free(named_lock)
            raise typer.Exit(LOST if conflict_code is None else conflict_code)
        if verbose:
            say(f"getting the lock took {time.monotonic() - began:.3f} s")
        code = guard.run(named_lock, "spare" if spares_children else "end")
    raise typer.Exit(code)
