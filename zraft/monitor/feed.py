"""Where the screen of ``zraft monitor`` gets its events from: a running cluster, or a recording.

Both return events with the time at which they arrived, so that the screen cannot tell them apart.

A live feed has four sources: the events that the nodes publish, the supervisor's record of their processes, the events
that were recorded before the monitor began (the *past*), and what the monitor observes itself (`feed_events`).
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any, NamedTuple, Protocol

import msgspec
import zmq

from zraft.client.observe.event_log import completed, read_past
from zraft.client.observe.subscriptions import Feed, Sources
from zraft.cluster.local_records import LocalRecords
from zraft.config import Config
from zraft.config.secret import keyring_of
from zraft.errors import ClusterReplaced
from zraft.monitor.cluster_file import ClusterFile
from zraft.monitor.feed_events import OWN_KIND_OF, GoneEvent, OwnBody, SupervisorEvent, feed_body
from zraft.monitor.log_feed import LogFeed
from zraft.monitor.timeline import KINDS, is_relevant
from zraft.raft.types import Index, NodeId
from zraft.supervisor.control import listens
from zraft.supervisor.process_log import ProcessLogReader
from zraft.wire.events import Event, redacted

LIVE_KINDS = (
    "role",
    "status",
    "log",
    "hook",
    "vote",
    "candidacy",
    "membership",
    "transfer",
    "data_lost",
    "difference",
    "job",
    "run",
    "fault",
    "started",
    "stopping",
)
"""The kinds of events that the screen needs all the time."""
PAST_KINDS = sorted({*KINDS, "vote"})
PAST_MS = 12 * 3_600_000
"""How far back the screen shows what happened."""
LOOK_EVERY_MS = 200.0
"""How often the supervisor's record is read. The file system does not report what is added."""
PROBE_EVERY_MS = 1_000.0
"""How often to check whether the supervisor still runs."""
_TIMEOUT_S = 2.0


class Arrival(NamedTuple):
    """An event that has arrived."""

    now_ms: float
    """When, by a clock that never goes back."""
    wall_ms: int
    """When, in milliseconds since 1970."""
    event: Event
    is_past: bool = False
    """Whether it tells what happened before the monitor began. Then it says nothing of the present state."""


class ScreenFeed(Protocol):
    """Delivers events to the screen."""

    @property
    def label(self) -> str:
        """What the screen says beside the time, if this is no running cluster."""

    poller: zmq.Poller
    """Polls everything that the feed waits for; the screen registers its keyboard and its signals."""

    def wait(self, timeout_ms: float) -> list[Any]:
        """Sleep until something is readable, for `timeout_ms` at most; return what is."""

    def take(self, ready: list[Any]) -> list[Arrival]:
        """Return the events that have arrived."""

    def now(self) -> tuple[float, int]:
        """Return the present time, as in `Arrival`."""

    def freeze(self, *, frozen: bool) -> None:
        """Stop the time, or let it go on, if the feed can do that."""

    def step(self) -> list[Arrival]:
        """Return the next event of a frozen recording; empty for a cluster, which cannot be stopped."""

    def show_entries(self) -> None:
        """Deliver log entries as well, from now on."""

    def want_logs(self, foci: Sequence[Index]) -> None:
        """Deliver the newest log entries, and those up to each index in `foci`, for a moment; see `LogFeed.want`."""

    @property
    def is_outdated(self) -> bool:
        """Whether another cluster has taken the place of this one."""


