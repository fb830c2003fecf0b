"""The end of a client waits for the writes that the program has submitted, and reports those that have failed."""

import asyncio
import gc
import pickle
import signal
import subprocess
import sys
import threading
import weakref
from concurrent.futures import wait
from contextlib import closing, suppress

import pytest

from tests.client.fake_cluster import SERVE, SWALLOW
from tests.client.fake_store import FAILS, fake_store
from tests.support.awaiting import PATIENCE_S
from zraft import AsyncClient, Client
from zraft.client.calls import submitted
from zraft.client.calls.call import disowned
from zraft.client.transport import connection
from zraft.errors import InvalidRequest, OutcomeUnknown, TooLarge, Unavailable
from zraft.machines.kv.commands import Put, encode
from zraft.wire.requests import BATCH_BYTES_MAX

cluster = pytest.fixture(fake_store)
ENDS = pytest.mark.parametrize("ending", [closing, lambda client: client], ids=["close", "with"])


def swallow_writes(cluster):
    cluster.behaviour = lambda _, __, batch: SWALLOW if batch else SERVE


def failed_write(client, machine):
    future = client.submit_command(machine, b"")
    assert wait([future], PATIENCE_S).done
    return future


@ENDS
@pytest.mark.parametrize(
    "submit",
    [
        lambda client, key: client.kv.submit_put(key, b""),
        lambda client, key: client.kv.submit_puts([(key, b"")]),
        lambda client, key: client.submit_command("kv", encode(Put(key, b""))),
    ],
)
def test_end_stores_submitted_writes(cluster, connect, ending, submit):
    with ending(connect()) as client:
        for number in range(200):
            submit(client, b"%d" % number)
    assert len(cluster.store.space.entries) == 200


def test_end_waits_for_the_writes_of_callbacks(cluster, connect):
    def put(number):
        if number:
            client.kv.submit_put(f"{number}", b"").add_done_callback(lambda _: put(number - 1))

    with connect() as client:
        put(20)
    assert len(cluster.store.space.entries) == 20


def test_close_releases_locks_after_the_writes(connect):
    client = connect()
    lock = client.lock("job", 600)
    lock.acquire()
    were_lost = []
    client.kv.submit_put("a", b"").add_done_callback(lambda _: were_lost.append(lock.lost.is_set()))
    client.close()
    assert were_lost == [False] and lock.lost.is_set()


@ENDS
@pytest.mark.parametrize("is_kept", [True, False])
def test_end_raises_the_first_unread_error_once(connect, ending, is_kept):
    client = connect()
    with pytest.raises(InvalidRequest, match="second"), ending(client):
        futures = [failed_write(client, name) for name in ("first", "second", "third", "fourth")]
        assert futures[0].exception()
        del futures[2 if is_kept else 1 :]
        client.kv.put("later", b"")
        gc.collect()
    client.close()
    with pytest.raises(Unavailable, match="closed"):
        client.kv.get("later")


@pytest.mark.parametrize(
    "read",
    [
        lambda client, future: future.result(),
        lambda client, future: future.exception(),
        lambda client, future: future.add_done_callback(lambda done: done.exception()),
        Client.wait,
    ],
)
def test_end_is_quiet_about_an_error_that_was_read(connect, read):
    with connect() as client, suppress(InvalidRequest):
        read(client, client.submit_command("missing", b""))


def test_wait_that_times_out_reads_no_error(cluster, connect):
    client, may_answer = connect(), threading.Event()
    cluster.behaviour = lambda _, __, batch: may_answer.wait(PATIENCE_S) and FAILS if batch else SERVE
    future = client.kv.submit_put("a", b"")
    with pytest.raises(TimeoutError):
        future.result(0)
    may_answer.set()
    with pytest.raises(InvalidRequest, match="not now"):
        client.close()


def test_unread_errors_do_not_pile_up(connect):
    client = connect()
    errors = [weakref.ref(failed_write(client, "missing")._exception) for _ in range(20)]
    gc.collect()
    assert sum(each() is not None for each in errors) < 5
    with pytest.raises(InvalidRequest):
        client.close()


@ENDS
def test_end_waits_no_longer_than_the_timeout(cluster, connect, ending):
    client = connect(timeout_s=0.2)
    client._caller.connection.timeout_s = 600  # So that the write does not time out by itself.
    swallow_writes(cluster)
    with pytest.raises(OutcomeUnknown, match="with 1 of its submitted writes unanswered"), ending(client):
        client.kv.submit_put("a", b"")


@pytest.mark.parametrize(
    "error", [KeyError(), GeneratorExit(), SystemExit(1), SystemExit("bad"), ExceptionGroup("", [KeyError()])]
)
def test_block_that_raises_waits_and_prints_the_first_failure(cluster, connect, capsys, error):
    with pytest.raises(type(error)), connect() as client:
        for number in range(200):
            client.kv.submit_put(f"{number}", b"")
        client.submit_command("first", b"")
        client.submit_command("second", b"")
        raise error
    assert len(cluster.store.space.entries) == 200
    (line,) = capsys.readouterr().err.splitlines()
    assert "a submitted write has failed: InvalidRequest" in line and "first" in line


