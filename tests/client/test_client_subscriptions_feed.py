"""`Feed` delivers each event once and in order, although some are late, repeated or missing."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.client.publishing_node import publish_raw
from zraft.client.observe.subscriptions import ASK_EVERY_MS, PATIENCE_MS, Feed
from zraft.wire.events import Event, Publisher

pytestmark = pytest.mark.long


def event(seq: int, boot: str = "b1", kind: str = "log") -> Event:
    return Event(1, "c", "n1", boot, seq, 0, 0, None, kind, {})


def events(*numbers: int, boot: str = "b1") -> list[Event]:
    return [event(number, boot) for number in numbers]


def numbers(deliveries) -> list[tuple[str, int]]:
    return [(item.boot_id, item.seq) for delivery in deliveries for item in delivery.events]


def settled(tail: int = 20) -> Feed:
    """Return a feed that has delivered events 1 to 3."""
    feed = Feed(tail)
    feed.connected(0)
    feed.wants_recent = False
    feed.recent(events(1, 2, 3))
    return feed


def test_feed_of_some_kinds_waits_for_a_slow_answer():
    feed = Feed(20, is_whole=False)
    feed.connected(0)
    assert feed.live(event(7), 1) + feed.expire(10 * PATIENCE_MS) == []
    assert numbers(feed.recent(events(2, 7))) == [("b1", 2), ("b1", 7)]


@pytest.mark.parametrize("answer_comes_first", [True, False])
def test_feed_of_some_kinds_asks_for_what_came_before_its_subscription(answer_comes_first):
    """The node publishes 3 after its first answer, and before it knows of the subscription."""
    feed = Feed(20, is_whole=False)
    feed.connected(0)
    feed.wants_recent = False
    steps = [lambda: feed.recent(events(1, 2)), lambda: feed.live(event(4), 1)]
    delivered = [each for step in steps[:: 1 if answer_comes_first else -1] for each in step()]
    assert feed.wants_recent
    delivered += feed.recent(events(1, 2, 3, 4)) + feed.live(event(9), 2)
    assert [seq for _, seq in numbers(delivered)] == [1, 2, 3, 4, 9]


def test_first_delivery_hides_events_before_the_tail():
    feed = Feed(2)
    feed.connected(0)
    assert feed.wants_recent
    [delivery] = feed.recent(events(5, 6, 7, 8))
    assert ([item.seq for item in delivery.events], delivery.hidden, delivery.lost) == ([5, 6, 7, 8], 2, 0)


def test_tail_counts_only_shown_events():
    feed = Feed(2, counts=lambda item: item.kind != "status")
    feed.connected(0)
    kinds = {1: "log", 2: "log", 3: "status", 4: "log", 5: "status"}
    [delivery] = feed.recent([event(seq, kind=kind) for seq, kind in kinds.items()])
    assert [item.seq for item in delivery.events[delivery.hidden :]] == [2, 3, 4, 5]


def test_empty_tail_hides_all_past_events():
    feed = Feed(0)
    feed.connected(0)
    assert feed.live(event(4), 1) == []
    [delivery] = feed.recent(events(2, 3, 4))
    assert [item.seq for item in delivery.events[delivery.hidden :]] == [4]


def test_live_events_wait_for_past_ones():
    feed = Feed(20)
    feed.connected(0)
    assert feed.live(event(3), 1) == [] and feed.live(event(4), 2) == []
    assert numbers(feed.recent(events(1, 2, 3))) == [("b1", number) for number in (1, 2, 3, 4)]
    assert feed.live(event(4), 3) == []
    assert numbers(feed.live(event(5), 4)) == [("b1", 5)]


def test_live_events_wait_no_longer_than_the_patience():
    feed = Feed(20)
    feed.connected(0)
    feed.live(event(3), 1)
    assert feed.expire(PATIENCE_MS - 1) == []
    assert numbers(feed.expire(PATIENCE_MS)) == [("b1", 3)]
    assert feed.deadline is None
    assert numbers(feed.live(event(4), PATIENCE_MS + 1)) == [("b1", 4)]


def test_gap_is_filled_by_the_answer():
    feed = settled()
    assert feed.live(event(6), 2_000) == [] and feed.wants_recent
    [delivery] = feed.recent(events(2, 3, 4, 5, 6))
    assert (numbers([delivery]), delivery.hidden, delivery.lost) == ([("b1", 4), ("b1", 5), ("b1", 6)], 0, 0)


def test_lost_events_are_counted():
    feed = settled()
    feed.live(event(10), 2_000)
    [delivery] = feed.recent(events(8, 9, 10))
    assert (numbers([delivery]), delivery.lost) == ([("b1", 8), ("b1", 9), ("b1", 10)], 4)


def test_gaps_within_one_answer_are_not_losses():
    feed = settled()
    feed.live(event(9), 2_000)
    [delivery] = feed.recent(events(2, 5, 8, 9))
    assert (numbers([delivery]), delivery.lost) == ([("b1", 5), ("b1", 8), ("b1", 9)], 0)


def test_gaps_around_an_answer_are_losses():
    feed = settled()
    feed.live(event(12), 2_000)
    [delivery] = feed.recent(events(6, 9))
    assert (numbers([delivery]), delivery.lost) == ([("b1", 6), ("b1", 9), ("b1", 12)], 2 + 2)


def test_answer_with_two_processes_keeps_their_losses_apart():
    feed = settled()
    feed.live(event(6), 2_000)
    deliveries = feed.recent([*events(5), *events(3, 8, boot="b2")])
    assert numbers(deliveries) == [("b1", 5), ("b1", 6), ("b2", 3), ("b2", 8)]
    assert [delivery.lost for delivery in deliveries] == [1, 2]


def test_questions_about_gaps_are_rate_limited():
    feed = settled()
    feed.live(event(6), 2_000)
    feed.wants_recent = False
    feed.recent([])
    [delivery] = feed.live(event(9), 2_000 + ASK_EVERY_MS - 1)
    assert (delivery.lost, feed.wants_recent) == (2, False)
    assert feed.live(event(20), 2_000 + ASK_EVERY_MS) == [] and feed.wants_recent


def test_restarted_node_is_followed_from_its_first_event():
    feed = settled()
    assert feed.live(event(3, "b2"), 50) == [] and feed.wants_recent
    [delivery] = feed.recent(events(1, 2, 3, boot="b2"))
    assert (numbers([delivery]), delivery.hidden, delivery.lost) == ([("b2", 1), ("b2", 2), ("b2", 3)], 0, 0)
    assert feed.live(event(4, "b1"), 60) == []


def test_held_events_of_a_stopped_node_are_delivered():
    feed = settled()
    feed.live(event(6), 2_000)
    deliveries = feed.recent(events(1, boot="b2"))
    assert numbers(deliveries) == [("b1", 6), ("b2", 1)]
    assert [delivery.lost for delivery in deliveries] == [2, 0]


def test_answer_without_new_events_delivers_nothing():
    feed = settled()
    feed.connected(5)
    assert feed.recent(events(1, 2, 3)) == []
    assert feed.deadline is None


@given(st.data())
def test_each_event_is_delivered_once_or_counted_as_lost(data):
    """Deliveries have rising sequence numbers, and missing events are counted, for any faults.

    Statuses that newer ones have replaced need not be counted.
    """
    feed = Feed(1_000)
    feed.connected(0)
    happened: list[Event] = []
    node = Publisher("c", "n1", 1, lambda: 0, happened.append)
    shown, lost, now = [], 0, 0.0
    for _ in range(data.draw(st.integers(1, 30))):
        now += data.draw(st.sampled_from([1, PATIENCE_MS, ASK_EVERY_MS]))
        match data.draw(st.sampled_from(["happens", "dropped", "answer", "expire", "connected"])):
            case "happens":
                publish_raw(node, data.draw(st.sampled_from(["log", "status"])))
                deliveries = feed.live(happened[-1], now)
            case "dropped":
                publish_raw(node, data.draw(st.sampled_from(["log", "status"])))
                deliveries = []
            case "answer":
                deliveries = feed.recent(node.recent(data.draw(st.sampled_from([1, 4, 1_000]))))
            case "expire":
                deliveries = feed.expire(now)
            case _:
                feed.connected(now)
                deliveries = []
        for delivery in deliveries:
            assert delivery.lost >= 0
            lost += delivery.lost if shown else delivery.events[0].seq - 1 + delivery.lost
            shown += [item.seq for item in delivery.events]
    assert shown == sorted(set(shown))
    if shown:
        unseen = [item for item in happened[: shown[-1]] if item.seq not in shown]
        assert sum(item.kind != "status" for item in unseen) <= lost <= len(unseen)
