"""Metrics of the node for which the gateway speaks, in the text format of Prometheus.

Names that begin with ``etcd_``, ``grpc_`` and ``process_`` are those of etcd, so that its dashboards and alerts work.
Each means for zraft what it means there. Names of etcd without a counterpart in zraft are left out.
All other names begin with ``zraft_``.

A node that does not answer has ``zraft_up`` 0.

Terms that the metrics use:

* The *script lease* is the right to run the job.
* A node *stays out* if it takes no part in its cluster, because the cluster was recovered and went on without it.
* A *difference* is a state machine whose copies have diverged between nodes.
* A *turn* is one round of a node's event loop.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import NamedTuple

import msgspec
from fastapi import APIRouter
from fastapi.responses import Response
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from zraft.client.transport.status import TIMEOUT_S, StoreUse, ask_nodes
from zraft.client.transport.status import differences as known_differences
from zraft.errors import AccessDenied, Unavailable
from zraft.gateway.backend import FRESH_S, Backend, Statuses
from zraft.gateway.shared import Shared
from zraft.gateway.tls import Tls
from zraft.job.state.cause_words import reason_of
from zraft.job.state.job_state import Cause, Severity, job_among
from zraft.job.state.standbys import conditions_of, troubles_of
from zraft.raft.types import Role
from zraft.wire.comparison import Difference
from zraft.wire.counters import WATCH, Counters, Histogram
from zraft.wire.decoding import convert
from zraft.wire.requests import CountersRequest, Reply, Status
from zraft.wire.script_lease import RunState
from zraft.wire.sides import rival_sides, unrelated_leaders
from zraft.wire.voter_count import VoterCount, voter_count

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
"""The version of the format that every Prometheus reads. The library names the newest one that it knows."""
GRPC_CODES = {
    "done": "OK",
    "refused": "Unavailable",
    "redirected": "Aborted",
    "unknown": "Unknown",
    "session_expired": "NotFound",
    "invalid": "InvalidArgument",
    "denied": "PermissionDenied",
}
"""The outcomes of requests as gRPC names them. ``Aborted`` is no failure: the client asks the leader next."""


class Reading(NamedTuple):
    """The data from which the metrics of one scrape are made."""

    status: Status | None
    """The node's status; None if it does not answer."""
    counters: Counters | None
    """The node's counters; None if it does not answer, or its version has none."""
    differences: Sequence[Difference] | None = None
    """The divergences in the whole cluster, since a gateway may speak for the leader alone; None if no node answers."""
    voters: VoterCount | None = None
    """Which voters of the cluster are up; None if they cannot be asked."""
    certificates: Mapping[str, float] | None = None
    """When each certificate expires, in seconds since 1970, by the name of its option; None without TLS."""


