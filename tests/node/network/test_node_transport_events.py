"""Events reach late and slow subscribers, and subscriptions use limited memory."""

import statistics
import time
from pathlib import Path

import pytest
import zmq

from tests.support.awaiting import eventually
from tests.wire.wires import PATIENCE_S, Ends, Station, frame
from zraft.node.network.transport import EVENT_QUEUE_MAX, SUBSCRIPTIONS_MAX
from zraft.wire import events
from zraft.wire.event_types import EntryEvent, LogEvent, RoleEvent, StoppingEvent
from zraft.wire.events import RECENT_MAX, Event, Publisher

LONGEST_TOPIC = b"n" * 64 + b"/membership"


def entry(index: int) -> EntryEvent:
    return EntryEvent(index=index, term=1, kind="noop", text="")


def role(term: int) -> RoleEvent:
    return RoleEvent(role="follower", term=term, leader=None, reason="startup", prev_role=None)


def publisher(station: Station) -> Publisher:
    return Publisher("c", "n1", station.boot_id, lambda: 0, station.transport.publish)


def subscribed(station: Station, count: int = 1) -> None:
    """Wait until the node has that many topics."""
    station.until(f"{count} topics", lambda: len(station.transport._topics) == count)


def received(subscriber: zmq.Socket[bytes], last: int) -> list[Event]:
    """Receive events up to the one with that `seq`."""
    found: list[Event] = []
    while not found or found[-1].seq < last:
        assert subscriber.poll(15_000), f"the last was {found[-1:]}"
        found.append(events.decode(subscriber.recv_multipart()))
    return found


@pytest.mark.parametrize("kind", ["tcp", "ipc"])
def test_subscriber_gets_its_topics_in_order(ends: Ends, kind: str) -> None:
    station = ends.one(kind)
    everything, roles = ends.subscriber(station), ends.subscriber(station, b"n1/role")
    subscribed(station, 2)
    publish = publisher(station).publish
    for term in range(1, 51):
        publish(role(term))
        publish(LogEvent(level="INFO", message="m"))
    assert [event.seq for event in received(everything, 100)] == list(range(1, 101))
    assert [event.data["term"] for event in received(roles, 99)] == list(range(1, 51))


def test_late_subscriber_finds_missed_events(ends: Ends) -> None:
    station = ends.one()
    early = publisher(station)
    for index in range(1, 31):
        early.publish(entry(index))
    late = ends.subscriber(station)
    subscribed(station)
    early.publish(entry(31))
    (first,) = received(late, 31)
    assert first.seq == 31  # A gap: the numbers begin at 1.
    recent = list(early.recent(1_000))
    assert [event.seq for event in recent] == list(range(1, 32))
    assert recent[-1] == first
    assert [event.seq for event in early.recent(20)] == list(range(12, 32))
    assert list(early.recent(0)) == list(early.recent(-1)) == []


def test_only_newest_events_are_kept() -> None:
    kept = Publisher("c", "n1", 1, lambda: 0, lambda event: None)
    for index in range(RECENT_MAX + 50):
        kept.publish(entry(index))
    assert [event.seq for event in kept.recent(10 * RECENT_MAX)] == list(range(51, RECENT_MAX + 51))


def test_events_are_not_created_without_subscribers() -> None:
    emitted: list[Event] = []
    made: list[int] = []
    audience: list[bool] = []

    def make(number: int) -> EntryEvent:
        made.append(number)
        return entry(number)

    quiet = Publisher("c", "n1", 1, lambda: 0, emitted.append, has_audience=lambda kind: bool(audience))
    quiet.publish_made(EntryEvent, lambda: make(1))
    assert (emitted, made) == ([], [])
    audience.append(True)
    quiet.publish_made(EntryEvent, lambda: make(2))
    assert ([event.seq for event in emitted], made) == ([2], [2])
    assert [(event.seq, event.data["index"]) for event in quiet.recent(5)] == [(1, 1), (2, 2)]


@pytest.mark.medium
def test_slow_subscriber_sees_gap_and_blocks_nothing(ends: Ends) -> None:
    station = ends.one()
    slow = ends.connect(zmq.SUB, station.me.events, {zmq.SUBSCRIBE: b"", zmq.RCVHWM: 10})
    subscribed(station)
    publish = publisher(station).publish
    took_s = []
    total = 4 * EVENT_QUEUE_MAX
    for _ in range(total):
        began = time.monotonic()
        publish(LogEvent(level="INFO", message="x" * 100))
        took_s.append(time.monotonic() - began)
    assert statistics.median(took_s) < 0.05  # Of those that the machine held up there are few.

    def last() -> Event | None:
        found = None
        while slow.poll(0):
            found = events.decode(slow.recv_multipart())
        publish(LogEvent(level="INFO", message="still there?"))
        return found if found and found.seq > total else None

    seen = [events.decode(slow.recv_multipart()).seq for _ in range(EVENT_QUEUE_MAX)]
    assert seen == sorted(seen)
    assert eventually("events go on for it", last, PATIENCE_S, pause_s=0)


