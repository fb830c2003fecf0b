"""``zraft fence``: runs a command only with the newest fencing token."""

import sys
from typing import Annotated

import typer

from zraft.admin.fencing import TOKEN_MAX, show_token
from zraft.cli.common.command_words import WrapperCommand
from zraft.cli.common.options import ConfigFile, Timeout
from zraft.cli.common.target import client_config
from zraft.client.client import Client
from zraft.errors import ConfigError
from zraft.system.execute import become, inherited_environment

app = typer.Typer(add_completion=False)

_DIGITS_MAX = 19


@app.command(cls=WrapperCommand)
def fence(
    name: Annotated[str, typer.Argument(metavar="NAME", help="What the token is for.")],
    token: Annotated[str, typer.Argument(metavar="TOKEN", help="A number that rises with each holder.")],
    command: Annotated[list[str], typer.Argument(metavar="-- CMD", help="What to run, with its arguments.")],
    *,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
) -> None:
    """Run CMD unless NAME has seen a higher fencing token.

    In a hook: zraft fence backup "$ZRAFT_FENCING_TOKEN" -- rsync ...

    An equal token is accepted, too. The highest token is stored under the key fence/NAME in the replicated store. It is
    checked, and raised, before CMD starts. A higher token that comes later does not stop a CMD that is already running.

    Exit codes: that of CMD, which replaces this process; 1 a higher token was seen; 2 TOKEN is not a number; 3 the
    store is unavailable; 6 it is full; 126 CMD cannot be run; 127 CMD does not exist. Except for its own exit code, CMD
    was not run.
    """
    if not name:
        raise ConfigError("NAME: is empty; name what the token is for")
    number = _number(token)
    with Client(client_config(config_file), timeout_s=timeout) as client:
        show_token(client, name, number)  # Records the token, or raises if a higher one is recorded.
    # This process is replaced by the command, so `become` returns only if that fails.
    code, reason = become(command, inherited_environment())
    print(f"zraft: {command[0]}: cannot be run: {reason}; correct the command", file=sys.stderr)
    raise typer.Exit(code)


def _number(text: str) -> int:
    if text.isascii() and text.isdigit() and len(text) <= _DIGITS_MAX and int(text) <= TOKEN_MAX:
        return int(text)
    raise ConfigError(
        f'TOKEN: must be a number from 0 to {TOKEN_MAX}, not {text!r}; hooks have one in "$ZRAFT_FENCING_TOKEN"'
    )
