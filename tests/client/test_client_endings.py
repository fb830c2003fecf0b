"""Waits that end without a turn, and clients that end: nothing stays in a line, and nothing stays open."""

import asyncio
import gc
import logging
import os
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.client.fake_cluster import MUTE, SERVE, SWALLOW
from tests.client.fake_store import FAILS, FakeStore, fake_store
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient, Client
from zraft.client import leases
from zraft.client.transactions import Put
from zraft.client.transport import keepalive
from zraft.client.watches import Watch
from zraft.errors import ClusterReplaced, Compacted, OutcomeUnknown, Unavailable, ZraftError
from zraft.machines.kv.commands import LEASE_TIMES, Range
from zraft.system.clock import boot_ms
from zraft.wire import requests

pytestmark = pytest.mark.long
cluster = pytest.fixture(fake_store)


def left(cluster: FakeStore) -> tuple[int, int]:
    """Return how many keys and leases there are."""
    return len(cluster.store.space.entries), len(cluster.store.space.leases)


def resources() -> tuple[set[threading.Thread], int]:
    return set(threading.enumerate()), len(os.listdir("/dev/fd"))


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Collect the names of the threads that are started."""
    names, start = [], threading.Thread.start
    monkeypatch.setattr(threading.Thread, "start", lambda thread: (names.append(thread.name), start(thread)))
    return names


# -- closing -------------------------------------------------------------------------------------------------------------


def test_close_gives_back_locks_and_elections_but_no_plain_lease(cluster: FakeStore, connect) -> None:
    client = connect()
    lock, election, lease = client.lock("job", 600), client.election("boss", 600), client.lease(600)
    assert lock.acquire() and election.campaign(b"me")
    client.kv.put("plain", b"", lease=lease)
    were_lost = []
    cluster.behaviour = lambda *_: were_lost.append(lock.lost.is_set() and election.lost.is_set()) or SERVE
    client.close()
    assert all(were_lost), "the holder knows before the next one can begin"
    assert [*cluster.store.space.entries] == [b"plain"] and [*cluster.store.space.leases] == [lease.number]
    assert lease.lost.is_set()


def test_close_ends_the_waiting_and_leaves_the_line(cluster: FakeStore, connect) -> None:
    client = connect()
    with connect().lock("job", 600), ThreadPoolExecutor(2) as threads:
        waits = [threads.submit(client.lock("job", 600).acquire) for _ in range(2)]
        cluster.wait_for(lambda: left(cluster) == (3, 3))
        client.close()
        assert left(cluster) == (1, 1)
        assert all(isinstance(each.exception(PATIENCE_S), ZraftError) for each in waits)


def test_close_gives_back_a_lock_behind_many_calls(cluster: FakeStore, connect, caplog) -> None:
    client = connect()
    assert client.lock("job", 600).acquire()
    cluster.behaviour = lambda _, __, batch: SWALLOW if batch and b"slow" in batch.commands[0] else SERVE
    with pytest.raises(KeyboardInterrupt), client:
        puts = [client.kv.submit_put("slow", b"") for _ in range(3_000)]
        raise KeyboardInterrupt
    assert left(cluster) == (0, 0) and all(put.exception(0) for put in puts)
    assert "3000 commands that have no answer yet fail" in caplog.text


def test_close_in_a_callback_gives_back_the_lock(cluster: FakeStore, connect) -> None:
    client = connect()
    assert client.lock("job", 600).acquire()
    client.submit_query("kv", b"", bytes).add_done_callback(lambda _: client.close())
    cluster.wait_for(lambda: left(cluster) == (0, 0))


def test_close_ends_although_no_node_answers(cluster: FakeStore, connect) -> None:
    client = connect(timeout_s=0.3)
    lock = client.lock("job", 600)
    assert lock.acquire()
    cluster.stop()
    client.close()
    assert lock.lost.is_set()


# -- outages -------------------------------------------------------------------------------------------------------------


def test_release_that_meets_an_outage_is_repeated(cluster: FakeStore, connect, caplog) -> None:
    caplog.set_level(logging.INFO, "zraft")
    lock = connect(timeout_s=0.3).lock("job", 600)
    assert lock.acquire()
    cluster.leader = None
    with pytest.raises((Unavailable, OutcomeUnknown)):  # The time may end while an attempt is in flight.
        lock.release()
    cluster.serve()
    cluster.wait_for(lambda: left(cluster) == (0, 0))
    assert "could not be ended, and that is tried again" in caplog.text


@pytest.mark.parametrize("timeout_s", [0.2, 600])
@pytest.mark.parametrize("what", ["lock", "lease"])
def test_exception_leaves_a_block_as_it_is_in_an_outage(
    cluster: FakeStore, connect, what: str, timeout_s: float
) -> None:
    async def program() -> None:
        async with AsyncClient(cluster.config) as client:
            with pytest.raises(TimeoutError):
                async with (
                    asyncio.timeout(None) as limit,
                    client.lock("job", 600) if what == "lock" else client.lease(600),
                ):
                    client._part._caller.connection.timeout_s, cluster.leader = timeout_s, None
                    limit.reschedule(0)
                    await asyncio.Event().wait()
            cluster.serve()
            await asyncio.to_thread(cluster.wait_for, lambda: left(cluster) == (0, 0))

    asyncio.run(program())
    client = connect()
    with pytest.raises(SystemExit), client.lock("job", 600) if what == "lock" else client.lease(600):
        client._caller.connection.timeout_s, cluster.leader = timeout_s, None
        raise SystemExit
    cluster.serve()
    cluster.wait_for(lambda: left(cluster) == (0, 0))


def test_nobody_waits_behind_a_key_of_his_own(cluster: FakeStore, connect, monkeypatch: pytest.MonkeyPatch) -> None:
    """The key was put, and no answer came. The next attempt comes before the thread would try again."""
    monkeypatch.setattr(keepalive, "AGAIN_MS", 600_000)
    client = connect(timeout_s=0.3)
    cluster.behaviour = lambda *_: [SERVE, MUTE, SWALLOW][sum(left(cluster))]
    with pytest.raises(OutcomeUnknown):
        client.lock("job", 600).acquire()
    eventually("the revoke has failed too", lambda: client._caller.keeper._unrevoked)
    assert left(cluster) == (1, 1)
    cluster.serve()
    client._caller.connection.timeout_s = PATIENCE_S
    assert client.lock("job", 600).acquire(0) and left(cluster) == (1, 1)


@pytest.mark.parametrize("how", ["release", "close", "join again"])
def test_key_of_a_lost_lock_is_given_back_too(cluster: FakeStore, connect, monkeypatch, caplog, how: str) -> None:
    """A new leader would give its lease the whole time again. Until then it stays, since its holder may need time to stop."""
    client = connect()
    lock = client.lock("job", 600)
    assert lock.acquire()
    cluster.answer_queries(LEASE_TIMES, FAILS)
    monkeypatch.setattr(keepalive, "boot_ms", lambda: boot_ms() + 600_000)
    assert lock.lost.wait(PATIENCE_S) and left(cluster) == (1, 1)
    eventually("it is logged", lambda: "lock job is lost: it was not kept alive in time" in caplog.text)
    monkeypatch.undo()
    if how == "join again":
        with client.lock("other", 600):
            assert left(cluster) == (2, 2)
        lock = client.lock("job", 600)
        assert lock.acquire(0)
    client.close() if how == "close" else lock.release()
    cluster.wait_for(lambda: left(cluster) == (0, 0))


def test_release_of_a_lost_lock_does_not_wait_for_the_cluster(cluster: FakeStore, connect) -> None:
    lock = connect().lock("job", 2)
    assert lock.acquire()
    cluster.leader = None
    assert lock.lost.wait(PATIENCE_S)
    lock.release()
    cluster.serve()
    cluster.wait_for(lambda: left(cluster) == (0, 0))


def test_lease_is_lost_when_another_cluster_answers(cluster: FakeStore, connect, monkeypatch) -> None:
    """Long before its time is over: in the other cluster its keys may be gone."""

    def refuse(_: bytes) -> None:
        raise ClusterReplaced("another one")

    client = connect()
    lease, held = client.lease(600), client.lock("job", 600)
    with held, ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(client.lock("job", 600).acquire)
        cluster.wait_for(lambda: len(cluster.store.space.entries) == 2)
        monkeypatch.setattr(keepalive.commands, "decode_times", refuse)
        client.lease(1)  # Its keep-alive is due first.
        assert lease.lost.wait(PATIENCE_S) and held.lost.wait(PATIENCE_S)
        assert isinstance(waiting.exception(PATIENCE_S), ClusterReplaced)


def test_loss_is_read_from_the_clock_and_stays(connect, monkeypatch: pytest.MonkeyPatch) -> None:
    """No thread has noticed anything."""
    client = connect()
    lock, lease = client.lock("job", 600), client.lease(600)
    early, election = lock.lost, client.election("boss", 600)
    assert election.campaign(b"me")
    assert not early.is_set() and lock.acquire() and not early.wait(0)
    with monkeypatch.context() as later:
        later.setattr(leases, "boot_ms", lambda: boot_ms() + 500_000)
        assert early.is_set() and lease.lost.wait() and not election.proclaim(b"still")
    assert lock.lost.is_set() and lease.lost.is_set()


def test_lease_that_was_seen_as_lost_is_not_renewed_again(cluster: FakeStore, connect, monkeypatch) -> None:
    """Its holder has stopped, although the next keep-alive succeeds."""
    client = connect()
    lease, other = client.lease(2), client.lease(2)
    with monkeypatch.context() as later:
        later.setattr(leases, "boot_ms", lambda: boot_ms() + 2_000)
        assert lease.lost.is_set()
    cluster.wait_for(lambda: [other.number] in [numbers for _, numbers in cluster.kept_alive])


def test_lease_that_has_ended_is_not_ended_again(cluster: FakeStore, connect) -> None:
    client = connect()
    with client.lock("job"), client.lease() as lease:
        client.leases.end(lease.number)
    sent = len(cluster.of(requests.Commands))
    lease.revoke()
    client.close()
    assert len(cluster.of(requests.Commands)) == sent


# -- asyncio -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("answered", range(4))
def test_cancelled_wait_leaves_nothing_at_any_step(cluster: FakeStore, connect, answered: int) -> None:
    """It is cancelled while it is granted its lease, joins, looks, or sleeps."""

    async def program() -> None:
        loop, seen = asyncio.get_running_loop(), []

        def behave(_: str, request: object, __: object) -> str:
            seen.extend([request] if isinstance(request, requests.Commands | requests.Queries) else [])
            if len(seen) == answered + 1:
                loop.call_soon_threadsafe(waiting.cancel)
            return SERVE

        async with AsyncClient(cluster.config) as client:
            cluster.behaviour = behave
            waiting = asyncio.create_task(client.lock("job", 600).acquire())
            if answered == 3:
                await asyncio.to_thread(cluster.wait_for, lambda: len(cluster.watched()) == 2)
                waiting.cancel()
            await asyncio.wait([waiting])
            cluster.serve()
            assert waiting.cancelled()

    with connect().lock("job", 600):
        asyncio.run(program())
        assert left(cluster) == (1, 1)


def test_failure_of_a_watch_that_comes_while_it_is_read_is_raised(cluster: FakeStore, monkeypatch) -> None:
    take = Watch.take

    def take_and_fail(watch: Watch, timeout_s: float) -> object:
        found = take(watch, timeout_s)
        watch.end_with(Compacted("gone", 7))
        return found

    async def program() -> None:
        async with AsyncClient(cluster.config) as client:
            await anext(client.kv.watch("a"))

    monkeypatch.setattr(Watch, "take", take_and_fail)
    with pytest.raises(Compacted):
        asyncio.run(program())


def test_no_call_starts_a_thread(cluster: FakeStore, started: list[str]) -> None:
    async def one_of_each(client: AsyncClient, number: int) -> None:
        async with client.lease(600) as lease, client.lock("job", 600), client.kv.watch(f"w{number}") as changes:
            revision = await client.kv.put(f"w{number}", b"", lease=lease)
            assert await client.kv.revision() >= revision and (await anext(changes)).entry.lease == lease.number
            assert (await client.kv.read(Range(f"w{number}"))).count == 1 and await changes.progress() >= revision
            assert (await client.leases.view(lease.number)).keys == [b"w%d" % number]

    async def program() -> None:
        async with AsyncClient(cluster.config, timeout_s=PATIENCE_S) as client:
            started.clear()
            done = await asyncio.gather(*[client.kv.transaction(then=[Put("k", b"")]) for _ in range(1_000)])
            await client.kv.compact(done[-1].revision)
            assert len({each.revision for each in done}) == 1_000 and not started
            await asyncio.gather(*[one_of_each(client, number) for number in range(10)])
            assert sorted(started) == ["zraft-leases", "zraft-watches"]

    asyncio.run(program())


# -- clients that are never closed ---------------------------------------------------------------------------------------


def use(client: Client) -> None:
    with client.lock("job"), client.lease(), client.kv.watch("a") as changes:
        client.kv.put("a", b"")
        assert next(changes)


@pytest.mark.parametrize("is_used", [False, True])
def test_forgotten_client_is_freed_with_a_warning(cluster: FakeStore, recwarn, is_used: bool) -> None:
    """At once: a program that opens one for each request does not wait for the garbage collector."""
    gc.collect()
    threads, descriptors = resources()
    gc.disable()
    try:
        recwarn.clear()
        use(Client(cluster.config)) if is_used else Client(endpoints=["ipc:///nowhere/zraft"])
        eventually("it warns", lambda: recwarn.list)
        assert "unclosed zraft client" in str(recwarn.pop(ResourceWarning).message)
        eventually("its threads have ended", lambda: resources()[0] <= threads)
        eventually("its files are closed", lambda: resources()[1] <= descriptors)
    finally:
        gc.enable()
    assert len(cluster.of(requests.CloseSession)) == is_used


def test_closed_client_gives_no_warning(cluster: FakeStore) -> None:
    gc.collect()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        with Client(cluster.config) as client:
            use(client)
        del client
        gc.collect()
    assert not caught


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_what_is_kept_of_a_forgotten_client_goes_on(cluster: FakeStore, connect) -> None:
    threads = resources()[0]
    cluster.nodes["n1"].hold = True
    put = Client(cluster.config).kv.submit_put("early", b"")
    cluster.serve()
    assert put.result(PATIENCE_S)
    kv, changes, lock = (
        Client(cluster.config).kv,
        Client(cluster.config).kv.watch("a"),
        Client(cluster.config).lock("job", 4),
    )
    assert lock.acquire()
    lost, number = lock.lost, Client(cluster.config).lease(4).number
    del lock
    gc.collect()
    kv.put("a", b"1")
    assert changes.take(PATIENCE_S).entry.value == b"1"
    cluster.kept_alive.clear()
    cluster.wait_for(lambda: len({each for _, numbers in cluster.kept_alive for each in numbers}) == 2)
    assert not lost.is_set() and number in cluster.store.space.leases
    with connect() as other:
        for each in other.leases.numbers():
            other.leases.revoke(each)
    assert lost.wait(PATIENCE_S)
    del kv, changes
    eventually("all are freed once their leases are lost", lambda: gc.collect() >= 0 and resources()[0] <= threads)