@pytest.mark.parametrize("kind", ["tcp", "ipc"])
def test_events_before_close_arrive(ends: Ends, kind: str) -> None:
    station = ends.one(kind)
    subscriber = ends.subscriber(station)
    subscribed(station)
    publish = publisher(station).publish
    for _ in range(500):
        publish(StoppingEvent(reason="SIGTERM" * 5_000))  # More than the kernel holds: it must be waited for.
    ends.close(station)
    assert [event.seq for event in received(subscriber, 500)] == list(range(1, 501))


# -- those who subscribe without end -----------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["tcp", "ipc"])
def test_too_many_subscriptions_replace_the_socket(ends: Ends, kind: str) -> None:
    station = ends.one(kind)
    honest = ends.subscriber(station)
    subscribed(station)
    greedy = ends.connect(zmq.XSUB, station.me.events)
    before = station.transport.events
    for number in range(SUBSCRIPTIONS_MAX):
        greedy.send(b"\x01n1/%d" % number)
    station.until("the socket is replaced", lambda: station.transport.events is not before)
    assert before.closed
    assert station.reasons("event") == [f"more than {SUBSCRIPTIONS_MAX} subscriptions; disconnected all subscribers"]
    greedy.close()
    publish = publisher(station).publish

    def hears_again() -> bool:
        station.turn()
        publish(role(1))
        return bool(honest.poll(10))

    eventually("the honest one hears again", hears_again, PATIENCE_S, pause_s=0)
    station.until("its subscription is noted", lambda: station.transport._topics)
    if kind == "ipc":
        assert Path(station.me.events.removeprefix("ipc://")).is_socket()


@pytest.mark.medium
@pytest.mark.parametrize("kind", ["tcp", "ipc"])
def test_replaced_socket_can_bind_again(ends: Ends, kind: str) -> None:
    """ZeroMQ unbinds asynchronously. Without waiting for that, this fails on tcp every few hundred times."""
    station = ends.one(kind)
    for _ in range(1_000):
        station.transport.drop_subscribers()
    if kind == "ipc":
        assert Path(station.me.events.removeprefix("ipc://")).is_socket()
    ends.subscriber(station)
    subscribed(station)


def test_thousand_subscriptions_are_allowed(ends: Ends) -> None:
    station = ends.one()
    many = ends.connect(zmq.XSUB, station.me.events)
    before = station.transport.events
    for number in range(SUBSCRIPTIONS_MAX):
        many.send(b"\x01n1/%d" % number)
    subscribed(station, SUBSCRIPTIONS_MAX)
    many.close()
    subscribed(station, 0)
    assert station.transport.events is before
    assert not station.transport._topics
    assert station.rejected == []


def test_ended_subscriptions_are_not_counted(ends: Ends) -> None:
    """While one subscriber stays, the publisher receives every new subscription and no cancellation."""
    station = ends.one()
    ends.subscriber(station)
    subscribed(station)
    for _ in range(50):
        passing = ends.subscriber(station)
        station.transport.publish(Event(1, "c", "n1", "0", 1, 0, 0, None, "log", {}))
        passing.close()
        station.turn(0)
    assert len(station.transport._topics) == 1


def test_unmatched_cancellations_are_not_counted(ends: Ends) -> None:
    station = ends.one("tcp")
    cunning = ends.shaken(station.me.events, "SUB")
    before = station.transport.events
    for number in range(2 * SUBSCRIPTIONS_MAX):
        cunning.sendall(frame(b"\x00never/%d" % number) + frame(b"\x01n1/%d" % number))
        station.turn(0)
        if station.transport.events is not before:
            break
    station.until("the socket is replaced", lambda: station.transport.events is not before)


def test_longest_topic_is_accepted_and_longer_refused(ends: Ends) -> None:
    station = ends.one("tcp")
    assert len(LONGEST_TOPIC) == 64 + 1 + max(map(len, events.KINDS))
    ends.subscriber(station, LONGEST_TOPIC)
    subscribed(station)
    closed = station.transport.events.get_monitor_socket(zmq.EVENT_DISCONNECTED)
    ends.subscriber(station, LONGEST_TOPIC + b"s")
    assert closed.poll(15_000), "a longer subscription was taken"
    station.turn()
    assert station.transport._topics == {LONGEST_TOPIC}
    station.transport.events.disable_monitor()
    closed.close()


def test_message_other_than_subscription_is_counted(ends: Ends) -> None:
    station = ends.one()
    chatty = ends.connect(zmq.XSUB, station.me.events)
    chatty.send(b"")
    chatty.send(b"hello")
    chatty.send(b"\x01n1/role")
    subscribed(station)
    assert [reason.split()[3] for reason in station.reasons("event")] == ["0", "5"]


def test_number_of_subscriptions_per_turn_is_limited(ends: Ends) -> None:
    """Otherwise a client that subscribes faster than the node reads could block the heartbeats."""
    station = ends.one("tcp")
    flood = ends.shaken(station.me.events, "SUB")
    flood.sendall(b"".join(frame(b"\x00never/%d" % number) for number in range(3 * SUBSCRIPTIONS_MAX)))
    flood.sendall(frame(b"\x01the last"))
    turns = 0
    while not station.transport._topics:
        assert station.transport.events.poll(15_000)
        station.transport.drain_subscriptions()
        turns += 1
    assert turns > 3
