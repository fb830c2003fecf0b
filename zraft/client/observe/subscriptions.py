"""Subscribes to the events of the nodes of a cluster, also of those that join later.

`Sources`, for ``zraft monitor``, delivers each event once, in order, and past ones first. After each connection it asks
the node for its recent events. These include the events published before the subscription was in place. `Feed` merges
the two.

Each node has a `Subscription` with two connections: one receives its events, and `questions` sends it requests. A
`Heard` is what has arrived on both. Each start of a node's process is a *boot*, and numbers its events (`seq`) from 1.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Any, NamedTuple

import msgspec
import zmq

from zraft.client.transport.own_nodes import use_own_nodes
from zraft.client.transport.status import followed, newcomers
from zraft.config import Config, Node
from zraft.config.secret import keyring_of
from zraft.errors import ClusterReplaced, KeyRefused
from zraft.raft.types import Endpoints, NodeId
from zraft.wire import names
from zraft.wire.addressing import Misdirected
from zraft.wire.decoding import convert
from zraft.wire.events import RECENT_MAX, Event
from zraft.wire.handshakes import RENEW_S
from zraft.wire.link import Connector, check_cluster, check_keys
from zraft.wire.requests import RecentEvents
from zraft.wire.subscription import Heard, Subscription
lazy from zraft.discovery.finding import LookupReader, lookups_for
lazy from zraft.discovery.members import node_of

PATIENCE_MS = 100
"""How long to hold back events while waiting for past ones: each event should be shown within 200 ms."""
PARTIAL_PATIENCE_MS = 2_000
"""The same for a subscription to only some kinds. It cannot detect gaps, so it would lose past events unnoticed."""
ASK_EVERY_MS = 1_000
"""The minimum interval between requests for missed events, so that a slow subscriber does not load the node."""
_ALL_RECENT = RecentEvents(0, RECENT_MAX)


class Subscriptions:
    """The subscriptions to the events of several nodes, limited to `kinds` unless that is empty.

    If `nodes` are all nodes of `config`, nodes that join later are added. They are learned from `status` events.
    """

    def __init__(self, config: Config, nodes: Iterable[NodeId], kinds: Collection[str]) -> None:
        self.config = config
        """The cluster's configuration, extended by the nodes that have joined since."""
        use_own_nodes(config)
        self._connector = Connector("subscriber", config.cluster_id, keyring_of(config))
        self._kinds = set(kinds)
        self.nodes: dict[NodeId, Subscription] = {}
        self._announced: dict[NodeId, Node] = {}
        """Each member's announced endpoints when its subscription began. The configuration may have other addresses."""
        self.poller = zmq.Poller()
        """Polls all sockets. The user may register others."""
        wanted = [config.node(name) for name in nodes]
        self._adds_joined = len(wanted) == len(config.nodes)
        self._lookups: LookupReader | None = None
        """The reader of DNS discovery's results; None if the configuration lists the nodes."""
        if config.discovery.dns is not None:
            self._lookups = lookups_for(config)
        names.prepare(node.events for node in wanted)
        for node in wanted:
            self._subscribe(node)

    def close(self) -> None:
        """Close all sockets."""
        self._connector.close()

    def wait(self, timeout_ms: float) -> list[Any]:
        """Sleep until a socket is readable, for `timeout_ms` at most; return the readable sockets."""
        if any(each.is_failing for each in self.nodes.values()):
            timeout_ms = min(timeout_ms, RENEW_S * 1_000)
        return [socket for socket, _ in self.poller.poll(max(0, math.ceil(timeout_ms)))]

    def read(self, ready: Collection[Any]) -> list[Heard]:
        """Return what has arrived from the nodes that have a socket in `ready`."""
        if self._lookups is not None:
            self._follow_lookups(self._lookups)
        found = [each.take() for each in self.nodes.values() if any(socket in ready for socket in each.sockets)]
        for each in self.nodes.values():
            each.renew()
        self.meet(event.data for heard in found for event in heard.events if event.kind == "status")
        return found

    def check_cluster(self) -> None:
        """Raise `ClusterReplaced` if another cluster answers, and `KeyRefused` if the nodes refuse the client's key."""
        if self._lookups is not None and isinstance(self._lookups.trouble, ClusterReplaced | KeyRefused):
            raise self._lookups.trouble.with_traceback(None)
        check_cluster([each.questions for each in self.nodes.values()])
        if all(each.questions.absent_since is not None for each in self.nodes.values()):
            return  # The client ports will tell what is wrong with the key.
        try:
            check_keys([each.watch for each in self.nodes.values()])
        except KeyRefused as error:
            why = "this key may not follow the events: it has a prefix, or was revoked; use a key with the role monitor"
            raise KeyRefused(why) from error

    def meet(self, statuses: Iterable[object]) -> None:
        """Subscribe to the members in these undecoded statuses that are new, or have changed their endpoints."""
        if not self._adds_joined:
            return
        for status in statuses:
            with suppress(msgspec.ValidationError):  # From another version of zraft.
                reported = convert(status, _Members)
                self._meet_nodes(newcomers(self.config, reported.members, ()))
                if not reported.former:
                    continue
                for node in self.config.nodes:
                    if (moved := followed(node, reported.members, reported.former)) != node:
                        self._replace(moved)

    def _meet_nodes(self, nodes: Iterable[Node]) -> None:
        """Subscribe to each node that is new, or has announced other endpoints and is not connected at the old ones."""
        for node in nodes:
            known = self.nodes.get(node.id)
            has_moved = self._announced.setdefault(node.id, node) != node
            if known is None or (has_moved and not known.is_connected):
                self._announced[node.id] = node
                self._replace(node)

    def _replace(self, node: Node) -> None:
        """Put a node's new entry into the configuration, and subscribe at its endpoints."""
        others = [each for each in self.config.nodes if each.id != node.id]
        self.config = msgspec.structs.replace(self.config, nodes=(*others, node))
        self._subscribe(node)

    def _follow_lookups(self, lookups: LookupReader) -> None:
        """Subscribe to the members that a new DNS lookup has found, and unsubscribe from those that have left."""
        lookups.resolver.look()
        if (found := lookups.read()) is not None and self._adds_joined:
            self._meet_nodes([node_of(self.config, node) for node in found.members])
            for node in found.gone(self.nodes):
                self._unsubscribe(node)

    def add_kind(self, kind: str) -> None:
        """Receive events of one more kind from now on."""
        if self._kinds and kind not in self._kinds:
            self._kinds.add(kind)
            for each in self.nodes.values():
                each.subscribe(kind)

    def _unsubscribe(self, node: NodeId) -> None:
        if before := self.nodes.pop(node, None):
            for socket in before.sockets:
                self.poller.unregister(socket)
            before.close()

    def _subscribe(self, node: Node) -> None:
        self._unsubscribe(node.id)
        self.nodes[node.id] = Subscription(self._connector, node.id, node.client, node.events, self._kinds)
        for socket in self.nodes[node.id].sockets:
            self.poller.register(socket, zmq.POLLIN)


