"""Subscribes to the events of nodes, for ``zraft monitor``: each event once, in order, and past ones first.

Each node has two sockets here: a SUB socket for events as they happen, and a DEALER socket to ask for past ones. Both
reconnect without limit. After each connection of the SUB socket, the node is asked for its recent events. These include
the events published before the subscription was in place. `Feed` merges the two sources.
"""

import os
import struct
from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

import msgspec
import zmq

from zraft.config import Config, Node
from zraft.errors import ProtocolError
from zraft.raft.types import NodeId
from zraft.wire import events, names, requests
from zraft.wire import sockets as frames
from zraft.wire.addressing import Misdirected, receive_reply
from zraft.wire.codec import Codec, new_boot_id
from zraft.wire.events import Event
from zraft.wire.sockets import BOUNDED, CONNECTING, Context, Socket, SocketOptions, address_options, dealer, put

RECONNECT_MS = (50, 200)
"""The first and the longest pause between connection attempts: short, to show a restarted node at once."""
PATIENCE_MS = 100
"""How long to hold back events while waiting for past ones: each event should be shown within 200 ms."""
ASK_EVERY_MS = 1_000
"""The shortest time between questions about gaps, so that a slow subscriber does not put load on the node."""
_QUEUE_MAX = 20_000
"""How many events a SUB socket queues: some seconds of a busy cluster."""
_MESSAGES_PER_TURN = 500
_MONITOR_EVENT = struct.Struct("=Hi")
"""What libzmq reports about a connection: the kind of the event, and its value."""


class Delivery(NamedTuple):
    """Events to process now."""

    events: list[Event]
    """Oldest first."""
    hidden: int
    """How many of the first events are older than the requested tail. They update the table and are not shown."""
    lost: int
    """How many events are missing before or between these, for good."""


class News(NamedTuple):
    """A delivery, and the node that it comes from."""

    node: NodeId
    delivery: Delivery


class Sources:
    """The subscriptions to several nodes.

    Parameters
    ----------
    config
        The configuration with the nodes' endpoints.
    nodes
        The names of the nodes to subscribe to.
    feed
        Makes the `Feed` of one node.
    kinds
        Only events of these kinds; empty for all. Nodes do not even make events that no subscriber wants.
    """

    def __init__(
        self, config: Config, nodes: Iterable[NodeId], feed: "Callable[[], Feed]", kinds: Iterable[str] = ()
    ) -> None:
        self._context: Context = zmq.Context()
        self._codec = Codec(config.cluster_id, f"monitor-{os.getpid()}", new_boot_id())
        self._feed = feed
        self._kinds = tuple(kinds)
        self._sources: list[Source] = []
        self._owners: dict[Any, Source] = {}
        """The source of each socket."""
        self.poller = zmq.Poller()
        """Polls all sockets. The user may register others."""
        wanted = [config.node(name) for name in nodes]
        names.wait_for_most([node.events for node in wanted])
        for node in wanted:
            self.meet(node)

    def close(self) -> None:
        """Close all sockets."""
        self._context.destroy(linger=0)

    @property
    def nodes(self) -> list[NodeId]:
        """The nodes with a subscription."""
        return [source.node for source in self._sources]

    @property
    def connected(self) -> set[NodeId]:
        """The nodes to which there is a connection now."""
        return {source.node for source in self._sources if source.is_connected}

    @property
    def misdirected(self) -> dict[NodeId, NodeId]:
        """For each node at whose address another one answers: that other one."""
        return {source.node: source.reached for source in self._sources if source.reached}

    def meet(self, node: Node) -> None:
        """Subscribe to one more node."""
        source = Source(self._context, self._codec, node, self._feed(), self._kinds)
        self._sources.append(source)
        for socket in (source.subscription, source.connections, source.questions):
            self._owners[socket] = source
            self.poller.register(socket, zmq.POLLIN)

    def wait(self, timeout_ms: int) -> list[Any]:
        """Sleep until a socket is readable, for `timeout_ms` at most; return the readable sockets, for `take`."""
        return [socket for socket, _ in self.poller.poll(max(0, timeout_ms))]

    def take(self, ready: list[Any], now_ms: float) -> list[News]:
        """Read the sockets in `ready`, send questions that are due, and return what is to be shown now."""
        news = [
            News(self._owners[socket].node, delivery)
            for socket in ready
            if socket in self._owners
            for delivery in self._owners[socket].take(socket, now_ms)
        ]
        for source in self._sources:
            news.extend(News(source.node, delivery) for delivery in source.feed.expire(now_ms))
            source.ask()
        return news

    def add_kind(self, kind: str) -> None:
        """Receive events of one more kind from now on."""
        if self._kinds and kind not in self._kinds:
            self._kinds = (*self._kinds, kind)
            for source in self._sources:
                source.subscription.setsockopt(zmq.SUBSCRIBE, f"{source.node}/{kind}".encode())

    @property
    def deadline(self) -> float | None:
        """When to call `take` even if no socket is readable; None for never."""
        return min((source.feed.deadline for source in self._sources if source.feed.deadline is not None), default=None)

    @property
    def invalid_count(self) -> int:
        """How many messages were dropped because they were not events of these nodes."""
        return sum(source.invalid_count for source in self._sources)


