"""``zraft once``: runs a command until it has succeeded once for a name."""

import os
from typing import Annotated

import typer

from zraft.cli.common import durations
from zraft.cli.common.command_words import WrapperCommand
from zraft.cli.common.locked_run import LOST, Grace, Ttl, Wait, guarded, released, say_not_free
from zraft.cli.common.options import ConfigFile
from zraft.cli.common.streams import say
from zraft.cli.common.target import client_config
from zraft.client.client import Client
from zraft.client.lock_holders import ONCE
from zraft.client.transactions import milliseconds
from zraft.errors import ConfigError, LockLost
from zraft.machines.kv.commands import printable

app = typer.Typer(add_completion=False)


def _is_running(client: Client, name: str) -> bool:
    """Return whether the lock is held for this work, and not by another kind of lock holder or by a plain key."""
    return any(each.holds and each.kind == ONCE for each in client.locks(os.fsencode(name)))


@app.command(cls=WrapperCommand)
def once(
    name: Annotated[str, typer.Argument(metavar="NAME", help="What is to be done once.")],
    command: Annotated[list[str], typer.Argument(metavar="-- CMD", help="What to run, with its arguments.")],
    *,
    keep: Annotated[
        float | None,
        typer.Option(
            "--keep",
            metavar="SECONDS",
            parser=durations.seconds(),
            help="Forget a success after this time; default: never.",
        ),
    ] = None,
    ttl: Ttl = 10.0,
    grace: Grace = 3.0,
    nonblock: Annotated[
        bool, typer.Option("--nonblock", "-n", help="Exit with 0 while another host runs CMD.")
    ] = False,
    wait: Wait = None,
    config_file: ConfigFile = None,
) -> None:
    """Run CMD unless it has succeeded for NAME before.

    One host runs CMD, under the guard of zraft lock, and the others wait. If CMD exits with 0, that is recorded and the
    others exit. Otherwise the next one runs CMD. A host that dies between CMD and the record has the work repeated. The
    record waits for the background processes of CMD; their exit codes do not count.

    Exit codes: 0 it was done before, or with -n another host runs it; else as for zraft lock.
    """
    if not name:
        raise ConfigError("NAME: is empty; name what is to be done once")
    milliseconds(keep, "--keep")  # Only to refuse an invalid time under the option's name.
    with guarded(command, client_config(config_file), ttl, grace) as guard:
        work = guard.client.once(os.fsencode(name), keep, ttl_s=ttl)
        if work.is_done():
            return
        with released(work.lock) as lock:
            has_acquired = guard.wait(name, lock, 0.0 if nonblock else wait)
            # Check the lock before the record: a holder records its success before it leaves, so one of them shows.
            runs_elsewhere = nonblock and not has_acquired and _is_running(guard.client, name)
            if runs_elsewhere or work.is_done():
                return
            if not has_acquired:
                if nonblock:
                    say(f"not run: key {printable(lock.behind)} comes first, and no host runs CMD; see zraft locks")
                else:
                    say_not_free(lock)
                raise typer.Exit(LOST)
            if code := guard.run(lock, "wait"):  # "wait": also for the command's background processes.
                raise typer.Exit(code)
            assert lock.holder is not None, "the lock is held"
            try:
                work.record(lock.holder)
            except LockLost as error:
                say(str(error))
                raise typer.Exit(LOST) from error
