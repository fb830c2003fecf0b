"""Which words of a line go to CMD."""

import shlex

import pytest
import typer

from zraft.cli import commands
from zraft.errors import ConfigError


def command_in(line: str) -> list[str]:
    """Return the CMD of a line, without running it."""
    words = shlex.split(line)
    command = typer.main.get_command(commands.app)
    context = command.make_context("zraft", ["kv"])
    while hasattr(command, "list_commands"):
        name = words.pop(0)
        command = command.get_command(context, name)
        context = command.make_context(name, ["watch"] if name == "kv" else words, parent=context)
    return [*context.params.get("command", context.params.get("words"))]


@pytest.mark.parametrize(
    ("own", "command"),
    [
        ("once job", "tool -x from to"),
        ("once -n job --keep 7", "rsync -avn - to"),
        ("once job", "rsync -a -n -- from to"),
        ("once job --", "tool -n -- --keep 7"),
        ("once -- job", "tool -n"),
        ("once job", "tool --json -n"),
        ("once job", "tool --list"),
        ("lock job --ttl=20", "tool a b"),
        ("lock job", "tool -n --help"),
        ("lock -n job", "tool --ttl 3 -- file"),
        ("lock job", "docker compose up --wait"),
        ("fence job 7 --timeout 1", "sh -c true"),
        ("kv watch k --prefix --end z", "sh -c 'echo --json'"),
    ],
)
def test_command_gets_all_its_words(own: str, command: str) -> None:
    assert command_in(f"{own} {command}") == shlex.split(command)


@pytest.mark.parametrize(
    ("own", "command", "other"),
    [
        ("once job", "tool -n from to", "-n -- tool from to"),
        ("once -n job", "tool 7 --keep 7 'a b' --ttl=20 7", "--keep 7 --ttl=20 -- tool 7 'a b' 7"),
        ("once job", "tool -h", "-h -- tool"),
        ("once job", "tool -n -- --json", "-n -- tool --json"),
        ("lock job", "tool --dir there", "--dir there -- tool"),
        ("lock job --wait 1", "git checkout -- -file --ttl", "-- git checkout -file --ttl"),
        ("fence job 7", "curl --timeout 5", "--timeout 5 -- curl"),
        ("kv watch k", "tool --prefix a", "--prefix -- tool a"),
    ],
)
def test_word_that_may_be_for_zraft_is_refused_with_both_spellings(own: str, command: str, other: str) -> None:
    with pytest.raises(ConfigError) as raised:
        command_in(f"{own} {command}")
    spellings = [line.partition(": ")[2] for line in str(raised.value).splitlines()[1:]]
    assert spellings == [f"zraft {own} -- {command}", f"zraft {own} {other}"]
