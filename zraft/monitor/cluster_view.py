"""What is known of each node of a cluster, from its events: the rows of ``zraft monitor``."""

from collections.abc import Iterable

import msgspec

from zraft.raft.types import NodeId, Role
from zraft.wire.event_types import (
    RoleEvent,
    StoppingEvent,
)
from zraft.wire.events import Event
from zraft.wire.requests import Status

DOWN_AFTER_MS = 3_000
"""A node is shown as down after this long without an event. Nodes publish their status every second."""


class Row(msgspec.Struct, frozen=True):
    """Whether a node is up, and its role; None for unknown values."""

    node: NodeId
    state: str
    """``up``, ``down`` (no events for a while, or never any) or ``stopped`` (the node reported it)."""
    role: str | None = None
    """None if the node is not up, or if it claims to lead although a newer leader is known."""
    age_ms: float | None = None
    """Time since its last event."""


class ClusterView:
    """What is known of each node, from its events.

    It never shows two leaders. Events of different nodes arrive in any order, and a node that was paused still
    believes that it leads. So a node is shown as leader only if

    * no leader of a newer term is known,
    * it is the first known leader of its term,
    * its events still arrive.

    `nodes` gives the order of the rows; events of other nodes are ignored.
    """

    def __init__(self, nodes: Iterable[NodeId]) -> None:
        self._nodes = {name: _NodeView() for name in nodes}
        self._leader_term = 0
        """The newest term that is known to have a leader."""
        self._leader: NodeId | None = None
        """The first known leader of that term."""
        self._emptied: set[NodeId] = set()
        """Nodes that restarted in an older term than before: their data directory was emptied."""

    def add_node(self, node: NodeId) -> None:
        """Add a row for a node."""
        self._nodes.setdefault(node, _NodeView())

    def update(self, event: Event, body: object, now_ms: float) -> None:
        """Process one event, received at `now_ms`. Even an event without a body shows that its node is up."""
        known = self._nodes.get(event.node)
        if known is None or not known.is_current(event.boot_id):
            return
        known.seen_at = now_ms
        match body:
            case StoppingEvent():
                known.stopped = True
            case RoleEvent() | Status():
                self._update_role(event.node, known, body)

    def rows(self, now_ms: float) -> list[Row]:
        """Return the table as of `now_ms`."""
        return [self._row(name, known, now_ms) for name, known in self._nodes.items()]

    def boot_id(self, node: NodeId) -> str | None:
        """Return the boot id of a node's current process; None if it is unknown."""
        known = self._nodes.get(node)
        return None if known is None else known.boot_id

    def _update_role(self, node: NodeId, known: _NodeView, report: RoleEvent | Status) -> None:
        """Take in a node's role. A lower term than before means a late event, or an emptied data directory."""
        if report.term < known.term and known.has_reported:
            return
        if report.term < known.term:
            self._emptied.add(node)
        known.update(report)
        if 2 * len(self._emptied) > len(self._nodes):
            self._forget_leader()
        self._update_leader(node, known)

    def _update_leader(self, node: NodeId, known: _NodeView) -> None:
        leader = node if known.role == Role.LEADER else known.leader
        if leader is not None and known.term > self._leader_term:
            self._leader_term = known.term
            self._leader = leader

    def _forget_leader(self) -> None:
        # The term of a cluster never falls. If it fell on most nodes, this is a new cluster with the same node names.
        self._leader_term = 0
        self._leader = None
        for name in self._emptied:
            self._update_leader(name, self._nodes[name])
        self._emptied.clear()

    def _row(self, name: NodeId, known: _NodeView, now_ms: float) -> Row:
        if known.seen_at is None:
            return Row(name, "down")
        age = max(0.0, now_ms - known.seen_at)
        if known.stopped:
            state = "stopped"
        else:
            state = "up" if age <= DOWN_AFTER_MS else "down"
        leads = name == self._leader and known.term == self._leader_term
        is_deposed = known.role == Role.LEADER and not leads
        role = known.role if state == "up" and not is_deposed else None
        return Row(name, state, role, age)


class _NodeView:
    """What one node has reported of itself."""

    def __init__(self) -> None:
        self.boot_id: str | None = None
        self.former_boots: set[str] = set()
        """Boot ids of its earlier processes, whose late events are ignored."""
        self.has_reported = False
        """Whether its current process has reported a term."""
        self.term = 0
        self.role: str | None = None
        self.leader: NodeId | None = None
        self.seen_at: float | None = None
        self.stopped = False

    def is_current(self, boot_id: str) -> bool:
        """Return whether an event is from the current process.

        The first event of a new process makes that the current one.
        """
        if boot_id in self.former_boots:
            return False
        if boot_id != self.boot_id:
            if self.boot_id is not None:
                self.former_boots.add(self.boot_id)
            self.boot_id = boot_id
            self.role = None
            self.leader = None
            self.has_reported = False
            self.stopped = False
        return True

    def update(self, report: RoleEvent | Status) -> None:
        """Apply a role or status event."""
        self.has_reported = True
        self.term = report.term
        self.role = report.role
        self.leader = report.leader
