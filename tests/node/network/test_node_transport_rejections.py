"""Dropped messages are always counted, and logged at a limited rate."""

from collections.abc import Iterator

import pytest
from loguru import logger

from tests.wire.wires import CLUSTER_ID, Ends
from zraft.node.network.transport import REJECTED_EVERY_MS, Rejections
from zraft.wire.codec import Codec
from zraft.wire.events import Event, Publisher
from zraft.wire.generations import ORIGINAL, Presence, Side


@pytest.fixture
def lines() -> Iterator[list[str]]:
    """Collect the log lines of the test."""
    found: list[str] = []
    sink = logger.add(lambda message: found.append(message.record["message"]), level="WARNING")
    yield found
    logger.remove(sink)


def test_rejections_are_logged_once_a_second(lines: list[str]) -> None:
    now = [0.0]
    events: list[Event] = []
    rejected = Rejections(lambda: now[0])
    rejected.publisher = Publisher("c", "n1", 1, lambda: 0, events.append)
    for step in range(3 * REJECTED_EVERY_MS):
        now[0] = float(step)
        rejected("peer", f"reason {step}")
        if step % 2 == 0:
            rejected("client", f"other {step}")
    assert rejected.counts == {"peer": 3 * REJECTED_EVERY_MS, "client": 3 * REJECTED_EVERY_MS // 2}
    assert lines == [
        "dropped 1 messages on the peer socket so far; last reason: reason 0",
        "dropped 1 messages on the client socket so far; last reason: other 0",
        "dropped 1001 messages on the peer socket so far; last reason: reason 1000",
        "dropped 501 messages on the client socket so far; last reason: other 1000",
        "dropped 2001 messages on the peer socket so far; last reason: reason 2000",
        "dropped 1001 messages on the client socket so far; last reason: other 2000",
    ]
    assert [(event.kind, event.data["socket"], event.data["count"]) for event in events[:3]] == [
        ("rejected", "peer", 1),
        ("rejected", "client", 1),
        ("rejected", "peer", 1001),
    ]
    assert len(events) == len(lines)


def test_last_rejections_are_logged_after_a_second(lines: list[str]) -> None:
    now = [0.0]
    events: list[Event] = []
    rejected = Rejections(lambda: now[0])
    rejected.publisher = Publisher("c", "n1", 1, lambda: 0, events.append)
    for step in range(500):
        now[0] = float(step)
        rejected("peer", f"reason {step}")
    rejected.log_rest()
    assert len(lines) == 1
    now[0] = float(REJECTED_EVERY_MS)
    rejected.log_rest()
    assert lines[1:] == ["dropped 500 messages on the peer socket so far; last reason: reason 499"]
    assert [event.data["count"] for event in events] == [1, 500]
    for _ in range(3):
        now[0] += REJECTED_EVERY_MS
        rejected.log_rest()
    assert len(lines) == 2, "nothing new is nothing to tell"


def test_rejections_are_logged_without_publisher(lines: list[str]) -> None:
    rejected = Rejections(lambda: 5.0)
    rejected("event", "why")
    assert lines == ["dropped 1 messages on the event socket so far; last reason: why"]


def test_presence_of_another_cluster_is_dropped_without_a_rejection(ends: Ends) -> None:
    station = ends.one()
    peer = ends.as_peer(station)
    strange, own = (Presence(number, Side(ORIGINAL, None, ()), "") for number in (1, 2))
    peer.send_multipart(Codec(CLUSTER_ID + 1, "n2", 7).encode(strange))
    peer.send_multipart(Codec(CLUSTER_ID, "n2", 7).encode(own))
    station.until("a presence arrives", lambda: station.peers)
    assert station.peers == [("n2", own)]
    assert not station.rejected