type Value[Source] = tuple[str, str, Callable[[Source], float]]
"""Name, help text, and how to read the value. The name of a counter has no ``_total`` here."""
_STATUS_GAUGES: list[Value[Status]] = [
    ("etcd_server_is_leader", "Whether this node leads.", lambda seen: seen.role == Role.LEADER),
    ("etcd_server_is_learner", "Whether this node has no vote.", lambda seen: seen.role == Role.LEARNER),
    ("zraft_healthy", "Whether event loop, disk and guard of this node answer in time.", lambda seen: seen.healthy),
    ("zraft_stays_out", "Whether this node stays out after a recovery.", lambda seen: bool(seen.stays_out)),
    ("zraft_term", "The current Raft term.", lambda seen: seen.term),
    (
        "zraft_leader_script_failed",
        "Whether the newest run of the job on this node failed.",
        lambda seen: seen.script is not None and seen.script.state == RunState.FAILED,
    ),
]
_STATUS_COUNTERS: list[Value[Status]] = [
    ("etcd_server_proposals_committed", "Index of the last committed entry.", lambda seen: seen.commit_index),
    ("etcd_server_proposals_applied", "Index of the last applied entry.", lambda seen: seen.last_applied),
]
_GAUGES: list[Value[Counters]] = [
    ("etcd_server_proposals_pending", "Changes that clients wait for.", lambda seen: seen.proposals_waiting),
    (
        "zraft_longest_turn_seconds",
        "The longest turn of the event loop since the start.",
        lambda seen: seen.longest_turn_s,
    ),
    ("zraft_log_size_bytes", "Size of the log on disk.", lambda seen: seen.log_bytes),
    ("zraft_snapshots_size_bytes", "Size of the snapshots on disk.", lambda seen: seen.snapshot_bytes),
    ("zraft_client_connections", "Open connections of clients.", lambda seen: seen.client_connections),
    ("process_resident_memory_bytes", "Resident memory.", lambda seen: seen.process.resident_bytes),
    ("process_virtual_memory_bytes", "Virtual memory.", lambda seen: seen.process.virtual_bytes),
    ("process_open_fds", "Open files.", lambda seen: seen.process.open_files),
    ("process_max_fds", "How many files the process may open.", lambda seen: seen.process.open_files_max),
    (
        "process_start_time_seconds",
        "When the process started, in seconds since 1970.",
        lambda seen: seen.process.started_ms / 1_000,
    ),
]
_COUNTERS: list[Value[Counters]] = [
    ("etcd_server_leader_changes_seen", "How often a node has become leader.", lambda seen: seen.leader_changes),
    (
        "etcd_server_proposals_failed",
        "Changes that were refused, or whose outcome is unknown.",
        lambda seen: seen.proposals_failed,
    ),
    ("etcd_network_client_grpc_received_bytes", "Bytes from clients.", lambda seen: seen.from_clients.bytes),
    ("etcd_network_client_grpc_sent_bytes", "Bytes to clients.", lambda seen: seen.to_clients.bytes),
    ("process_cpu_seconds", "CPU time.", lambda seen: seen.process.processor_s),
]
_HISTOGRAMS: list[tuple[str, str, Callable[[Counters], Histogram]]] = [
    (
        "etcd_disk_wal_fsync_duration_seconds",
        "Time to write a batch of entries to the log and sync it.",
        lambda seen: seen.log_writes,
    ),
    ("zraft_turn_seconds", "Turns of the event loop; heartbeats wait for their end.", lambda seen: seen.turns),
    ("zraft_leaderless_seconds", "Time between one leader and the next.", lambda seen: seen.leaderless),
    (
        "zraft_snapshot_pause_seconds",
        "How long the start of a snapshot stopped the node.",
        lambda seen: seen.snapshot_pauses,
    ),
]


def text_of(reading: Reading) -> bytes:
    """Return the metrics in the text format of Prometheus."""
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Collected(reading))
    return generate_latest(registry)


class _Collected(Collector):
    """The metrics of one answer."""

    def __init__(self, reading: Reading) -> None:
        self._reading = reading

    def collect(self) -> Iterator[Metric]:
        status, counters, differences, voters, certificates = self._reading
        yield GaugeMetricFamily("zraft_up", "Whether the node answers.", status is not None)
        has_leader = status is not None and status.leader is not None
        yield GaugeMetricFamily("etcd_server_has_leader", "Whether this node knows a leader.", has_leader)
        if status is not None:
            yield from _from_status(status)
            yield from _sizes(status, counters)
        if counters is not None:
            yield from _from_counters(counters)
        if differences is not None:
            yield from _from_differences(differences)
        if voters is not None:
            yield from _from_voters(voters)
            yield from _from_service(voters)
        if certificates is not None:
            text = "When the certificate in an option of the gateway expires, in seconds since 1970."
            ends = GaugeMetricFamily("zraft_certificate_expiry_timestamp_seconds", text, labels=["option"])
            for option, end in certificates.items():
                ends.add_metric([option], end)
            yield ends


