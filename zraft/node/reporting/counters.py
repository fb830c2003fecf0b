"""Counts what a node does, for `CountersRequest`.

The transport, the disk thread and the event loop write into one `NodeCounters`. Each number has a single writer, so
there are no locks: counting only adds to an integer, and for a duration first looks up its histogram bucket. Everything
else is computed when a client asks.
"""

import resource
import time
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

from zraft.machines.kv.commands import CHANGES
from zraft.raft.messages import Heartbeat, HeartbeatResponse
from zraft.raft.types import NodeId, Term
from zraft.system.descriptors import open_descriptors
from zraft.system.resources import memory_bytes
from zraft.wire.codec import REQUEST_KINDS
from zraft.wire.counters import WATCH, Counters, Histogram, ProcessUse, RequestCounts, Traffic
from zraft.wire.event_types import Body, HookEvent, HookState, RoleEvent
from zraft.wire.requests import (
    QUERY_WATCHES,
    CloseSession,
    Commands,
    DrainRequest,
    HooksPause,
    JobStopRequest,
    MembershipChange,
    OpenSession,
    Outcome,
    Queries,
    Reply,
)
from zraft.wire.script_exit import Result, result_of
from zraft.wire.script_lease import PeerMessage

SHORT_S = tuple(0.0001 * 2**power for power in range(17))
"""Histogram bucket bounds for durations of 0.1 ms to 6.6 s."""
LONG_S = tuple(0.01 * 2**power for power in range(16))
"""Histogram bucket bounds for durations of 10 ms to 5.5 minutes."""
PEERS_MAX = 200
"""How many peers are counted by name; the others together have an empty name. Guests choose their names themselves."""
OPEN_MAX = 65_536
"""The most unanswered requests that are tracked for latency; a node refuses more than a quarter of that."""
PROPOSING = tuple(
    kind.__name__
    for kind in (Commands, OpenSession, CloseSession, HooksPause, DrainRequest, JobStopRequest, MembershipChange)
)
"""Requests that become an entry of the log."""
_WATCH_MACHINES = frozenset((CHANGES, QUERY_WATCHES))
"""The machine names that mark a query as a watch."""
_OUTCOMES = (*(outcome.name.lower() for outcome in Outcome), "redirected")
_REDIRECTED = len(Outcome)
"""The position of "redirected" in `_OUTCOMES`. Each other outcome is counted at its own number."""
now_s = time.perf_counter


class Durations:
    """A histogram of durations."""

    __slots__ = ("_counts", "_limits_s", "_sum_s")

    def __init__(self, limits_s: tuple[float, ...] = SHORT_S) -> None:
        self._limits_s = limits_s
        self._counts = [0] * (len(limits_s) + 1)
        self._sum_s = 0.0

    def add(self, duration_s: float) -> None:
        """Count one duration."""
        self._counts[bisect_left(self._limits_s, duration_s)] += 1
        self._sum_s += duration_s

    def view(self) -> Histogram:
        """Return a copy of the histogram's buckets and sum."""
        return Histogram(list(self._limits_s), list(self._counts), self._sum_s)


class Flow:
    """Counts the messages and bytes in one direction."""

    __slots__ = ("bytes", "messages")

    def __init__(self) -> None:
        self.messages = 0
        self.bytes = 0

    def add(self, size: int) -> None:
        """Count one message."""
        self.messages += 1
        self.bytes += size

    def view(self) -> Traffic:
        """Return the current counts of messages and bytes."""
        return Traffic(self.messages, self.bytes)


class PeerTraffic:
    """Traffic with each peer, and how long it takes to answer a heartbeat."""

    def __init__(self) -> None:
        self._sent: dict[NodeId, Flow] = {}
        self._received: dict[NodeId, Flow] = {}
        self._round_trips: dict[NodeId, Durations] = {}
        self._round: tuple[Term, int] = (0, 0)
        """Term and number of the newest heartbeat round sent from here."""
        self._round_sent_s = 0.0
        self.heard_s = 0.0
        """When the last heartbeat of a leader arrived."""
        self.faults = 0
        """The number of messages dropped by fault injection."""

    def sent(self, target: NodeId, size: int) -> None:
        """Count a message to a peer."""
        flow = self._sent.get(target) or _entry(self._sent, target, Flow)
        flow.messages += 1  # Calling `Flow.add` would take as long again, for each of several messages per entry.
        flow.bytes += size

    def received(self, source: NodeId, message: PeerMessage, size: int) -> None:
        """Count a message from a peer. The answer to a heartbeat ends a round trip."""
        flow = self._received.get(source) or _entry(self._received, source, Flow)
        flow.messages += 1
        flow.bytes += size
        if isinstance(message, HeartbeatResponse):
            self._heartbeat_answered(source, message)
        elif isinstance(message, Heartbeat):
            self.heard_s = now_s()

    def heartbeat_sent(self, heartbeat: Heartbeat) -> None:
        """Note when a heartbeat round began."""
        self._round = (heartbeat.term, heartbeat.round)
        self._round_sent_s = now_s()

    def _heartbeat_answered(self, source: NodeId, answer: HeartbeatResponse) -> None:
        if (answer.term, answer.round) == self._round:  # No newer round has begun.
            durations = self._round_trips.get(source) or _entry(self._round_trips, source, Durations)
            durations.add(now_s() - self._round_sent_s)

    def view(self) -> dict[str, Any]:
        """Return the fields of `Counters` for peers."""
        return {
            "to_peers": {name: flow.view() for name, flow in self._sent.items()},
            "from_peers": {name: flow.view() for name, flow in self._received.items()},
            "round_trips": {name: durations.view() for name, durations in self._round_trips.items()},
        }


