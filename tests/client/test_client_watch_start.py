"""An asynchronous watch starts at the call, and before the client's next write or read."""

import asyncio

import pytest

from tests.client.fake_cluster import SERVE
from tests.client.fake_store import FAILS, fake_store
from tests.support.awaiting import ANSWER_S, PATIENCE_S, eventually
from zraft import AsyncClient
from zraft.errors import InvalidRequest, Unavailable
from zraft.machines.kv.commands import MACHINE, decode_query
from zraft.wire.requests import Outcome, Queries, Reply

cluster = pytest.fixture(fake_store)


@pytest.fixture
def client(cluster):
    yield (made := AsyncClient(cluster.config, timeout_s=PATIENCE_S))
    asyncio.run(made.close())


def run(awaitable):
    return asyncio.run(asyncio.wait_for(awaitable, PATIENCE_S))


@pytest.mark.parametrize("options", [{}, {"stale": True}, {"initial": True}])
def test_write_cannot_overtake_the_start_of_a_watch(cluster, client, options):
    run(client.kv.put("key", b"old"))
    refusals = iter([Reply(0, Outcome.REFUSED, None, None, "busy")] * 3)
    cluster.behaviour = lambda _, request, __: next(refusals, SERVE) if type(request) is Queries else SERVE
    watch = client.kv.watch("key", **options)
    run(client.kv.put("key", b"new"))
    run(watch.wait(0))
    run(client.kv.put("key", b"newer"))
    assert run(anext(watch)).entry.value == (b"old" if "initial" in options else b"new")


@pytest.mark.parametrize("stale", [False, True])
def test_read_cannot_overtake_the_start_of_a_watch(cluster, client, connect, stale):
    other = connect()
    other.kv.put("key", b"old")
    refusals = iter([Reply(0, Outcome.REFUSED, None, None, "busy")] * 3)
    cluster.behaviour = lambda _, request, __: next(refusals, SERVE) if counts_keys(request) else SERVE
    watch = client.kv.watch("key", stale=stale)
    assert run(client.kv.get("key", stale=stale)) == b"old"
    other.kv.put("key", b"new")
    run(watch.wait(0))
    other.kv.put("key", b"newer")
    assert run(anext(watch)).entry.value == b"new"


def counts_keys(request):
    is_read = type(request) is Queries and request.machine == MACHINE
    return is_read and any(getattr(decode_query(each), "count_only", False) for each in request.queries)


def test_stale_read_does_not_wait_for_a_watch_that_needs_the_leader(cluster, client):
    run(client.kv.put("key", b"old"))
    refusal = Reply(0, Outcome.REFUSED, None, None, "busy")
    cluster.behaviour = lambda _, request, __: refusal if counts_keys(request) else SERVE
    watch = client.kv.watch("key")
    assert run(client.kv.get("key", stale=True)) == b"old"
    cluster.serve()
    assert not run(watch.wait(0))


def test_watch_starts_without_an_event_loop(cluster, client, connect):
    watch = client.kv.watch("key")
    eventually("the watch has started", cluster.watched)
    connect().kv.put("key", b"new")
    assert run(anext(watch)).entry.value == b"new"


def test_wrong_arguments_raise_at_the_first_await(client):
    watch = client.kv.watch("key", prefix="k")
    with pytest.raises(InvalidRequest):
        run(anext(watch))


def test_failed_start_holds_no_write_back_and_is_reported_once(cluster, client):
    cluster.answer_queries(MACHINE, FAILS)
    watch = client.kv.watch("key")
    run(client.kv.put("key", b"missed"))
    cluster.serve()
    with pytest.raises(InvalidRequest, match="not now"):
        run(watch.wait(0))
    assert not run(watch.wait(0))


def refuse_entries(_, request, __):
    """Answer only the queries that count keys. The client repeats the others."""
    is_read = type(request) is Queries and request.machine == MACHINE
    wants_entries = is_read and not all(getattr(decode_query(each), "count_only", False) for each in request.queries)
    return Reply(0, Outcome.REFUSED, None, None, "busy") if wants_entries else SERVE


def test_write_waits_neither_for_the_initial_entries_nor_for_other_reads(cluster, client):
    run(client.kv.put("key", b"old"))
    cluster.behaviour = refuse_entries
    other_read = client._part.kv.submit_get("key")
    watch = client.kv.watch("key", initial=True)
    run(client.kv.put("key", b"new"))
    assert not other_read.done()
    cluster.serve()
    assert [run(anext(watch)).entry.value for _ in range(2)] == [b"old", b"new"]


def test_initial_entries_are_the_current_ones_if_their_revision_is_compacted(cluster, client, connect):
    run(client.kv.put("key", b"old"))
    cluster.behaviour = refuse_entries
    watch = client.kv.watch("key", initial=True)
    run(client.kv.compact(run(client.kv.put("key", b"new"))))
    cluster.serve()
    assert run(anext(watch)).entry.value == b"new"


@pytest.mark.parametrize("initial", [True, False])
def test_watch_that_was_made_while_the_cluster_was_down(cluster, connect, initial):
    leader, cluster.leader = cluster.leader, None
    client = AsyncClient(cluster.config, timeout_s=ANSWER_S)
    watch = client.kv.watch("key", initial=initial)
    with pytest.raises(Unavailable):
        run(client.kv.get("key"))
    cluster.leader = leader
    if not initial:
        with pytest.raises(Unavailable):
            run(watch.wait(0))
        run(watch.wait(0))
    connect().kv.put("key", b"new")
    assert run(anext(watch)).entry.value == b"new"
    run(client.close())


def test_watch_that_was_never_awaited_can_be_closed(client):
    watch = client.kv.watch("key")
    run(watch.close())
    run(client.kv.put("key", b"new"))
    assert client._part.watcher._present() == []
