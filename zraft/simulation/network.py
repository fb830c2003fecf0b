"""The simulated network: one directed link between each pair of nodes and clients.

A link may delay, lose, duplicate, reorder and damage messages. Without a fault it keeps their order, as TCP under
ZeroMQ does. When a link is cut, the messages on it are lost. Messages are frames, as on the wire, so each one passes
the codec on both ends. An address may lead to another node than the one that its sender means.

A *clogged* link holds its messages back, and delivers them later. An event that has become obsolete returns `STALE`, so
that the timeline does not count it.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import permutations
from random import Random

from zraft.simulation.plan import MESSAGE_FAULTS, Plan
from zraft.simulation.timeline import STALE, Timeline
from zraft.wire.codec import PEER_KINDS

Name = str | bytes
"""The name of a node (str) or a client (bytes)."""
Pair = tuple[Name, Name]
"""Source and target of a link."""
Deliver = Callable[[Name, list[bytes], bool, Name], None]
"""Receives a message: its source, its frames, whether a fault has damaged them, and for whom it is meant."""
_KIND_AT = 3
"""Offset of the message kind in the first frame."""


class Link:
    """The link from one node or client to another, in one direction."""

    __slots__ = ("clogged_until", "cuts", "deliver", "in_transit", "last_due", "queue", "slowness", "source", "target")

    def __init__(self, source: Name, target: Name, deliver: Deliver) -> None:
        self.source = source
        self.target = target
        self.deliver = deliver
        """Receives the messages at the target."""
        self.cuts = 0
        """Number of faults that cut the link now."""
        self.clogged_until = 0.0
        self.slowness = 1.0
        """Factor for the delay of messages."""
        self.last_due = 0.0
        """Arrival time of the newest message that keeps its order."""
        self.in_transit = 0
        """Number of messages on the link."""
        self.queue: deque[Packet] = deque()
        """The messages on the link, oldest first. Used only if a full link drops the oldest one."""


class Packet:
    """A message on a link. Calling it delivers the message."""

    __slots__ = ("addressee", "damaged", "done", "frames", "link", "network")

    def __init__(self, network: Network, link: Link, addressee: Name, frames: list[bytes], damaged: bool) -> None:
        self.addressee = addressee
        self.network = network
        self.link = link
        self.frames = frames
        self.damaged = damaged
        self.done = False
        """The message was delivered or dropped."""

    def __call__(self) -> object:
        """Deliver the message, unless it is lost."""
        if self.done:
            return STALE
        network = self.network
        link = self.link
        timeline = network.timeline
        if link.clogged_until > timeline.now:
            timeline.at(link.clogged_until, self)
            return STALE
        self.done = True
        link.in_transit -= 1
        if link.cuts or (network.filtered and not self.damaged and self.frames[0][_KIND_AT] in network.filtered):
            return None
        timeline.note(b"".join(self.frames[:1]))
        link.deliver(link.source, self.frames, self.damaged, self.addressee)
        return None


class Network:
    """All links between nodes and clients.

    `plan` gives the delays and the rates of faults, and `hits` counts the faults by kind.

    Attributes
    ----------
    filtered : frozenset of int
        Message kinds that are lost, as numbered by the codec.
    absent : set
        Nodes without a running process. Sending to them fails, as there is no connection.
    misdirected : dict
        By source and addressee: the other node at which the messages arrive.
    """

    def __init__(self, timeline: Timeline, plan: Plan, random: Random, hits: Counter[str]) -> None:
        self.timeline = timeline
        self.hits = hits
        self.filtered: frozenset[int] = frozenset()
        self.absent: set[Name] = set()
        self.misdirected: dict[Pair, Name] = {}
        self.followed: dict[Name, str] = {}
        """For a node that has a clone: the address that clients have for it."""
        self._plan = plan
        self._random = random
        self._draw = random.random
        self._delay = random.expovariate
        self._delay_min_ms = plan.delay_min_ms
        self._delay_rate = 1 / plan.delay_mean_ms
        self._rates = {kind: plan.faults[kind] for kind in MESSAGE_FAULTS if kind in plan.faults}
        self._fault_rate = sum(self._rates.values())
        """Probability that any fault happens to a message."""
        bounds = [plan.faults[kind] for kind in ("drop_newest", "drop_oldest") if kind in plan.faults]
        self._capacity = min(bounds, default=float("inf"))
        """How many messages a link holds. For these two faults, the rate in the plan is this number."""
        self._drops_oldest = plan.faults.get("drop_oldest") == self._capacity
        self._links: dict[Pair, Link] = {}
        self._receivers: dict[Name, Deliver] = {}

    def attach(self, name: Name, deliver: Deliver) -> None:
        """Call `deliver` with each message to `name`."""
        self._receivers[name] = deliver

    def link(self, source: Name, target: Name) -> Link:
        """Return the link from `source` to `target`."""
        found = self._links.get((source, target))
        if found is None:
            found = self._links[source, target] = Link(source, target, self._receivers[target])
        return found

    def cut_off(self, name: str, others: Iterable[str]) -> list[str]:
        """Return those of the `others` whose links to and from `name` are both cut."""
        links = self._links
        found = []
        for other in others:
            there = links.get((name, other))
            back = links.get((other, name))
            if there and back and there.cuts and back.cuts:
                found.append(other)
        return found

    def send(self, source: Name, addressee: Name, frames: list[bytes], address: Name | None = None) -> bool:
        """Send a message, to `address` if the source has one.

        Return False if the link refuses it; a lost message returns True.
        """
        target: Name = self.followed.get(addressee, addressee) if address is None else address
        target = self.misdirected.get((source, target), target) if self.misdirected else target
        link = self._links.get((source, target)) or self.link(source, target)
        if target in self.absent:
            return False
        if link.cuts:
            return True
        if link.in_transit >= self._capacity and not self._drop_one(link):
            return False
        if self._draw() < self._fault_rate:
            self._apply_fault(link, addressee, frames)
        else:
            self._put(link, addressee, frames)
        return True

    def _put(
        self, link: Link, addressee: Name, frames: list[bytes], *, damaged: bool = False, late_ms: float | None = None
    ) -> None:
        """Schedule the delivery of a message. It keeps its order on the link, unless `late_ms` delays it further."""
        now = self.timeline.now
        due = now + self._delay_min_ms + self._delay(self._delay_rate) * link.slowness
        if late_ms is not None:
            due += late_ms
        elif due < link.last_due:
            due = link.last_due
        else:
            link.last_due = due
        packet = Packet(self, link, addressee, frames, damaged)
        link.in_transit += 1
        if self._drops_oldest:
            link.queue.append(packet)
        self.timeline.at(due, packet)

    def _drop_one(self, link: Link) -> bool:
        """Drop the oldest message of a full link. Return False if the plan drops the newest one instead."""
        if not self._drops_oldest:
            self.hits["drop_newest"] += 1
            return False
        while link.queue and link.queue[0].done:
            link.queue.popleft()
        if link.queue:
            link.queue.popleft().done = True
            link.in_transit -= 1
            self.hits["drop_oldest"] += 1
        return True

    def _apply_fault(self, link: Link, addressee: Name, frames: list[bytes]) -> None:
        (kind,) = self._random.choices(list(self._rates), list(self._rates.values()))
        self.hits[kind] += 1
        match kind:
            case "loss":
                return
            case "duplicate":
                self._put(link, addressee, frames)
                self._put(link, addressee, frames)
            case "late_duplicate":
                self._put(link, addressee, frames)
                self._put(link, addressee, frames, late_ms=self._random.uniform(1, 10) * self._plan.election_upper_ms)
            case "reorder":
                self._put(link, addressee, frames, late_ms=self._delay(self._delay_rate / 10))
            case "corrupt":
                self._put(link, addressee, _damaged(frames, self._random), damaged=True)

    def cut(self, pairs: Iterable[Pair]) -> Callable[[], None]:
        """Cut these links. Return a function that undoes it; a link works again when all its cuts are undone."""
        links = [self.link(source, target) for source, target in pairs]
        for link in links:
            link.cuts += 1

        def restore() -> None:
            for link in links:
                link.cuts = max(0, link.cuts - 1)

        return restore

    def misdirect(self, sources: Iterable[Name], reached: Mapping[str, str]) -> Callable[[], None]:
        """Deliver the messages of `sources` for each key of `reached` to its value; return an undo function."""
        self.misdirected = {(source, node): other for source in sources for node, other in reached.items()}
        return self.misdirected.clear

    def end_faults(self) -> None:
        """End all faults on all links. Messages in transit arrive."""
        self._fault_rate = 0.0
        self._capacity = float("inf")
        self.filtered = frozenset()
        self.misdirected = {}
        for link in self._links.values():
            link.cuts = 0
            link.clogged_until = 0.0
            link.slowness = 1.0


def _damaged(frames: list[bytes], random: Random) -> list[bytes]:
    """Return the frames with one damage: a byte changed, removed or added, or a frame missing or added."""
    damaged = list(frames)
    position = random.randrange(len(damaged))
    frame = bytearray(damaged[position])
    match random.randrange(6):
        case 0:
            del damaged[position]
        case 1:
            damaged.append(random.randbytes(3))
        case 2 if frame:
            damaged[position] = bytes(frame[: random.randrange(len(frame))])
        case 3:
            damaged[position] = bytes(frame) + random.randbytes(1)
        case _ if frame:
            frame[random.randrange(len(frame))] ^= random.randrange(1, 256)
            damaged[position] = bytes(frame)
        case _:
            damaged.append(b"")
    return damaged


def between(some: Iterable[Name], others: Iterable[Name]) -> list[Pair]:
    """Return the links between two groups, in both directions."""
    rest = list(others)
    return [pair for one in some for other in rest for pair in ((one, other), (other, one))]


def partition(kind: str, names: Sequence[str], random: Random) -> list[Pair]:
    """Return the links that a partition of that kind cuts; none if there are too few nodes for it."""
    order = random.sample(names, len(names))
    count = len(order)
    if count < 2 or (kind in ("bridge", "chain") and count < 3) or (kind == "ring" and count < 4):  # noqa: PLR2004
        return []
    split_at = random.randrange(1, count)
    middle = 1 + (count - 1) // 2
    neighbour_distances = (1,) if kind == "chain" else (1, count - 1)
    pairs: list[Pair]
    match kind:
        case "isolate":
            pairs = between(order[:1], order[1:])
        case "split":
            pairs = between(order[:split_at], order[split_at:])
        case "one_way":
            pairs = [(one, other) for one in order[:split_at] for other in order[split_at:]]
        case "bridge":
            pairs = between(order[1:middle], order[middle:])  # The first node is the bridge, and reaches both groups.
        case "single_link":
            pairs = between(order[:1], order[1:2])
        case _:  # In a chain or ring, only neighbours stay connected.
            apart = [(a, b) for a, b in permutations(range(count), 2) if abs(a - b) not in neighbour_distances]
            pairs = [(order[a], order[b]) for a, b in apart]
    return pairs


def wrong_addresses(kind: str, names: Sequence[str], random: Random) -> dict[str, str]:
    """Return a mapping from some nodes to the node that their address reaches instead. Needs at least two nodes."""
    order = random.sample(names, len(names) if kind == "rotated_addresses" else 2)
    # Each address leads to the next node in `order`, and the last one to the first. With two nodes, that is a swap.
    reached = dict(zip(order, [*order[1:], order[0]], strict=True))
    return {order[0]: order[1]} if kind == "stale_address" else reached


def random_message_kind(random: Random) -> int:
    """Return the number of a random kind of message between nodes."""
    return random.choice(list(PEER_KINDS))
