"""What the user's hooks print, on all nodes: the lines so far (`read_output`), and later ones (`follow_output`).

The lines are the `hook` events that the monitor shows. A node keeps the newest in memory, and all others in its log,
from which it reads the last lines before its start.

Each start of a node's process has a new `boot_id`, and numbers its events (`seq`) from 1.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import closing
from enum import Enum, auto
from functools import partial
from typing import Any, NamedTuple

from zraft.client.observe.event_log import merged
from zraft.client.observe.subscriptions import Feed, News, Sources
from zraft.client.transport.status import ask_nodes
from zraft.config import Config
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.decoding import convert
from zraft.wire.event_reading import decoded, in_order_of_time
from zraft.wire.event_types import (
    HookEvent,
    HookState,
    data_of,
)
from zraft.wire.events import (
    EARLIER_OUTPUT,
    RECENT_MAX,
    EarlierLine,
    EarlierOutput,
    Event,
)
from zraft.wire.requests import Outcome, PastEvents, RecentEvents, Status
from zraft.wire.subscription import QUEUE_MAX

SILENT_MS = 3_500
"""A node publishes its status every second. After this long without an event, it counts as missing."""
BACKLOG_MAX = QUEUE_MAX // 2
"""A queue that gives this many events without running empty may have been full. ZeroMQ frees it in halves."""
_TURN_MS = 500
"""The longest wait for events, so that a missing node is noticed."""
_ANSWER_S = 5.0
_DISK_S = 2.0
_QUESTION = RecentEvents(0, RECENT_MAX, only_hooks=True)
"""The request for the hook events that a node has in memory."""


class Output(NamedTuple):
    """The lines that the nodes still have, and the nodes that have not answered."""

    events: Mapping[NodeId, list[Event]]
    """The events of each node that has answered."""
    missing: list[NodeId]
    partial: Collection[NodeId] = ()
    """The nodes that may have printed more before their first event here."""

    @property
    def lines(self) -> list[Event]:
        """The lines of all nodes, in the order in which they were printed."""
        return _lines_in(self.events.values())

    def forgetful(self, since_ms: int) -> list[NodeId]:
        """Return the nodes that may have printed lines after this time which they no longer have."""
        nodes = []
        for node, events in self.events.items():
            lacks_oldest = len(events) >= RECENT_MAX or node in self.partial
            if lacks_oldest and (not events or events[0].wall_ms > since_ms):
                nodes.append(node)
        return nodes


def read_output(config: Config, statuses: Mapping[NodeId, Status | None]) -> Output:
    """Ask the nodes that have given a status for their lines. Raises `AccessDenied` for a key with a prefix."""
    answering = [node for node, status in statuses.items() if status is not None]
    # In this order, a node that restarts between the two requests reports no line twice.
    logged = _results(config, answering, PastEvents(0, kinds=EARLIER_OUTPUT), _DISK_S)
    recent = _results(config, answering, _QUESTION, _ANSWER_S)
    events = {}
    cut = []
    for node, result in recent.items():
        earlier = convert(logged.get(node, {}), EarlierOutput)
        older = [_as_event(config, node, line) for line in earlier.lines]
        events[node] = (older + convert(result, list[Event]))[-RECENT_MAX:]
        if not earlier.is_whole:
            cut.append(node)
    return Output(events, [node for node in statuses if node not in events], cut)


def _results(
    config: Config, nodes: list[NodeId], question: PastEvents | RecentEvents, timeout_s: float
) -> dict[NodeId, Any]:
    """Send a request to these nodes; return the result of each that has answered it."""
    replies = ask_nodes(config, lambda _: question, nodes=nodes, timeout_s=timeout_s)
    return {node: each.result for node, each in replies.items() if each is not None and each.outcome == Outcome.DONE}


def _as_event(config: Config, node: NodeId, line: EarlierLine) -> Event:
    """Return a line of the log as an event. The log has neither its stream nor anything about its run."""
    data = data_of(HookEvent(hook="", seq=0, event=line.event, term=0, state=HookState.OUTPUT, line=line.text))
    # Only the node, the time and the data matter. The other fields are placeholders.
    return Event(1, config.cluster.name, node, "", 0, line.at_ms, 0, None, "hook", data)


def _lines_in(streams: Iterable[list[Event]]) -> list[Event]:
    return in_order_of_time(merged(map(_user_output, streams)))


def _user_output(events: Iterable[Event]) -> list[Event]:
    return [event for event, body in decoded(events) if isinstance(body, HookEvent) and body.is_user_output]


class Change(Enum):
    """What happens to the lines of one node."""

    MISSING = auto()
    BACK = auto()
    OVERRUN = auto()
    """The node may have dropped lines before they were read."""


class Notice(NamedTuple):
    """A report that a node is missing, is back, or may have dropped lines."""

    change: Change
    node: NodeId


class Position:
    """How far each node's lines are read, and which nodes are missing. No I/O."""

    def __init__(self, past: Output, now_ms: float) -> None:
        self._newest = {(each.node, each.boot_id): each.seq for events in past.events.values() for each in events}
        """By node and process: the number of the newest event that `past` has. Only later events are new."""
        self._heard_ms = dict.fromkeys(past.events, now_ms)
        self._missing = set(past.missing)
        self._backlog: Counter[NodeId] = Counter()
        """How many events each node has sent since the queues were last empty, or since its last `OVERRUN`."""

    def advance(self, news: Iterable[News], now_ms: float, *, is_behind: bool = False) -> Iterator[Event | Notice]:
        """Yield what has changed about the nodes, and then the lines that are new.

        `is_behind` says that more events wait in the queues.
        """
        streams: dict[NodeId, list[Event]] = {}
        for node, delivery in news:
            unread = [each for each in delivery.events if each.seq > self._newest.get((node, each.boot_id), 0)]
            streams.setdefault(node, []).extend(unread)
            self._heard_ms[node] = now_ms
            if node in self._missing:
                self._missing.remove(node)
                yield Notice(Change.BACK, node)
            self._backlog[node] += len(delivery.events)
            # Either the node's memory or the subscription's queue was full.
            if len(unread) >= RECENT_MAX or self._backlog[node] >= BACKLOG_MAX:
                del self._backlog[node]
                yield Notice(Change.OVERRUN, node)
        if not is_behind:
            self._backlog.clear()
        for node, heard_ms in self._heard_ms.items():
            if now_ms - heard_ms >= SILENT_MS and node not in self._missing:
                self._missing.add(node)
                yield Notice(Change.MISSING, node)
        yield from _lines_in(streams.values())


def follow_output(config: Config, past: Output) -> Iterator[Event | Notice]:
    """Yield each line after those of `past` once, also of nodes that restart or join. Ends only by an exception."""
    nodes = [node.id for node in config.nodes]
    feed = partial(Feed, RECENT_MAX, is_whole=False)
    with closing(Sources(config, nodes, feed, ("hook", "status"), question=_QUESTION)) as sources:
        position = Position(past, monotonic() * 1_000)
        while True:
            ready = sources.wait(_TURN_MS)
            now_ms = monotonic() * 1_000
            news = sources.take(ready, now_ms)
            yield from position.advance(news, now_ms, is_behind=bool(sources.wait(0)))
            sources.check_cluster()
