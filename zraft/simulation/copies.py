"""Faults that come from copies of a disk: a clone at another address, and a follower that is rolled back."""

from collections.abc import Callable
from random import Random
from typing import NamedTuple

from zraft.raft.leader import Leader
from zraft.raft.messages import Heartbeat
from zraft.raft.types import NodeId, Term
from zraft.simulation.cluster import Simulation
from zraft.simulation.disk import Disk
from zraft.simulation.durable import Durable
from zraft.simulation.node import Process, SimulatedNode
from zraft.simulation.timeline import chance
from zraft.simulation.violation import Violation
from zraft.wire.scriptlease import PeerMessage

ABSENCE_SPANS = 4
"""How long the process that counts as a cloned member stays down, in durations of other faults: enough for a move."""
WAIT_TIMEOUTS = 5
"""How many election timeouts a fault waits for its moment."""
LOOKS_PER_HEARTBEAT = 4


class Copy(NamedTuple):
    """A disk as it was once, and its model."""

    disk: Disk
    durable: Durable
    is_alone: bool
    """Its node was the only voter. Listed by hand, its clone would be a second cluster, which nobody can notice."""


class Copies:
    """Takes copies of disks, and uses them later.

    `undo_later` calls a function after a number of fault durations, or when all faults end.
    """

    def __init__(
        self, simulation: Simulation, random: Random, undo_later: Callable[[Callable[[], object], int], bool]
    ) -> None:
        self._simulation = simulation
        self._context = simulation.context
        self._random = random
        self._undo_later = undo_later
        self._taken: dict[NodeId, Copy] = {}
        self._step_ms = self._context.plan.heartbeat_ms / LOOKS_PER_HEARTBEAT

    def _older_copy(self, node: SimulatedNode) -> Copy | None:
        """Return the last copy of a node's present data directory, and take the next one."""
        before = self._taken.pop(node.id, None)
        now = copy_of(node)
        if now is not None:
            self._taken[node.id] = now
        return before if before and node.durable and before.durable.disk_id == node.durable.disk_id else None

    # -- clones --------------------------------------------------------------------------------------------------------

    def clone(self) -> bool:
        """Start a clone of a node at another address, or stop the clone or its original for a while.

        The clone stays at its address. While one of the two is down, the other may move the member.
        """
        simulation = self._simulation
        random = self._random
        if simulation.clones and chance(random, 0.7):
            id = random.choice(list(simulation.clones))
            is_moved = self._context.network.followed.get(id, id) != id
            return self._keep_down((simulation.clones if is_moved else simulation.nodes)[id])
        node = simulation.nodes[random.choice(self._context.ids)]
        if node.id in simulation.clones or simulation.restoring is not None:
            return False
        copy = self._older_copy(node) or (copy_of(node) if chance(random, 0.5) else None)
        if copy is None or (copy.is_alone and not self._context.plan.has_joined_hosts):
            return False
        self._taken.pop(node.id, None)
        start_clone(simulation, node, copy)
        self._let_clients_follow(node.id)
        return self._keep_down(node) if chance(random, 0.5) else True

    def _keep_down(self, host: SimulatedNode) -> bool:
        """Stop a process, or cut it off, so that it still believes to be the member."""
        if chance(self._random, 0.5):
            others = [each for each in self._context.addresses if each != host.address]
            pairs = [pair for each in others for pair in ((host.address, each), (each, host.address))]
            return self._undo_later(self._context.network.cut(pairs), ABSENCE_SPANS)

        def start() -> None:
            host.stays_down = False
            host.start_after(0)

        host.stays_down = True
        host.kill()
        return self._undo_later(start, ABSENCE_SPANS)

    def _let_clients_follow(self, id: NodeId) -> None:
        """Give clients the address that the newest leader has for a node, from now on."""
        leader = max(self._simulation.leaders(), key=lambda process: process.raft.term, default=None)
        followed = self._context.network.followed
        if leader is not None and (at := leader.address_of(id)) not in (None, followed.get(id, id)):
            followed[id] = str(at)
            self._context.hits["moved"] += 1
        self._context.timeline.after(self._context.plan.election_lower_ms, lambda: self._let_clients_follow(id))

    # -- rollbacks -----------------------------------------------------------------------------------------------------

    def roll_back(self) -> bool:
        """Schedule the rollback of a follower's disk, for when its leader has all its acknowledgements.

        The fault is counted only then.
        """
        node = self._simulation.nodes[self._random.choice(self._context.ids)]
        if (copy := self._older_copy(node) or copy_of(node)) is not None:
            age_ms = self._random.uniform(0, self._context.plan.election_upper_ms)
            self._context.timeline.after(age_ms, lambda: self._roll_back_soon(node, copy, self._deadline))
        return False

    @property
    def _deadline(self) -> float:
        return self._context.now + WAIT_TIMEOUTS * self._context.plan.election_upper_ms

    def _roll_back_soon(self, node: SimulatedNode, copy: Copy, until: float) -> None:
        simulation = self._simulation
        context = self._context
        if context.healed or context.now > until or node.id in simulation.clones or simulation.restoring is not None:
            return
        leader = self._leader_of(node)
        present = copy_of(node)
        if leader is None or present is None or present.durable.disk_id != copy.durable.disk_id:
            context.timeline.after(self._step_ms, lambda: self._roll_back_soon(node, copy, until))
        elif copy.durable.last < present.durable.last:
            simulation.restoring = node.id
            _Rollback(simulation, node, leader, present, self._deadline).begin(copy)

    def _leader_of(self, node: SimulatedNode) -> Process | None:
        """Return the leader of a follower, if it knows that the follower has acknowledged an entry of its term last."""
        follower = node.process
        for process in self._simulation.leaders() if follower is not None and node.has_all_entries else ():
            role = process.raft.role
            log = follower.raft.log if follower else None
            progress = role.progress.get(node.id) if isinstance(role, Leader) else None
            if (
                progress
                and follower
                and log
                and progress.promised == log.last
                and progress.match_index == log.last_index
            ):
                return process if log.last_term == follower.raft.term == process.raft.term else None
        return None


