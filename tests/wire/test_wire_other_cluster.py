"""A channel and a subscription whose endpoints lead to a node of another cluster, or to the wrong node."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import zmq

from tests.support.awaiting import PATIENCE_S, eventually
from zraft.errors import ProtocolError
from zraft.wire import events, names
from zraft.wire.addressing import misled
from zraft.wire.codec import REQUEST_KINDS, Codec
from zraft.wire.link import Channel, Connector
from zraft.wire.requests import Outcome, Reply, StatusRequest
from zraft.wire.subscription import Subscription

OWN, OTHER = 1, 2


class Stranger:
    """The sockets of a node n1, and a connector of the cluster `OWN` to ask it."""

    def __init__(self, connector: Connector, place: Path) -> None:
        self.connector, self.endpoints = connector, (f"ipc://{place}/c", f"ipc://{place}/e")
        self.clients = connector.open(zmq.ROUTER, self.endpoints[0], {zmq.RCVTIMEO: int(PATIENCE_S * 1_000)})
        self.events = connector.open(zmq.XPUB, self.endpoints[1], {zmq.RCVTIMEO: int(PATIENCE_S * 1_000)})
        self.clients.bind(self.endpoints[0])
        self.events.bind(self.endpoints[1])

    def refuse(self, channel: Channel) -> None:
        """Refuse the next request in the name of `OTHER`, and wait until that has arrived."""
        client, *frames = self.clients.recv_multipart()
        request = Codec(OWN, "n1", 1).decode(frames, REQUEST_KINDS).message
        self.clients.send_multipart([client, *Codec(OTHER, "n1", 1).encode(Reply(request.id, Outcome.REFUSED))])
        assert channel.socket.poll(PATIENCE_S * 1_000)

    def answer(self, channel: Channel, frames: list[bytes]) -> None:
        """Answer the next request with `frames`, and wait until they have arrived."""
        client, *_ = self.clients.recv_multipart()
        self.clients.send_multipart([client, *frames])
        assert channel.socket.poll(PATIENCE_S * 1_000)


@pytest.fixture
def stranger(place: Path) -> Iterator[Stranger]:
    with closing(Connector("test", OWN)) as connector:
        yield Stranger(connector, place)


def test_connection_is_replaced_only_after_its_last_refusal(stranger: Stranger, monkeypatch) -> None:
    monkeypatch.setattr(names, "MISTAKEN_S", 0.0)
    with closing(Channel(stranger.connector, stranger.endpoints[0])) as channel:
        for id in [eventually("a connection", lambda: channel.send(StatusRequest(0))) for _ in range(20)]:
            stranger.refuse(channel)
            assert channel.receive().id == id and channel.is_foreign
        eventually("another connection", lambda: channel.read_reports() or channel.handshakes == 2)


def test_other_cluster_is_forgotten_with_its_connection(stranger: Stranger) -> None:
    with closing(Channel(stranger.connector, stranger.endpoints[0])) as channel:
        eventually("a connection", lambda: channel.send(StatusRequest(0)))
        stranger.refuse(channel)
        assert not list(channel.replies()) and channel.is_foreign
        stranger.clients.close()
        eventually("the end of the connection", channel.take_reports)
        assert not channel.is_foreign


def test_events_of_another_cluster_are_dropped(stranger: Stranger) -> None:
    with closing(Subscription(stranger.connector, "n1", *stranger.endpoints, ())) as subscription:
        stranger.events.recv()

        def published() -> list[events.Event]:
            stranger.events.send_multipart(events.encode(events.Event(1, "c", "n1", "b", 1, 0, 9, None, "role", {})))
            assert subscription.sockets[0].poll(PATIENCE_S * 1_000)
            return subscription.take().events

        assert published()
        eventually("a connection", lambda: subscription.questions.send(StatusRequest(0)))
        stranger.refuse(subscription.questions)
        assert not published()


def test_reply_of_another_node_is_a_mistake(stranger: Stranger, monkeypatch) -> None:
    monkeypatch.setitem(misled, "n2", "nobody")  # So that the entry is removed after the test.
    with closing(Channel(stranger.connector, stranger.endpoints[0], "n2")) as channel:
        id = eventually("a connection", lambda: channel.send(StatusRequest(0)))
        stranger.answer(channel, Codec(OWN, "n1", 1).encode(Reply(id, Outcome.REFUSED)))
        assert channel.receive() == Reply(id, Outcome.REFUSED, message="has an address that leads to n1")
        assert channel.mistake.reached == misled["n2"] == "n1"


def test_invalid_reply_is_a_mistake(stranger: Stranger) -> None:
    with closing(Channel(stranger.connector, stranger.endpoints[0])) as channel:
        eventually("a connection", lambda: channel.send(StatusRequest(0)))
        stranger.answer(channel, [b"no reply"])
        assert channel.receive() is None
        assert isinstance(channel.mistake, ProtocolError)
