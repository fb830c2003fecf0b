"""What a node counts about itself: the result of `requests.CountersRequest`, as a map.

All numbers begin at 0 when the node's process starts. Every field has a default, so nodes and gateways of different
versions understand each other: a counter that a node does not know yet stays at 0.
"""

import msgspec

from zraft.raft.types import NodeId

WATCH = "Watch"
"""In `Counters.requests`, the queries that wait for a change. Their time says nothing of the speed of the node."""


class Histogram(msgspec.Struct, frozen=True):
    """A histogram of durations."""

    limits_s: list[float] = []
    """Upper limits of the ranges in seconds, in rising order. Each limit belongs to its range."""
    counts: list[int] = []
    """How many durations were in each range; the last number counts those above all limits."""
    sum_s: float = 0.0
    """The sum of all durations."""


class Traffic(msgspec.Struct, frozen=True):
    """Messages in one direction."""

    messages: int = 0
    bytes: int = 0


class RequestCounts(msgspec.Struct, frozen=True):
    """Requests of one kind."""

    received: int = 0
    outcomes: dict[str, int] = {}
    """Requests by outcome: a name of `requests.Outcome` in lower case, or ``redirected`` if another node leads."""
    duration: Histogram = Histogram()
    """Time from receiving a request until its answer was sent."""


class ProcessUse(msgspec.Struct, frozen=True):
    """What the node's process uses of the host."""

    started_ms: int = 0
    """When it started, in milliseconds since 1970."""
    processor_s: float = 0.0
    resident_bytes: int = 0
    """Resident memory; 0 on a system that does not report it."""
    virtual_bytes: int = 0
    """Virtual memory; 0 on a system that does not report it."""
    open_files: int = 0
    open_files_max: int = 0


class Counters(msgspec.Struct, frozen=True):
    """All counters of one node."""

    leader_changes: int = 0
    """How often a node has become leader, as far as this node has seen."""
    leaderless: Histogram = Histogram()
    """Time between the end of one leader and the next one."""
    proposals_waiting: int = 0
    """Requests of clients for a change that is neither committed nor refused yet."""
    proposals_failed: int = 0
    """Those that were refused, or whose outcome was unknown."""
    log_writes: Histogram = Histogram()
    """Time to write a batch of entries to the log and sync it (fdatasync)."""
    requests: dict[str, RequestCounts] = {}
    """By the name of the request's class in `requests`, or `WATCH`."""
    from_clients: Traffic = Traffic()
    to_clients: Traffic = Traffic()
    from_peers: dict[NodeId, Traffic] = {}
    to_peers: dict[NodeId, Traffic] = {}
    unsent: dict[NodeId, int] = {}
    """Messages that could not be sent to each peer, because it was not connected or too slow."""
    round_trips: dict[NodeId, Histogram] = {}
    """Time until each follower answered a heartbeat; only the leader measures it."""
    dropped: dict[str, dict[str, int]] = {}
    """Lost messages by socket (``peer``, ``client``, ``event``) and reason.

    The reason is ``invalid``, ``unsent``, or ``fault`` if a test caused it.
    """
    scripts: dict[str, dict[str, int]] = {}
    """Runs of hooks by event and outcome: ``done``, ``failed``, ``killed`` or ``skipped``.

    ``started`` counts their starts.
    """
    snapshots: dict[str, int] = {}
    """Snapshots of the node's own state: ``written`` and ``failed``."""
    snapshot_pauses: Histogram = Histogram()
    """How long each of them stopped the event loop."""
    log_bytes: int = 0
    """Size of the log's files and of the one that comes next, without old files that are kept for reuse."""
    snapshot_bytes: int = 0
    """Size of the snapshots that are kept."""
    client_connections: int = 0
    """Open connections to the client socket."""
    process: ProcessUse = ProcessUse()
    turns: Histogram = Histogram()
    """How long the turns of the event loop took. Heartbeats are sent and answered only between two turns."""
    longest_turn_s: float = 0.0
