"""The operations of `zraft kv txn` as people type them. Values are stored as etcdctl 3.4 stores them."""

import io
import operator
import os

import pytest

from zraft.cli.kv import txn_text
from zraft.client.transactions import Delete, Put
from zraft.errors import ConfigError, TooLarge, TooManyOperations
from zraft.machines.kv.commands import OPERATIONS_MAX, Field, Range


@pytest.mark.parametrize(
    ("line", "wanted"),
    [
        ('put j {"a":1}', Put(b"j", b'{"a":1}')),
        (r'put j "a\nb \"c\" \\"', Put(b"j", b'a\nb "c" \\')),
        (r"put j a\nb", Put(b"j", rb"a\nb")),
        ("put j it's", Put(b"j", b"it's")),
        ('put j ""', Put(b"j", b"")),
        ("put j -- --5", Put(b"j", b"--5")),
        ('put j "use --lease 5"', Put(b"j", b"use --lease 5")),
        ("put j 1 --lease 1f --prev-kv", Put(b"j", b"1", 31, previous=True)),
        ('put --lease="1f" j --ignore-value', Put(b"j", b"", 31, keep_value=True)),
        ("put -j -5", Put(b"-j", b"-5")),
        ("del -x", Delete(b"-x")),
        ('del "-x" y', Delete(b"-x", end=b"y")),
        ("del x y", Delete(b"x", end=b"y")),
        ("del x --prefix=false", Delete(b"x")),
        ('del x ""', Delete(b"x")),
        ('get "" --prefix', Range(b"\0", b"")),
        ("get a c --rev=3 --limit 1 --keys-only", Range(b"a", b"c", 3, 1, keys_only=True)),
        ("get a --from-key --sort-by=CREATE --order=DESCEND", Range(b"a", b"", order=Field.CREATED, descending=True)),
        ("get a --consistency=s --print-value-only --limit=-1 --rev -1", Range(b"a")),
        ("put j 1 --prev-kv=1 --lease=0000000000000000", Put(b"j", b"1", previous=True)),
        ("del x --prefix=T --prefix=0", Delete(b"x")),
        # etcdctl refuses the first, and treats single quotes otherwise. Version 0.2.0 stored both as they are here.
        (r'put j "\9"', Put(b"j", rb"\9")),
        (r"""put j 'a\n "b"'""", Put(b"j", rb'a\n "b"')),
    ],
)
def test_operation(line: str, wanted: object) -> None:
    assert txn_text.step(line) == wanted


@pytest.mark.parametrize(
    "line",
    ["put a", "put a b c", 'put a "b', 'put a "b"c', r'put a "\Uffffffff"', "del a b --prefix", "del a --prefix=no"]
    + [
        "get a --rev",
        "get a --consistency=x",
        "del a --prefix=",
        "get a --sort-by=size",
        "get a --lease=1",
        "put a b --lease",
        "del a -p",
        "del -p app/",
        "get a --x=false",
        "--prefix",
    ],
)
def test_mistake(line: str) -> None:
    with pytest.raises(ConfigError):
        txn_text.step(line)


@pytest.mark.parametrize(("relation", "holds"), [(">", True), ("!=", True), ("<", False), ("=", False)])
def test_condition_with_a_negative_number(relation: str, holds: bool) -> None:
    found = txn_text.condition(f'mod("t") {relation} "-1"')
    compare = {"<": operator.lt, ">": operator.gt}[found.relation]
    assert found.operand >= 0 and {compare(number, found.operand) for number in (0, 1, 1 << 40)} == {holds}


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        (b"\xef\xbb\xbf\r\nget a\r\n", [[], ["get a"], []]),
        (b"c\n\n", [["c"], [], []]),
        (b"c\n\n\nget \xff\n", [["c"], [], ["get \udcff"]]),
        (b"c\n\na\n\nb\n\n \r\n\n", [["c"], ["a"], ["b"]]),
        (b"\n" + b"a\n" * OPERATIONS_MAX + b"  ", [[], ["a"] * OPERATIONS_MAX, []]),
    ],
    ids=lambda each: ascii(each)[:30],
)
def test_parts(text: bytes, wanted: list[list[str]]) -> None:
    assert txn_text.parts(io.BytesIO(text)) == wanted


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (b'version("t") > "0"\n\ndel t\nput u par', "put u par: the input may be cut off"),
        (b'version("t") > "0"\n', "ends before the empty line"),
        (b"", "ends before the empty line"),
        (b'version("o") = "0"\n\n\nput o second\n\n\nget o\n', "get o: text after the third part"),
        (b"\nput a 1\n\nput b 2\n\nput c 3", "put c 3: text after the third part"),
        ("\nget a\n".encode("utf-16"), "UTF-16"),
    ],
)
def test_input_that_is_cut_off_or_goes_on_is_refused(text: bytes, why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        txn_text.parts(io.BytesIO(text))


@pytest.mark.parametrize("text", [b"x" * 9_000, b"\n" * 9_000, b"x\n" * 4_500, (b"x" * 99 + b"\n") * 90], ids=range(4))
def test_reading_stops_at_the_limit(text: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(txn_text, "TEXT_BYTES_MAX", 1_000)
    file = io.BytesIO(text)
    with pytest.raises((TooLarge, TooManyOperations)):
        txn_text.parts(file)
    assert file.tell() <= 1_001


def test_two_empty_lines_before_a_write_need_a_third_part_that_is_ended() -> None:
    condition = b'version("k") = "0"\n\n\n'
    with pytest.raises(ConfigError, match="two empty lines follow the conditions"):
        txn_text.parts(io.BytesIO(condition + b"get k\nput k new\n"))
    assert txn_text.parts(io.BytesIO(condition + b"put k new\n\n"))[1:] == [[], ["put k new"]]
    assert txn_text.parts(io.BytesIO(condition + b"get k\n"))[1:] == [[], ["get k"]]


def test_part_with_one_line_too_many_is_refused() -> None:
    with pytest.raises(TooManyOperations):
        txn_text.parts(io.BytesIO(b"\n" + b"get a\n" * (OPERATIONS_MAX + 1)))


def test_terminal_needs_no_end_of_input_and_pasted_rest_is_refused() -> None:
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", buffering=0) as typed, open(terminal, "rb") as file:
        typed.write(b"\nget a\n\n\n")
        assert txn_text.parts(file) == [[], ["get a"], []]
        typed.write(b"c\n\n\nput o second\n\n\nget o\n")
        with pytest.raises(ConfigError, match="text after the third part"):
            txn_text.parts(file)


def test_long_line_is_refused_in_a_short_message() -> None:
    with pytest.raises(ConfigError, match="too many words") as raised:
        txn_text.step("put " + "a " * 100_000)
    assert len(str(raised.value)) < 500
