"""``zraft once``: runs a command until it has succeeded once for a name."""

import os
from functools import partial
from itertools import takewhile
from typing import Annotated, Any

import typer

from zraft.cli.common import durations
from zraft.cli.common.command_words import WrapperCommand
from zraft.cli.common.locked_run import LOST, Grace, Ttl, Wait, Waiting, guarded, released, say_not_free
from zraft.cli.common.options import ConfigFile
from zraft.cli.common.streams import say
from zraft.cli.common.target import client_config
from zraft.client.client import Client
from zraft.client.lock_holders import ONCE
from zraft.client.patterns.attempts import AttemptEnd, AttemptRecorder
from zraft.client.patterns.once import Once
from zraft.client.transactions import milliseconds
from zraft.errors import ConfigError, LockLost
from zraft.machines.kv.commands import printable
lazy from zraft.cli.once_list import print_attempts

app = typer.Typer(add_completion=False)


class _OnceCommand(WrapperCommand):
    """A command for which the options of the list, when they follow CMD, can only be meant for CMD."""

    def is_ambiguous(self, ctx: Any, own: list[str], command: list[str]) -> bool:
        """Return False for a line that would be invalid if zraft took its options out of `command`."""
        is_for_command = not {"--list", "--json"}.isdisjoint(takewhile("--".__ne__, command))
        return not is_for_command and super().is_ambiguous(ctx, own, command)


@app.command(cls=_OnceCommand)
def once(
    name: Annotated[
        str | None, typer.Argument(metavar="NAME", help="What is to be done once; with --list, a prefix of names.")
    ] = None,
    command: Annotated[
        list[str] | None, typer.Argument(metavar="-- CMD", help="What to run, with its arguments.")
    ] = None,
    *,
    keep: Annotated[
        float | None,
        typer.Option(
            "--keep",
            metavar="SECONDS",
            parser=durations.seconds(),
            help="Forget a success and the last attempt after this time; default: never, and after 30 days.",
        ),
    ] = None,
    ttl: Ttl = 10.0,
    grace: Grace = 3.0,
    nonblock: Annotated[
        bool, typer.Option("--nonblock", "-n", help="Exit with 0 while another host runs CMD.")
    ] = False,
    wait: Wait = None,
    lists: Annotated[bool, typer.Option("--list", help="Only show the last attempt for each name.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="With --list: print JSON.")] = False,
    config_file: ConfigFile = None,
) -> None:
    """Run CMD unless it has succeeded for NAME before.

    One host runs CMD, under the guard of zraft lock, and the others wait. If CMD exits with 0, that is recorded and the
    others exit. Otherwise the next one runs CMD. A host that dies between CMD and the record has the work repeated. The
    record waits for the background processes of CMD; their exit codes do not count.

    With --list, it shows the host, start, duration and result of each name's last attempt. An attempt is interrupted if
    it lost the lock before its end was recorded, as when its host dies.

    Exit codes: 0 it was done before, or with -n another host runs it; else as for zraft lock. With --list, a failed
    attempt does not change the exit code.
    """
    if lists:
        if command or nonblock or keep is not None or wait is not None:
            raise ConfigError("--list runs nothing, so it takes no CMD, --keep, --wait or -n")
        print_attempts(client_config(config_file), os.fsencode(name or ""), as_json=as_json)
        return
    if as_json:
        raise ConfigError("--json needs --list; if it is meant for CMD, put it after CMD")
    if name is None or not command:
        missing = "NAME" if name is None else "CMD"
        raise ConfigError(f"{missing} is missing: zraft once NAME -- CMD; to see past attempts, run: zraft once --list")
    if not name:
        raise ConfigError("NAME: is empty; name what is to be done once")
    milliseconds(keep, "--keep")  # Only to refuse an invalid time under the option's name.
    with guarded(command, client_config(config_file), ttl, grace) as guard:
        work = guard.client.once(os.fsencode(name), keep, ttl_s=ttl)
        with released(work.lock) as lock:
            waiting = Waiting(guard.client, lock, 0.0 if nonblock else wait, wait)
            take_turn = partial(_take_turn, guard.client, name, work, waiting, nonblock=nonblock)
            recorder = guard.wait(name, waiting, take_turn)
            if recorder is None:
                return
            recorder.begin()
            if code := guard.run(lock, "wait"):  # "wait": also for the command's background processes.
                recorder.end(AttemptEnd(code))
                raise typer.Exit(code)
            try:
                work.record(recorder)
            except LockLost as error:
                say(str(error))
                raise typer.Exit(LOST) from error


def _take_turn(client: Client, name: str, work: Once, waiting: Waiting, *, nonblock: bool) -> AttemptRecorder | None:
    """Acquire the lock, and return the recorder of the attempt; None if CMD need not run. Exit if it is not free."""
    if work.is_done():
        return None
    if (holder := waiting.acquire()) is not None:
        return work.claim(holder)
    # Check the lock before the record: a holder records its success before it leaves, so one of them shows.
    if (nonblock and _is_running(client, name)) or work.is_done():
        return None
    if nonblock:
        say(f"not run: key {printable(work.lock.behind)} comes first, and no host runs CMD; see zraft locks")
    else:
        say_not_free(work.lock)
    raise typer.Exit(LOST)


def _is_running(client: Client, name: str) -> bool:
    """Return whether the lock is held for this work, and not by another kind of lock holder or by a plain key."""
    return any(each.holds and each.kind == ONCE for each in client.locks(os.fsencode(name)))
