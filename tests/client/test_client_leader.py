"""Finding and watching the leader while nodes start, stop, lag behind and contradict each other."""

import itertools
import time
from collections.abc import Callable, Iterator

import msgspec
import pytest
import zmq

from tests.support.awaiting import PATIENCE_S, eventually
from zraft.admin.observe import leader as asking
from zraft.admin.observe import leader as leadership
from zraft.admin.observe.leader import Leader, Leadership
from zraft.errors import ClusterReplaced, Unavailable, ZraftError
from zraft.wire import events
from zraft.wire.requests import Status

pytestmark = pytest.mark.medium

WAIT_S = 10.0


class Watcher:
    """Collects the leaders that `Leadership` reports."""

    def __init__(self, config) -> None:
        self.config = config
        self.leadership = Leadership(config, now_ms())
        self.told: list[tuple[str, int]] = []

    def turn(self) -> None:
        ready = [socket for socket, _ in self.leadership.poller.poll(20)]
        found = self.leadership.take(ready, now_ms())
        if found is not None:
            assert found.endpoint == self.config.node(found.node).client
            self.told.append((found.node, found.term))

    def until(self, *told: tuple[str, int]) -> None:
        eventually(
            lambda: f"{told}; reported so far {self.told}", lambda: self.told == list(told), WAIT_S, step=self.turn
        )


@pytest.fixture
def watch(watched) -> Iterator[Callable[[], Watcher]]:
    watchers: list[Watcher] = []

    def watch() -> Watcher:
        watchers.append(Watcher(watched))
        return watchers[-1]

    yield watch
    for watcher in watchers:
        watcher.leadership.close()


def now_ms() -> float:
    return time.monotonic() * 1_000


def truth(config, node: str, leader: str | None, term: int) -> dict:
    """Return a status of `node` that names `leader`."""
    endpoint = config.node(node).client
    role = "leader" if node == leader else "follower"
    return msgspec.to_builtins(Status(node, endpoint, role, term, leader, None, 7, 7, 7, 1, 1, True, 1.0, 1))


def test_watch_reports_the_leader_and_each_newer_one(start, watch):
    nodes = {name: start(name) for name in ("n1", "n2", "n3")}
    watcher = watch()
    watcher.until(("n1", 3))
    for node in nodes.values():
        node.wait_for_subscriber()
    nodes["n2"].leads(4)
    watcher.until(("n1", 3), ("n2", 4))
    nodes["n3"].publish("role", role="follower", term=6, leader="n1", reason="x", prev_role="candidate")
    watcher.until(("n1", 3), ("n2", 4), ("n1", 6))
    nodes["n2"].publish("role", role="follower", term=7, leader=None, reason="x", prev_role="leader")
    nodes["n2"].leads(9)
    watcher.until(("n1", 3), ("n2", 4), ("n1", 6), ("n2", 9))


def test_watch_never_reports_an_older_leader(start, watch):
    nodes = {name: start(name) for name in ("n1", "n2", "n3")}
    watcher = watch()
    for node in nodes.values():
        node.wait_for_subscriber()
    nodes["n2"].leads(8)
    watcher.until(("n2", 8))
    nodes["n1"].leads(3)
    nodes["n1"].leads(8)
    nodes["n1"].publish("status", term=7, leader="n1", role="leader")
    for node in nodes.values():
        node.settle()
    nodes["n1"].leads(9)
    watcher.until(("n2", 8), ("n1", 9))


def test_watch_waits_for_all_nodes_at_first(watched, start, watch, monkeypatch):
    """A node that was cut off still reports itself as leader of term 3, and answers before the others."""
    monkeypatch.setattr(leadership, "SETTLING_MS", 60_000)
    for name in ("n1", "n3"):
        start(name)
    late = start("n2")
    late.silent = True
    late.lie = truth(watched, "n2", "n3", 5)
    watcher = watch()
    while not late.asked:
        watcher.turn()
    late.wait_for_subscriber()
    assert watcher.told == []
    late.publish("status", term=5, leader="n3", role="follower")
    watcher.until(("n3", 5))


def test_watch_does_not_wait_long_for_silent_nodes(start, watch):
    start("n2")
    began = time.monotonic()
    watch().until(("n1", 3))
    assert time.monotonic() - began < 2


def test_watch_continues_while_the_cluster_restarts(watched, start, watch):
    watcher = watch()
    for term in (4, 5):
        node = start("n2")
        node.lie = truth(watched, "n2", "n2", term)
        watcher.until(*(("n2", each) for each in range(4, term + 1)))
        node.close()


