"""Which thread runs the event loop of a client, and what interrupts and callbacks there do."""

import signal
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest
import zmq

from tests.client.fake_cluster import SERVE, SWALLOW, FakeCluster
from tests.support.awaiting import eventually
from zraft.client.client import Client
from zraft.errors import OutcomeUnknown, Unavailable, ZraftError
from zraft.machines.kv import commands
from zraft.wire import requests
from zraft.wire.requests import From

Connect = Callable[..., Client]
WAIT_S = 10.0
pytestmark = pytest.mark.timeout(
    method="thread"
)  # The other method has a signal handler, which keeps this thread out of the loop.


class Interrupt(BaseException):
    """An exception raised by a signal handler."""


def get(client: Client, read: Callable[[bytes], object]) -> object:
    return client.query("kv", commands.encode(commands.Get(b"a")), read)


def submit_get(client: Client, read: Callable[[bytes], object]) -> Future[object]:
    return client.submit_query("kv", commands.encode(commands.Get(b"a")), read)


def sessions(cluster: FakeCluster) -> set[int]:
    return {seen.batch.session for seen in cluster.of(requests.Commands) if seen.batch}


def reader(_: bytes) -> int:
    return threading.get_ident()


def interrupt(_: bytes) -> None:
    raise Interrupt


def test_only_caller_runs_the_loop_itself(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    assert get(connect(), reader) == threading.get_ident()


def test_thread_with_a_signal_handler_leaves_the_loop_alone(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client, before = connect(), signal.signal(signal.SIGUSR1, lambda *_: None)
    try:
        assert get(client, reader) != threading.get_ident()
        with ThreadPoolExecutor(1) as other:
            eventually("it runs the loop", lambda: other.submit(lambda: get(client, reader) == reader(b"")).result())
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_io_thread_serves_submitted_calls(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    carrier = submit_get(client, reader).result()
    assert carrier not in (threading.get_ident(), None)
    assert submit_get(client, reader).result() == carrier


def test_second_caller_leaves_the_loop_to_the_first_thread(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    busy, go = threading.Event(), threading.Event()

    def hold_the_loop(_: bytes) -> int:
        busy.set()
        go.wait(WAIT_S)
        return threading.get_ident()

    held = submit_get(client, hold_the_loop)
    assert busy.wait(WAIT_S)
    second: list[object] = []
    thread = threading.Thread(target=lambda: second.append(get(client, reader)))
    thread.start()
    eventually("the second call is submitted", lambda: client._caller.connection._session.queue_of("kv", From.LEADER))
    go.set()
    thread.join(WAIT_S)
    assert second == [held.result()]


def test_io_thread_takes_over_when_the_caller_is_done(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect(timeout_s=WAIT_S)
    client.kv.put("a", b"1")
    later: list[Future[int]] = []

    def submit_more(_: bytes) -> int:
        later.extend(client.kv.submit_put("b", b"%d" % n) for n in range(3))
        return threading.get_ident()

    assert get(client, submit_more) == threading.get_ident()
    assert [future.result(WAIT_S) for future in later] == [2, 3, 4]


def test_each_of_many_threads_gets_its_own_answers(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect(timeout_s=WAIT_S)
    wrong: list[object] = []

    def work(name: str) -> None:
        for n in range(40):
            value = f"{name} {n}".encode()
            client.kv.put(name, value)
            futures = [client.kv.submit_get(name) for _ in range(n % 3)]
            wrong.extend(found for found in [client.kv.get(name), *(f.result() for f in futures)] if found != value)

    threads = [threading.Thread(target=work, args=(f"t{i}",)) for i in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
        assert not thread.is_alive()
    assert wrong == []
    assert len(sessions(cluster)) == 1


def test_blocking_call_in_a_reader_raises(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    with pytest.raises(ZraftError, match="would deadlock"):
        get(client, lambda _: client.kv.get("a"))
    assert client.kv.get("a") is None


def test_interrupt_during_sleep_keeps_calls_under_way(
    cluster: FakeCluster, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.start()
    client = connect(timeout_s=WAIT_S)
    client.kv.put("a", b"1")
    sleep, main = zmq.zmq_poll, threading.get_ident()

    def sleep_and_be_interrupted(*sources: Any) -> Any:
        if threading.get_ident() == main:
            raise Interrupt
        return sleep(*sources)

    monkeypatch.setattr(zmq, "zmq_poll", sleep_and_be_interrupted)
    with pytest.raises(Interrupt):
        client.kv.put("b", b"1")
    monkeypatch.undo()
    # The I/O thread sends the interrupted put. Commands of one client are applied in order, so this one comes later.
    assert client.kv.put("c", b"1") == 3
    assert len(sessions(cluster)) == 1


def test_interrupt_inside_the_loop_keeps_queued_calls(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect(timeout_s=WAIT_S)
    client.kv.put("a", b"1")
    others: list[Future[object]] = []

    def submit_and_interrupt(_: bytes) -> None:
        others.append(submit_get(client, bytes))
        raise Interrupt

    with pytest.raises(Interrupt):
        get(client, submit_and_interrupt)
    assert others[0].result(WAIT_S) is not None, "the new loop serves queued calls"
    assert client.kv.put("b", b"1") == 2
    assert len(sessions(cluster)) == 2, "the state of the old session is uncertain"


@pytest.mark.usefixtures("brisk")
def test_interrupt_inside_the_loop_fails_calls_under_way(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect(timeout_s=60)
    client.kv.put("a", b"1")
    others: list[Future[int]] = []

    def behave(_: str, request: object, __: object) -> str:
        # Answer queries once the other thread's command is under way, and never answer that command.
        return SERVE if isinstance(request, requests.Queries) and cluster.of(requests.Commands)[1:] else SWALLOW

    def submit_more() -> None:
        cluster.wait_for(lambda: cluster.of(requests.Queries))
        others.append(client.kv.submit_put("b", b"1"))

    cluster.behaviour = behave
    thread = threading.Thread(target=submit_more)
    thread.start()
    with pytest.raises(Interrupt):
        get(client, interrupt)
    thread.join(WAIT_S)
    with pytest.raises(OutcomeUnknown, match="interrupted"):
        others[0].result(WAIT_S)


def test_close_fails_a_call_that_runs_the_loop(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect(timeout_s=60)
    client.kv.put("a", b"1")
    cluster.behaviour = lambda _, request, __: SWALLOW if isinstance(request, requests.Queries) else SERVE
    failed: list[BaseException] = []

    def wait() -> None:
        try:
            client.kv.get("a")
        except ZraftError as error:
            failed.append(error)

    thread = threading.Thread(target=wait)
    thread.start()
    cluster.wait_for(lambda: cluster.of(requests.Queries))
    client.close()
    thread.join(WAIT_S)
    assert [type(error) for error in failed] == [Unavailable]


def test_call_times_out_while_others_are_under_way(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect(timeout_s=60)
    client.kv.put("a", b"1")
    cluster.behaviour = lambda *_: SWALLOW

    def submit_more() -> None:
        cluster.wait_for(lambda: cluster.of(requests.Queries))
        client._caller.connection.timeout_s = 60
        client.kv.submit_put("b", b"1")

    thread = threading.Thread(target=submit_more)
    thread.start()
    client._caller.connection.timeout_s = 0.2  # Only for the read. The concurrent command has 60 s.
    with pytest.raises(Unavailable):
        client.kv.get("a")
    thread.join(WAIT_S)
    cluster.wait_for(lambda: len(cluster.of(requests.Commands)) >= 2)
