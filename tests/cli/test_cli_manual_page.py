"""`zraft help TOPIC` on a terminal: the rendered page, and the pager."""

import re
from collections import Counter
from contextlib import closing

import pytest

from tests.cli.command_process import Process
from tests.support.executables import write_script
from tests.support.manual import PAGE_OF
from zraft.cli.common.manual_page import render
from zraft.cli.common.pager import pager_of


def shown(topic="tutorial", terminal=(80, 24), **variables):
    with closing(Process(topic, command="help", terminal=terminal, **{"NO_COLOR": ""} | variables)) as command:
        code, errors = command.finish()
    assert code == 0, errors
    return command.text, errors


def source(topic):
    return PAGE_OF[topic].read_text(encoding="utf-8")


@pytest.mark.parametrize("topic", ["job-reference", "floating-ip"])
def test_narrow_page_loses_no_letter(topic):
    text = re.sub(r"\]\([^)]*\)", "]", source(topic))
    written = Counter(filter(str.isalpha, re.sub(r"```.*", "", text)))
    assert not written - Counter(render(text, 40, colour=False))


def test_long_command_stays_on_one_line():
    line = "$ zraft kv put" + " word" * 30
    assert line in render(f"```console\n{line}\n```", 80, colour=False).splitlines()


def test_link_to_a_page_names_its_command():
    assert render("See [more](hosts.md).", 80, colour=False) == "See more (zraft help hosts).\n"
    assert render("[more](../operate/hosts.md)", 80, colour=False) == "more (zraft help hosts)\n"
    assert render("[more](../../../tests/README.md)", 80, colour=False) == "more (../../../tests/README.md)\n"
    assert render("[`zraft help hosts`](hosts.md)", 80, colour=False) == "zraft help hosts\n"


def test_pager_is_the_users_or_one_that_is_installed(tmp_path):
    path = {"PATH": str(tmp_path)}
    assert pager_of(path) == ""
    for name in ("more", "less"):
        write_script(tmp_path / name)
        assert pager_of(path) == name
    assert pager_of(path | {"PAGER": " "}) == pager_of(path | {"TERM": "dumb"}) == ""


@pytest.mark.processes
def test_pipe_gets_the_markdown():
    assert shown(terminal=None, PAGER="false") == (source("tutorial"), "")


@pytest.mark.parametrize("no_colour", ["", "1"])
@pytest.mark.processes
def test_page_is_rendered_without_a_pager(no_colour):
    text, errors = shown(PAGER="", NO_COLOR=no_colour)
    assert "zraft" in text and "```" not in text and not errors
    assert ("\x1b" in text) is not bool(no_colour)


@pytest.mark.processes
def test_pager_with_arguments_may_quit_early():
    """A pager's arguments were taken for a part of its name in dbcli/pgcli#1167."""
    text, errors = shown("command-reference", PAGER="head -n '3'")
    assert text.count("\n") == 3 and "\x1b" not in text and not errors


@pytest.mark.processes
def test_less_is_told_to_show_colours(tmp_path):
    """The pager showed the escape codes as text in denysdovhan/bash-handbook#46."""
    less = write_script(tmp_path / "less", 'echo "$LESS"; cat')
    text, _ = shown(PAGER=str(less), LESS="-i")
    assert text.startswith("-R -i") and "\x1b[" in text


@pytest.mark.processes
def test_missing_pager_loses_no_page(tmp_path):
    text, errors = shown(PAGER=str(tmp_path / "missing"), NO_COLOR="1")
    assert "zraft leaders" in text and "exit code 127; set PAGER" in errors


@pytest.mark.processes
def test_interrupt_is_left_to_the_pager():
    assert shown(PAGER="kill -INT $PPID $$; echo still here") == ("still here\r\n", "")
