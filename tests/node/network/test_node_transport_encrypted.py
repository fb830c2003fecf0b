"""The encrypted ports of a node: who has asked, who gets the answer, and the limits of sizes."""

from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
import zmq

from tests.support.awaiting import eventually
from tests.support.ports import free_port
from zraft.config import Node
from zraft.keys import KeyPair, Keyring, new_pair
from zraft.node.network import callers
from zraft.node.network.transport import Transport
from zraft.wire import sockets
from zraft.wire.codec import FRAME_BYTES_MAX, REPLY_KINDS, Codec
from zraft.wire.requests import Commands, Hello, Outcome, Reply
from zraft.wire.sockets import SocketFactory

SECRET, VICTIM, THIEF = new_pair(), new_pair(), new_pair()
CODEC = Codec(1, "client", 7)


class Station:
    """A transport that accepts the keys in `known`."""

    def __init__(self) -> None:
        self.me = Node("n1", *(f"tcp://127.0.0.1:{free_port()}" for _ in range(3)))
        self.known = {VICTIM.public, THIEF.public}
        self.rejected: list[str] = []
        self.asked: list[tuple[bytes, Any, bytes | None]] = []
        keyring = Keyring.of_secret((SECRET,), "")
        self.transport = Transport(self.me, [], 1, 1, lambda _, why: self.rejected.append(why), keyring=keyring)
        self.transport.set_keys(self)
        self._factories: list[SocketFactory] = []
        self._sockets: list[zmq.Socket] = []
        """A factory closes only those of its sockets that are still referred to."""

    def admission(self, port: str, key: str) -> int:
        return 200 if key in self.known else 400

    def connect(self, pair: KeyPair, kind: int = zmq.DEALER, routing_id: bytes = b"") -> zmq.Socket:
        self._factories.append(SocketFactory(Keyring(pair, (SECRET.public,), "")))
        endpoint = self.me.events if kind == zmq.SUB else self.me.client
        socket = self._factories[-1].open(kind, endpoint, {zmq.ROUTING_ID: routing_id} if routing_id else {})
        handshakes = sockets.monitor(socket, zmq.EVENT_HANDSHAKE_SUCCEEDED)
        socket.connect(endpoint)
        self.until("it is let in", lambda: sockets.waits(handshakes))
        socket.disable_monitor()
        handshakes.close()
        self._sockets.append(socket)
        return socket

    def ask(self, socket: zmq.Socket, request: Any, batch: bytes | None = None) -> bytes:
        self.asked.clear()
        socket.send_multipart(CODEC.encode(request, batch))
        return self.until("the request arrives", lambda: self.asked)[0][0]

    def until(self, what: str, condition: Any) -> Any:
        def turn() -> Any:
            self.transport.authenticate(self.transport.poller.poll(1))
            self.asked += self.transport.receive_clients(10)
            self.transport.drain_subscriptions()
            return condition()

        return eventually(what, turn)

    def close(self) -> None:
        for factory in self._factories:
            factory.close(0)
        self.transport.close()


@pytest.fixture
def station() -> Iterator[Station]:
    with closing(Station()) as made:
        yield made


def next_answer(socket: zmq.Socket) -> int:
    assert socket.poll(20_000)
    return CODEC.decode(socket.recv_multipart(), REPLY_KINDS).message.id


def test_each_request_has_the_key_of_its_sender(station: Station) -> None:
    keys = [station.transport.key_of(station.ask(station.connect(pair), Hello(1))) for pair in (SECRET, VICTIM, THIEF)]
    assert keys == [None, VICTIM.public, THIEF.public]


def test_routing_id_cannot_pass_for_a_key(station: Station) -> None:
    client = station.ask(station.connect(THIEF, routing_id=b"1 \n1 \n"), Hello(1))
    assert station.transport.key_of(client) == THIEF.public


@pytest.mark.parametrize("has_spoken", [False, True], ids=["silent", "asking"])
def test_stolen_routing_id_gets_no_late_answer(station: Station, has_spoken: bool) -> None:
    socket = station.connect(VICTIM, routing_id=b"victim")
    victim = station.ask(socket, Hello(1))
    socket.close()

    def is_free() -> bool:
        try:
            station.transport.clients.send_multipart([b"victim", b""], zmq.NOBLOCK)
        except zmq.ZMQError:
            return True
        return False

    station.until("the routing id is free", is_free)
    thief = station.connect(THIEF, routing_id=b"victim")
    if has_spoken:
        station.ask(thief, Hello(2))
    else:
        station.until("the thief has the routing id", lambda: not is_free())
        assert thief.poll(20_000) and thief.recv() == b"", "so a plain ROUTER would hand it the answer"
    station.transport.reply(victim, Reply(1, Outcome.DONE))
    station.transport.reply(station.ask(thief, Hello(3)), Reply(3, Outcome.DONE))
    assert next_answer(thief) == 3
    assert station.transport.dropped["clients"] == 1


def test_ended_connections_are_forgotten_and_open_ones_stay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(callers, "_KEPT_MIN", 2)
    with closing(Station()) as station:
        staying = station.connect(VICTIM)
        first = station.ask(staying, Hello(1))
        for _ in range(20):
            with station.connect(VICTIM) as leaving:
                station.ask(leaving, Hello(2))
        assert len(station.transport._callers._connections) < 10
        station.transport.reply(first, Reply(1, Outcome.DONE))
        assert next_answer(staying) == 1


def test_message_that_has_not_passed_the_authenticator_is_dropped(station: Station) -> None:
    station.transport.clients.bind("inproc://past")
    with station.transport.clients.context.socket(zmq.DEALER) as socket:
        socket.connect("inproc://past")
        socket.send_multipart(CODEC.encode(Hello(1)))
        assert station.until("it is dropped", lambda: station.rejected) == [
            "a message on a connection that has shown no key"
        ]
    station.transport.peers_in.bind("inproc://past-peers")
    with station.transport.clients.context.socket(zmq.DEALER) as socket:
        socket.connect("inproc://past-peers")
        socket.send_multipart(CODEC.encode(Hello(1)))
        station.until("it is dropped", lambda: (list(station.transport.receive_peers(1)), station.rejected[1:])[1])
    assert (station.asked, station.rejected[1]) == ([], station.rejected[0])


def test_largest_message_fits(station: Station) -> None:
    rest = sum(map(len, CODEC.encode(Commands(1), b"")))
    socket = station.connect(VICTIM)
    station.ask(socket, Commands(1), bytes(FRAME_BYTES_MAX - rest))
    assert len(station.asked[0][2]) == FRAME_BYTES_MAX - rest


def test_subscriber_must_show_its_key_again(station: Station) -> None:
    staying, revoked = (station.connect(pair, zmq.SUB) for pair in (VICTIM, THIEF))
    staying.subscribe(b"n1/role")
    revoked.subscribe(b"n1/hook")
    wanted = station.transport.has_subscribers_for
    station.until("both have subscribed", lambda: wanted("role") and wanted("hook"))
    station.known.remove(THIEF.public)
    station.transport.drop_subscribers()
    station.until("one is back", lambda: (staying.poll(0), revoked.poll(0)) and wanted("role") and station.rejected)
    assert not wanted("hook")
