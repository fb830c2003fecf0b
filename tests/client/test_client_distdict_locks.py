"""Which keys a `DistDict` skips. No watch feeds the caches here."""

import json
from collections.abc import Callable
from unittest.mock import Mock

import pytest

from tests.client.fake_cluster import FakeCluster
from zraft import Client, DistDict
from zraft.client.kv import KeyValueClient
from zraft.client.lock_holders import SINGLETON, candidate_lease, own_note
from zraft.client.patterns import dict_items
from zraft.client.patterns.mirror import Mirror
from zraft.errors import AccessDenied, InvalidRequest
from zraft.machines.kv.commands import Change, KeyValue
from zraft.machines.machine import Applied

pytestmark = pytest.mark.parametrize("cached", [False, True])


@pytest.fixture
def client(cluster: FakeCluster, connect: Callable[..., Client], monkeypatch: pytest.MonkeyPatch) -> Client:
    monkeypatch.setattr(Mirror, "_run", lambda *_: None)
    cluster.store.raise_level(2, Applied(0, 1, 0, 0, "n1", None, 2))
    cluster.machines.feature_level = 2
    cluster.start()
    return connect()


def put_lock_keys(client: Client) -> list[str]:
    lease = client.lease(60)
    keys = [f"a/{lease.number:x}", f"b/c/{lease.number:x}", f"zraft.candidate.{lease.number:x}"]
    for key in keys:
        client.kv.put(key, b"", lease=lease)
    client.kv.put("zraft.once.a", b"{}")
    client.kv.put("closed/1f", own_note(SINGLETON))
    return sorted([*keys, "zraft.once.a", "closed/1f"])


def test_dict_neither_lists_nor_pops_the_keys_of_locks(client: Client, cached: bool) -> None:
    keys = put_lock_keys(client)
    data = DistDict(client, cached=cached)
    data["zz"] = 1
    assert [data.pop(key, None) for key in keys] == [None] * len(keys)
    assert (len(data), dict(data), [*data.values()], [*data.keys("a/")]) == (1, {"zz": 1}, [1], [])
    assert data.popitem() == ("zz", 1)
    with pytest.raises(KeyError):
        data.popitem()


def test_clear_removes_all_items_and_nothing_else(client: Client, cached: bool) -> None:
    data = DistDict(client, cached=cached)
    keys = put_lock_keys(client)
    data["own"] = 1
    DistDict(client)["other"] = 2
    data.clear()
    assert not data
    assert [entry.key.decode() for entry in client.kv.list()] == keys


def test_similar_keys_stay_items(client: Client, cached: bool) -> None:
    lease = client.lease(60)
    leased = ["service/web", f"user/{lease.number + 1:x}", f"{lease.number:x}"]
    plain = [f"user/{lease.number:x}", "user/0", "zraft.once", "zraft.once.a/b", "zraft.candidate.1"]
    for key in leased + plain:
        client.kv.put(key, b"1", lease=lease if key in leased else None)
    assert dict(DistDict(client, encoding="json", cached=cached)) == dict.fromkeys(leased + plain, 1)


@pytest.mark.parametrize("prefix", ["a/", "b", "zraft.", "closed/"])
def test_dict_with_a_prefix_skips_and_keeps_the_keys_of_locks(client: Client, cached: bool, prefix: str) -> None:
    keys = put_lock_keys(client)
    data = DistDict(client, prefix, cached=cached)
    data["zz"] = 1
    assert (len(data), data.copy(), [*data.items()]) == (1, {"zz": 1}, [("zz", 1)])
    data.clear()
    assert [entry.key.decode() for entry in client.kv.list()] == keys


@pytest.mark.parametrize("value", ["web1", {"host": "web1"}, {"host": "web1", "pid": 7, "port": 80}])
def test_key_named_after_its_lease_stays_an_item_with_the_users_value(client: Client, cached: bool, value: object):
    lease = client.lease(60)
    client.kv.put(f"app/{lease.number:x}", json.dumps(value, separators=(",", ":")), lease=lease)
    data = DistDict(client, "app/", encoding="json", cached=cached)
    assert data.copy() == {f"{lease.number:x}": value}
    data["other"] = 1
    revision = client.kv.revision()
    data.clear()
    assert (len(data), client.kv.list(), client.kv.revision()) == (0, [], revision + (1 if cached else 2))


@pytest.mark.parametrize("has_lease", [False, True])
def test_clear_keeps_a_lock_that_is_taken_after_its_read(client, cached, has_lease, monkeypatch) -> None:
    lease = client.lease(60)
    client.kv.put("app/item", b"1", lease=lease if has_lease else None)
    data = DistDict(client, "app/", cached=cached)
    key, name = f"app/lock/{lease.number:x}", "read" if cached else "list"
    read = getattr(client.kv, name)
    monkeypatch.setattr(client.kv, name, lambda query: (read(query), client.kv.put(key, own_note(), lease=lease))[0])
    data.clear()
    assert (client.kv.get("app/item"), client.kv.get(key)) == (None, own_note())


