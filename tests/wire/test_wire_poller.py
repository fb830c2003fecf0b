"""The poller notices every message, however its sockets are used in the meantime."""

import os
from collections.abc import Iterator
from contextlib import suppress
from random import Random
from threading import Thread

import pytest
import zmq

from tests.support.contexts import KeepingContext
from zraft.wire import sockets
from zraft.wire.poller import Poller

PATIENCE_MS = 20_000


@pytest.fixture
def context() -> Iterator[zmq.Context]:
    made = KeepingContext()
    yield made
    made.destroy(linger=0)


@pytest.fixture
def poller() -> Poller:
    return Poller()


def pair(context: zmq.Context, name: str) -> tuple[zmq.Socket, zmq.Socket]:
    """Return a ROUTER, and a DEALER that is connected to it."""
    router, dealer = context.socket(zmq.ROUTER), context.socket(zmq.DEALER)
    router.bind(f"inproc://{name}")
    dealer.connect(f"inproc://{name}")
    return router, dealer


def read(poller: Poller, socket: zmq.Socket, count_max: int) -> list[list[bytes]]:
    """Read at most so many messages, as the node does."""
    found: list[list[bytes]] = []
    with suppress(zmq.Again):
        while len(found) < count_max:
            found.append(sockets.receive(socket))
        poller.touched(socket)
    return found


@pytest.mark.medium
@pytest.mark.parametrize("seed", range(5))
def test_no_message_waits_unnoticed(context: zmq.Context, poller: Poller, seed: int) -> None:
    """Each request waits for the answer to the one before, so a message that goes unnoticed stops everything."""
    random = Random(seed)
    rounds = 2_000
    servers = [pair(context, f"server-{number}") for number in range(2)]
    for router, _ in servers:
        poller.register(router)

    def ask(dealer: zmq.Socket) -> None:
        for number in range(rounds):
            for _ in range(1 + number % 3):
                dealer.send(b"%d" % number)
            for _ in range(1 + number % 3):
                assert dealer.poll(PATIENCE_MS), "no answer"
                dealer.recv()

    threads = [Thread(target=ask, args=(dealer,)) for _, dealer in servers]
    for thread in threads:
        thread.start()
    left = 2 * sum(1 + number % 3 for number in range(rounds))
    while left:
        ready = poller.poll(PATIENCE_MS)
        assert ready, f"{left} messages were not noticed"
        for router, _ in servers:
            if router in ready:
                for client, body in read(poller, router, random.choice((1, 2, 100))):
                    left -= 1
                    sockets.send(router, [client, body])
                    poller.touched(router)
    for thread in threads:
        thread.join(20)
        assert not thread.is_alive()


def test_descriptors_are_polled_too(context: zmq.Context, poller: Poller) -> None:
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb") as source, os.fdopen(writer, "wb", buffering=0) as sink:
        poller.register(source)
        assert poller.poll(0) == set()
        sink.write(b"x")
        assert poller.poll(PATIENCE_MS) == {source}


def test_forgotten_socket_is_not_asked(context: zmq.Context, poller: Poller) -> None:
    router, dealer = pair(context, "gone")
    poller.register(router)
    dealer.send(b"x")
    poller.unregister(router)
    router.close()
    assert poller.poll(0) == set()
    dealer.close()
