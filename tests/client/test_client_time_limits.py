"""A time limit ends a wait on time, cancels no task, and loses no finished work."""

import asyncio
import threading
from contextlib import suppress

import pytest

from tests.client.block_guards import KINDS
from tests.client.fake_cluster import SERVE
from tests.client.fake_store import fake_store_for_once
from tests.support.awaiting import PATIENCE_S
from zraft import AsyncClient, LockTimeout
from zraft.client.lock_holders import SEMAPHORE, own_note
from zraft.client.patterns import semaphore
from zraft.wire.requests import Outcome, Queries, Reply

cluster = pytest.fixture(fake_store_for_once)


def run(cluster, work):
    async def main():
        async with AsyncClient(cluster.config, timeout_s=PATIENCE_S) as client:
            await work(client)

    asyncio.run(main())


def enqueue_waiters(client, count, slots):
    """Add waiters that never take their slots."""
    for _ in range(count):
        number, _ = client.leases.create(600)
        client.kv.put(f"job/{number:x}", own_note(SEMAPHORE, slots=slots), lease=number)


def test_waiter_behind_the_front_gives_up_without_polling(cluster, connect):
    client = connect()
    enqueue_waiters(client, 2, slots=2)
    reads = []
    cluster.behaviour = lambda _, request, __: (type(request) is Queries and reads.append(request)) or SERVE
    assert not client.semaphore("job", 2, 600).acquire(blocking=False)
    assert len([each for each in reads if each.machine == "kv"]) == 1


def test_waiter_at_the_front_gets_its_free_slot_after_its_time_limit(cluster, connect, monkeypatch):
    monkeypatch.setattr(semaphore, "SETTLE_MS", PATIENCE_S * 1_000)
    client = connect()
    enqueue_waiters(client, 1, slots=2)

    async def work(other):
        acquiring = asyncio.create_task(other.semaphore("job", 2, 600).acquire(blocking=False))
        await asyncio.wait([acquiring], timeout=0.5)
        assert not acquiring.done()
        client.kv.delete(min(client.kv.list("job/"), key=lambda each: each.create_revision).key)
        assert await acquiring

    run(cluster, work)


@pytest.mark.parametrize("kind", KINDS)
def test_timed_wait_does_not_cancel_a_task_that_was_cancelled_earlier(cluster, kind):
    """As in redis/redis-py#2633."""

    async def work(client):
        asyncio.current_task().cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        guard = KINDS[kind](client, wait_s=0.05)
        async with guard:
            with pytest.raises(LockTimeout):
                await guard.__aenter__()
            assert not await KINDS[kind](client).acquire(0.05)
        assert not await client.kv.watch("key").wait(0.05)

    run(cluster, work)


def test_once_records_finished_work_although_its_task_is_cancelled(cluster):
    """A cancellation during the release skips it in redis/redis-py#3847."""

    async def migrate(client):
        async with client.once("job") as first:
            assert first
            is_refused = threading.Event()
            cluster.behaviour = lambda *_: is_refused.set() or Reply(0, Outcome.REFUSED, None, None, "busy")
            client._part.kv.submit_put("other", b"")  # The record stays in the queue behind this write.
            assert is_refused.wait(PATIENCE_S)
            asyncio.current_task().cancel()

    async def work(client):
        with pytest.raises(asyncio.CancelledError):
            await asyncio.create_task(migrate(client))
        cluster.serve()
        async with client.once("job") as first:
            assert not first

    run(cluster, work)
