"""``zraft key``: the keys with which clients use an encrypted cluster."""

import json
import os
import sys
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any

import typer

from zraft import named_files
from zraft.admin.key_file import create_key_file, described, encrypted, send_key_file
from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import client_config
from zraft.cli.common.terminal import Line, grid
from zraft.client.client import Client
from zraft.config import load
from zraft.config.secret import exposure
from zraft.errors import ConfigError
from zraft.machines.keys.commands import JOIN, Key
from zraft.machines.kv.commands import printable
from zraft.text import iso, one_line

app = typer.Typer(help="Manage client keys of an encrypted cluster.", add_completion=False, no_args_is_help=True)

Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the key, such as that of the program that uses it.")]


class Role(StrEnum):
    """The roles that a key file can have."""

    MONITOR = "monitor"
    READ = "read"
    WRITE = "write"
    ADMIN = "admin"


@app.command()
def create(
    name: Name,
    *,
    role: Annotated[Role, typer.Option("--role", metavar="ROLE", help="monitor, read, write or admin.")],
    prefix: Annotated[
        str | None, typer.Option("--prefix", metavar="P", help="Only the keys of the store that begin with this.")
    ] = None,
    output: Annotated[
        Path | None, typer.Option("--output", metavar="FILE", help="Default: NAME.yaml; - is standard output.")
    ] = None,
    keep: Annotated[
        bool, typer.Option("--keep", help="If the file has this key already, only update the rest.")
    ] = False,
    replace: Annotated[
        bool, typer.Option("--replace", help="Revoke any other key of this name; --keep then takes any key file.")
    ] = False,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Create a client key, and write the client's file.

    Use the file with --config FILE, or Client(FILE). Each role may do more than the one before: monitor sees status and
    events, read also values, write also writes and takes locks, and admin may do everything.

    A key with a prefix gets no log, events or backup, and no other state machine than the store.
    """
    if prefix == "":
        raise ConfigError("--prefix is empty, which would allow the whole store; leave it out if that is meant")
    path = output or Path(f"{name}.yaml")
    file_name = one_line(named_files.output_name(path))
    report_stream = named_files.report_stream(path)
    config = client_config(config_file)
    prefix_bytes = os.fsencode(prefix or "")
    text = None  # The content of the client's file, if it goes to a stream and so cannot be read back.
    if not named_files.is_stream(path):
        key, is_new = create_key_file(
            config, path, name, role.value, prefix=prefix_bytes, keep=keep, replace=replace, timeout_s=timeout
        )
        if is_new and (warning := exposure(path)):
            print_note(warning)
    elif replace:
        raise ConfigError(f"--replace needs a file, and {file_name} is none; first run zraft key revoke {name}")
    elif keep:
        raise ConfigError(
            f"--keep: {file_name} is no file that could have a key already; name one, or leave --keep out"
        )
    else:
        key, text = send_key_file(config, path, name, role.value, prefix=prefix_bytes, timeout_s=timeout)
        is_new = True
    if key.prefix and role in (Role.MONITOR, Role.ADMIN):
        allowed = "only the status" if role is Role.MONITOR else "no more than the role write"
        print(f"zraft: note: with a prefix, the role {role.value} allows {allowed}", file=sys.stderr)
    if len(listed := load(path, text=text, env={}).nodes) == 1:
        advice = f"when more nodes have joined, repeat this command with --keep{' on its file' if text else ''}"
        print(f"zraft: note: {file_name} names only the node {listed[0].id}; {advice}", file=sys.stderr)
    if as_json:
        print(json.dumps(_object(key) | {"file": str(path)}), file=report_stream)
    else:
        print(f"{'created' if is_new else 'kept'} the key {described(key)} in {file_name}", file=report_stream)


@app.command("list")
def list_keys(*, config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """List the client keys, with their roles."""
    with _client(config_file, timeout) as client:
        # Join tokens are stored as keys too; zraft token list shows those.
        keys = [key for key in client.keys.list() if key.role != JOIN]
    if as_json:
        print(json.dumps([_object(key) for key in keys]))
    elif keys:
        rows = [
            Line((key.name, key.role, printable(key.prefix) or "-", iso(key.created_ms), key.public)) for key in keys
        ]
        print("\n".join(grid(("NAME", "ROLE", "PREFIX", "CREATED", "PUBLIC KEY"), rows, colour=False)))
    else:
        print("zraft: note: there are no keys; make one with zraft key create", file=sys.stderr)


@app.command()
def revoke(name: Name, *, config_file: ConfigFile = None, timeout: Timeout = 5.0) -> None:
    """Revoke a client key, also for connected clients.

    Their leases and locks expire. Exit code 1: there is no such key.
    """
    with _client(config_file, timeout) as client:
        print(f"revoked the key {described(client.keys.revoke(name))}")


def _client(config_file: Path | None, timeout_s: float) -> Client:
    """Return a client of the cluster; raise if the cluster is not encrypted, since it has no keys then."""
    config = client_config(config_file)
    encrypted(config)
    return Client(config, timeout_s=timeout_s)


def _object(key: Key) -> dict[str, Any]:
    prefix = printable(key.prefix) or None
    return {
        "name": key.name,
        "role": key.role,
        "prefix": prefix,
        "public_key": key.public,
        "created_ms": key.created_ms,
    }