def _from_voters(count: VoterCount) -> Iterator[Metric]:
    text = "SPLIT BRAIN: whether two clusters with this id serve."
    is_split = bool(rival_sides(count.known) or unrelated_leaders(count.known.values()))
    yield GaugeMetricFamily("zraft_split_brain", text, is_split)
    text = "Whether each voter answers this gateway, and counts for a majority."
    up = GaugeMetricFamily("zraft_voter_up", text, labels=["voter"])
    for name in count.voters.names:
        up.add_metric([name], name in count.up)
    yield up
    yield GaugeMetricFamily(
        "zraft_voters_spare", "How many voter failures the cluster tolerates; below 0 without quorum.", count.spare
    )


def _from_service(count: VoterCount) -> Iterator[Metric]:
    """Yield the metrics of the job, and of the voters that could run it."""
    job = job_among(count)
    failure = reason_of(job) if job.severity is Severity.FAILING else ""
    text = "FAILING: whether the job, its check, its address or a cleanup fails, or no node can run it."
    failing = GaugeMetricFamily("zraft_service_failing", text, labels=["reason"])
    failing.add_metric([failure], bool(failure))
    # The lack of a leader and a stop have metrics and alerts of their own.
    is_degraded = job.severity is Severity.DEGRADED and job.cause not in (Cause.NO_LEADER, Cause.STOPPED)
    degradation = reason_of(job) if is_degraded else ""
    text = "DEGRADED: whether the job is not ready in time, or lacks an address, processes or a standby."
    degraded = GaugeMetricFamily("zraft_service_degraded", text, labels=["reason"])
    degraded.add_metric([degradation], bool(degradation))
    text = "Whether a fault keeps each voter from serving. Neither priority 0 nor a drained voter is unfit."
    unfit = GaugeMetricFamily("zraft_voter_unfit", text, labels=["voter", "reason"])
    drained = GaugeMetricFamily("zraft_voter_drained", "Whether each voter is drained.", labels=["voter"])
    priority = GaugeMetricFamily("zraft_voter_priority", "The configured priority of each voter.", labels=["voter"])
    voters = [count.known[name] for name in count.answering]
    for name, fault in troubles_of(voters).items():
        unfit.add_metric([name, fault], bool(fault))
    for name, each in conditions_of(voters).items():
        drained.add_metric([name], each.is_drained)
        priority.add_metric([name], each.priority)
    yield from (failing, degraded, unfit, drained, priority)
    yield GaugeMetricFamily("zraft_job_stopped", "Whether zraft job stop is in effect.", job.stop is not None)
    stopped_s = 0 if job.stop is None else job.stop.ago_ms / 1_000
    yield GaugeMetricFamily("zraft_job_stopped_seconds", "How long that stop has lasted; 0 without one.", stopped_s)


def _from_differences(differences: Sequence[Difference]) -> Iterator[Metric]:
    machines = {each.machine for each in differences}
    yield GaugeMetricFamily(
        "zraft_machines_differing", "State machines in which replicas have diverged.", len(machines)
    )
    labels = ["machine", "nodes", "seen_in", "after", "at", "cure"]
    details = GaugeMetricFamily(
        "zraft_difference", "Nodes that have diverged, and between which entries it began.", labels=labels
    )
    distinct_labels = {
        (one.machine, " ".join(one.nodes), one.seen_in, f"{one.after}", f"{one.at}", one.cure) for one in differences
    }
    for values in distinct_labels:
        details.add_metric(values, 1)
    yield details


def _from_status(status: Status) -> Iterator[Metric]:
    for name, text, read in _STATUS_GAUGES:
        yield GaugeMetricFamily(name, text, read(status))
    for name, text, read in _STATUS_COUNTERS:
        yield CounterMetricFamily(name, text, read(status))
    info = GaugeMetricFamily("zraft_info", "Name and versions of this node.", labels=["node", "version", "python"])
    info.add_metric([status.node, status.version, status.python], 1)
    yield info
    lease = status.script_lease  # None if no node has ever requested it.
    if lease is None:
        return
    yield GaugeMetricFamily("zraft_scripts_paused", "Whether changes of role start and end no hooks.", lease.paused)
    if lease.node is not None:
        text = "Whether the last node with the script lease still leads."
        held = GaugeMetricFamily("zraft_script_lease_held", text, labels=["holder"])
        held.add_metric([lease.node], lease.held)
        yield held
        yield GaugeMetricFamily("zraft_script_lease_term", "The term of the last script lease.", lease.term)


