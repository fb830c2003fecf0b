"""Connections to peers: new, moved and removed ones, and guests that are not members yet."""

from pathlib import Path

import pytest
import zmq

from tests.support.awaiting import eventually
from tests.wire.wires import CLUSTER_ID, PATIENCE_S, PEER_OUT, Ends, Station, address, heartbeat, rounds
from zraft.node.network.peers import GUEST_ROUNDS, GUESTS_MAX, routing_id
from zraft.wire.codec import Codec
from zraft.wire.moves import AddressAnswer


def speak(ends: Ends, station: Station, name: str, endpoint: str, round: int = 1) -> zmq.Socket[bytes]:
    """Send a heartbeat as a node with the advertised `endpoint`."""
    identity = routing_id(name, 7, endpoint)
    end = ends.connect(zmq.DEALER, station.me.peer, PEER_OUT | {zmq.ROUTING_ID: identity})
    assert end.poll(15_000, zmq.POLLOUT)
    end.send_multipart(Codec(CLUSTER_ID, name, 7).encode(heartbeat(round)))
    return end


def sends(station: Station, target: str) -> None:
    eventually(f"a connection to {target}", lambda: station.transport.send(target, heartbeat(9)), PATIENCE_S, pause_s=0)


@pytest.mark.parametrize("kind", ["tcp", "ipc"])
def test_unknown_peer_is_heard_and_answered(ends: Ends, place: Path, kind: str) -> None:
    n1, n2, n3 = (address(name, kind, place) for name in ("n1", "n2", "n3"))
    one, three = ends.station(n1, n2), ends.station(n3, n1)
    three.until_reached(one, heartbeat(1))
    one.until_reached(three, heartbeat(2))
    assert one.rejected == three.rejected == []


def test_guest_is_answered_at_advertised_endpoint(ends: Ends, place: Path) -> None:
    """For example in a container, whose ports differ outside."""
    n1, n2, outside = (address(name, "tcp", place) for name in ("n1", "n2", "n3"))
    one, three = ends.station(n1, n2), ends.station(outside)
    speak(ends, one, "n3", outside.peer)
    one.until("it is heard", lambda: one.peers)
    sends(one, "n3")
    three.until("it is answered", lambda: rounds(three.peers) == [9])


def test_silent_guest_is_disconnected(ends: Ends) -> None:
    one = ends.one()
    end = speak(ends, one, "n3", "tcp://127.0.0.1:9")
    one.until("it is heard", lambda: one.peers)
    for _ in range(GUEST_ROUNDS - 1):
        one.transport.links.disconnect_others(["n2"])
    assert one.transport.links.socket("n3") is not None
    end.send_multipart(Codec(CLUSTER_ID, "n3", 7).encode(heartbeat(2)))
    one.until("it is heard again", lambda: rounds(one.peers) == [1, 2])
    for _ in range(GUEST_ROUNDS - 1):
        one.transport.links.disconnect_others(["n2"])
    assert one.transport.links.socket("n3") is not None
    one.transport.links.disconnect_others(["n2"])
    assert one.transport.links.socket("n3") is None
    assert one.transport.links.socket("n2") is not None


def test_guest_can_become_a_member(ends: Ends, place: Path) -> None:
    n3 = address("n3", "ipc", place)
    one = ends.one()
    speak(ends, one, "n3", n3.peer)
    one.until("it is heard", lambda: one.peers)
    links = one.transport.links
    assert "n3" not in links
    before = links.socket("n3")
    links.connect({"n3": n3.peer})
    assert "n3" in links
    assert links.socket("n3") is before, "the connection that stands is kept"
    for _ in range(GUEST_ROUNDS + 1):
        links.disconnect_others(["n2", "n3"])
    assert links.socket("n3") is before
    links.disconnect_others(["n2"])
    assert links.socket("n3") is None
    assert before is not None and before.closed


def test_moved_peer_is_reached_at_new_endpoint(ends: Ends, place: Path) -> None:
    n1, old, new = address("n1", "ipc", place), address("n2", "ipc", place), address("n2", "tcp", place)
    one, two = ends.station(n1, old), ends.station(new, n1)
    one.transport.links.connect({"n2": new.peer})
    one.until_reached(two, heartbeat(1))


def test_process_at_another_address_gets_only_the_answers_to_its_claims(ends: Ends, place: Path) -> None:
    n1, old, new = address("n1", "ipc", place), address("n2", "tcp", place), address("n2", "tcp", place)
    one, two = ends.station(n1, old), ends.station(new, n1)

    def answered() -> bool:
        two.transport.send("n1", heartbeat(1))
        one.turn()
        one.transport.links.renew()
        one.transport.send("n2", heartbeat(9))
        one.transport.send_to(new.peer, "n2", AddressAnswer(1, 7))
        two.turn()
        return len(two.peers) > 20

    eventually("answers at the new address", answered, PATIENCE_S, pause_s=0)
    assert set(two.peers) == {("n1", AddressAnswer(1, 7))}


@pytest.mark.parametrize("endpoint", ["", "tcp://*:1", "ipc://relative", "nonsense", "tcp://127.0.0.1:99999"])
def test_unknown_peer_without_endpoint_is_rejected(ends: Ends, endpoint: str) -> None:
    one = ends.one()
    speak(ends, one, "n3", endpoint)
    one.until("it is dropped", lambda: one.rejected == [("peer", "n3 is not a peer of this node")])
    assert one.peers == []


def test_message_in_own_name_is_rejected(ends: Ends) -> None:
    one = ends.one()
    speak(ends, one, "n1", one.me.peer)
    one.until("it is dropped", lambda: one.rejected == [("peer", "n1 is not a peer of this node")])


def test_number_of_guests_is_limited(ends: Ends) -> None:
    one = ends.one()
    for number in range(GUESTS_MAX):
        speak(ends, one, f"g{number}", f"tcp://127.0.0.1:{number + 1}")
        one.until("it is heard", lambda number=number: len(one.peers) == number + 1)
    speak(ends, one, "late", "tcp://127.0.0.1:1000")
    one.until("it is dropped", lambda: one.rejected == [("peer", "late is not a peer of this node")])
    speak(ends, one, "n2", one.others[0].peer)
    one.until("a peer is heard", lambda: one.peers[-1][0] == "n2")


def test_routing_id_omits_endpoint_that_is_too_long() -> None:
    assert routing_id("n1", 10, "tcp://h:1") == b"n1:000000000000000a:tcp://h:1"
    assert routing_id("n" * 64, 10, "tcp://" + "h" * 250) == b"n" * 64 + b":000000000000000a"
    assert len(routing_id("n" * 64, 10, "ipc://" + "p" * 167)) == 255
