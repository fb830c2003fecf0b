"""The size of a terminal comes from the terminal, and that of a pipe from the variables."""

import os
import pty
import sys
import termios
from contextlib import contextmanager

import pytest

from zraft.cli import commands
from zraft.cli import help as manual
from zraft.cli.common import history_table
from zraft.cli.common.screen import Screen
from zraft.cli.common.streams import terminal_size


@pytest.fixture(autouse=True)
def stale_variables(monkeypatch):
    monkeypatch.setenv("COLUMNS", "120")
    monkeypatch.setenv("LINES", "30")


@contextmanager
def terminal(columns, lines):
    """Make a terminal of this size the descriptor 1."""
    ends = pty.openpty()
    before = os.dup(1)
    try:
        termios.tcsetwinsize(ends[1], (lines, columns))
        os.dup2(ends[1], 1)
        yield
    finally:
        os.dup2(before, 1)
        for each in (before, *ends):
            os.close(each)


def test_screen_has_the_size_of_the_terminal():
    with terminal(60, 16):
        assert Screen.size.fget(None) == (60, 16)


def test_pipe_and_terminal_without_a_size_keep_the_variables(capfd):
    assert terminal_size() == (120, 30)
    with terminal(0, 0):
        assert terminal_size() == (120, 30)


def test_table_manual_and_help_fit_the_terminal(monkeypatch):
    widths = []
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setattr(history_table, "fitted", lambda _, __, width, **___: widths.append(width) or [])
    monkeypatch.setattr(manual.manual_page, "render", lambda _, width, **__: widths.append(width))
    monkeypatch.setattr(manual.pager, "page", lambda _: None)
    with terminal(60, 16):
        history_table.print_history(history_table.Columns(("NODE",), times=()), [])
        manual._show_page("commands")
        widths.append(commands._help_width())
    assert widths == [60, 60, 58]