def test_watch_skips_the_keys_of_locks(client: Client, cached: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    put_lock_keys(client)
    data = DistDict(client, cached=cached)
    data["item"] = 1
    changes = (Change(entry, False, None) for entry in client.kv.list())
    monkeypatch.setattr(client.kv, "watch", lambda **_: changes)
    assert [*data.watch()] == [("item", 1)]


@pytest.mark.parametrize("is_compacted", [False, True])
def test_watch_reads_the_old_locks_once_and_only_for_a_removal(client, cached, is_compacted, monkeypatch) -> None:
    lease = client.lease(60)
    lock, item = f"app/a/{lease.number:x}", f"app/b/{lease.number:x}"
    client.kv.put(lock, own_note(), lease=lease)
    client.kv.put(item, b"1", lease=lease)
    data = DistDict(client, "app/", encoding="json", cached=cached)
    revision = client.kv.put("other", b"")
    if is_compacted:
        client.kv.compact(revision)
    removals = [Change(KeyValue(key.encode(), b"", 0, revision, 0), True, None) for key in (lock, item)]
    reused = Change(KeyValue(lock.encode(), b"2", revision, revision, 1), False, None)
    monkeypatch.setattr(client.kv, "watch", lambda **_: iter([*removals, reused, removals[0]]))
    reads = Mock(wraps=KeyValueClient)
    monkeypatch.setattr(dict_items, "KeyValueClient", reads)
    changes = data.watch()
    assert not reads.called
    expected = [(lock[4:], data.MISSING), (item[4:], data.MISSING), (lock[4:], 2), (lock[4:], data.MISSING)]
    assert ([*changes], reads.call_count) == ((expected, 3) if is_compacted else (expected[1:], 1))


def test_watch_shows_the_removal_of_an_item_that_has_replaced_a_lock(client, cached, monkeypatch) -> None:
    changes = [
        Change(KeyValue(b"app/1f", own_note(), 2, 2, 1, 0x1F), False, None),
        Change(KeyValue(b"app/1f", b"7", 2, 3, 2), False, None),
        Change(KeyValue(b"app/1f", b"", 0, 4, 0), True, None),
    ]
    monkeypatch.setattr(client.kv, "watch", lambda **_: iter(changes))
    assert [*DistDict(client, "app/", encoding="json", cached=cached).watch()] == [("1f", 7), ("1f", DistDict.MISSING)]


def test_value_that_names_a_process_stays_an_item(client: Client, cached: bool) -> None:
    data = DistDict(client, encoding="json", cached=cached)
    data["workers/1"] = {"host": "web1", "pid": 7}
    assert [*data] == ["workers/1"]


def put_candidate(client: Client, *, is_marked: bool) -> bytes:
    """Write the keys of a candidate whose client key allows no note, or else of a candidate of 0.22."""
    lease = client._caller.perform(client.leases._grant(60, candidate_lease(7) if is_marked else 7))
    client.kv.put(key := b"app/leader/%x" % lease.number, b"1", lease=lease)
    if not is_marked:
        client.kv.put("zraft.candidate.7", own_note(), lease=lease)
    return key


@pytest.mark.parametrize("is_marked", [False, True])
def test_clear_and_popitem_keep_a_candidate(client, cached, is_marked) -> None:
    key = put_candidate(client, is_marked=is_marked)
    data = DistDict(client, "app/", encoding="json", cached=cached)
    data.update(a=1, z=2)
    assert [data.popitem(), data.popitem()] == [("a", 1), ("z", 2)]
    with pytest.raises(KeyError):
        data.popitem()
    data.update(a=1, z=2)
    data.clear()
    assert [entry.key for entry in client.kv.list("app/")] == [key]


def test_clear_keeps_a_campaign_that_begins_meanwhile(client, cached) -> None:
    class Interrupted(DistDict):
        def __iter__(self):
            keys.append(put_candidate(client, is_marked=False))
            return super().__iter__()

    keys = []
    client.kv.put("app/closed/1f", own_note(SINGLETON))
    data = Interrupted(client, "app/", cached=cached)
    data["a"] = 1
    data.clear()
    assert [entry.key for entry in client.kv.list("app/")] == [b"app/closed/1f", *keys]


def test_clear_deletes_nothing_if_it_may_not_read_a_note(client, cached, monkeypatch) -> None:
    def read_below_prefix(query):
        if not query.key.startswith(b"app/"):
            raise AccessDenied("outside the prefix")
        return read(query)

    put_candidate(client, is_marked=False)
    data, read = DistDict(client, "app/", encoding="json", cached=cached), client.kv.read
    data["z"] = 1
    monkeypatch.setattr(client.kv, "read", read_below_prefix)
    for remove in (data.clear, data.popitem):
        with pytest.raises(InvalidRequest, match="app/leader/7 may be the candidate"):
            remove()
    assert len(client.kv.list("app/")) == 2


def test_no_number_is_written_as_one_typed_character(client, cached) -> None:
    client.kv.put("old", b"a")
    data = DistDict(client, cached=cached)
    assert data["old"] == 97 and data.compare_and_set("old", 97, 98)
    data.update(a=32, b=33, c=126, d=127)
    assert (data.setdefault("e", 100), data.increment("f", 65)) == (100, 65)
    assert [entry.value for entry in client.kv.list()] == [
        b" ",
        b"\xcc!",
        b"\xcc~",
        b"\x7f",
        b"\xccd",
        b"\xccA",
        b"\xccb",
    ]
