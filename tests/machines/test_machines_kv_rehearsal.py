"""The limits of a transaction hold for all of it, and are exact. A log of feature level 1 keeps its results."""

import pytest

from zraft.client.transactions import Compare, Delete, Get, Nested, Put, encoded
from zraft.errors import InvalidRequest
from zraft.machines.kv import commands
from zraft.machines.kv.commands import Range
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import Applied

LONG = bytes(600_000)
SOME = {"key": "k/", "end": "k/06000"}
EITHER = Nested([Compare("q", "version", "=", 0)], [Put("q")], [Delete("q")])
CASES = {
    "reads its own write twice": ([], [Put("new", LONG), Get("new"), Get("new")], "", "reads at most"),
    "reads its own write once": ([], [Put("new", LONG), Get("new")], "", ""),
    "reads nothing of a long write": ([], [Put("a", LONG), Put("b", LONG), Get("none")], "reads at most", ""),
    "reads what it has deleted": ([], [Delete("z/2"), Get("z/2"), Get("z/2")], "reads at most", ""),
    "a delete uncovers a long value": ([], [Delete("z/1"), *[Get("z/", True, 1)] * 2], "", "reads at most"),
    "deletes the same keys twice": ([], [Delete(**SOME)] * 2, "12,000 keys", ""),
    "deletes too many": ([], [Delete(**SOME), Delete("k/06000", end="k/10001")], "10,001 keys", "10,001 keys"),
    "writes one too many": ([], [Delete("k/", end="k/10000"), Put("a")], "10,001 keys", "10,001 keys"),
    "a range would be cut": ([], [Get("k/", prefix=True)], "", "more than 20,000 keys"),
    "many short ranges": ([], [Get("k/", prefix=True, limit=5)] * 128, "", ""),
    "many filters": ([], [Range(b"k/", b"k/06000", changed=(10**9, 0))] * 9, "", "looks at 50,000"),
    "many conditions": ([Compare(field="version", relation=">", operand=0, **SOME)] * 9, [], "", "looks at 50,000"),
    "one old revision": ([], [Range(b"k/00000", revision=2)], "", ""),
    "many old revisions": ([], [Range(b"k/00000", revision=2)] * 20, "", "looks at 50,000"),
    "puts or else deletes": ([], [EITHER], "write and remove", ""),
    "puts and may delete": ([], [Put("q"), Nested([], [], [Delete("q")])], "write and remove", "write and remove"),
}
"""Conditions, operations, and why levels 1 and 2 refuse them."""


@pytest.mark.medium
@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize("case", CASES)
def test_transaction_limits(case: str, level: int) -> None:
    when, then, *refusals = CASES[case]
    store, at = KeyValueStore(), Applied(1, 1, 0, 1, "n1", None, level)
    store.raise_level(level, at)
    for key, value in [*((b"k/%05d" % n, b"") for n in range(21_000)), (b"z/1", b""), (b"z/2", LONG)]:
        store.apply(commands.encode(commands.Put(key, value)), at)
    if not refusals[level - 1]:
        assert commands.decode_transaction(store.apply(encoded(when, then, []), at)).succeeded
        return
    before = list(store.snapshot())
    with pytest.raises(InvalidRequest, match=refusals[level - 1]):
        store.apply(encoded(when, then, []), at)
    assert list(store.snapshot()) == before
