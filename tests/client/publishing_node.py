"""A fake node that publishes the events that a test gives it."""

import threading
import time
from typing import Any

import msgspec

from tests.support.node_sockets import WAIT_S, NodeSockets
from zraft.config import Config
from zraft.wire import events, requests


def publish_raw(publisher: events.Publisher, kind: str, /, **data: Any) -> None:
    """Publish any data, also what no struct allows, as a node of another version may."""
    publisher._publish(kind, lambda: data, may_record=data.get("state") != "output")


class FakeNode(NodeSockets):
    """Publishes events on request, and answers `RecentEvents` and `StatusRequest`."""

    def __init__(self, config: Config, node_id: str) -> None:
        super().__init__(config, node_id)
        self.lie: Any = None
        """If set, the result of every answer."""
        self.has_lied = False
        self.garbled = 0
        """How many of the next answers are lost: they bear a wrong id."""
        self._publisher = events.Publisher(config.cluster.name, node_id, self.boot_id, _wall_ms, self.emit)
        self.begin()

    def publish(self, kind: str, /, **data: Any) -> None:
        """Publish an event."""
        self.order(lambda: publish_raw(self._publisher, kind, **data))

    def settle(self) -> None:
        """Wait until all events are published."""
        done = threading.Event()
        self.order(done.set)
        assert done.wait(WAIT_S), f"{self.id} does not publish"

    def leads(self, term: int) -> None:
        """Publish the event of a node that becomes leader."""
        self.publish("role", role="leader", term=term, leader=self.id, reason="election", prev_role="candidate")

    def reply(self, request: Any) -> requests.Reply:
        if self.garbled:
            self.garbled -= 1
            return requests.Reply(request.id + 1_000, requests.Outcome.DONE)
        if self.lie is not None:
            result: Any = self.lie
            self.has_lied = True
        elif isinstance(request, requests.RecentEvents):
            result = [msgspec.to_builtins(event) for event in self._publisher.recent(request.count)]
        elif isinstance(request, requests.PastEvents):
            result = msgspec.to_builtins(requests.EventsPage([], 0, 0, False))
        elif isinstance(request, requests.TransferRequest):
            result = None
        elif isinstance(request, requests.Hello):
            result = {"cluster": self._config.cluster.name}
        else:
            result = msgspec.to_builtins(status(self._config, self.id, request))
        return requests.Reply(request.id, requests.Outcome.DONE, result)


def status(config: Config, node_id: str, request: requests.StatusRequest) -> requests.Status:
    """Return a status in which n1 leads term 3."""
    entries = [requests.EntryView(9, 3, "command", "kv put a=1", False), requests.EntryView(8, 3, "noop", "n1", True)]
    return requests.Status(
        node=node_id,
        endpoint=config.node(node_id).client,
        role="leader" if node_id == "n1" else "follower",
        term=3,
        leader="n1",
        voted_for="n1",
        commit_index=8,
        last_applied=8,
        last_index=9,
        election_timer_ms=120,
        election_timeout_ms=731,
        healthy=True,
        uptime_s=12.5,
        pid=4_321,
        warnings=["the disk is slow"] if node_id == "n2" else [],
        log=entries[: request.log],
    )


def _wall_ms() -> int:
    return time.time_ns() // 1_000_000
