"""``zraft lease``: manages the leases of the key-value store. When a lease ends, its keys are deleted."""

import json
import sys
import time
from typing import Annotated, Any

import typer

from zraft.cli.common import durations
from zraft.cli.common.options import AsJson, ConfigFile, Timeout, lease_number
from zraft.cli.common.target import client_config
from zraft.client.client import Client
from zraft.client.leases import RENEWALS, LeaseView
from zraft.errors import ClusterReplaced, NotFound, Unavailable
from zraft.machines.kv.commands import printable

app = typer.Typer(help="Manage leases: keys that expire unless renewed.", add_completion=False, no_args_is_help=True)

Number = Annotated[str, typer.Argument(metavar="ID", help="What zraft lease grant printed.")]


@app.command()
def grant(
    ttl: Annotated[
        int,
        typer.Argument(
            metavar="SECONDS", parser=durations.whole_seconds(), help="How long it lasts unless it is kept alive."
        ),
    ],
    *,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Create a lease and print its ID.

    Keys that zraft kv put --lease ID has written are deleted with it. It lasts at least 2 s.
    """
    with Client(client_config(config_file), timeout_s=timeout) as client:
        number, seconds = client.leases.create(ttl)
    print(json.dumps({"lease": f"{number:x}", "ttl_s": seconds}) if as_json else f"{number:x}")


@app.command()
def revoke(number: Number, *, config_file: ConfigFile = None, timeout: Timeout = 5.0) -> None:
    """End a lease, and delete its keys.

    The next waiter gets a lock that was held with it, although the command of the old holder has some seconds to end.

    Exit code 1: there is no such lease.
    """
    with Client(client_config(config_file), timeout_s=timeout) as client:
        if client.leases.view(lease_number(number)) is None:
            raise _missing(number)
        client.leases.end(lease_number(number))


@app.command()
def keep_alive(
    number: Number,
    *,
    once: Annotated[bool, typer.Option("--once", help="Only now, not until Ctrl-C.")] = False,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
) -> None:
    """Renew a lease until Ctrl-C.

    The command retries while no node answers, since a new leader restarts each TTL. Exit code 1: it has ended.
    """
    with Client(client_config(config_file), timeout_s=timeout) as client:
        view = client.leases.view(lease_number(number), renews=True)
        while view is not None:
            print(f"{view.left_s} s", flush=True)
            if once:
                return
            time.sleep(view.ttl_s / RENEWALS)  # `RENEWALS` is the number of renewals per TTL.
            view = _renewed(client, view.number)
    raise _missing(number)


def _renewed(client: Client, number: int) -> LeaseView | None:
    """Renew a lease, and retry until a leader answers; print a note at the first failure. None if it has ended."""
    has_said = False
    while True:
        try:
            return client.leases.view(number, renews=True)
        except ClusterReplaced:
            raise
        except Unavailable as error:
            if not has_said:
                print(f"zraft: note: trying again: {error}", file=sys.stderr)
            has_said = True


@app.command()
def show(number: Number, *, config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """Show the remaining TTL of a lease, and its keys.

    Exit code 1: there is no such lease.
    """
    with Client(client_config(config_file), timeout_s=timeout) as client:
        view = client.leases.view(lease_number(number))
    if view is None:
        raise _missing(number)
    if as_json:
        print(json.dumps(_object(view)))
        return
    noun = "key" if len(view.keys) == 1 else "keys"
    print(f"lease {number}: {view.left_s} of {view.ttl_s} s left, {len(view.keys)} {noun}")
    for key in view.keys:
        print(printable(key))


@app.command("list")
def list_leases(*, config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """Print the IDs of all leases, oldest first."""
    with Client(client_config(config_file), timeout_s=timeout) as client:
        numbers = [f"{number:x}" for number in client.leases.numbers()]
    if as_json:
        print(json.dumps(numbers))
        return
    for number in numbers:
        print(number)


def _object(view: LeaseView) -> dict[str, Any]:
    keys = [printable(key) for key in view.keys]
    return {"lease": f"{view.number:x}", "ttl_s": view.ttl_s, "left_s": view.left_s, "keys": keys}


def _missing(number: str) -> NotFound:
    return NotFound(f"there is no lease {number}; it has expired, or was revoked")
