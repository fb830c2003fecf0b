"""Publishes the events of a simulated cluster, as real nodes do, so that the monitor can show it.

This does not change a run: a seed behaves the same whether it is observed or not.
"""

from collections.abc import Callable, Mapping
from typing import Protocol

import msgspec

from zraft.raft.types import NodeId
from zraft.simulation.timeline import Timeline
from zraft.wire.event_types import ProcessEvent, ViolationEvent
from zraft.wire.events import Event

STATUS_EVERY_MS = 1_000.0
"""As for real nodes."""
CLUSTER = "simulated"
UNSEEN = frozenset(("entry", "log", "heartbeat"))
"""Kinds of events that are too many to keep."""
Record = Callable[[int, Event], None]
"""Called with the virtual time in milliseconds, and an event."""


class WatchedProcess(Protocol):
    """The part of a process that the observer uses."""

    @property
    def paused(self) -> bool:
        """Whether a fault has stopped it, as SIGSTOP does."""

    @property
    def ended(self) -> bool:
        """Whether it has ended."""

    def publish_status(self) -> None:
        """Publish its status."""


class WatchedNode(Protocol):
    """The part of a node that the observer uses."""

    @property
    def process(self) -> WatchedProcess | None:
        """Its process; None if it is down."""


class WatchedTimeline(Timeline):
    """Virtual time that calls `after_event` after each event."""

    def __init__(self) -> None:
        super().__init__()
        self.after_event: Callable[[], None] = lambda: None

    def step(self) -> None:
        """Carry out the next event, and call `after_event`."""
        super().step()
        self.after_event()


class Observer:
    """Records the events of the nodes, a status of each every second, and what the faults do to their processes."""

    def __init__(self, nodes: Mapping[NodeId, WatchedNode], timeline: WatchedTimeline, record: Record) -> None:
        self._nodes = nodes
        self._timeline = timeline
        self._record = record
        self._states: dict[NodeId, str] = {}
        """The last known state of each node's process: ``ended``, ``started`` or ``paused``."""
        self._count = 0
        self._status_at = 0.0
        timeline.after_event = self._poll

    def emit(self, event: Event) -> None:
        """Record an event of a node, without the time that its guard has read from the host's own clock."""
        data = {key: each for key, each in event.data.items() if key != "at_ms"}
        self._record(int(self._timeline.now), msgspec.structs.replace(event, data=data))

    def broken(self, violation: str) -> None:
        """Record that a guarantee was broken."""
        self._add("--", "violation", ViolationEvent(text=violation))

    def _poll(self) -> None:
        """Record each process whose state has changed, and publish the statuses if they are due."""
        processes = {name: node.process for name, node in self._nodes.items()}
        for name, process in processes.items():
            if process is None or process.ended:
                state = "ended"
            elif process.paused:
                state = "paused"
            else:
                state = "started"
            before = self._states.get(name, "ended")
            if state != before:
                self._states[name] = state
                what = "resumed" if (before, state) == ("paused", "started") else state
                reason = f"{what} by a fault" if state != "started" else ""
                self._add(name, "process", ProcessEvent(what=what, reason=reason))
        if self._timeline.now >= self._status_at:
            self._status_at = self._timeline.now + STATUS_EVERY_MS
            for process in processes.values():
                if process is not None and not process.paused and not process.ended:
                    process.publish_status()

    def _add(self, node: NodeId, kind: str, body: ProcessEvent | ViolationEvent) -> None:
        """Record an event that the observer itself reports about `node`; ``--`` stands for no node."""
        self._count += 1
        now_ms = int(self._timeline.now)
        self.emit(Event(1, CLUSTER, node, "observer", self._count, now_ms, 0, None, kind, msgspec.to_builtins(body)))
