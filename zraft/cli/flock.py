"""Lets ``zraft lock`` accept the command lines of flock(1): its options, and a command without ``--``."""

import os
from itertools import takewhile
from typing import Annotated, Any

import typer

from zraft.cli.common import durations
from zraft.cli.common.command_words import WrapperCommand
from zraft.errors import ConfigError
from zraft.system.execute import SHELL

CONFLICT = 1
"""The exit code of flock for a lock that is taken."""
_OWN_OPTIONS = ("--ttl", "--grace", "--wait", "--config", "--dir")


def _refused(*names: str, why: str) -> Any:
    """Return a hidden option that raises `ConfigError` if it is given."""

    def refuse(is_given: bool) -> None:
        if is_given:
            raise ConfigError(f"{', '.join(names)} of flock: {why}")

    return typer.Option(*names, hidden=True, callback=refuse)


Shared = Annotated[
    bool, _refused("-s", "--shared", why="there are no shared locks; leave it out to take the lock alone")
]
Unlock = Annotated[bool, _refused("-u", "--unlock", why="a lock ends with its command; zraft locks shows who holds it")]
NoFork = Annotated[bool, _refused("-F", "--no-fork", why="zraft must stay to keep the lock; leave it out")]
Exclusive = Annotated[bool, typer.Option("-x", "-e", "--exclusive", hidden=True)]
Nonblock = Annotated[
    bool, typer.Option("--nonblock", "--nonblocking", "--nb", "-n", help="As flock: exit with 1 if the lock is taken.")
]
Timeout = Annotated[
    float | None,
    typer.Option(
        "--timeout",
        "-w",
        metavar="SECONDS",
        parser=durations.seconds(least=0),
        help="The same, after waiting this long.",
    ),
]
ConflictCode = Annotated[
    int | None,
    typer.Option("--conflict-exit-code", "-E", min=0, max=255, metavar="CODE", help="Exit with CODE instead."),
]
Script = Annotated[
    str | None, typer.Option("--command", "-c", metavar="STRING", help="Run STRING with $SHELL, as CMD.")
]
Close = Annotated[bool, typer.Option("--close", "-o", help="Do not end the processes that CMD leaves behind.")]
Verbose = Annotated[bool, typer.Option("--verbose", help="Say how long it has waited, and for which key.")]


class FlockCommand(WrapperCommand):
    """A command that reads a line with any other option than zraft's own as flock does."""

    def is_ambiguous(self, ctx: Any, own: list[str], command: list[str]) -> bool:
        """Return False for a line of flock, in which no option of the lock follows CMD."""
        before_dashes = takewhile("--".__ne__, [*own, *command])
        options = {word.partition("=")[0] for word in before_dashes if word.startswith("-") and word != "-"}
        return options.issubset(_OWN_OPTIONS) and super().is_ambiguous(ctx, own, command)


def command_of(name: str, words: list[str] | None, script: str | None) -> list[str]:
    """Return the command that CMD or ``-c`` gives."""
    if words and script is not None:
        raise ConfigError(f"-c takes the whole command as one word, but {words[0]!r} follows; put it all in quotes")
    if script is not None:
        return [os.environ.get("SHELL") or SHELL, "-c", script]
    if words:
        return words
    if name.isdecimal():
        raise ConfigError(
            f"{name}: a file descriptor cannot be locked, as with flock; give a name and a command:"
            " zraft lock NAME -- CMD"
        )
    raise ConfigError("CMD is missing: zraft lock NAME -- CMD; see zraft lock --help")
