"""What a method gets for the words of ``zraft machine call``."""

from typing import Any

import msgspec
import pytest

import zraft
from zraft.cli.machine import _json_object
from zraft.errors import ConfigError, WrongArgument
from zraft.machines.replicated import shell
from zraft.machines.replicated.interface import interface_of


class Jobs(zraft.Replicated):
    @zraft.command
    def add(self, job: str = "", owner: str | None = "", tries: int = 0, data: Any = None) -> None:
        pass


def request_of(*words: str) -> bytes:
    answer = shell.answer(interface_of(Jobs), shell.query_of(shell.Encode("add", _json_object([*words]))))
    return msgspec.msgpack.decode(answer)[1]


@pytest.mark.parametrize(
    ("word", "value"),
    [
        ("job=resize", "resize"),
        ('job="resize"', "resize"),
        ("job=a=b é", "a=b é"),
        ("job=", ""),
        ("job=1.10", "1.10"),
        ("job=null", "null"),
        ("owner=null", None),
        ("owner=7", "7"),
        ("tries=7", 7),
        ("data=true", True),
    ],
)
def test_value_is_json_or_else_text(word: str, value: object) -> None:
    assert request_of(word) == interface_of(Jobs).methods["add"].encode((), {word.partition("=")[0]: value})


@pytest.mark.parametrize(
    ("word", "error"), [("tries=many", WrongArgument), ("data=[1,", ConfigError), ("job=\udcff", WrongArgument)]
)
def test_wrong_value_is_refused(word: str, error: type[Exception]) -> None:
    with pytest.raises(error):
        request_of(word)
