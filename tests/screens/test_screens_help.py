"""The help of every command uses one name for each thing."""

import typer.main

from tests.cli.transcript import all_commands, answer
from tests.screens.conftest import OLD_WORDS
from zraft.cli import commands


def test_no_help_has_a_former_word():
    paths = ["", *(path for path, _ in all_commands(typer.main.get_command(commands.app), ""))]
    assert {" cluster up", " job set", " catalog topic list"} <= {*paths}
    found = {path: OLD_WORDS.findall(answer(f"{path} --help")) for path in paths}
    assert {path: words for path, words in found.items() if words} == {}


def test_documented_configuration_has_no_former_word(capsys):
    assert commands.run(["help", "configuration"]) == 0
    text = capsys.readouterr().out.replace("#", " ")  # A phrase may continue in the next line of a comment.
    assert "hooks:" in text
    assert OLD_WORDS.findall(text) == []
