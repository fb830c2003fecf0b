"""``zraft locks``: who holds each lock, and who waits for it.

Each lock has a queue of *contenders*, with one key each. The first holds the lock, and each other one waits `behind`
the key before it. Singletons, semaphores and onces are built on locks, and their contenders have a `kind`.
"""

import json
import os
import time
from typing import Annotated, Any

import typer

from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.target import client_config
from zraft.cli.common.terminal import Line, duration, grid, text_or_dash
from zraft.client.client import Client
from zraft.client.lock_holders import Contender
from zraft.errors import ConfigError
from zraft.machines.kv.commands import printable, printable_word

app = typer.Typer(add_completion=False)

_HEADERS = ("NAME", "STATE", "HOST", "PID", "TOKEN", "LEASE", "LEFT", "VALUE")


@app.command()
def locks(
    name: Annotated[str | None, typer.Argument(metavar="NAME", help="Only this lock or election.")] = None,
    *,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Show who holds each lock, and who waits for it.

    The rows of a name are in queue order. Elections are listed too, with their values; singletons, semaphores and
    onces with their kind, and since when they hold or wait. LEFT is the time after
    which a program that has vanished leaves the queue. Clients of etcd tell neither host nor process.
    """
    if name == "":
        raise ConfigError("NAME: is empty; leave it out to see all locks")
    with Client(client_config(config_file), timeout_s=timeout) as client:
        found = client.locks(None if name is None else os.fsencode(name))
    if as_json:
        print(json.dumps([_object(each) for each in found]))
    elif found:
        has_kinds = any(each.kind for each in found)
        headers = (*_HEADERS[:-1], "KIND", "SINCE", _HEADERS[-1]) if has_kinds else _HEADERS
        print("\n".join([*grid(headers, [_line(each, has_kinds) for each in found]), *_obstacles(found)]))


def _object(each: Contender) -> dict[str, Any]:
    return {
        "name": printable(each.name),
        "state": "holds" if each.holds else "waits",
        "host": each.host,
        "pid": each.pid,
        "token": each.token,
        "lease": f"{each.lease:x}",
        "left_s": each.left_s,
        "value": each.value.decode("utf-8", "backslashreplace"),
        "key": printable(each.key),
        "behind": None if each.behind is None else printable(each.behind),
        **({"kind": each.kind, "since_ms": each.since_ms, "slot": each.slot} if each.kind else {}),
    }


def _line(each: Contender, has_kinds: bool) -> Line:
    shown = _object(each)
    cells = [text_or_dash(shown[field]) for field in ("name", "state", "host", "pid", "token", "lease")]
    # `since_ms` is missing for a plain lock; the cell then has a dash.
    since = each.since_ms and time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(each.since_ms // 1_000))
    kind_cells = (each.role or "-", since or "-") if has_kinds else ()
    return Line((*cells, duration(each.left_s), *kind_cells, printable(each.value)))


def _obstacles(found: list[Contender]) -> list[str]:
    """Return a line for each key that blocks a lock, although it belongs to no holder or waiter of that lock."""
    contenders = {(each.name, each.key) for each in found}
    return [
        f"key {printable_word(each.behind)} keeps {printable(each.name)} taken,"
        f" as each key below {printable(each.name)}/ does"
        for each in found
        if each.behind is not None and (each.name, each.behind) not in contenders
    ]
