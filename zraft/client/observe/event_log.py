"""Reads the event files of nodes: what they contain now (`read_past`), and what is added later (`follow`).

`follow` subscribes to the events of each node. When one is published, the file is read from the last position. Events
that the subscription drops, or that precede it, are in the file as well. So each event is shown once, and the events of
a node are in order. An event that a node could not write to its file is shown as it was published.

A node has two event files: one for heartbeats, and one for the rest. A `Reading` is a position in one of them, and a
*question* is the request for the next page from there. Each start of a node's process has a new `boot_id`, and numbers
its events (`seq`) from 1.
"""

import heapq
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from itertools import product
from typing import NamedTuple, Protocol

import msgspec

from zraft.client.observe.subscriptions import Subscriptions
from zraft.config import Config
from zraft.errors import ProtocolError
from zraft.keys import Keyring
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire import events, names
from zraft.wire.addressing import Misdirected, OtherCluster
from zraft.wire.decoding import convert
from zraft.wire.event_reading import is_recorded
from zraft.wire.events import Event
from zraft.wire.handshakes import RENEW_S
from zraft.wire.link import Channel, Connector, check_cluster
from zraft.wire.requests import EventsPage, Outcome, PastEvents, Reply, check_allowed
from zraft.wire.subscription import Heard
from zraft.wire.waiting import readable

CONNECT_S = 0.8
"""`read_past` gives up a node that has not connected within this time."""
BUSY_S = 0.05
"""The pause before a node that was too busy to answer is asked again."""
REPEAT_S = 2.0
"""The timeout after which `follow` repeats an unanswered request for events."""
Show = Callable[[list[Event]], None]


