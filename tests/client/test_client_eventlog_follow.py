"""Following event files: each event is shown once, although the subscription drops and repeats some."""

import threading
from collections.abc import Callable, Iterator
from contextlib import suppress

import pytest

from tests.client.recorder import Recorder, event
from tests.support.node_sockets import WAIT_S
from zraft.client.observe import event_log as following
from zraft.client.observe.event_log import FollowedFile, Reading, follow
from zraft.config import Config
from zraft.wire import events
from zraft.wire.events import Event
from zraft.wire.requests import EventsPage, Outcome, Reply

Start = Callable[[str], Recorder]


class _Over(Exception):
    """Ends `follow` at the end of a test."""


class Follower:
    """Runs `follow` in a thread, until a `stopping` event."""

    def __init__(self, config: Config, readings: list[Reading]) -> None:
        self.shown: list[Event] = []
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._run, args=(config, readings), daemon=True)
        self._thread.start()

    def _run(self, config: Config, readings: list[Reading]) -> None:
        with suppress(_Over):
            follow(config, readings, self._show)

    def _show(self, found: list[Event]) -> None:
        if found[0].kind == "stopping":
            raise _Over
        with self._changed:
            self.shown += found
            self._changed.notify_all()

    def wait_for(self, *found: Event) -> None:
        """Wait until exactly these events have been shown; the events of each node in this order."""
        with self._changed:
            assert self._changed.wait_for(lambda: len(self.shown) >= len(found), WAIT_S), self.shown
        for node in {each.node for each in found}:
            assert [each for each in self.shown if each.node == node] == [each for each in found if each.node == node]
        assert len(self.shown) == len(found)

    def end(self) -> None:
        self._thread.join(WAIT_S)
        assert not self._thread.is_alive()


@pytest.fixture
def node(record: Start) -> Recorder:
    return record("n1")


@pytest.fixture
def follower(watched: Config, node: Recorder) -> Iterator[Follower]:
    """Follow n1 from its first event."""
    made = Follower(watched, [Reading("n1", heartbeats=False)])
    yield made
    node.silent, node.refusals = False, 0
    node.happens(event("n1", 999, "stopping"))
    made.end()


def test_past_and_new_events_are_shown_once_in_order(node: Recorder, follower: Follower) -> None:
    before = [event("n1", seq) for seq in range(1, 8)]
    node.happens(*before)
    node.wait_for_subscriber()
    follower.wait_for(*before)
    later = [event("n1", seq, kind) for seq, kind in enumerate(["role", "vote", "hook"] * 20, 8)]
    for each in later:
        node.happens(each)
    follower.wait_for(*before, *later)


def test_dropped_events_are_read_at_the_next_status(node: Recorder, follower: Follower) -> None:
    node.wait_for_subscriber()
    node.happens(event("n1", 1))
    follower.wait_for(event("n1", 1))
    node.happens(event("n1", 2), event("n1", 3), published=False)
    node.happens(event("n1", 4, "status"), recorded=False)
    follower.wait_for(event("n1", 1), event("n1", 2), event("n1", 3))


def test_unrecorded_events_are_shown_as_published(node: Recorder, follower: Follower) -> None:
    node.wait_for_subscriber()
    node.happens(event("n1", 1))
    follower.wait_for(event("n1", 1))
    node.happens(event("n1", 2), event("n1", 3), recorded=False)
    follower.wait_for(event("n1", 1), event("n1", 2), event("n1", 3))
    node.happens(event("n1", 4))
    follower.wait_for(*(event("n1", seq) for seq in (1, 2, 3, 4)))


@pytest.mark.parametrize("outcome", [Outcome.INVALID])
def test_published_events_replace_an_unreadable_file(node: Recorder, follower: Follower, outcome: Outcome) -> None:
    node.outcome = outcome
    node.wait_for_subscriber()
    node.happens(event("n1", 1), event("n1", 2))
    follower.wait_for(event("n1", 1), event("n1", 2))
    node.outcome = Outcome.DONE


