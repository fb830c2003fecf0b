"""Which keys a `DistDict` without a prefix skips. No watch feeds the caches here."""

from collections.abc import Callable

import pytest

from tests.client.fake_cluster import FakeCluster
from zraft import Client, DistDict
from zraft.client.lock_holders import SINGLETON, own_note
from zraft.client.patterns.mirror import Mirror
from zraft.machines.kv.commands import Change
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


def test_dict_with_a_prefix_skips_nothing(client: Client, cached: bool) -> None:
    put_lock_keys(client)
    assert len(DistDict(client, "zraft.", cached=cached)) == 2


def test_watch_skips_the_keys_of_locks(client: Client, cached: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    put_lock_keys(client)
    data = DistDict(client, cached=cached)
    data["item"] = 1
    changes = (Change(entry, False, None) for entry in client.kv.list())
    monkeypatch.setattr(client.kv, "watch", lambda **_: changes)
    assert [*data.watch()] == [("item", 1)]


def test_value_that_names_a_process_stays_an_item(client: Client, cached: bool) -> None:
    data = DistDict(client, encoding="json", cached=cached)
    data["workers/1"] = {"host": "web1", "pid": 7}
    assert [*data] == ["workers/1"]
