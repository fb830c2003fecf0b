"""Locks, semaphores and elections report a loss, and refuse or wait where two programs could be misled."""

import asyncio
import contextvars
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager

import pytest

from tests.client.block_guards import KINDS, Wrapper, plain, tokens
from tests.client.fake_store import fake_store_for_once
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient, LockLost
from zraft.client import leases, locks
from zraft.client.lock_holders import SINGLETON, own_note
from zraft.errors import InvalidRequest, Unavailable
from zraft.system.clock import boot_ms

cluster = pytest.fixture(fake_store_for_once)
each_kind = pytest.mark.parametrize("kind", KINDS)


def lose(client, held):
    """Delete the holder's key, and wait until its client has noticed that."""
    client.kv.delete(held.holder.key)
    eventually("the loss is noticed", lambda: leases.has_happened(held.lost))


def run(cluster, program):
    async def main():
        async with AsyncClient(cluster.config) as client:
            await program(client)

    asyncio.run(main())


# -- a lost lock -------------------------------------------------------------------------------------------------------


@each_kind
@pytest.mark.parametrize("wrap", [lambda guard: guard, Wrapper, contextmanager(plain)])
def test_block_that_has_lost_its_lock_raises(cluster, connect, kind, wrap):
    client = connect()
    guard = KINDS[kind](client)
    with pytest.raises(LockLost, match=f"{kind} job was lost") as raised, wrap(guard) as held:
        assert not held.lost.is_set() and not held.lost.wait(0)
        lose(client, held)
    assert not isinstance(raised.value, Unavailable) and not cluster.store.space.leases
    with guard:
        pass


@each_kind
def test_block_raises_before_a_watch_has_shown_the_loss(cluster, connect, kind):
    client = connect()
    with cluster.untold(), pytest.raises(LockLost), KINDS[kind](client) as held:
        client.kv.delete(held.holder.key)


def test_lease_that_expires_during_the_release_is_no_loss(cluster, connect, monkeypatch):
    """The key is gone when the release arrives, and its answer comes after the lease's end."""
    client = connect()
    with cluster.untold(), client.lock("job", 600) as lock:
        client.kv.delete(lock.holder.key)
        monkeypatch.setattr(locks, "boot_ms", lambda: boot_ms() + 600_000)


@each_kind
def test_block_raises_right_after_a_pause(connect, kind, monkeypatch):
    with pytest.raises(LockLost), KINDS[kind](connect()):
        monkeypatch.setattr(leases, "boot_ms", lambda: boot_ms() + 600_000)


@each_kind
@pytest.mark.parametrize(
    "learn",
    [
        lambda held: held.lost.is_set(),
        lambda held: held.lost.wait(),
        lambda held: held.wait_lost(),
        lambda held: held.release() is None,
    ],
)
def test_block_ends_quietly_once_the_program_knows_or_has_released(connect, kind, learn):
    client = connect()
    with KINDS[kind](client) as held:
        lose(client, held)
        assert learn(held)


@each_kind
def test_error_of_a_block_is_not_replaced(connect, kind):
    client = connect()
    with pytest.raises(KeyError), KINDS[kind](client) as held:
        lose(client, held)
        raise KeyError


@each_kind
@pytest.mark.parametrize(("code", "raised"), [(0, LockLost), (1, SystemExit)])
def test_exit_after_a_loss_is_no_success(connect, kind, code, raised):
    client = connect()
    with pytest.raises(raised), KINDS[kind](client) as held:
        lose(client, held)
        raise SystemExit(code)


@each_kind
def test_close_inside_a_block_is_no_loss_and_hides_none(connect, kind):
    with KINDS[kind](client := connect()):
        client.close()
    with pytest.raises(LockLost), KINDS[kind](client := connect()) as held:
        lose(client, held)
        client.close()


@each_kind
def test_close_by_another_thread_is_a_loss(connect, kind):
    with pytest.raises(LockLost), ThreadPoolExecutor(1) as pool, KINDS[kind](client := connect()):
        pool.submit(client.close).result()
        client.close()


@each_kind
def test_close_is_a_loss_only_for_other_tasks(cluster, kind):
    async def closing_itself(client):
        async with KINDS[kind](client):
            await client.close()

    async def closed_by_another(client):
        with pytest.raises(LockLost):
            async with KINDS[kind](client):
                await asyncio.create_task(client.close())

    run(cluster, closing_itself)
    run(cluster, closed_by_another)


