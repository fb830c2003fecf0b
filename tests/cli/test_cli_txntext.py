"""The operations of `zraft kv txn` as people type them. Values are stored as etcdctl 3.4 stores them."""

import pytest

from zraft.cli import txntext
from zraft.client.transactions import Delete, Put
from zraft.errors import ConfigError
from zraft.machines.kv.commands import Field, Range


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
        # etcdctl refuses the first, and treats single quotes otherwise. Version 0.2.0 stored both as they are here.
        (r'put j "\9"', Put(b"j", rb"\9")),
        (r"""put j 'a\n "b"'""", Put(b"j", rb'a\n "b"')),
    ],
)
def test_operation(line: str, wanted: object) -> None:
    assert txntext.step(line) == wanted


@pytest.mark.parametrize(
    "line",
    ["put a", "put a b c", 'put a "b', 'put a "b"c', r'put a "\Uffffffff"', "del a b --prefix", "del a --prefix=no"]
    + [
        "get a --rev",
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
        txntext.step(line)


def test_file_of_a_windows_editor() -> None:
    assert txntext.parts(["\ufeff\r\n", "get a\r\n"]) == [[], ["get a"], []]