class _Members(msgspec.Struct):
    """The part of a status that names the members."""

    members: dict[NodeId, Endpoints] = {}
    former: dict[NodeId, tuple[Endpoints, ...]] = {}
    """The endpoints that members have left."""


class Delivery(NamedTuple):
    """A batch of one node's events that a `Feed` has put in order and released."""

    events: list[Event]
    """The delivered events, oldest first."""
    hidden: int
    """How many of the first events are older than the requested tail. They update the table and are not shown."""
    lost: int
    """How many events before or within this batch are lost for good."""


class News(NamedTuple):
    """A batch of events, and the node that it comes from."""

    node: NodeId
    delivery: Delivery


class Sources(Subscriptions):
    """Subscriptions whose events are put in order; `feed` makes the `Feed` of one node."""

    def __init__(
        self,
        config: Config,
        nodes: Collection[NodeId],
        feed: Callable[[], Feed],
        kinds: Collection[str] = (),
        *,
        question: RecentEvents = _ALL_RECENT,
    ) -> None:
        names.wait_for_most([config.node(name).events for name in nodes])
        super().__init__(config, nodes, kinds)
        self._feeds: dict[NodeId, Feed] = defaultdict(feed)
        self._question = question

    @property
    def connected(self) -> set[NodeId]:
        """The nodes to which there is a connection now."""
        return {node for node, each in self.nodes.items() if each.is_connected and not each.questions.is_foreign}

    @property
    def misdirected(self) -> dict[NodeId, NodeId]:
        """Maps each node at whose address the wrong node answers to the id of that wrong node."""
        mistakes = {node: each.questions.mistake for node, each in self.nodes.items()}
        return {node: each.reached for node, each in mistakes.items() if isinstance(each, Misdirected)}

    @property
    def deadline(self) -> float | None:
        """When to call `take` even if no socket is readable; None for never."""
        return min((feed.deadline for feed in self._feeds.values() if feed.deadline is not None), default=None)

    def take(self, ready: list[Any], now_ms: float) -> list[News]:
        """Read the sockets in `ready`, send questions that are due, and return what is to be shown now."""
        news: list[News] = []
        for heard in self.read(ready):
            news.extend(News(heard.node, delivery) for delivery in self._deliveries(heard, now_ms))
        for node, feed in self._feeds.items():
            news.extend(News(node, delivery) for delivery in feed.expire(now_ms))
            if feed.wants_recent and node in self.nodes and self.nodes[node].questions.send(self._question):
                feed.wants_recent = False
        return news

    def _deliveries(self, heard: Heard, now_ms: float) -> Iterator[Delivery]:
        feed = self._feeds[heard.node]
        subscription = self.nodes[heard.node]
        if heard.has_connected and subscription.is_connected:
            feed.connected(now_ms)
        for event in heard.events:
            yield from feed.live(event, now_ms)
        for reply in heard.replies:
            try:
                recent = [each for each in convert(reply.result or [], list[Event]) if each.node == heard.node]
            except msgspec.ValidationError:
                continue  # From another version of zraft, or not from a node.
            self.meet(event.data for event in recent if event.kind == "status")
            yield from feed.recent(recent)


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
        """When to stop waiting for the node's recent events, and deliver the events held back."""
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
        self._is_in_place = False
        """Whether an event has come from the subscription since it has connected."""

    def connected(self, now_ms: float) -> None:
        """Record a new connection of the subscription: earlier events must be asked for."""
        self._is_in_place = False
        self._ask(now_ms)
        if not self._is_first:  # A node that is back answers slowly, and only its answer has its first events.
            self.deadline = now_ms + PARTIAL_PATIENCE_MS

    def live(self, event: Event, now_ms: float) -> list[Delivery]:
        """Add an event from the subscription; return what is to be delivered now."""
        deliveries = self._enter(event.boot_id)
        if event.boot_id != self._boot or event.seq <= self._last:
            return deliveries
        self._held[event.seq] = event
        self._live_from = event.seq if self._live_from is None else min(self._live_from, event.seq)
        if not (self._is_whole or self._is_in_place):
            self._is_in_place = True
            self._ask(now_ms)  # The node may have answered before it knew of the subscription.
        if self.deadline is not None:  # The feed waits for the node's recent events.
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
        if not self._is_whole and self._live_from is not None and self._live_from > max(numbers, default=0):
            return deliveries  # This answer is older than the subscription. The next one has what came between.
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
        self.deadline = now_ms + (PATIENCE_MS if self._is_whole else PARTIAL_PATIENCE_MS)

    def _enter(self, boot_id: str) -> list[Delivery]:
        """Switch to a new process of the node, if `boot_id` is one; deliver what is held of the previous process."""
        if boot_id == self._boot or boot_id in self._former_boots:
            return []
        deliveries = [self._release()] if self._held else []
        if self._boot is not None:
            self._former_boots.add(self._boot)
            self._asked_at = -float("inf")
        self._boot = boot_id
        self._last = 0
        return deliveries

    def _release(self, answered: Sequence[int] = ()) -> Delivery:
        """Deliver all events that are held back.

        `answered` has the sequence numbers in the node's answer, if an answer caused this delivery.
        """
        numbers = sorted(self._held)
        events = [self._held[number] for number in numbers]
        hidden = self._count_hidden(events) if self._is_first else 0
        last = numbers[0] - 1 if self._is_first else self._last
        # The ranges of missing numbers between neighbouring events. Those within the node's answer are no loss.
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
