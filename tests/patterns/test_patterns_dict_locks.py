"""A `DistDict` beside real holders and waiters."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient, Client, DistDict
from zraft.client.lock_holders import SINGLETON, own_note
from zraft.gateway.etcd.lock_queue import LockQueues

pytestmark = [pytest.mark.processes, pytest.mark.parametrize("cached", [False, True])]


def test_clear_frees_no_lock(zraft_client: Client, cached: bool) -> None:
    """The clean-up of a cache removed the lock that another process held: clearml/clearml#1724."""
    client = zraft_client
    with DistDict(client, cached=cached) as data, data.watch() as changes, ThreadPoolExecutor() as pool:
        with client.once("done"):
            assert client.election("e").campaign(b"me")
        with client.lock("l"), client.semaphore("s", 2), client.once("o"), client.singleton("one"):
            waiter = pool.submit(client.lock("l").acquire, timeout_s=PATIENCE_S)
            eventually("all have joined", lambda: len(client.locks()) == 6)
            keys = [entry.key for entry in client.kv.list()]
            data["user/1"] = 4
            assert dict(data) == {"user/1": 4}
            data.clear()
            assert [entry.key for entry in client.kv.list()] == keys
            assert not waiter.done()
        assert waiter.result()
        data["last"] = 1
        assert [next(changes) for _ in range(3)] == [("user/1", 4), ("user/1", data.MISSING), ("last", 1)]


@pytest.mark.parametrize("initial", [False, True])
def test_watch_with_a_prefix_skips_locks_of_any_age(zraft_client: Client, cached: bool, initial: bool) -> None:
    client = zraft_client
    lease = client.lease()
    own = f"{lease.number:x}"
    client.kv.put(f"app/{own}", b"7", lease=lease)
    client.kv.put(f"app/closed/{own}", own_note(SINGLETON), ttl_s=500)
    with DistDict(client, "app/", encoding="json", cached=cached) as data:
        with client.lock("app/old"), client.semaphore("app/slots", 2), client.singleton("app/one"):
            changes = data.watch(initial=initial)
            with client.lock("app/new"), client.once("app/once"):
                data["item"] = 1
                assert data.copy() == {own: 7, "item": 1}
        client.kv.delete(f"app/closed/{own}")
        lease.revoke()
        del data["item"]
        expected = [(own, 7)] * initial + [("item", 1), (own, data.MISSING), ("item", data.MISSING)]
        with changes:
            assert [next(changes) for _ in expected] == expected
            assert not changes._changes.previous, "old values would double the cost"


@pytest.mark.parametrize("prefix", ["", "app/"])
def test_dict_of_an_async_client_skips_a_lock_of_etcd(zraft_client, zraft_config: Path, cached: bool, prefix) -> None:
    async def run() -> None:
        async with AsyncClient(zraft_config) as client:
            held, _ = await LockQueues(client).acquire(Mock(), b"app/l", lease.number)
            with DistDict(client, prefix, cached=cached) as data, data.watch():
                assert not data
                data.clear()
            assert await client.kv.entry(held.key)

    with zraft_client.lease() as lease:
        asyncio.run(run())


def test_clear_keeps_a_leader_that_has_no_note(zraft_client: Client, cached: bool) -> None:
    """A client key with a prefix does not allow a candidate to write its note."""
    assert (election := zraft_client.election("app/leader")).campaign(b"web1")
    assert zraft_client.kv.delete(f"zraft.candidate.{election.holder.lease.number:x}")
    with DistDict(zraft_client, "app/", cached=cached) as data:
        data.clear()
    assert election.leader() == b"web1"