class Records(Protocol):
    """Reads the event files on this host, as a fallback for nodes that cannot be asked."""

    def former(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Return the removed nodes that have records: those in `nodes`, or all if `nodes` has every current node."""

    def of_processes(self, nodes: Iterable[NodeId]) -> list[Event]:
        """Return what the supervisor has recorded about the processes of these nodes."""

    def of_node(self, node: NodeId, kinds: Sequence[str], since_ms: int) -> list[Event] | None:
        """Return the events that a node has recorded; None if its files are not on this host."""


class Past(NamedTuple):
    """The recorded events that `read_past` has collected, and the nodes that did not answer."""

    streams: list[list[Event]]
    """The events of each file that had any, in the order in which the node recorded them."""
    readings: list[Reading]
    """The position reached in each file, for `follow`. For a silent node this is the start of the file."""
    silent: list[NodeId]
    """Nodes that did not answer, or not to the end, and whose events are missing."""
    unanswered: tuple[NodeId, ...] = ()
    """All nodes that did not answer, or not to the end."""

    def events(self) -> Iterator[Event]:
        """Yield all events, node by node."""
        return (event for stream in self.streams for event in stream)

    def notes(self) -> list[str]:
        """Return a line about each node whose events are missing."""
        silent = [f"{node} does not answer; events that only it has recorded are missing" for node in self.silent]
        return silent + [f"{reading.node}: {reading.problem}" for reading in self.readings if reading.problem]


def read_past(
    cluster_id: int,
    endpoints: Mapping[NodeId, str],
    *,
    kinds: Sequence[str] = (),
    since_ms: int = 0,
    timeout_s: float = 5.0,
    keyring: Keyring | None = None,
) -> Past:
    """Read the events that nodes have recorded so far, from their client `endpoints`.

    Empty `kinds` means all kinds. `since_ms` is in milliseconds since 1970. `timeout_s` applies to each answer of a
    connected node.

    Raises
    ------
    ClusterReplaced
        Another cluster answers in place of this one.
    """
    names.wait_for_most(endpoints.values())
    with closing(Connector("events", cluster_id, keyring)) as connector:
        readers = [
            _PastReader(Channel(connector, endpoint, node, queues=True), readings(node, kinds, since_ms), timeout_s)
            for node, endpoint in endpoints.items()
        ]
        channels = [reader.channel for reader in readers]
        while waiting := [reader for reader in readers if not reader.is_done]:
            sockets = [socket for reader in waiting for socket in (reader.channel.socket, reader.channel.monitor)]
            readable(sockets, min(RENEW_S, min(reader.deadline for reader in waiting) - monotonic()))
            for reader in waiting:
                reader.advance(monotonic())
        check_cluster(channels, waits=True)
    streams = [stream for reader in readers for stream in reader.streams if stream]
    positions = [reading for reader in readers for reading in reader.readings]
    silent = [node for node, reader in zip(endpoints, readers, strict=True) if reader.is_silent]
    return Past(streams, positions, silent, tuple(silent))


def completed(past: Past, records: Records, nodes: Iterable[NodeId], kinds: Sequence[str], since_ms: int) -> Past:
    """Return `past` with this host's records added: the events of silent and removed nodes, and of the supervisor."""
    streams = list(past.streams)
    silent = []
    former = records.former(nodes)  # The nodes that were removed from the cluster.
    for node in [*past.silent, *former]:
        found = records.of_node(node, kinds, since_ms)
        if found is None and node not in former:
            silent.append(node)
        if found is None:
            continue
        streams.append(found)
        for reading, event in product(past.readings, found):  # So that `follow` does not show these events again.
            if reading.selects(event):
                reading.mark_read(event)
    if not kinds or "process" in kinds:
        streams.append([event for event in records.of_processes([*nodes, *former]) if event.wall_ms >= since_ms])
    return Past([stream for stream in streams if stream], past.readings, silent, past.unanswered)


def follow(
    config: Config,
    readings: Iterable[Reading],
    show: Show,
    of_joined: Callable[[NodeId], list[Reading]] = lambda node: [],
) -> None:
    """Pass new events to `show` for ever, like ``tail -f``, starting at the positions of `readings`, which advance.

    Each call of `show` gets events of one node, in order. `of_joined` returns the readings for a node that joins later.
    The function ends only by an exception, such as `ClusterReplaced`.
    """
    files: dict[NodeId, list[FollowedFile]] = {}
    for reading in readings:
        files.setdefault(reading.node, []).append(FollowedFile(reading))
    with closing(Subscriptions(config, files, ("status", *events.RECORDED))) as subscriptions:
        while True:
            due = min((file.deadline for file in _subscribed(files, subscriptions)), default=math.inf) - monotonic()
            for heard in subscriptions.read(subscriptions.wait(min(due, names.AGAIN_S) * 1_000)):
                if heard.node not in files:
                    files[heard.node] = [FollowedFile(reading) for reading in of_joined(heard.node)]
                for file in files[heard.node]:
                    if found := file.take(heard, monotonic()):
                        show(found)
            subscriptions.check_cluster()
            for file in _subscribed(files, subscriptions):
                if file.is_due(now := monotonic()):
                    # Without a connection the question is dropped. The next connection or REPEAT_S causes another one.
                    file.asked(subscriptions.nodes[file.reading.node].questions.send(file.reading.question()), now)


def _subscribed(files: Mapping[NodeId, list[FollowedFile]], subscriptions: Subscriptions) -> list[FollowedFile]:
    return [file for node in subscriptions.nodes for file in files.get(node, ())]


def merged(streams: Iterable[Iterable[Event]]) -> list[Event]:
    """Merge the events of several nodes into one list, oldest first. The order within each stream is preserved."""
    return [event for _, event in heapq.merge(*map(_with_sort_key, streams), key=lambda each: each[0])]


def _with_sort_key(stream: Iterable[Event]) -> Iterator[tuple[tuple[int, NodeId, str, int], Event]]:
    # The time in the key never falls. So a clock that was set back does not reorder a node's events.
    latest = 0
    for event in stream:
        latest = max(latest, event.wall_ms)
        yield (latest, event.node, event.boot_id, event.seq), event


# -- a position in an event file ---------------------------------------------------------------------------------------


class Reading:
    """A cursor in one of the two event files of a node: the heartbeats, or all other events.

    It returns only events of `kinds` (empty for all), from `since_ms` on, in milliseconds since 1970.
    """

    def __init__(self, node: NodeId, *, heartbeats: bool, kinds: Sequence[str] = (), since_ms: int = 0) -> None:
        self.node = node
        self.heartbeats = heartbeats
        self._kinds = tuple(kinds)
        self._since_ms = since_ms
        self._serial = 0
        self._offset = 0
        """With `_serial`, the position in the file, as the node has given it with the last page."""
        self._newest: dict[str, int] = {}
        """For each process of the node, the sequence number of the newest event read."""
        self.more = True
        """Whether the file has more events than were read."""
        self.problem = ""
        """Why no more events could be read; empty if there was no problem."""

    def question(self) -> PastEvents:
        """Return the request for the next page."""
        return PastEvents(0, self.heartbeats, self._kinds, self._since_ms, self._serial, self._offset)

    def take(self, reply: Reply) -> list[Event]:
        """Process the answer: advance the position, and return the new events in order."""
        check_allowed(reply)
        if reply.outcome == Outcome.REFUSED:
            return []  # The node is busy. The caller repeats the same question.
        self.more = False
        self.problem = ""
        if reply.outcome != Outcome.DONE:
            self.problem = reply.message
            return []
        try:
            page = convert(reply.result, EventsPage)
        except msgspec.ValidationError as error:
            self.problem = f"its answer cannot be decoded: {error}"
            return []
        self._serial = page.serial
        self._offset = page.offset
        self.more = page.more
        return [event for line in page.events if (event := self._decode_new(line)) is not None]

    def selects(self, event: Event) -> bool:
        """Return whether an event belongs in this reading's file, and passes its filters."""
        if event.node != self.node or (event.kind == "heartbeat") is not self.heartbeats:
            return False
        return is_recorded(event) and event.wall_ms >= self._since_ms and event.kind in (self._kinds or events.KINDS)

    def has(self, event: Event) -> bool:
        """Whether the event was read or marked as read."""
        return event.seq <= self._newest.get(event.boot_id, 0)

    def mark_read(self, event: Event) -> None:
        """Do not return this event, or earlier ones of the same process, from now on."""
        self._newest[event.boot_id] = max(event.seq, self._newest.get(event.boot_id, 0))

    def _decode_new(self, line: bytes) -> Event | None:
        try:
            event = events.read_json(line)
        except ProtocolError:
            return None  # Written by another version of zraft.
        # After a power failure the file may be shorter than before. It is then read from the start again.
        if event.node != self.node or self.has(event):
            return None
        self.mark_read(event)
        return event


def readings(node: NodeId, kinds: Sequence[str], since_ms: int) -> list[Reading]:
    """Return a reading for each file of a node that can contain events of these kinds."""
    # True stands for the file of heartbeats, and False for the other one. No kinds means both.
    files = {kind == "heartbeat" for kind in kinds} or {False, True}
    return [Reading(node, heartbeats=heartbeats, kinds=kinds, since_ms=since_ms) for heartbeats in sorted(files)]


# -- reading what was recorded so far ----------------------------------------------------------------------------------


class _PastReader:
    """Reads the event files of one node to the end, one request at a time."""

    def __init__(self, channel: Channel, readings: list[Reading], timeout_s: float) -> None:
        self.channel = channel
        self.readings = readings
        self._timeout_s = timeout_s
        self.streams: list[list[Event]] = [[] for _ in readings]
        """The events found by each reading."""
        self._at = 0
        """Index of the current reading; the number of readings when all are complete."""
        self._id: int | None = None
        """Id of the request in flight; None if the node was too busy to answer, and the request must be repeated."""
        self.deadline = 0.0
        """When to give up the node, or to repeat the question."""
        self.is_silent = False
        """Whether the node was given up."""
        self._ask(min(CONNECT_S, timeout_s))

    @property
    def is_done(self) -> bool:
        return self.is_silent or self._at == len(self.readings)

    def advance(self, now: float) -> None:
        """Process what has arrived and send the next question, or give up the node."""
        handshakes = self.channel.handshakes
        self.channel.renew()
        if self.channel.handshakes > handshakes and self._id is not None:  # The node is up.
            self.deadline = now + self._timeout_s
        for reply in self.channel.replies():
            if reply.id == self._id:
                self.streams[self._at] += self.readings[self._at].take(reply)
                if not self.readings[self._at].more:  # At the end of a file, go on to the next reading.
                    self._at += 1
                pause_s = BUSY_S if reply.outcome == Outcome.REFUSED else 0
                self._id = None
                self.deadline = now + pause_s
        is_wrong_node = isinstance(self.channel.mistake, Misdirected | OtherCluster)
        if is_wrong_node or (self._id is not None and now >= self.deadline):
            self.is_silent = True
        elif now >= self.deadline and not self.is_done:
            self._ask(self._timeout_s)

    def _ask(self, within_s: float) -> None:
        self._id = self.channel.send(self.readings[self._at].question())
        self.deadline = monotonic() + within_s
        self.is_silent = self._id is None  # The name of its host cannot be looked up.


# -- following new events ----------------------------------------------------------------------------------------------


class FollowedFile:
    """Tails one event file of a node: reads on whenever the file may have new events."""

    def __init__(self, reading: Reading) -> None:
        self.reading = reading
        self.unread: dict[tuple[str, int], Event] = {}
        """Events that were published and not read yet, by process and sequence number."""
        self._may_have_more = True
        """Whether the file may have new events since the last question."""
        self.question_id: int | None = None
        """The id of the request in flight, if any."""
        self.deadline = math.inf
        """When to repeat the request; infinite if none is in flight."""
        self._unread_when_asked: list[tuple[str, int]] = []
        """Events that were in `unread` before the question. If the answer lacks one, no file has it."""

    def published(self, event: Event) -> None:
        """Process an event from the subscription."""
        if self.reading.selects(event) and not self.reading.has(event):
            self.unread[event.boot_id, event.seq] = event
            self._may_have_more = True

    def take(self, heard: Heard, now: float) -> list[Event]:
        """Process what has arrived from the node; return the events to show."""
        for event in heard.events:
            self.published(event)
        # A status comes every second. It limits the delay of events that the subscription has dropped.
        self._may_have_more |= heard.has_connected or any(event.kind == "status" for event in heard.events)
        found = []
        for reply in heard.replies:
            if reply.id == self.question_id:
                found += self.answered(reply, now)
        if heard.has_connected:  # The request in flight may be lost.
            self.question_id = None
            self.deadline = math.inf
        return found

    def is_due(self, now: float) -> bool:
        """Return whether to ask the node for new events now."""
        return now >= self.deadline or (self._may_have_more and self.deadline == math.inf)

    def asked(self, id: int | None, now: float) -> None:
        """Record that the request `id` was sent, and start its timeout; `id` is None if sending failed."""
        if self.question_id is None:
            self._unread_when_asked = list(self.unread)
        self.question_id = id
        self._may_have_more = False
        self.deadline = now + REPEAT_S

    def answered(self, reply: Reply, now: float) -> list[Event]:
        """Process the answer; return the events to show."""
        found = self.reading.take(reply)
        self.question_id = None
        self.deadline = math.inf
        self.unread = {key: event for key, event in self.unread.items() if not self.reading.has(event)}
        if not self.reading.more:
            found += self._take_unrecorded()
        elif reply.result is None:  # The node was too busy to answer.
            self.deadline = now + BUSY_S
        self._may_have_more = self._may_have_more or self.reading.more or bool(self.unread)
        return found

    def _take_unrecorded(self) -> list[Event]:
        """Remove and return the events that the node could not write to its file."""
        found = [self.unread.pop(key) for key in self._unread_when_asked if key in self.unread]
        for event in found:
            self.reading.mark_read(event)
        return found
