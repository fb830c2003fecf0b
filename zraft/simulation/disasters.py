"""Disaster recoveries, both justified and mistaken, among the other faults of a plan.

After a recovery, old members come back with their data, and hosts join again. A *side* is one generation of the
cluster: the original one, or one that a recovery has begun. A side *serves* while it has an established leader.

A recovery loses acknowledged writes, which the checkers of clients would report. So this runs in a cluster of its own,
with a `GenerationChecker`.

A side is identified by the term at which it began. The invariant L6 says that in the end one side serves, or that
several do and each warns of the split brain. `hits` counts how often each kind of fault has happened.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import msgspec

from zraft.machines.leap import leap_target, new_generation
from zraft.raft.membership import Change, Refused
from zraft.raft.types import EntryId, EntryKind, HardState, Membership, NodeId, Term
from zraft.simulation.cluster import Simulation
from zraft.simulation.disk import Disk
from zraft.simulation.durable import Durable, Image
from zraft.simulation.faults import Nemesis
from zraft.simulation.generations import GenerationChecker
from zraft.simulation.network import between
from zraft.simulation.node import Process, SimulatedNode, endpoints_at
from zraft.simulation.plan import (
    COMMAND_FAULTS,
    COPY_FAULTS,
    DISASTER_FAULTS,
    FAULTS,
    GRACE_MS,
    MESSAGE_FAULTS,
    SERVICE_FAULTS,
    Plan,
)
from zraft.simulation.timeline import chance
from zraft.simulation.violation import Violation
from zraft.storage import generation_file
from zraft.storage.data_directory import create_from_snapshot, describe_snapshot, start_from
from zraft.storage.wal import Storage
from zraft.storage.write_queue import Draft
from zraft.wire.generations import UNMARKED, Mark, MemberHost
from zraft.wire.split_brain import SPLIT_BRAIN

LEFT_OUT = frozenset((*COMMAND_FAULTS, *COPY_FAULTS, *SERVICE_FAULTS, "wipe", "bit_rot", "wall_jump", "hook_fails"))
LEFT_OUT -= {"transfer"}
"""Faults that need one membership, or would keep a side from serving for a reason of their own."""
FAULT_INTERVAL_FACTOR = 4
"""Other faults are this many times rarer than in the first cluster, so that the sides have time to serve."""
EPOCH_US = 1_800_000_000_000_000
"""The wall clock at the start."""
SKEW_US = 50_000
"""The maximum error of a host's wall clock."""
# In election timeouts.
STEP_TIMEOUTS = 5
"""The longest wait between two steps of the operator."""
SETTLE_TIMEOUTS = 30
"""The time within which the cluster must reach an expected state."""
STEADY_TIMEOUTS = 6
"""How long the final state must last. This is longer than any node waits for another generation."""


def disaster_plan(plan: Plan) -> Plan | None:
    """Return the plan of the second cluster; None if `plan` has no disasters."""
    if plan.machine or plan.nodes == 1 or not plan.faults.keys() & DISASTER_FAULTS.keys():
        return None
    return side_plan(plan)


def side_plan(plan: Plan) -> Plan:
    """Return `plan` for a cluster that may come to have several sides."""
    faults = {
        kind: rate * FAULT_INTERVAL_FACTOR if kind in FAULTS and kind not in MESSAGE_FAULTS else rate
        for kind, rate in plan.faults.items()
        if kind not in LEFT_OUT
    }
    return msgspec.structs.replace(
        plan,
        faults=faults,
        election_upper_ms=2 * plan.election_lower_ms,
        heartbeat_ms=plan.election_lower_ms / 3,
        priorities=(1,) * len(plan.priorities),
        leader_mode="any",
        yield_timeouts=1.0,
        grace_ms=GRACE_MS,
    )


class Operated:
    """A simulated cluster without clients, whose hosts an operator halts and boots. None is started yet."""

    def __init__(self, plan: Plan) -> None:
        self.simulation = Simulation(plan)
        self.context = self.simulation.context
        self._timeout_ms = plan.election_upper_ms

    def halt(self, *ids: NodeId) -> None:
        """Cut the power of these hosts, until `boot`."""
        for id in ids:
            self.simulation.nodes[id].stays_down = True
            self.simulation.nodes[id].lose_power("lose_all")

    def boot(self, *ids: NodeId) -> None:
        """Start these nodes, unless they run."""
        for id in ids:
            self.simulation.nodes[id].stays_down = False
            self.simulation.nodes[id].start_now()

    def _end_faults(self, nemesis: Nemesis) -> None:
        nemesis.stop()
        self.context.healed = True
        for node in self.simulation.hosts:
            node.recovery_fault = ""
            node.disk.end_faults()

    def _write(self, every_ms: float) -> None:
        """Let each leader propose an entry, now and at this interval."""
        for process in self.simulation.leaders():
            process.call_soon(partial(_propose, process))
        self.context.timeline.after(every_ms, partial(self._write, every_ms))