@pytest.mark.parametrize("error", [KeyboardInterrupt(), asyncio.CancelledError(), SystemExit(0), SystemExit(1)])
def test_block_that_a_signal_interrupts_does_not_wait(cluster, connect, capsys, error):
    def handler(*_):
        raise error

    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(type(error)), connect(timeout_s=600) as client:
            swallow_writes(cluster)
            client.kv.submit_put("a", b"")
            signal.raise_signal(signal.SIGUSR1)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert "1 of its submitted writes unanswered" in capsys.readouterr().err


def test_end_is_quiet_about_an_error_that_was_awaited(connect):
    async def read(future):
        with pytest.raises(InvalidRequest):
            await asyncio.wrap_future(future)

    with connect() as client:
        asyncio.run(read(client.submit_command("missing", b"")))


def press_ctrl_c(*_):
    raise KeyboardInterrupt


def test_interrupted_close_reports_the_unanswered_writes(cluster, connect, monkeypatch):
    client = connect(timeout_s=600)
    swallow_writes(cluster)
    client.kv.submit_put("a", b"")
    monkeypatch.setattr(submitted.SubmittedWrites, "wait", press_ctrl_c)
    with pytest.raises(KeyboardInterrupt, match="1 of its submitted writes unanswered"):
        client.close()


def test_interrupted_exit_reports_the_unanswered_writes_of_each_client(cluster, connect, monkeypatch, capsys):
    monkeypatch.setattr(submitted, "_in_use", weakref.WeakSet())
    clients = [connect(timeout_s=600), connect(timeout_s=600)]
    swallow_writes(cluster)
    for client in clients:
        client.kv.submit_put("a", b"")
    monkeypatch.setattr(submitted.SubmittedWrites, "wait", press_ctrl_c)
    with pytest.raises(KeyboardInterrupt):
        submitted._finish_at_exit()
    assert capsys.readouterr().err.count("1 of its submitted writes unanswered") == 2
    for client in clients:
        client._caller.close()


@pytest.mark.parametrize(("code", "raised"), [(0, InvalidRequest), (None, InvalidRequest), (1, SystemExit)])
def test_successful_exit_ends_a_block_as_usual(cluster, connect, code, raised):
    with pytest.raises(raised), connect() as client:
        failed_write(client, "missing")
        sys.exit(code)


def test_end_ignores_all_but_the_pending_writes_of_the_program(cluster, connect, monkeypatch):
    monkeypatch.setattr(connection, "LAST_CALLS_S", 0.1)
    with connect(timeout_s=600) as client:
        lock = client.lock("job", 600)
        lock.acquire()
        wait([disowned(client.submit_command("missing", b""))], PATIENCE_S)
        with pytest.raises(TooLarge):
            client.submit_command("kv", bytes(BATCH_BYTES_MAX))
        cluster.behaviour = lambda *_: SWALLOW
        lock._end_in_background(lock.holder)
        cluster.wait_for(lambda: client._caller.connection._session._writing)
        disowned(client.kv.submit_put("own", b""))
        client.kv.submit_get("a")
        assert client.kv.submit_put("a", b"").cancel()


def test_close_in_a_callback_does_not_wait_for_its_own_thread(cluster, connect):
    client, closed, may_answer = connect(timeout_s=600), threading.Event(), threading.Event()
    cluster.behaviour = lambda *_: may_answer.wait(PATIENCE_S) and SERVE
    client.kv.submit_put("a", b"").add_done_callback(lambda _: (client.close(), closed.set()))
    may_answer.set()
    assert closed.wait(PATIENCE_S)


def test_asynchronous_client_ends_in_the_same_way(cluster):
    async def main():
        async with AsyncClient(cluster.config) as client:
            client._part.kv.submit_puts((f"{number}", b"") for number in range(200))
        assert len(cluster.store.space.entries) == 200
        client = AsyncClient(cluster.config)
        await client.catalog.topic.submit_register("t")  # The fake cluster has no catalog.
        with pytest.raises(InvalidRequest, match="catalog"):
            await client.close()
        with pytest.raises(KeyError):
            async with AsyncClient(cluster.config) as client:
                for number in range(400):
                    client._part.kv.submit_put(f"{number}", b"")
                raise KeyError
        assert len(cluster.store.space.entries) == 400
        swallow_writes(cluster)
        with pytest.raises(asyncio.CancelledError, match="1 of its submitted writes unanswered"):
            async with AsyncClient(cluster.config, timeout_s=600) as client:
                client._part.kv.submit_put("a", b"")
                raise asyncio.CancelledError

    asyncio.run(main())


PROGRAM = """
import multiprocessing, pickle, sys, zraft
config = pickle.load(sys.stdin.buffer)

def work():
    client = zraft.Client(config, timeout_s=60)
    client.submit_command("missing", b"")
    client.kv.submit_puts((f"{number}", b"") for number in range(200))
    return client
"""


@pytest.mark.long
@pytest.mark.parametrize(
    "start", ["client = work()", "work()", "multiprocessing.get_context('fork').Process(target=work).start()"]
)
def test_exit_without_close_waits_and_prints_the_error(cluster, start):
    ended = subprocess.run(
        [sys.executable, "-c", PROGRAM + start], input=pickle.dumps(cluster.config), capture_output=True, check=True
    )
    assert len(cluster.store.space.entries) == 200
    assert ended.stderr.count(b"zraft: a submitted write has failed: InvalidRequest") == 1