class _Kind:
    """The count, outcomes and latency of the client requests of one kind."""

    __slots__ = ("duration", "outcomes", "received")

    def __init__(self) -> None:
        self.received = 0
        self.outcomes = [0] * len(_OUTCOMES)
        self.duration = Durations()

    def view(self) -> RequestCounts:
        outcomes = {name: count for name, count in zip(_OUTCOMES, self.outcomes, strict=True) if count}
        return RequestCounts(self.received, outcomes, self.duration.view())


class ClientRequests:
    """Counts client requests by kind and outcome, and measures their latency.

    A refusal that names a leader other than `me` counts as a redirect.
    """

    def __init__(self, me: NodeId) -> None:
        self._me = me
        self._kinds: dict[str, _Kind] = {kind.__name__: _Kind() for kind in REQUEST_KINDS.values()} | {WATCH: _Kind()}
        self._open: dict[tuple[bytes, int], tuple[str, float]] = {}
        """Kind and time of each request without an answer, by client and number."""
        self.from_clients = Flow()
        self.to_clients = Flow()

    def received(self, client: bytes, request: Any, size: int) -> None:
        """Count a request."""
        kind = WATCH if type(request) is Queries and request.machine in _WATCH_MACHINES else type(request).__name__
        self._kinds[kind].received += 1
        self.from_clients.add(size)
        if len(self._open) >= OPEN_MAX:
            self._open.clear()
        self._open[client, request.id] = kind, now_s()

    def answered(self, client: bytes, reply: Reply) -> None:
        """Count the answer to a request."""
        opened = self._open.pop((client, reply.id), None)
        if opened is None:  # The client has used this number twice.
            return
        kind_name, received_s = opened
        kind = self._kinds[kind_name]
        kind.duration.add(now_s() - received_s)
        redirected = reply.outcome == Outcome.REFUSED and reply.leader not in (None, self._me)
        kind.outcomes[_REDIRECTED if redirected else reply.outcome] += 1

    def view(self) -> dict[str, Any]:
        """Return the fields of `Counters` for clients."""
        proposal_outcomes = [self._kinds[kind].outcomes for kind in PROPOSING]
        return {
            "requests": {kind: counts.view() for kind, counts in self._kinds.items() if counts.received},
            "from_clients": self.from_clients.view(),
            "to_clients": self.to_clients.view(),
            "proposals_waiting": sum(kind in PROPOSING for kind, _ in self._open.values()),
            "proposals_failed": sum(
                outcomes[Outcome.REFUSED] + outcomes[Outcome.UNKNOWN] for outcomes in proposal_outcomes
            ),
        }


class LeaderChanges:
    """Counts leader changes, and measures how long there was no leader.

    A leader that was silent for more than `silence_s` counts as gone since its last heartbeat, and not only since this
    node noticed it.
    """

    def __init__(self, me: NodeId, silence_s: float) -> None:
        self._me = me
        self._silence_s = silence_s
        self._last: tuple[NodeId, Term] | None = None
        """The last known leader, and its term."""
        self._known_s = 0.0
        """When this node learned of the last known leader."""
        self._gone_s: float | None = None
        """When the last leader was lost; None while there is a leader, and before the first."""
        self.count = 0
        self.leaderless = Durations(LONG_S)

    def saw(self, leader: NodeId | None, term: Term, heard_s: float) -> None:
        """Count a change of leader or term; `heard_s` is when the last heartbeat of a leader arrived here."""
        now = now_s()
        if self._last is not None and self._gone_s is None and (leader, term) != self._last:
            # The last leader is gone. It was last known to lead at its last heartbeat, or until now if it was this
            # node.
            heard_s = now if self._last[0] == self._me else max(heard_s, self._known_s)
            self._gone_s = heard_s if now - heard_s > self._silence_s else now
        if leader is None:
            return
        if (leader, term) != self._last:  # A node that asks for votes in vain finds the same leader again.
            self.count += 1
            if self._gone_s is not None:
                self.leaderless.add(now - self._gone_s)
        self._last = (leader, term)
        self._known_s = now
        self._gone_s = None


