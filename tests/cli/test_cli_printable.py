"""Keys and values in lines of text: two that differ never look the same."""

import pytest

from zraft.cli.kv.follow import line_of
from zraft.machines.kv.commands import Change, KeyValue, printable


@pytest.mark.parametrize(
    ("raw", "shown"),
    [
        ('{"é": 1} 😀'.encode(), '{"é": 1} 😀'),
        (b"a\nb\0\x1b", r"a\nb\x00\x1b"),
        (rb"a\nb", r"a\\nb"),
        (b"\\\xa0", r"\\\xa0"),
        ("\xa0\u2028".encode(), r"\u00a0\u2028"),
    ],
)
def test_printable(raw: bytes, shown: str) -> None:
    assert printable(raw) == shown


def test_key_in_a_line_of_a_watch_has_no_blank() -> None:
    assert line_of(Change(KeyValue(b"k a", b"b", 7, 7, 1), False, None)) == r"7 put k\x20a b"
    assert line_of(Change(KeyValue(b"k", b"a b", 7, 7, 1), False, None)) == "7 put k a b"