def test_watch_asks_a_node_whose_events_are_missing(watched, start, watch, monkeypatch):
    """Events and answers use different ports, and a firewall may block one."""
    monkeypatch.setattr(leadership, "SILENT_MS", 50)
    node = start("n2")
    watcher = watch()
    watcher.until(("n1", 3))
    asked = len(node.asked)
    node.lie = truth(watched, "n2", "n2", 4)
    watcher.until(("n1", 3), ("n2", 4))
    assert len(node.asked) > asked


@pytest.mark.parametrize("report", [(None, 0), ("n2", 3)])
def test_watch_ends_when_most_nodes_have_forgotten_their_term(watched, start, watch, monkeypatch, report):
    monkeypatch.setattr(leadership, "SILENT_MS", 20)
    nodes = {name: start(name) for name in ("n1", "n2", "n3")}
    watcher = watch()
    watcher.until(("n1", 3))

    def turn_until_asked(node) -> None:
        asked = len(node.asked)
        eventually("some more questions", lambda: watcher.turn() or len(node.asked) > asked + 3)

    turn_until_asked(nodes["n2"])
    for name in ("n1", "n2"):  # One after the other loses its data, and catches up.
        nodes[name].lie = truth(watched, name, *report)
        turn_until_asked(nodes[name])
        nodes[name].lie = None
        turn_until_asked(nodes[name])
    for name in ("n1", "n2"):
        nodes[name].lie = truth(watched, name, *report)
    with pytest.raises(ClusterReplaced, match="restarted without their data"):
        watcher.until(("no", 0))


def test_watch_ignores_invalid_messages(watched, start, watch):
    node = start("n1")
    node.lie = {"term": "soon"}
    watcher = watch()
    node.wait_for_subscriber()
    for data in ({}, {"term": "x", "leader": "n1"}, {"term": 5, "leader": 7}, {"term": 5}):
        node.publish("role", **data)
    context: zmq.Context = zmq.Context()
    stranger = context.socket(zmq.PUB)
    stranger.bind(watched.node("n3").events)
    try:
        foreign = events.Event(1, "watched", "n2", "b", 1, 0, 9, None, "role", {"term": 9, "leader": "n2"})
        deadline = time.monotonic() + 0.5  # A PUB socket does not report subscribers, so repeat the messages.
        while time.monotonic() < deadline:
            for frames in (events.encode(foreign), [b"n3/role"], [b"n3/role", b"\xc1"]):
                stranger.send_multipart([b"n3/role", *frames[1:]])
            watcher.turn()
        node.leads(6)
        watcher.until(("n1", 6))
    finally:
        context.destroy(linger=0)


def test_leader_missing_in_the_configuration_has_no_endpoint(watched):
    assert leadership.endpoint_of(watched, "n4") == ""


# -- find_leader and transfer ------------------------------------------------------------------------------------------


def lead(config, nodes, leader: str | None, term: int) -> None:
    for name, node in nodes.items():
        node.lie = truth(config, name, leader, term)


def test_find_leader_requires_a_majority(watched, start):
    nodes = {name: start(name) for name in ("n1", "n2", "n3")}
    assert asking.find_leader(watched) == Leader("n1", 3, watched.node("n1").client)
    assert asking.find_leader(watched, 0, newer_than=3) is None
    for name in ("n2", "n3"):
        nodes[name].lie = truth(watched, name, None, 4)
    assert asking.find_leader(watched, 0) is None, "no majority follows it"
    lead(watched, nodes, None, 5)
    assert asking.find_leader(watched, 0) is None


def test_find_leader_ignores_a_leader_that_is_down(watched, start):
    for name in ("n2", "n3"):
        start(name)
    assert asking.find_leader(watched, 0) is None


def test_find_leader_without_any_node_is_unavailable(watched):
    with pytest.raises(Unavailable, match="no node of watched answers"):
        asking.find_leader(watched, 0)


def test_transfer_to_the_leader_tells_it_and_waits_for_no_election(watched, start):
    """The leader then ends the pause of a failed script."""
    nodes = {name: start(name) for name in ("n1", "n2", "n3")}
    assert asking.transfer(watched, "n1", PATIENCE_S).node == "n1"
    assert any(type(request).__name__ == "TransferRequest" for request in nodes["n1"].asked)


def test_transfer_that_does_not_happen_raises(watched, start, monkeypatch):
    """The time is up once the leader has the request, however busy the host is."""
    nodes = {name: start(name) for name in ("n1", "n2", "n3")}
    lead(watched, nodes, "n1", 3)
    ticks = itertools.count(step=PATIENCE_S)

    def clock():
        return next(ticks) if any(type(each).__name__ == "TransferRequest" for each in nodes["n1"].asked) else 0

    monkeypatch.setattr(asking, "monotonic", clock)
    with pytest.raises(ZraftError, match="n1 did not transfer leadership to n2 in time"):
        asking.transfer(watched, "n2", PATIENCE_S)
