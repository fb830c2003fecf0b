"""When the task of an asynchronous singleton is cancelled, and how often."""

import asyncio
from contextlib import suppress

import pytest

from tests.client.fake_store import fake_store
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient

cluster = pytest.fixture(fake_store)
OPTIONS = {"ttl_s": 600, "grace_s": 0.05, "fast_handover": True}


@pytest.fixture(params=["lazy", "eager"])
def run(request, cluster):
    """Return a function that calls a coroutine function with a client."""

    async def with_client(main):
        if request.param == "eager":
            asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        async with asyncio.timeout(PATIENCE_S), AsyncClient(cluster.config) as client:
            await main(client)

    return lambda main: asyncio.run(with_client(main))


class Work:
    """A task that counts its cancellations, and survives a number of them."""

    def __init__(self, survives=0):
        self.survives = survives
        self.cancellations = 0
        self.started, self.may_end, self.ended = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def plain(self):
        self.started.set()
        while self.cancellations <= self.survives and not self.may_end.is_set():
            try:
                await self.may_end.wait()
            except asyncio.CancelledError:
                self.cancellations += 1
        self.ended.set()

    async def after_failed_task_group(self):
        async def fail():
            await asyncio.sleep(0)
            raise ConnectionError

        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(fail())
        await self.plain()

    async def while_a_timeout_unwinds(self):
        async with asyncio.timeout(0):
            with suppress(asyncio.CancelledError):
                await self.may_end.wait()
            await self.plain()


async def take_the_lock_away(client):
    (entry,) = await client.kv.list("job/")
    await client.leases.end(entry.lease)


@pytest.mark.parametrize("history", ["after_failed_task_group", "while_a_timeout_unwinds"])
def test_task_is_cancelled_whatever_it_has_seen_before(run, history):
    async def main(client):
        work = Work()
        async with client.singleton("job", run=getattr(work, history), **OPTIONS):
            await work.started.wait()
        await work.ended.wait()
        assert work.cancellations == 1

    run(main)


def test_task_without_its_lock_is_cancelled_until_it_ends(run):
    async def main(client):
        work = Work(survives=2)
        async with client.singleton("job", run=work.plain, **OPTIONS):
            await work.started.wait()
            await take_the_lock_away(client)
            try:
                await work.ended.wait()
            finally:
                work.may_end.set()
        assert work.cancellations == 3

    run(main)


def test_slow_cleanup_is_awaited_while_the_lock_lasts(run):
    async def main(client):
        work = Work(survives=1)
        async with client.singleton("job", run=work.plain, **OPTIONS):
            await work.started.wait()
        assert not await client.lock("job").acquire(0.2)
        work.may_end.set()
        assert await client.lock("job").acquire()
        assert work.cancellations == 1

    run(main)


@pytest.mark.long
@pytest.mark.medium
def test_slow_cleanup_is_cancelled_if_the_lock_is_lost_meanwhile(run):
    async def main(client):
        work = Work(survives=1)
        async with client.singleton("job", run=work.plain, ttl_s=18, grace_s=0.05):
            await work.started.wait()
        await take_the_lock_away(client)
        await work.ended.wait()
        assert work.cancellations == 2

    run(main)


def test_task_that_fails_before_its_first_await_releases_the_lock(run, caplog):
    async def fail():
        raise ConnectionError("no database")

    async def main(client):
        async with client.singleton("job", run=fail, **OPTIONS):
            await asyncio.to_thread(eventually, "the failure is logged", lambda: "no database" in caplog.text)
            assert await client.lock("job").acquire(PATIENCE_S)

    run(main)


def test_shutdown_of_the_loop_cancels_the_task_only_once(cluster):
    started, cleaned = asyncio.Event(), []

    async def work():
        try:
            started.set()
            await asyncio.Event().wait()
        finally:
            await client.kv.put("state", b"saved")
            cleaned.append(asyncio.current_task().cancelling())

    async def main():
        client.singleton("job", run=work, **OPTIONS)
        await started.wait()

    client = AsyncClient(cluster.config)
    asyncio.run(main())
    asyncio.run(client.close())
    assert cleaned == [1]