def _sizes(status: Status, counters: Counters | None) -> Iterator[Metric]:
    """Yield the size of the store and its quota.

    The alerts of etcd compare the two, so its "database" is what the quota counts.
    """
    used = status.store_bytes
    name = "etcd_mvcc_db_total_size_in_bytes"
    if used is None and counters is not None:  # A node without a quota.
        yield GaugeMetricFamily(
            name, "Size of the log and the snapshots on disk.", counters.log_bytes + counters.snapshot_bytes
        )
    if used is not None:
        for each in ("zraft_store_size_bytes", name, "etcd_mvcc_db_total_size_in_use_in_bytes"):
            yield GaugeMetricFamily(each, "What keys, leases and the catalog count for the quota.", used)
    if status.store_bytes_max:
        for each in ("zraft_store_quota_bytes", "etcd_server_quota_backend_bytes"):
            yield GaugeMetricFamily(each, "The quota of the store.", status.store_bytes_max)
        is_near = StoreUse(used or 0, status.store_bytes_max).is_nearly_full
        yield GaugeMetricFamily("zraft_store_nearly_full", "Whether the store has 80 % of its quota, or more.", is_near)


def _from_counters(counters: Counters) -> Iterator[Metric]:
    for name, text, read in _GAUGES:
        yield GaugeMetricFamily(name, text, read(counters))
    for name, text, read in _COUNTERS:
        yield CounterMetricFamily(name, text, read(counters))
    for name, text, histogram in _HISTOGRAMS:
        yield _histogram(name, text, [], {(): histogram(counters)})
    yield from _peers(counters)
    yield from _requests(counters)
    yield from _scripts(counters)
    lost = {(socket, why): count for socket, reasons in counters.dropped.items() for why, count in reasons.items()}
    yield _counter("zraft_dropped_messages", "Messages lost at this node.", ["socket", "reason"], lost)
    snapshots = {(outcome,): counters.snapshots.get(outcome, 0) for outcome in ("written", "failed")}
    yield _counter("zraft_snapshots", "Snapshots of this node's state.", ["outcome"], snapshots)


def _peers(counters: Counters) -> Iterator[Metric]:
    sent = {(name,): traffic.bytes for name, traffic in counters.to_peers.items()}
    yield _counter("etcd_network_peer_sent_bytes", "Bytes to each node.", ["To"], sent)
    received = {(name,): traffic.bytes for name, traffic in counters.from_peers.items()}
    yield _counter("etcd_network_peer_received_bytes", "Bytes from each node.", ["From"], received)
    unsent = {(name,): count for name, count in counters.unsent.items()}
    yield _counter("etcd_network_peer_sent_failures", "Messages that could not be sent to a node.", ["To"], unsent)
    trips = {(name,): durations for name, durations in counters.round_trips.items()}
    text = "Time until a node answers a heartbeat of this one."
    yield _histogram("etcd_network_peer_round_trip_time_seconds", text, ["To"], trips)


def _requests(counters: Counters) -> Iterator[Metric]:
    labels = ["grpc_type", "grpc_service", "grpc_method"]
    requests = {_method(kind): counts for kind, counts in counters.requests.items()}
    started = {kind: counts.received for kind, counts in requests.items()}
    yield _counter("grpc_server_started", "Requests of clients.", labels, started)
    handled = {
        (*kind, GRPC_CODES.get(outcome, "Unknown")): count
        for kind, counts in requests.items()
        for outcome, count in counts.outcomes.items()
    }
    yield _counter("grpc_server_handled", "Answered requests of clients.", [*labels, "grpc_code"], handled)
    durations = {kind: counts.duration for kind, counts in requests.items()}
    yield _histogram("grpc_server_handling_seconds", "Time until a request was answered.", labels, durations)