class LiveFeed:
    """The events of a running cluster, from its nodes and from the supervisor on this host.

    Nodes that join later are watched too. `warn` is told once if a cluster answers that the configuration does not
    describe; without it, `take` raises `ClusterReplaced`.
    """

    def __init__(self, config: Config, nodes: Sequence[NodeId], warn: Callable[[str], None] | None = None) -> None:
        self._warn = warn
        self._has_warned = False
        self._config = config
        self._sources = Sources(config, nodes, lambda: Feed(0, is_whole=False), LIVE_KINDS)
        self.poller = self._sources.poller
        self._processes = ProcessLogReader(config)
        self._logs = LogFeed(config)
        self._look_at = 0.0
        """When to next read the supervisor's record, the past and the configuration file."""
        self._file = ClusterFile(config)
        self.label = ""
        self.is_outdated = False
        """Whether another cluster has taken the place of this one."""
        self._connected: set[NodeId] = set()
        """The nodes that were connected at the last check."""
        self._reached: dict[NodeId, NodeId] = {}
        """For each node at whose address another node answers, that other node."""
        self._has_supervisor: bool | None = None
        """Whether a supervisor listened when last asked; None before."""
        self._probe_at = 0.0
        """When to next check whether the supervisor runs."""
        self._past: SimpleQueue[Event | Exception] = SimpleQueue()
        """What a thread has read of the past, or why it could not."""
        Thread(target=self._read_past, args=(list(nodes),), name="history", daemon=True).start()

    def close(self) -> None:
        """Close all connections and files."""
        self._sources.close()
        self._processes.close()

    def now(self) -> tuple[float, int]:
        """Return the present time."""
        return time.monotonic() * 1_000, time.time_ns() // 1_000_000

    def wait(self, timeout_ms: float) -> list[Any]:
        """Sleep until something is readable."""
        # The times that are left until each deadline. `now()[0]` is the monotonic clock.
        due = [timeout_ms, self._look_at - self.now()[0]]
        if self._sources.deadline is not None:
            due.append(self._sources.deadline - self.now()[0])
        return self._sources.wait(int(min(due)) + 1)

    def take(self, ready: list[Any]) -> list[Arrival]:
        """Return the events that have arrived."""
        now_ms, wall_ms = self.now()
        found = [event for news in self._sources.take(ready, now_ms) for event in news.delivery.events]
        found += [
            *self._disconnect_events(wall_ms),
            *self._misdirected_events(wall_ms),
            *self._supervisor_events(now_ms, wall_ms),
        ]
        found += self._logs.take()
        past: list[Event] = []
        if now_ms >= self._look_at:
            self._look_at = now_ms + LOOK_EVERY_MS
            found += self._process_events(wall_ms)
            past = self._take_past()
            self.is_outdated = self._file.is_replaced()
            if not self.is_outdated:
                self._check_cluster()
        return [Arrival(now_ms, wall_ms, event) for event in found] + [
            Arrival(now_ms, wall_ms, event, True) for event in past
        ]

    def freeze(self, *, frozen: bool) -> None:
        """Do nothing: a cluster goes on."""

    def step(self) -> list[Arrival]:
        """Return nothing: a cluster goes on by itself."""
        return []

    def show_entries(self) -> None:
        """Deliver log entries as well, from now on."""
        self._sources.add_kind("entry")

    def want_logs(self, foci: Sequence[Index]) -> None:
        """Deliver the ends of the logs for a moment."""
        self._logs.want(foci)

    def _check_cluster(self) -> None:
        """Warn once, or raise `ClusterReplaced`, if the nodes that answer belong to another cluster."""
        try:
            self._sources.check_cluster()
        except ClusterReplaced as error:
            if self._warn is None:
                raise
            if not self._has_warned:
                self._warn(str(error))
            self._has_warned = True

    def _process_events(self, wall_ms: int) -> list[Event]:
        """Return what the supervisor has recorded lately. A node's newest event is its state, however old it is."""
        events = list(self._processes.new())
        newest = {event.node: event for event in events}
        return [event for event in events if event.wall_ms >= wall_ms - PAST_MS or event is newest[event.node]]

    def _disconnect_events(self, wall_ms: int) -> list[Event]:
        """Return an event for each node whose connection has broken."""
        before = self._connected
        self._connected = self._sources.connected
        return [self._own_event(GoneEvent(), wall_ms, node=node) for node in sorted(before - self._connected)]

    def _misdirected_events(self, wall_ms: int) -> list[Event]:
        """Return an event for each node at whose address another one has begun to answer."""
        before = self._reached
        self._reached = self._sources.misdirected
        news = sorted(self._reached.items() - before.items())
        return [self._own_event(GoneEvent(reached=other), wall_ms, node=node) for node, other in news]

    def _supervisor_events(self, now_ms: float, wall_ms: int) -> list[Event]:
        """Return an event if the supervisor has begun or ended: without it, no node is started again."""
        if now_ms < self._probe_at:
            return []
        self._probe_at = now_ms + PROBE_EVERY_MS
        before = self._has_supervisor
        self._has_supervisor = listens(self._config.supervisor.control)
        if before is self._has_supervisor:
            return []
        return [self._own_event(SupervisorEvent(runs=self._has_supervisor), wall_ms, seq=wall_ms)]

    def _own_event(self, body: OwnBody, wall_ms: int, *, node: NodeId = "", seq: int = 0) -> Event:
        """Return an event for something that the monitor has seen itself, since no node can publish it."""
        return Event(
            v=1,
            cluster=self._config.cluster.name,
            node=node,
            boot_id="",
            seq=seq,
            wall_ms=wall_ms,
            term=0,
            role=None,
            kind=OWN_KIND_OF[type(body)],
            data=msgspec.to_builtins(body),
        )

    def _take_past(self) -> list[Event]:
        """Return the past events that the thread has read so far; raise its exception if it has failed."""
        found: list[Event] = []
        try:
            while True:
                event = self._past.get_nowait()
                if isinstance(event, Exception):
                    raise event
                found.append(event)
        except Empty:
            return found

    def _read_past(self, nodes: Iterable[NodeId]) -> None:
        """Read what happened before, in a thread of its own, because nodes that are down answer late."""
        try:
            with suppress(ClusterReplaced):  # `take` notices that by itself.
                for event in self._recorded(nodes):
                    self._past.put(event)
        except Exception as error:  # noqa: BLE001 - raised again where the events are taken
            self._past.put(error)

    def _recorded(self, nodes: Iterable[NodeId]) -> Iterator[Event]:
        """Yield the recorded events of the last `PAST_MS` that the screen can show."""
        since_ms = self.now()[1] - PAST_MS
        endpoints = {name: self._config.node(name).client for name in nodes}
        past = read_past(
            self._config.cluster_id,
            endpoints,
            kinds=PAST_KINDS,
            since_ms=since_ms,
            timeout_s=_TIMEOUT_S,
            keyring=keyring_of(self._config),
        )
        with_local_records = completed(
            past=past, records=LocalRecords(self._config), nodes=endpoints, kinds=PAST_KINDS, since_ms=since_ms
        )
        for event in with_local_records.events():
            if event.kind == "vote" or is_relevant(event, feed_body(event)):
                yield redacted(event)  # A gateway may show its page to anybody.
