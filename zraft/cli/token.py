"""``zraft token``: creates, lists and revokes the tokens with which nodes join.

A token contains the secret half of a client key with the role ``join``, the cluster's public keys, and the addresses of
its members. The cluster stores only the public half, among its other keys.
"""

import json
import os
import sys
from typing import Annotated

import typer

from zraft.admin.tokens import LASTS_S, Token, looks_like_token, name_of, read_token
from zraft.cli.common import durations
from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.target import find_config
from zraft.cli.common.terminal import Line, grid
from zraft.cli.common.token_text import join_command, token_keys, warning
from zraft.client.client import Client
from zraft.config.secret import keyring_of
from zraft.errors import ConfigError, NotFound
from zraft.keys import new_pair
from zraft.machines.keys.commands import JOIN, Key
from zraft.named_files import make_private
from zraft.text import iso, wants_colour

app = typer.Typer(add_completion=False, no_args_is_help=True)

_LASTS_S_MAX = 366 * 86_400


@app.callback()
def _token() -> None:
    """Create, list and revoke join tokens.

    A token can only join, but a node gets the secret: keep a token as you keep the secret.
    """


@app.command()
def create(
    *,
    ttl: Annotated[
        int,
        typer.Option(
            metavar="SECONDS", parser=durations.whole_seconds(least=1, most=_LASTS_S_MAX), help="How long it lasts."
        ),
    ] = LASTS_S,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print a new join token.

    Any number of nodes can join with it until it expires. Standard output gets only the token.
    """
    config = find_config(config_file)
    keyring = keyring_of(config)
    if config.discovery.dns is not None:
        raise ConfigError(f"this cluster is found by the name {config.discovery.dns}; start more replicas instead")
    if keyring is None or not all(node.client.startswith("tcp://") for node in config.nodes):
        raise ConfigError(
            f"{config.path}: tokens are for an encrypted cluster on tcp, such as one of zraft init;"
            " add nodes to this one with zraft cluster add or zraft member add"
        )
    pair = new_pair()
    with Client(config, timeout_s=timeout) as client:
        nodes = {each.node: each.endpoints.client for each in client.members.list().members if each.endpoints}
        key = client.keys.add(name_of(pair.public), pair.public, JOIN, lasts_s=ttl)
    token = Token.of(config, pair, keyring.servers, nodes, key.ends_ms)
    make_private()
    if as_json:
        print(json.dumps(token_keys(token), indent=2))
        return
    print(token.word, flush=True)
    print(f"{warning(token)}; use it with: {join_command('TOKEN')}", file=sys.stderr)


@app.command("list")
def list_tokens(config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """List the tokens that can be used.

    The cluster knows only their public halves, so it cannot print a token again.
    """
    with Client(find_config(config_file), timeout_s=timeout) as client:
        tokens = _tokens(client)
    rows = [{"name": key.name, "created": iso(key.created_ms), "expires": _end(key)} for key in tokens]
    if as_json:
        print(json.dumps(rows, indent=2))
    elif rows:
        lines = [Line(tuple(value or "never" for value in row.values()), "") for row in rows]
        print(
            "\n".join(grid(("NAME", "CREATED", "EXPIRES"), lines, colour=wants_colour(sys.stdout.fileno(), os.environ)))
        )
    else:
        print("there is no token; make one with: zraft token create")


@app.command()
def revoke(
    name: Annotated[
        str | None, typer.Argument(metavar="[NAME]", help="Its name in zraft token list, or the token.")
    ] = None,
    *,
    every: Annotated[bool, typer.Option("--all", help="Revoke all tokens.")] = False,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
) -> None:
    """Revoke a token.

    Nodes that have joined with it stay members, and keep the secret. Exit code 1: there is no such token.
    """
    if (name is None) != every:  # Exactly one of NAME and --all is needed.
        raise ConfigError("give either the name of a token, or --all; see zraft token list")
    if name is not None and looks_like_token(name):
        name = read_token(name, "NAME").name
    with Client(find_config(config_file), timeout_s=timeout) as client:
        tokens = [key for key in _tokens(client) if every or key.name == name]
        if not tokens and not every:
            raise NotFound("there is no such token: it has expired, or was revoked; see zraft token list")
        for key in tokens:
            client.keys.revoke(key.name, key.public)
            print(f"revoked {key.name}")


def _tokens(client: Client) -> list[Key]:
    return sorted((key for key in client.keys.list() if key.role == JOIN), key=lambda key: key.created_ms)


def _end(key: Key) -> str | None:
    return iso(key.ends_ms) if key.ends_ms else None