class NodeCounters:
    """All counters of one node. A leader that is silent for `silence_s` counts as gone since its last heartbeat."""

    def __init__(self, me: NodeId, silence_s: float = 1.0) -> None:
        self.clients = ClientRequests(me)
        self.peers = PeerTraffic()
        self.leaders = LeaderChanges(me, silence_s)
        self.log_writes = Durations()
        """The durations of log writes, including fsync. Only the disk thread adds to them."""
        self.snapshots: Counter[str] = Counter()
        """Snapshots of the node's own state: ``written`` and ``failed``."""
        self.snapshot_pauses = Durations()
        self._turns = Durations()
        self._longest_turn_s = 0.0
        self._scripts: dict[str, Counter[str]] = {}
        self._started_ms = time.time_ns() // 1_000_000

    def turn_ended(self, duration_s: float) -> None:
        """Count a turn of the event loop."""
        self._turns.add(duration_s)
        self._longest_turn_s = max(self._longest_turn_s, duration_s)

    def record(self, body: Body) -> None:
        """Count what an event of the node's event file says: a new leader, or a hook that starts or ends."""
        match body:
            case RoleEvent():
                self.leaders.saw(body.leader, body.term, self.peers.heard_s)
            case HookEvent(by_guard=False):  # The guard's own runs preceded this process.
                self._scripts.setdefault(body.event, Counter())[_outcome(body)] += 1

    def view(self, **others: Any) -> Counters:
        """Return all counters; `others` are the fields that other parts of the node know."""
        return Counters(
            leader_changes=self.leaders.count,
            leaderless=self.leaders.leaderless.view(),
            log_writes=self.log_writes.view(),
            scripts={event: dict(outcomes) for event, outcomes in self._scripts.items()},
            snapshots=dict(self.snapshots),
            snapshot_pauses=self.snapshot_pauses.view(),
            turns=self._turns.view(),
            longest_turn_s=self._longest_turn_s,
            process=process_use(self._started_ms),
            **self.clients.view(),
            **self.peers.view(),
            **others,
        )


def drops(invalid: Mapping[str, int], unsent: Mapping[str, int], faults: int) -> dict[str, dict[str, int]]:
    """Return the counts of dropped messages by socket and cause, for `Counters.dropped`.

    Parameters
    ----------
    invalid
        Rejected messages by socket, and replies that could not be sent, which are reported in the same way.
    unsent
        Messages that a socket refused, by target: ``clients``, ``events``, or a peer.
    faults
        Messages between nodes that were dropped on purpose.
    """
    to_clients = unsent.get("clients", 0)
    events = unsent.get("events", 0)
    return {
        "peer": {
            "invalid": invalid.get("peer", 0),
            "unsent": sum(unsent.values()) - to_clients - events,
            "fault": faults,
        },
        "client": {"invalid": invalid.get("client", 0) - to_clients, "unsent": to_clients},
        "event": {"invalid": invalid.get("event", 0), "unsent": events},
    }


def to_peers(unsent: Mapping[str, int]) -> dict[NodeId, int]:
    """Return the counts of unsent messages for peers only, without clients and events."""
    return {target: count for target, count in unsent.items() if target not in ("clients", "events")}


def process_use(started_ms: int) -> ProcessUse:
    """Return this process's use of CPU time, memory and open files."""
    resident, virtual = memory_bytes()
    return ProcessUse(
        started_ms=started_ms,
        processor_s=time.process_time(),
        resident_bytes=resident,
        virtual_bytes=virtual,
        open_files=len(open_descriptors()),
        open_files_max=resource.getrlimit(resource.RLIMIT_NOFILE)[0],
    )


def _entry[Value](table: dict[NodeId, Value], name: NodeId, make: Callable[[], Value]) -> Value:
    """Return the counters of a peer in `table`, which are created for its first message."""
    return table.setdefault(name if len(table) < PEERS_MAX else "", make())


def _outcome(run: HookEvent) -> str:
    """Return the label under which a `hook` event is counted."""
    # A power-off hook, which has a target, also counts as failed after a timeout. So `killed` means cancelled.
    if run.target and result_of(run) is Result.FAILED:
        return "failed"
    if run.state != HookState.ENDED:
        return str(run.state)
    return "failed" if result_of(run) is Result.FAILED else "done"
