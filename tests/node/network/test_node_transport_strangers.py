"""Interrupted and silent connections and random bytes do not affect peers and clients."""

import random
import socket
import time
from contextlib import suppress

import pytest
import zmq
from msgspec.msgpack import encode

from tests.support.awaiting import eventually
from tests.wire.wires import GREETING, PATIENCE_S, Ends, Station, frame, heartbeat, hello, ready, rounds, seal
from zraft.wire import sockets

SOCKETS = ("peer", "client", "events")


def closed_by_node(end: socket.socket, within_s: float) -> float:
    """Read until the node closes the connection; return how long that took."""
    began = time.monotonic()
    end.settimeout(within_s)
    try:
        while end.recv(4_096):
            assert time.monotonic() - began < within_s, "it keeps talking"
    except ConnectionResetError:
        return time.monotonic() - began
    return time.monotonic() - began


def goes_on(ends: Ends, station: Station) -> None:
    """Check that a peer, a client and a subscriber are served."""
    two = ends.as_peer(station, boot_id=99)
    client, subscriber = ends.as_client(station), ends.subscriber(station, b"proper")
    two.send_multipart(seal(8, encode(heartbeat(7)), boot=99))
    client.send_multipart(hello(7))
    station.until("the peer is heard", lambda: rounds(station.peers) == [7])
    station.until("the client is heard", lambda: [request.id for _, request, _ in station.asked] == [7])
    station.until("the subscriber is known", lambda: b"proper" in station.transport._topics)
    assert subscriber.closed is False


@pytest.fixture
def station(ends: Ends) -> Station:
    return ends.one("tcp")


@pytest.fixture
def hasty(ends: Ends, monkeypatch: pytest.MonkeyPatch) -> Station:
    """Return a station whose timeout for handshakes is a hundredth of the usual one."""
    monkeypatch.setitem(sockets.BOUNDED, zmq.HANDSHAKE_IVL, 30)
    return ends.one("tcp")


@pytest.fixture
def hung_up(station: Station) -> zmq.Socket[bytes]:
    """Return a monitor of closed connections to the peer socket."""
    events = zmq.EVENT_DISCONNECTED | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL | zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL
    return station.transport.peers_in.get_monitor_socket(events)


@pytest.mark.parametrize("sent", [1, 2])
def test_partial_message_is_ignored(ends: Ends, station: Station, hung_up: zmq.Socket[bytes], sent: int) -> None:
    """ZeroMQ delivers all frames of a message or none."""
    end = ends.shaken(station.me.peer, "DEALER", b"n2:0000000000000007")
    whole = seal(8, encode(heartbeat(5)), b"third")
    for part in whole[:sent]:
        end.sendall(frame(part, more=True))
    end.shutdown(socket.SHUT_WR)
    assert hung_up.poll(15_000)
    goes_on(ends, station)
    assert station.rejected == []


def test_partial_frame_is_ignored(ends: Ends, station: Station, hung_up: zmq.Socket[bytes]) -> None:
    end = ends.shaken(station.me.peer, "DEALER")
    end.sendall(frame(bytes(100_000))[:50_000])
    end.shutdown(socket.SHUT_WR)
    assert hung_up.poll(15_000)
    goes_on(ends, station)
    assert station.rejected == []


def test_handmade_message_is_received(ends: Ends, station: Station) -> None:
    """Shows that the messages above are ignored because they are incomplete, not because they are handmade."""
    end = ends.shaken(station.me.peer, "DEALER", b"n2:0000000000000007")
    head, body = seal(8, encode(heartbeat(5)))
    end.sendall(frame(head, more=True) + frame(body))
    station.until("it", lambda: station.peers == [("n2", heartbeat(5))])


@pytest.mark.parametrize("where", SOCKETS)
@pytest.mark.parametrize("seed", range(4))
def test_random_bytes_are_ignored(ends: Ends, station: Station, where: str, seed: int) -> None:
    dice = random.Random(f"{where} {seed}")
    end = ends.raw(getattr(station.me, where))
    # Noise that begins like ZMTP gets further than other noise.
    start = (b"", b"\xff", GREETING[:10], GREETING)[seed]
    end.sendall(start + dice.randbytes(4_096))
    with suppress(OSError):  # It may have hung up already.
        end.shutdown(socket.SHUT_WR)
    closed_by_node(end, 15)
    goes_on(ends, station)
    assert station.peers == [("n2", heartbeat(7))]


@pytest.mark.parametrize("where", SOCKETS)
def test_silent_connection_is_closed(ends: Ends, hasty: Station, where: str) -> None:
    """The handshake has a timeout, which `test_node_transport_options` checks."""
    station = hasty
    mute = ends.raw(getattr(station.me, where))
    greeted = ends.raw(getattr(station.me, where))
    greeted.sendall(GREETING)
    for end in (mute, greeted):
        assert closed_by_node(end, 10) < 3
    goes_on(ends, station)


def test_wrong_socket_type_is_refused(ends: Ends, station: Station) -> None:
    end = ends.raw(station.me.peer)
    end.sendall(GREETING + ready("PUB"))
    closed_by_node(end, 15)
    goes_on(ends, station)


def test_many_short_connections_are_closed(ends: Ends, station: Station) -> None:
    for number in range(200):
        end = ends.raw(getattr(station.me, SOCKETS[number % 3]))
        end.sendall(GREETING[: number % 65])
        end.close()
    goes_on(ends, station)
    eventually(
        "a turn finds nothing left", lambda: station.turn(0) is None and station.rejected == [], PATIENCE_S, pause_s=0
    )
