"""The users of a gateway in the store: their prefixes, and the leases that record them."""

from contextlib import nullcontext
from itertools import product

import pytest

from zraft.errors import AccessDenied, InvalidRequest
from zraft.machines.feature_level import USERS
from zraft.machines.keys.commands import Key
from zraft.machines.kv import commands
from zraft.machines.kv.commands import Grant, ListLeases, Put, Range, Remove, Revoke, Transaction, User, Write
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import Applied
from zraft.machines.work import finish

ANN, BOB, ROOT = User("ann", (b"a/", b"c/")), User("bob", (b"b/",)), User("root")
AT = Applied(1, 1, 0, 1, "n1", None, USERS)


@pytest.fixture
def store():
    made = KeyValueStore()
    made.raise_level(USERS, AT)
    return made


def sent(user, asked):
    return commands.encode(asked) if user is None else commands.for_user(user, commands.encode(asked))


def is_allowed(store, user, asked):
    before = store.revision
    try:
        store.query(sent(user, asked)) if isinstance(asked, Range) else store.apply(sent(user, asked), AT)
    except AccessDenied:
        assert store.revision == before
        return False
    return True


def test_range_is_allowed_if_all_keys_in_it_have_one_prefix(store):
    borders = [b"a", b"a/", b"a/1", b"a0", b"a0\0", b"b/", b"c/", b"c/\xff", b"c0", b"d"]
    for start, end in product(borders, [*borders, b""]):
        if start < end or not end:
            inside = [key for key in borders if start <= key and (key < end or not end)]
            wanted = any(all(key.startswith(prefix) for key in inside) for prefix in ANN.prefixes)
            assert is_allowed(store, ANN, Range(start, end)) == wanted, (start, end)
            assert is_allowed(store, ANN, Transaction([], [], [Remove(start, end)])) == wanted, (start, end)


def test_each_prefix_counts(store):
    assert [is_allowed(store, ANN, Put(key, b"")) for key in (b"a/", b"b/", b"c/1", b"c")] == [True, False, True, False]
    assert is_allowed(store, ROOT, Put(b"b/", b""))


@pytest.mark.parametrize("is_restored", [False, True])
def test_user_with_prefixes_has_only_its_own_leases(store, is_restored):
    for number, user in enumerate([ANN, BOB, ROOT, None], 1):
        store.apply(sent(user, Grant(number, 60)), AT)
    if is_restored:
        chunks, store = [*store.snapshot()], KeyValueStore()
        store.restore(chunks)
    numbers, only_first = (1, 2, 3, 4), [True, False, False, False]
    assert commands.decode_leases(store.query(sent(BOB, ListLeases()))).leases == [2]
    assert [is_allowed(store, ANN, Transaction([], [Write(b"a/", b"", each)], [])) for each in numbers] == only_first
    assert [is_allowed(store, ANN, Revoke(each)) for each in numbers] == only_first
    assert is_allowed(store, ROOT, Revoke(2)) and [*store.space.leases] == [3, 4]


def test_cluster_with_older_nodes_refuses_a_user_as_they_do(store):
    with pytest.raises(InvalidRequest, match=commands.UNKNOWN_COMMAND):
        store.apply(sent(ANN, Put(b"a/", b"")), Applied(1, 1, 0, 1, "n1", None, USERS - 1))


@pytest.mark.parametrize(("name", "is_within_both"), [(b"a/x", True), (b"c/x", False), (b"ab", False)])
def test_user_gets_no_more_than_the_key_of_its_gateway(store, name, is_within_both):
    gateway = Key(name="gateway", public="p", role="write", prefix=b"a", created_ms=0)
    with nullcontext() if is_within_both else pytest.raises(AccessDenied):
        finish(store.answering(sent(ANN, Range(name)), gateway))