def test_busy_node_is_asked_again(node: Recorder, follower: Follower) -> None:
    node.refusals = 5
    node.wait_for_subscriber()
    node.happens(*(event("n1", seq) for seq in range(1, 10)))
    follower.wait_for(*(event("n1", seq) for seq in range(1, 10)))


def test_lost_question_is_repeated(node: Recorder, follower: Follower, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(following, "REPEAT_S", 0.1)
    node.wait_for_subscriber()
    node.happens(event("n1", 1))
    follower.wait_for(event("n1", 1))
    node.silent = True
    node.happens(event("n1", 2))
    node.wait_for_questions(len(node.asked) + 2)
    node.silent = False
    follower.wait_for(event("n1", 1), event("n1", 2))


def test_restarted_node_is_followed_again(watched: Config, record: Start) -> None:
    first = record("n1")
    first.file = [event("n1", 1)]
    follower = Follower(watched, [Reading("n1", heartbeats=False)])
    first.wait_for_subscriber()
    follower.wait_for(event("n1", 1))
    first.close()
    again = record("n1")
    again.happens(event("n1", 1), event("n1", 2), event("n1", 1, boot="00aa"), published=False)
    follower.wait_for(event("n1", 1), event("n1", 2), event("n1", 1, boot="00aa"))
    again.wait_for_subscriber()
    again.happens(event("n1", 999, "stopping"))
    follower.end()


def test_node_that_starts_later_is_followed_from_the_start(watched: Config, record: Start) -> None:
    follower = Follower(watched, [Reading(name, heartbeats=False) for name in ("n1", "n2")])
    one = record("n1")
    one.happens(event("n1", 1))
    follower.wait_for(event("n1", 1))
    other = record("n2")
    other.happens(event("n2", 1), event("n2", 2))
    follower.wait_for(event("n1", 1), event("n2", 1), event("n2", 2))
    one.happens(event("n1", 999, "stopping"))
    follower.end()


def test_heartbeats_and_other_events_are_followed(watched: Config, record: Start) -> None:
    node = record("n1")
    follower = Follower(watched, [Reading("n1", heartbeats=heartbeats) for heartbeats in (False, True)])
    node.wait_for_subscriber()
    node.happens(event("n1", 1, "heartbeat"))
    follower.wait_for(event("n1", 1, "heartbeat"))
    node.happens(event("n1", 2, "role"))
    follower.wait_for(event("n1", 1, "heartbeat"), event("n1", 2, "role"))
    node.happens(event("n1", 999, "stopping"))
    follower.end()


# -- one reading, without sockets --------------------------------------------------------------------------------------


def answer(*found: Event, more: bool = False, offset: int = 0) -> Reply:
    page = EventsPage([events.as_json(each) for each in found], 1, offset, more)
    return Reply(1, Outcome.DONE, {"events": page.events, "serial": 1, "offset": offset, "more": more})


def test_event_after_the_question_needs_another_answer() -> None:
    file = FollowedFile(Reading("n1", heartbeats=False))
    file.asked(1, 0.0)
    file.published(event("n1", 1))
    assert file.answered(answer(), 0.1) == [], "the answer may be older than the event"
    assert file.is_due(0.1)
    file.asked(2, 0.1)
    assert file.answered(answer(event("n1", 1)), 0.2) == [event("n1", 1)]
    assert not file.is_due(0.2)


def test_event_on_a_later_page_counts_as_recorded() -> None:
    file = FollowedFile(Reading("n1", heartbeats=False))
    file.published(event("n1", 2))
    file.asked(1, 0.0)
    assert file.answered(answer(event("n1", 1), more=True), 0.1) == [event("n1", 1)]
    assert file.is_due(0.1)
    file.asked(2, 0.1)
    assert file.answered(answer(event("n1", 2)), 0.2) == [event("n1", 2)]
    assert file.unread == {}


def test_refusal_delays_the_next_question() -> None:
    file = FollowedFile(Reading("n1", heartbeats=False))
    file.published(event("n1", 1))
    file.asked(1, 0.0)
    assert file.answered(Reply(1, Outcome.REFUSED, message="busy"), 1.0) == []
    assert not file.is_due(1.0)
    assert file.is_due(1.0 + following.BUSY_S)