def _method(kind: str) -> tuple[str, str, str]:
    """Return the gRPC labels for a kind of request.

    Watches get the same labels as in etcd, because etcd's alert on slow requests excludes those.
    """
    return ("bidi_stream", "etcdserverpb.Watch", "Watch") if kind == WATCH else ("unary", "zraft", kind)


def _scripts(counters: Counters) -> Iterator[Metric]:
    """Yield how many runs of hooks have started, and how they have ended."""
    started = {(event,): outcomes.get("started", 0) for event, outcomes in counters.scripts.items()}
    yield _counter("zraft_script_starts", "Hooks started at this node.", ["event"], started)
    ended = {
        (event, outcome): count
        for event, outcomes in counters.scripts.items()
        for outcome, count in outcomes.items()
        if outcome != "started"
    }
    yield _counter("zraft_script_runs", "Hooks that have ended at this node.", ["event", "outcome"], ended)


def _counter[Key: tuple[str, ...]](name: str, text: str, labels: list[str], values: Mapping[Key, float]) -> Metric:
    """Return a counter with a sample for each item of `values`, whose key has the values of the `labels`."""
    family = CounterMetricFamily(name, text, labels=labels)
    for key, value in values.items():
        family.add_metric(key, value)
    return family


def _histogram[Key: tuple[str, ...]](
    name: str, text: str, labels: list[str], values: Mapping[Key, Histogram]
) -> Metric:
    family = HistogramMetricFamily(name, text, labels=labels)
    for key, histogram in values.items():
        family.add_metric(key, _buckets(histogram), histogram.sum_s)
    return family


def _buckets(histogram: Histogram) -> list[tuple[str, float]]:
    """Return the upper limit of each range, and how many durations were below it."""
    limits = [*map(str, histogram.limits_s), "+Inf"]
    return list(zip(limits, accumulate(histogram.counts or [0]), strict=False))


async def read(backend: Backend) -> Reading:
    """Ask the node for which the gateway speaks, and all nodes for their status."""
    own, statuses = await asyncio.gather(_read_own(backend), _read_all(backend))
    if statuses is None:
        return own
    differences = known_differences(statuses.values()) if any(statuses.values()) else None
    return own._replace(differences=differences, voters=voter_count(statuses))


async def _read_all(backend: Backend) -> Statuses | None:
    try:
        return await backend.statuses()
    except Unavailable, AccessDenied:
        return None


async def _read_own(backend: Backend) -> Reading:
    """Return a reading with only the node's own status and counters."""
    try:
        status = await backend.own_status()
        replies = await backend.run(
            ask_nodes, backend.config, CountersRequest, nodes=[status.node], timeout_s=TIMEOUT_S
        )
    except Unavailable, AccessDenied:
        return Reading(None, None)
    return Reading(status, _decode(replies[status.node]))


async def _text(backend: Backend, tls: Tls | None) -> bytes:
    return text_of((await read(backend))._replace(certificates=None if tls is None else tls.ends))


def _decode(reply: Reply | None) -> Counters | None:
    """Return the counters in a reply; None if the node does not know this request, or means something else by it."""
    if reply is None or reply.result is None:
        return None
    try:
        return convert(reply.result, Counters)
    except msgspec.ValidationError:
        return None


def routes(backend: Backend, tls: Tls | None) -> APIRouter:
    """Return the route of this module."""
    router = APIRouter(tags=["probes"])
    reading = Shared(lambda: _text(backend, tls), FRESH_S)

    @router.get(
        "/metrics",
        summary="Metrics of this node in the text format of Prometheus",
        response_class=Response,
        responses={200: {"content": {"text/plain": {}}}},
    )
    async def metrics() -> Response:
        return Response(await reading.answer(), media_type=CONTENT_TYPE)

    return router