def test_release_of_a_slot_of_another_thread_raises_unless_acquire_has_failed(connect):
    shared = connect().semaphore("job", 1, 600)
    assert shared.acquire()
    shared.release()
    shared.release()
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(shared.acquire).result()
    with pytest.raises(InvalidRequest, match="has freed nothing"):
        shared.release()
    assert not shared.acquire(False)
    shared.release()


def test_release_of_a_slot_of_another_task_raises_unless_acquire_was_cancelled(cluster):
    async def program(client):
        async def acquire():
            assert await shared.acquire()

        shared = client.semaphore("job", 1, 600)
        await acquire()
        await shared.release()
        await asyncio.create_task(acquire())
        with pytest.raises(InvalidRequest, match="has freed nothing"):
            await shared.release()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(shared.acquire(), 0)
        await shared.release()

    run(cluster, program)


@each_kind
def test_only_the_last_hold_of_a_block_counts(connect, kind):
    client = connect()
    guard = KINDS[kind](client)
    with guard as held:
        lose(client, held)
        guard.release()
        guard.acquire()
    with pytest.raises(LockLost), guard as held:
        lose(client, held)
        assert held.lost.is_set()
        guard.release()
        guard.acquire()
        lose(client, getattr(guard, "own_slot", guard))


def test_call_that_waits_on_the_same_object_does_not_tell_of_the_loss(connect):
    client = connect()
    with pytest.raises(LockLost), client.lock("job", 600) as lock:
        lose(client, lock)
        assert not lock.acquire(0)


def test_exit_that_ends_several_blocks_reports_the_loss_of_each(connect):
    client = connect()
    semaphore = client.semaphore("job", 2, 600)
    with ThreadPoolExecutor(1) as thread:
        slots = [thread.submit(semaphore.__enter__).result(PATIENCE_S) for _ in range(2)]
        lose(client, slots[0])
        exits = [thread.submit(semaphore.__exit__, None, None, None) for _ in slots]
    assert isinstance(exits[1].exception(), LockLost) and tokens(client) == []


@each_kind
def test_asynchronous_block_raises_unless_it_was_told(cluster, kind):
    async def program(client):
        with pytest.raises(LockLost):
            async with KINDS[kind](client) as held:
                await client.kv.delete(held._part.holder.key)
        async with KINDS[kind](client) as held:
            await client.kv.delete(held._part.holder.key)
            assert await held.wait_lost(PATIENCE_S)

    run(cluster, program)


# -- taken again -------------------------------------------------------------------------------------------------------


@contextmanager
def stacked_wrapper(guard):
    with ExitStack() as stack:
        yield stack.enter_context(Wrapper(guard))


@each_kind
@pytest.mark.parametrize("helper", [contextmanager(plain), stacked_wrapper, lambda guard: guard])
def test_acquire_is_refused_where_the_block_could_not_release_it(connect, kind, helper, caplog):
    client = connect()
    guard = KINDS[kind](client)
    with ExitStack() as stack:
        stack.enter_context(helper(guard))
        assert not guard.acquire(0)
        guard.release()
        with pytest.raises(InvalidRequest, match=r"job again .* begin a new one"):
            guard.acquire()
        assert tokens(client) == []
        with guard:
            guard.release()
            assert guard.acquire()
    assert tokens(client) == [] and not caplog.records
    assert guard.acquire(0)


@each_kind
def test_another_context_may_acquire_beside_such_a_block(connect, kind):
    client = connect()
    guard = KINDS[kind](client)
    with contextmanager(plain)(guard):
        guard.release()
        assert contextvars.copy_context().run(guard.acquire)
    assert len(tokens(client)) == 1


def test_forked_child_may_acquire_and_has_lost_nothing(connect):
    semaphore = connect().semaphore("job", 2, 600)
    with contextmanager(plain)(semaphore):
        if not (pid := os.fork()):
            try:
                semaphore.acquire()
                semaphore.release()
                semaphore.__exit__(None, None, None)
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(pid, 0)[1] == 0