class Source:
    """The sockets for one node.

    Parameters
    ----------
    context, codec
        Shared by all sources.
    node
        The node and its endpoints.
    feed
        Puts its events in order.
    kinds
        Only events of these kinds; empty for all.
    """

    def __init__(self, context: Context, codec: Codec, node: Node, feed: "Feed", kinds: Iterable[str] = ()) -> None:
        self.node = node.id
        self.feed = feed
        self.invalid_count = 0
        """How many messages were dropped because they were not events of this node."""
        self._codec = codec
        self._request_id = 0
        self.is_connected = False
        """Whether `subscription` has a connection."""
        self.reached: NodeId = ""
        """The other node that has answered last at the address of this one; empty if there is none."""
        self.subscription = subscription(
            context, node.events, [f"{node.id}/{kind}".encode() for kind in kinds] or [b""]
        )
        self.connections = self.subscription.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED)
        """Reports each new connection of `subscription`, and the end of each."""
        self.questions = dealer(
            context, node.client, wait_for_connection=False, linger_ms=0, reconnect_ms=RECONNECT_MS, addressee=node.id
        )
        names.connect(self.subscription, node.events)

    def take(self, socket: Any, now_ms: float) -> list[Delivery]:
        """Read a limited number of messages from `socket`, which is one of this source."""
        if socket is self.subscription:
            return self._read_live(now_ms)
        if socket is self.questions:
            return self._read_answers()
        while self.connections.poll(0):
            kind, _ = _MONITOR_EVENT.unpack(frames.receive(self.connections)[0])
            self.is_connected = kind == zmq.EVENT_HANDSHAKE_SUCCEEDED
            if self.is_connected:
                self.feed.connected(now_ms)
        return []

    def ask(self) -> None:
        """Ask for the recent events, if the feed wants them. ZeroMQ keeps the question until the node is connected."""
        names.renew(self.subscription)
        names.renew(self.questions)
        if not self.feed.wants_recent:
            return
        self.feed.wants_recent = False
        self._request_id += 1
        question = requests.RecentEvents(self._request_id, events.RECENT_MAX)
        try:
            self.questions.send_multipart(self._codec.encode(question), zmq.NOBLOCK)
        except zmq.Again:
            self.invalid_count += 1  # The socket's queue is full of such questions: another one would change nothing.

    def _read_live(self, now_ms: float) -> list[Delivery]:
        deliveries: list[Delivery] = []
        for _ in range(_MESSAGES_PER_TURN):
            try:
                parts = self.subscription.recv_multipart(zmq.NOBLOCK)
            except zmq.Again:
                break
            try:
                event = events.decode(parts)
            except ProtocolError:
                self.invalid_count += 1
                continue
            if event.node == self.node:
                deliveries += self.feed.live(event, now_ms)
            else:
                self.invalid_count += 1
        return deliveries

    def _read_answers(self) -> list[Delivery]:
        deliveries: list[Delivery] = []
        while self.questions.poll(0):
            try:
                reply = receive_answer(self.questions, self._codec, self.node, self.subscription)
                recent = msgspec.convert(reply.result or [], list[Event])
            except Misdirected as mistake:
                self.reached = mistake.reached
                continue
            except (ProtocolError, msgspec.ValidationError):
                self.invalid_count += 1
                continue
            self.reached = ""
            deliveries += self.feed.recent(event for event in recent if event.node == self.node)
        return deliveries


