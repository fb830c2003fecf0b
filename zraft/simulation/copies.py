"""Faults that come from copies of a disk: a clone at another address, and a follower that is rolled back.

A *clone* runs on a copy of a node's disk, so two processes claim to be the same member. The leader may then *move* the
member to the address of the other process. A *rollback* replaces a follower's disk by an older copy, as restoring the
snapshot of a virtual machine does.

`simulation.restoring` names the one node that may lack data at the moment. `context.healed` is set once all faults have
ended. `hits` counts how often each kind of fault has happened. A fault's method returns whether to count it now.
"""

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
from zraft.wire.script_lease import PeerMessage

ABSENCE_SPANS = 4
"""How many times longer than other faults a clone or its original stays away. That is long enough for a move."""
WAIT_TIMEOUTS = 5
"""How many election timeouts a rollback waits for a suitable moment."""
POLLS_PER_HEARTBEAT = 4


class Copy(NamedTuple):
    """A copy of a disk, with the model of what is durable on it."""

    disk: Disk
    durable: Durable
    is_alone: bool
    """Whether its node was the only voter.

    If addresses are listed by hand, the clone of such a node would be a second cluster, and no node could detect that.
    """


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
        """The last copy of each node's disk."""
        self._step_ms = self._context.plan.heartbeat_ms / POLLS_PER_HEARTBEAT

    def _older_copy(self, node: SimulatedNode) -> Copy | None:
        """Return the last copy of a node's present data directory, and take the next one."""
        older = self._taken.pop(node.id, None)
        newer = copy_of(node)
        if newer is not None:
            self._taken[node.id] = newer
        if older and node.durable and older.durable.disk_id == node.durable.disk_id:
            return older
        return None

    # -- clones --------------------------------------------------------------------------------------------------------

    def clone(self) -> bool:
        """Start a clone of a node at another address, or stop the clone or its original for a while.

        The clone stays at its address. While one of the two is down, the other may move the member.
        """
        simulation = self._simulation
        random = self._random
        if simulation.clones and chance(random, 0.7):
            id = random.choice(list(simulation.clones))
            # `followed` has the address at which clients reach the member. Stop the process that is at that address.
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
        if chance(random, 0.5):
            return self._keep_down(node)
        return True

    def _keep_down(self, host: SimulatedNode) -> bool:
        """Stop a process for a while, or partition it, in which case it still considers itself the member."""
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
        """Roll the disk back to `copy` as soon as that is safe; give up at the time `until`."""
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
        """Return a follower's leader, if both agree on the follower's last entry and that is of the current term."""
        follower = node.process
        if follower is None or not node.has_all_entries:
            return None
        log = follower.raft.log
        for process in self._simulation.leaders():
            role = process.raft.role
            progress = role.progress.get(node.id) if isinstance(role, Leader) else None
            if progress and log and progress.promised == log.last and progress.match_index == log.last_index:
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
    clone.disk = copy.disk
    clone.durable = copy.durable
    clone.joins = node.joins
    simulation.context.checker.durables[node.id, copy.durable.disk_id].append(copy.durable)
    clone.start_now()
    return clone


class _Rollback:
    """Follows a rollback until a heartbeat tells the follower which entries it had acknowledged.

    No protocol is safe if the leader fails before that. So in the meantime the follower receives only such heartbeats,
    and the rollback is undone if none arrives by the time `until`. `present` is the disk before the rollback.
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
        self._term: Term = leader.raft.term
        self._last_round = leader.raft.role.rounds.sent
        """The leader's last heartbeat round. Later rounds of this term know all acknowledgements."""
        self._informed: Process | None = None
        """The follower's process that has received such a heartbeat; None until then."""

    def begin(self, copy: Copy) -> None:
        node = self._node
        node.put_disk(copy.disk, copy.durable, has_lost=True)
        node.hears = self._lets_through
        node.start_now()
        self._poll()

    def _lets_through(self, message: PeerMessage) -> bool:
        """Return whether the follower may receive a message, and record it if so."""
        if not isinstance(message, Heartbeat) or message.term != self._term or message.round <= self._last_round:
            return False
        self._informed = self._node.process
        return True

    def _poll(self) -> None:
        """Check that the follower knows what it has lost (invariant I17), or undo the rollback, or keep waiting."""
        node = self._node
        context = self._simulation.context
        if self._informed is not None and self._informed is node.process and copy_of(node) is not None:
            known = max(self._informed.raft.log.last, self._informed.raft.acknowledged)
            last = self._present.durable.last
            if known != last:
                raise Violation("I17", f"{node.id} was rolled back, and keeps its promises up to {known}, not {last}")
            context.hits["rolled_back"] += 1
            context.note(f"{node.id} is rolled back")
        elif context.now > self._until or context.healed or self._leader.raft.term != self._term:
            node.put_disk(self._present.disk, self._present.durable, has_lost=False)
            node.start_now()
        else:
            context.timeline.after(context.plan.heartbeat_ms / POLLS_PER_HEARTBEAT, self._poll)
            return
        node.hears = None
        self._simulation.restoring = None