class Disasters(Operated):
    """A simulated cluster, and an operator who recovers it from disasters. All nodes are started."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self.checker = self.context.checker = GenerationChecker(plan.digest_entries, self.context.empty_state)
        self._random = self.context.random.of("disasters")
        self.boot(*self.context.ids)

    # -- what an operator can do ---------------------------------------------------------------------------------------

    def recover(self, id: NodeId) -> None:
        """Do what ``zraft cluster recover`` does, on a stopped host that reaches no other.

        It applies the node's whole log, lets term and index *leap* to a number above all earlier ones, and writes that
        state to a new disk, as a snapshot with this node as the only member.
        """
        node = self.simulation.nodes[id]
        context = self.context
        random = self._random
        node.disk.end_faults()
        segment_bytes = context.plan.segment_bytes
        disk_id = f"{random.getrandbits(128):032x}"
        storage = Storage.open(
            node.disk, cluster_id=context.cluster_id, node=id, segment_bytes=segment_bytes, new_disk_id=str
        )
        machines = context.empty_state()
        found = start_from(storage, machines.restore, context.note)
        for entry in found.entries:
            if entry.index == machines.index + 1 and entry.term >= machines.term:
                machines.apply(entry)
        old_membership = machines.membership
        generation_mark = generation_file.read(node.disk, Mark.decode) or UNMARKED
        assert old_membership is not None, "only a node whose log has the members is recovered"
        clock_us = EPOCH_US + int(context.now * 1_000) + random.randrange(SKEW_US)
        target = leap_target(
            max(machines.highest_number, found.hard_state.term, generation_mark.rival.time_us), clock_us, random
        )
        hosts = [
            MemberHost(each, endpoints_at(each), old_membership.disk_ids.get(each, ""))
            for each in old_membership.members
        ]
        last = EntryId(target, target)
        new_membership = Membership((id,), disk_ids={id: disk_id}, endpoints={id: endpoints_at(id)})
        machines.leap(last, new_membership, keeps_sessions=True)
        pieces = list(machines.snapshot())
        disk = Disk(id, context.hits)
        durable = Durable(disk_id)
        create_from_snapshot(
            disk,
            describe_snapshot(Draft(last, machines.time_ms, new_membership), pieces),
            pieces,
            cluster_id=context.cluster_id,
            node=id,
            disk_id=disk_id,
            segment_bytes=segment_bytes,
            generation=generation_mark.recovered(new_generation(target, random), hosts).encode(),
        )
        durable.replace(Image(HardState(target), last, []))
        node.put_new_disk(disk, durable)
        self.checker.sides.append(target)
        self.checker.side_of_disk[disk_id] = target

    def join(self, leader: Process, id: NodeId, *, keeps_data: bool = False) -> None:
        """Add a host to the side of a leader: without its data, or by mistake with it."""
        if not keeps_data:
            self.simulation.nodes[id].joins = True
            self.simulation.nodes[id].wipe()
        self.boot(id)
        leader.call_soon(partial(_change, leader, Change(add={id: endpoints_at(id)})))

    def leaders(self) -> dict[Term, Process]:
        """Return the leader of each side that serves."""
        found = sorted(self.simulation.leaders(), key=lambda process: process.raft.term)
        return {self.checker.side_of(each.raft.term): each for each in found if each.raft.is_established}

    # -- random disasters ----------------------------------------------------------------------------------------------

    def run(self) -> None:
        """Cause one or two disasters, and end all faults; raise `Violation` if an invariant does not hold."""
        nemesis = Nemesis(self.simulation)
        random = self._random
        nemesis.start()
        self._write(self._timeout_ms)
        kinds = [kind for kind in DISASTER_FAULTS if kind in self.context.plan.faults]
        for _ in range(random.choice((1, 1, 2))):
            if self.simulation.run_until(self._newest_members, SETTLE_TIMEOUTS * self._timeout_ms):
                self._cause(random.choice(kinds), self._newest_members())
        self._end_faults(nemesis)
        self.boot(*self.context.ids)
        self._check_end()

    def _side_of(self, node: SimulatedNode) -> Term | None:
        return None if node.durable is None else self.checker.side_of_disk.get(node.durable.disk_id)

    def _newest_leader(self) -> Process | None:
        return self.leaders().get(max(self.checker.served, default=0))

    def _newest_members(self) -> list[NodeId]:
        """Return the voters of the newest side that has served, once all have stored its membership."""
        if (leader := self._newest_leader()) is None or (current := leader.raft.memberships.current).outgoing:
            return []
        nodes = [self.simulation.nodes[id] for id in current.voters]
        membership_index = leader.raft.memberships.changed_at
        is_stored = all(
            each.is_registered_in(current) and each.durable and each.durable.last_index >= membership_index
            for each in nodes
        )
        return list(current.voters) if is_stored else []

    def _cause(self, kind: str, voters: list[NodeId]) -> None:
        """Halt hosts and recover one or two voters. Then boot, reconnect and add the others, in a random order."""
        random = self._random
        ids = self.context.ids
        is_mistake = kind == "recover_by_mistake"
        if is_mistake and len(voters) < 3:  # noqa: PLR2004 - otherwise the others are no majority
            return
        survivors = random.sample(voters, 1 if is_mistake or len(voters) == 1 else random.choice((1, 1, 2)))
        self.context.hits[kind] += 1
        self.halt(*(survivors if is_mistake else ids))
        for id in survivors:
            self._wait()
            self.recover(id)
        # Sometimes the first survivor is also cut off from all others, until the step `reconnect`.
        cut_off = [id for id in ids if id != survivors[0]] if chance(random, 0.4) else []
        reconnect = self.context.network.cut(between(survivors[:1], cut_off))
        self.boot(*survivors)
        boot_others = partial(self.boot, *random.sample(ids, len(ids) - 1))
        steps: list[Callable[[], None]] = [
            boot_others,
            reconnect,
            self._add_host,
            self._add_host,
            self._replace_foreign_member,
        ]
        for step in random.sample(steps, len(steps)):
            self._wait()
            step()

    def _wait(self) -> None:
        self.simulation.run_for(self._timeout_ms * STEP_TIMEOUTS * self._random.random() ** 2)

    def _add_host(self) -> None:
        """Let a host join the newest side."""
        leader = self._newest_leader()
        if leader is not None and (
            others := [id for id in self.context.ids if id not in leader.raft.memberships.current.members]
        ):
            self.join(leader, self._random.choice(others), keeps_data=chance(self._random, 0.3))

    def _replace_foreign_member(self) -> None:
        """Have each leader forget the disk id of a member that another side has, as ``zraft member replace`` could."""
        for side, leader in self.leaders().items():
            gone = [id for id in leader.raft.peers if self._side_of(self.simulation.nodes[id]) not in (None, side)]
            if gone:
                leader.call_soon(partial(_change, leader, Change(renew=(gone[0],))))

    def _check_end(self) -> None:
        """Check that the cluster reaches an acceptable final state in time, and stays in it (L6)."""
        self.checker.checked["L6"] += 1
        simulation = self.simulation
        until = self.context.now + SETTLE_TIMEOUTS * self._timeout_ms
        steady_timeouts = 0
        while steady_timeouts < STEADY_TIMEOUTS:
            simulation.run_for(self._timeout_ms)
            problem = self._problem()
            steady_timeouts = 0 if problem else steady_timeouts + 1
            if problem and self.context.now > until:
                raise Violation("L6", problem)

    def _problem(self) -> str:
        """Return why the current state is not acceptable as the final one; empty if it is."""
        leaders = self.leaders()
        for process in self.simulation.running():
            side = self.checker.side_of(process.raft.term)
            current = process.raft.memberships.current
            nodes = [self.simulation.nodes[id] for id in current.voters]
            # Count the voters whose process has had a leader since it started.
            led_count = sum(each.process in self.checker.led and each.is_registered_in(current) for each in nodes)
            if 2 * led_count > len(nodes) and not current.outgoing and side not in leaders:
                return f"a majority of side {side} has never stopped, and does not serve"
        for leader in leaders.values():
            warns_of_split = any(SPLIT_BRAIN in each for each in leader.replica.status().warnings)
            if warns_of_split != (len(leaders) > 1):
                return f"the sides {sorted(leaders)} serve, and {leader.id} says {leader.replica.status().warnings}"
        return "" if leaders else "no side serves"


def _propose(leader: Process) -> None:
    leader.raft.propose(EntryKind.TICK, b"", leader.clock.now_ms())


def _change(leader: Process, change: Change) -> None:
    with suppress(Refused):  # For example, leadership has moved. The simulation skips this step.
        leader.raft.change_membership(change, leader.clock.now_ms())