class Feed:
    """Puts the events of one node in order, and delivers each once.

    A subscriber misses events that are published before its subscription is in place, or dropped from a full queue. The
    node keeps its recent events in memory. The feed decides when to ask for them, and holds back newer events for a
    moment.

    The node's answer omits periodic events that newer ones have replaced (see `zraft.wire.events`). So a gap in the
    sequence numbers of one answer is not a loss.

    Parameters
    ----------
    tail
        How many past events to show after the first connection.
    counts
        Whether an event is shown, and so counts for `tail`.
    is_whole
        Whether the subscription includes all kinds. Otherwise numbers are missing all the time, and gaps mean nothing.
    """

    def __init__(
        self, tail: int, counts: Callable[[Event], bool] = lambda event: True, *, is_whole: bool = True
    ) -> None:
        self._tail = tail
        self._counts = counts
        self._is_whole = is_whole
        self.wants_recent = False
        """Whether to ask the node for its recent events. The user of the feed does so and clears this."""
        self.deadline: float | None = None
        """When to stop waiting for the answer."""
        self._asked_at = -float("inf")
        self._boot: str | None = None
        """The current process of the node. Its sequence numbers start from 1."""
        self._former_boots: set[str] = set()
        self._last = 0
        """Sequence number of the newest event delivered. Earlier events are delivered or lost."""
        self._held: dict[int, Event] = {}
        """Events held back, by sequence number."""
        self._live_from: int | None = None
        """The first event in `_held` that came from the subscription."""
        self._is_first = True
        """Whether nothing has been delivered yet."""

    def connected(self, now_ms: float) -> None:
        """Record a new connection of the subscription: earlier events must be asked for."""
        self._ask(now_ms)

    def live(self, event: Event, now_ms: float) -> list[Delivery]:
        """Add an event from the subscription; return what is to be delivered now."""
        deliveries = self._enter(event.boot_id)
        if event.boot_id != self._boot or event.seq <= self._last:
            return deliveries
        self._held[event.seq] = event
        self._live_from = event.seq if self._live_from is None else min(self._live_from, event.seq)
        if self.deadline is not None:
            return deliveries
        if self._is_whole and event.seq != self._last + 1 and now_ms - self._asked_at >= ASK_EVERY_MS:
            self._ask(now_ms)
            return deliveries
        return [*deliveries, self._release()]

    def recent(self, events: Iterable[Event]) -> list[Delivery]:
        """Add the recent events from the node's answer; return what is to be delivered now."""
        deliveries: list[Delivery] = []
        numbers: list[int] = []
        for event in events:
            before = self._boot
            deliveries += self._enter(event.boot_id)
            if self._boot != before:
                numbers.clear()
            if event.boot_id != self._boot:
                continue
            numbers.append(event.seq)
            if event.seq > self._last:
                self._held.setdefault(event.seq, event)
        self.deadline = None
        if self._held:
            deliveries.append(self._release(numbers))
        return deliveries

    def expire(self, now_ms: float) -> list[Delivery]:
        """Deliver the events held back if the answer has not arrived by the deadline."""
        if self.deadline is None or now_ms < self.deadline:
            return []
        self.deadline = None
        return [self._release()] if self._held else []

    def _ask(self, now_ms: float) -> None:
        self.wants_recent = True
        self._asked_at = now_ms
        self.deadline = now_ms + PATIENCE_MS

    def _enter(self, boot_id: str) -> list[Delivery]:
        """Switch to a new process of the node, if `boot_id` is one; deliver what is held of the previous process."""
        if boot_id == self._boot or boot_id in self._former_boots:
            return []
        deliveries = [self._release()] if self._held else []
        if self._boot is not None:
            self._former_boots.add(self._boot)
            self._asked_at = -float("inf")
        self._boot, self._last = boot_id, 0
        return deliveries

    def _release(self, answered: Sequence[int] = ()) -> Delivery:
        """Deliver all events that are held back.

        Parameters
        ----------
        answered
            The sequence numbers in the node's answer, if an answer caused this delivery.
        """
        numbers = sorted(self._held)
        events = [self._held[number] for number in numbers]
        hidden = self._count_hidden(events) if self._is_first else 0
        last = numbers[0] - 1 if self._is_first else self._last
        gaps = [(before + 1, after - 1) for before, after in pairwise((last, *numbers))]
        lost = sum(end - begin + 1 for begin, end in gaps) if self._is_whole else 0
        if answered and self._is_whole:
            lost -= sum(_overlap(gap, (min(answered), max(answered))) for gap in gaps)
        self._last = numbers[-1]
        self._held.clear()
        self._live_from = None
        self._is_first = False
        return Delivery(events, hidden, lost)

    def _count_hidden(self, events: list[Event]) -> int:
        """Return how many events precede the tail."""
        past = [event for event in events if self._live_from is None or event.seq < self._live_from]
        shown = [position for position, event in enumerate(past) if self._counts(event)]
        if len(shown) <= self._tail:
            return 0
        return shown[-self._tail] if self._tail else len(past)


def _overlap(one: tuple[int, int], other: tuple[int, int]) -> int:
    """Return how many numbers lie in both ranges, ends included."""
    return max(0, min(one[1], other[1]) - max(one[0], other[0]) + 1)


def subscription(context: Context, endpoint: str, topics: Iterable[bytes]) -> Socket:
    """Return a SUB socket with all options set for `endpoint`. The caller connects it."""
    socket: Socket = context.socket(zmq.SUB)
    chosen: SocketOptions = {
        zmq.LINGER: 0,
        zmq.RCVHWM: _QUEUE_MAX,
        zmq.RECONNECT_IVL: RECONNECT_MS[0],
        zmq.RECONNECT_IVL_MAX: RECONNECT_MS[1],
    }
    put(socket, BOUNDED | CONNECTING | address_options(endpoint) | chosen)
    for topic in topics:
        socket.setsockopt(zmq.SUBSCRIBE, topic)
    return socket


def receive_answer(questions: Socket, codec: Codec, node: NodeId, subscribed: Socket) -> requests.Reply:
    """Do the same as `receive_reply`. If another node answers, the subscription has reached it too, and is made again."""
    try:
        return receive_reply(questions, codec, node)
    except Misdirected:
        names.connect_again(subscribed)
        raise