@each_kind
@pytest.mark.parametrize("is_behind_helper", [True, False])
def test_asynchronous_acquire_is_refused_only_in_the_task_of_the_block(cluster, kind, is_behind_helper):
    @asynccontextmanager
    async def helper(guard):
        async with guard:
            yield

    async def program(client):
        guard = KINDS[kind](client)
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(helper(guard) if is_behind_helper else guard)
            await guard.release()
            with pytest.raises(InvalidRequest, match="again"):
                await guard.acquire()
            assert await asyncio.create_task(guard.acquire())

    run(cluster, program)


# -- two sizes ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("old", "new"), [(1, 3), (3, 2)])
def test_semaphore_waits_until_the_other_size_has_left(connect, old, new, caplog):
    client = connect()
    with ThreadPoolExecutor(2) as threads:
        with client.semaphore("job", old, 600):
            assert not client.semaphore("job", new, 600).acquire(0)
            assert caplog.text.count(f"has {new} slots here, and {old} on") == 1
            waiters = [threads.submit(client.semaphore("job", new, 600).take, PATIENCE_S) for _ in range(2)]
            eventually("both wait", lambda: len(tokens(client)) == 3)
            assert [each.slot for each in client.locks()] == [0, None, None]
        assert sorted(each.result().slot for each in waiters) == [0, 1]


def test_asynchronous_semaphore_waits_until_the_other_size_has_left(cluster):
    async def program(client):
        async with client.semaphore("job", 1, 600):
            waiting = asyncio.create_task(client.semaphore("job", 3, 600).acquire(PATIENCE_S))
            assert not await client.semaphore("job", 3, 600).acquire(0.05) and not waiting.done()
        assert await waiting

    run(cluster, program)


# -- foreign keys ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("make", [*KINDS.values(), lambda client: client.once("job")])
@pytest.mark.parametrize("key", ["job/7", "job/last", "job/eu/7"])
@pytest.mark.parametrize("is_leased", [True, False])
def test_lock_behind_data_is_refused(connect, make, key, is_leased, caplog):
    client = connect()
    client.kv.put(key, b"data", lease=client.lease(600) if is_leased else None)
    with pytest.raises(InvalidRequest, match=f"the key {key} .* choose another name"), make(client):
        pytest.fail("the block ran")
    assert len(tokens(client)) == 1 and not caplog.records


@each_kind
def test_lock_waits_for_the_keys_of_other_locks(connect, kind, caplog):
    client = connect()
    with client.lock("job/eu", 600):
        assert not KINDS[kind](client).acquire(0.05)
    assert caplog.text.count("lock job waits for the key job/eu/") == 1
    client.kv.put("job/7", own_note(SINGLETON), ttl_s=600)  # As a singleton leaves it when it closes.
    assert not KINDS[kind](client).acquire(0)
    assert not client.election("job").campaign(b"", 0)


def test_singleton_waits_behind_data(connect, caplog):
    client = connect()
    client.kv.put("job/last", b"")
    with client.singleton("job", lambda: None, ttl_s=600, fast_handover=True) as singleton:
        eventually("it warns", lambda: "waits for the key job/last" in caplog.text)
        client.kv.delete("job/last")
        eventually("it starts", lambda: singleton.is_active)


@pytest.mark.parametrize(
    "occupy",
    [
        lambda client: client.election("web/eu", 600).campaign(b"eu"),
        lambda client: client.kv.put("web/colour", b"red"),
        lambda client: client.kv.put("web/1", b"red"),
    ],
)
def test_election_refuses_the_key_of_another_name(cluster, connect, occupy):
    client = connect()
    occupy(client)
    web = client.election("web", 600)
    for call in (web.leader, lambda: next(web.observe()), lambda: web.campaign(b"me", PATIENCE_S)):
        with pytest.raises(InvalidRequest, match="cannot use the election web: the key web/"):
            call()

    async def program(client):
        web = client.election("web", 600)
        for call in (web.leader, lambda: anext(web.observe()), lambda: web.campaign(b"me", PATIENCE_S)):
            with pytest.raises(InvalidRequest, match="cannot use the election web"):
                await call()

    run(cluster, program)
    assert len(client.kv.list("web/")) == 1


@each_kind
def test_asynchronous_lock_behind_data_is_refused(cluster, kind):
    async def program(client):
        await client.kv.put("job/last", b"")
        with pytest.raises(InvalidRequest, match="job/last"):
            await KINDS[kind](client).acquire()

    run(cluster, program)
