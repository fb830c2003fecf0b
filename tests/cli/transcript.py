"""Prints all that typer decides for ``zraft``: each help, completion, parsed values, and the answers to mistakes.

CI compares this output between the lowest, the pinned and the newest typer. No line gets as far as a cluster.
"""

import io
import shlex
from collections.abc import Iterator
from contextlib import redirect_stderr, redirect_stdout
from typing import Any

import typer.main

from zraft.cli import commands
from zraft.errors import ZraftError

LINES = """
--version
completion bash
completion zsh
completion fish
help kv put
stauts
kv gte a
kv --
--json status
kv get
kv get a b
kv get a b c
kv get a --nod n1
kv get a --json=yes
kv get a --timeout
kv get a --timeout abc
kv get a --timeout ''
kv get a --timeout 0
kv get a --timeout \udcff
kv get a --dir b --config c
kv get a --dir missing
kv put a -5
kv put a b --ttl x
kv compact x
kv increment a x
status --log 1.5
status --log -1
cluster add 0
cluster partition
cluster up --http 99999
cluster up --leader-mode often
key create
key create k --role boss
member remove
log verify
escort march --to 1
escort march --to 1 x
node run --status-every 0
node run --supervised x
fence a
lock
lock a
lock -s a true
lock -xu a true
lock -F a true
lock -E 256 a true
lock --colour a true
lock -w
lock -w NaN a true
kv put a b --ttl nan
"""
ACCEPTED = """
kv put \udcff '\udcfe é ' --ttl 1e3 --config \udcff.yaml
kv put '' - --timeout inf --dir b
kv increment a --by -99999999999999999999
kv increment a --by +007 --ttl .5
kv increment a --by 1_000 --ttl 5.
cluster up --machine a:A --machine b:B --http-account a --leader-mode service --dir b
escort march --to 1 -2
lock -xnw5 a ls -l \udcff
lock a --ttl=2 -- ls -- -n
node run --no-log-json --log-file - -vq
node run
"""


def all_commands(command: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield the commands in a group, at any depth, each after its words."""
    for name in command.list_commands(None) if hasattr(command, "list_commands") else ():
        inner = command.get_command(None, name)
        yield f"{path} {name}", inner
        yield from all_commands(inner, f"{path} {name}")


def answer(line: str) -> str:
    """Return the output and the exit code of a line."""
    with redirect_stdout(io.StringIO()) as output, redirect_stderr(io.StringIO()) as errors:
        try:
            code = commands.run(shlex.split(line))
        except ZraftError as error:
            print(error, file=errors)
            code = error.exit_code
    return f"$ zraft {line!a}\n{output.getvalue()}-- exit code {code}; standard error:\n{errors.getvalue()}"


def parsed(known: dict[str, Any], line: str) -> str:
    """Return the values that a command gets from a line; it is not run."""
    path = max((each for each in known if f" {line} ".startswith(f"{each} ")), key=len)
    command = known[path]
    command.callback = lambda **values: {name: _plain(value) for name, value in sorted(values.items())}
    return f"{line!a}: {command.main(shlex.split(line)[len(path.split()) :], standalone_mode=False)!a}"


def _plain(value: Any) -> Any:
    """Return a value as text, whichever class typer has given it."""
    return [*map(_plain, value)] if isinstance(value, list | tuple) else str(getattr(value, "value", value))


if __name__ == "__main__":
    found = dict(all_commands(typer.main.get_command(commands.app), ""))
    groups = [path for path, command in found.items() if hasattr(command, "list_commands") and command.no_args_is_help]
    lines = [*(f"{path} --help" for path in ("", *found)), *groups, *LINES.splitlines()]
    print(*map(answer, lines), *(parsed(found, line) for line in ACCEPTED.strip().splitlines()), sep="\n")
