"""Frames on a terminal: only what has changed is sent."""

import os

import pytest

from zraft.cli.common import screen
from zraft.cli.common.screen import Screen


def test_only_changed_lines_are_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[str] = []
    size = os.terminal_size((80, 24))
    monkeypatch.setattr(Screen, "size", property(lambda _: size))
    monkeypatch.setattr(Screen, "_write", lambda _, text: sent.append(text))
    terminal = Screen()
    terminal.draw(["one", "two", "three"])
    assert sent.pop() == "\x1b[H\x1b[Kone\r\n\x1b[Ktwo\r\n\x1b[Jthree"
    terminal.draw(["one", "2", "three"])
    assert sent.pop() == "\x1b[H\r\n\x1b[K2\r\n"
    for change in (terminal.forget, lambda: monkeypatch.setattr(Screen, "size", os.terminal_size((40, 10)))):
        change()
        terminal.draw(["one", "2", "three"])
        assert "one" in sent.pop()
    terminal.draw(["one"])
    assert sent.pop() == "\x1b[H\x1b[Jone"


def test_unknown_keys_are_left_out() -> None:
    assert screen.read_keys(b"\x1b[99~a\x07") == ["a"]
