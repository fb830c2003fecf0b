"""`Sources` with publishers that start, stop and send invalid messages."""

import time
from collections.abc import Callable

import msgspec
import pytest
import zmq

from tests.support.awaiting import eventually
from zraft.client.observe.subscriptions import Feed, Sources
from zraft.wire import events
from zraft.wire.events import Event

WAIT_S = 10.0


class Watcher:
    """Collects the deliveries of `Sources`."""

    def __init__(self, config, nodes, tail=20):
        self.sources = Sources(config, nodes, lambda: Feed(tail))
        self.shown: list[Event] = []
        self.seen: list[Event] = []
        self.lost = 0

    def until(self, condition: Callable[[], bool], what: str) -> None:
        eventually(lambda: f"{what}; seen {self.seen}", condition, WAIT_S, step=self._take)

    def _take(self) -> None:
        ready = self.sources.wait(20)
        for item in self.sources.take(ready, time.monotonic() * 1_000):
            self.lost += item.delivery.lost
            self.seen += item.delivery.events
            self.shown += item.delivery.events[item.delivery.hidden :]

    def messages(self) -> list[str]:
        return [event.data["message"] for event in self.shown]


@pytest.fixture
def watch(watched):
    watchers: list[Watcher] = []

    def watch(*nodes: str, tail: int = 20) -> Watcher:
        watchers.append(Watcher(watched, nodes, tail))
        return watchers[-1]

    yield watch
    for watcher in watchers:
        watcher.sources.close()


def say(node, *texts: str) -> None:
    for text in texts:
        node.publish("log", level="INFO", message=text)


def test_sources_deliver_the_tail_and_then_new_events(start, watch):
    node = start("n1")
    say(node, *"abcde")
    node.settle()
    watcher = watch("n1", tail=2)
    watcher.until(lambda: len(watcher.shown) == 2, "the tail")
    say(node, "f")
    watcher.until(lambda: len(watcher.shown) == 3, "what follows")
    assert watcher.messages() == ["d", "e", "f"]
    assert [event.data["message"] for event in watcher.seen] == list("abcdef")


def test_sources_may_start_before_the_node(start, watch):
    watcher = watch("n1")
    watcher.sources.wait(0)
    node = start("n1")
    say(node, "hello")
    watcher.until(lambda: watcher.shown, "the first event")
    assert watcher.messages() == ["hello"]


def test_restarted_node_is_followed_from_its_first_event(start, watch):
    watcher = watch("n1")
    for generation in range(3):
        node = start("n1")
        say(node, f"{generation}a", f"{generation}b")
        watcher.until(lambda: len(watcher.shown) == 2 * (generation + 1), "both events")  # noqa: B023 - used at once
        node.close()
    assert watcher.messages() == ["0a", "0b", "1a", "1b", "2a", "2b"]
    assert watcher.lost == 0


def test_node_that_does_not_answer_is_followed(start, watch):
    node = start("n1")
    node.silent = True
    watcher = watch("n1")
    node.wait_for_subscriber()
    say(node, "one", "two")
    watcher.until(lambda: len(watcher.shown) == 2, "the live events")
    assert watcher.messages() == ["one", "two"]


def test_sources_subscribe_only_to_the_given_nodes(start, watch):
    first, second = start("n1"), start("n2")
    watcher = watch("n2")
    say(first, "not this")
    say(second, "this")
    watcher.until(lambda: watcher.shown, "the event")
    second.wait_for_subscriber()
    assert watcher.messages() == ["this"] and first.asked == []


def test_invalid_events_are_dropped(watched, watch):
    context = zmq.Context()
    try:
        publisher = context.socket(zmq.XPUB)
        publisher.bind(watched.node("n1").events)
        watcher = watch("n1")
        assert publisher.poll(WAIT_S * 1_000), "no subscriber connected"
        stranger = Event(1, "watched", "n2", "b", 1, 0, 0, None, "log", {})
        good = Event(1, "watched", "n1", "b", 1, 0, 0, None, "log", {"message": "good"})
        for frames in (
            [b"x"],
            [b"x", b"\xc1"],
            [b"x", b"\x80", b""],
            [b"n1/log", b"\x81\xa1v\x01"],
            events.encode(stranger),
        ):
            publisher.send_multipart(frames)
        publisher.send_multipart(events.encode(good))
        watcher.until(lambda: watcher.shown, "the one good event")
        assert watcher.messages() == ["good"]
    finally:
        context.destroy(linger=0)


@pytest.mark.parametrize("lie", [{"not": "a list"}, [{"v": 1}], ["x"], 5])
def test_invalid_answers_are_dropped(start, watch, lie):
    node = start("n1")
    node.lie = lie
    watcher = watch("n1")
    watcher.until(lambda: node.has_lied, "the lie")
    node.lie = None
    say(node, "the truth")
    watcher.until(lambda: watcher.shown, "an event")
    assert watcher.messages() == ["the truth"]


def test_answer_with_events_of_another_node_is_filtered(start, watch):
    node = start("n1")
    node.lie = [msgspec.to_builtins(Event(1, "watched", "n3", "b", 1, 0, 0, None, "log", {"message": "not mine"}))]
    watcher = watch("n1")
    watcher.until(lambda: node.asked, "the question")
    node.lie = None
    say(node, "mine")
    watcher.until(lambda: watcher.shown, "an event")
    assert watcher.messages() == ["mine"]


def test_subscription_socket_options(watched, watch):
    """The monitor has 200 ms to show the role of a restarted node: to reconnect, and to ask for missed events."""
    sub = watch("n1").sources.nodes["n1"].sockets[0]
    assert sub.getsockopt(zmq.TYPE) == zmq.SUB
    assert {
        "linger": sub.getsockopt(zmq.LINGER),
        "rcvhwm": sub.getsockopt(zmq.RCVHWM),
        "max": sub.getsockopt(zmq.MAXMSGSIZE),
        "reconnect": (sub.getsockopt(zmq.RECONNECT_IVL), sub.getsockopt(zmq.RECONNECT_IVL_MAX)),
    } == {"linger": 0, "rcvhwm": 20_000, "max": 16 << 20, "reconnect": (50, 100)}