def copy_of(node: SimulatedNode) -> Copy | None:
    """Return a copy of a node's disk; None while it is written or damaged."""
    process = node.process
    if process is None or not process.disk_thread.is_settled or process.disk_thread.failure is not None:
        return None
    disk = node.disk.after_kill()
    disk.end_faults()
    return Copy(disk, process.durable.copy(), process.raft.memberships.current.voters == (node.id,))


def start_clone(simulation: Simulation, node: SimulatedNode, copy: Copy) -> SimulatedNode:
    """Start a copy of a node's disk at another address, and return that host."""
    simulation.clones[node.id] = clone = SimulatedNode(simulation.context, node.id, f"{node.id}b")
    clone.disk, clone.durable, clone.joins = copy.disk, copy.durable, node.joins
    simulation.context.checker.durables[node.id, copy.durable.disk_id].append(copy.durable)
    clone.start_now()
    return clone


class _Rollback:
    """A follower from the rollback of its disk until a heartbeat reveals it.

    No protocol survives a leader that fails before that. So the follower hears only these heartbeats meanwhile, and
    gets its `present` disk back if none comes in time.
    """

    def __init__(
        self, simulation: Simulation, node: SimulatedNode, leader: Process, present: Copy, until: float
    ) -> None:
        self._simulation = simulation
        self._node = node
        self._present = present
        self._until = until
        assert isinstance(leader.raft.role, Leader), "it leads"
        self._leader = leader
        self._after: tuple[Term, int] = leader.raft.term, leader.raft.role.rounds.sent
        """Later heartbeats of this term know all acknowledgements."""
        self._told: Process | None = None

    def begin(self, copy: Copy) -> None:
        node = self._node
        node.put_disk(copy.disk, copy.durable, has_lost=True)
        node.hears = self._hears
        node.start_now()
        self._look()

    def _hears(self, message: PeerMessage) -> bool:
        if not isinstance(message, Heartbeat) or message.term != self._after[0] or message.round <= self._after[1]:
            return False
        self._told = self._node.process
        return True

    def _look(self) -> None:
        node = self._node
        context = self._simulation.context
        if self._told is not None and self._told is node.process and copy_of(node) is not None:
            known = max(self._told.raft.log.last, self._told.raft.acknowledged)
            last = self._present.durable.last
            if known != last:
                raise Violation("I17", f"{node.id} was rolled back, and keeps its promises up to {known}, not {last}")
            context.hits["rolled_back"] += 1
            context.note(f"{node.id} is rolled back")
        elif context.now > self._until or context.healed or self._leader.raft.term != self._after[0]:
            node.put_disk(self._present.disk, self._present.durable, has_lost=False)
            node.start_now()
        else:
            context.timeline.after(context.plan.heartbeat_ms / LOOKS_PER_HEARTBEAT, self._look)
            return
        node.hears = None
        self._simulation.restoring = None
