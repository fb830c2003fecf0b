"""The liveness phase: all faults have ended, and the cluster must make progress in time (L1 to L4, L7, L9 to L11).

If all disks are slow or all nodes are starved, the cluster must first make progress in spite of that (L8).
Clean stops that are still waiting for the job must end before anything else (L11).

1. In half of the runs only a majority recovers at first. The other nodes are down, or connected in one direction only,
   or connected to one node of the majority. They must not prevent progress (L2).
2. All nodes recover. There must be a leader, every request must end, and all members must become equal (L1, L4).
   A stop of the job must be proved, and a start must end it (L10).
3. In some runs the leader's disk stalls. Another node must take over (L3).
4. The job must run on a fit node, in some runs also after a minority is cut off (L7).
5. In some runs a steady fault follows, under which the hooks must stop restarting (L9, `rest`).

L1 to L11 are the numbers of these invariants in a `Violation`, and `checked` counts how often each was checked. A node
is *fit* if it may run the job: it is a voter with a priority above 0, is not drained, and its check and hooks work. A
stop is *proved* once a leader knows that the job runs nowhere. An event that has become obsolete returns `STALE`, so
that the timeline does not count it.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

from zraft.config.job.definition import Mode
from zraft.hooks.guard.script_lease import RETRY_DOUBLINGS_MAX, retry_delay_ms
from zraft.hooks.restart_policy import OTHER_BACKOFF_MAX_MS
from zraft.raft.disk_stall import HANG_LIMITS
from zraft.raft.leader import Leader
from zraft.raft.state import RELUCTANCE_TIMEOUTS, ROUND_DOUBLINGS_MAX
from zraft.raft.types import EntryKind, Membership, NodeId, decode_membership
from zraft.simulation.cluster import Simulation
from zraft.simulation.faults import CLOG_MS, Nemesis
from zraft.simulation.invariants import state_of
from zraft.simulation.network import Pair, between
from zraft.simulation.node import Process
from zraft.simulation.plan import SERVICE_FAULTS
from zraft.simulation.rest import Rest
from zraft.simulation.script_checker import drained_by
from zraft.simulation.timeline import STALE, chance
from zraft.simulation.violation import Violation

# All in election timeouts.
LEADER_TIMEOUTS = 10
"""A leader must be elected within this time."""
PROGRESS_TIMEOUTS = 20
"""A connected majority must commit an entry within this time."""
OBSERVED_TIMEOUTS = 10
"""For this time after that, the majority may change its leader at most `CHANGES_MAX` times."""
CHANGES_MAX = 2
SETTLE_TIMEOUTS = 60
"""Pending requests must end, and nodes that lag behind must catch up, within this time."""
STALL_TIMEOUTS = 3
"""A leader whose disk has stalled must be replaced within this time after the stall was detected."""
LATE_TIMEOUTS = 10
"""The duplicate of a request arrives within this time."""
STEADY_TIMEOUTS = 2
"""The job must stay on a fit node for this time."""


class Requests(Protocol):
    """The source of client requests."""

    def finish(self) -> None:
        """Make no new requests."""

    @property
    def pending(self) -> int:
        """Number of requests that have not ended."""


class Liveness:
    """Runs the liveness phase, which follows the safety phase and stops the faults of `nemesis`."""

    def __init__(self, simulation: Simulation, nemesis: Nemesis, requests: Requests | None) -> None:
        self._simulation = simulation
        self._context = simulation.context
        self._nemesis = nemesis
        self._requests = requests
        self._random = self._context.random.of("liveness")
        plan = self._context.plan
        slowest = plan.election_upper_ms / (1 - plan.clock_drift)
        self._scripts_fail = "hook_fails" in plan.faults or plan.leader_mode == Mode.SERVICE
        """Whether the job or its hooks may fail in this plan."""
        has_reluctant = 0 in plan.priorities or "hook_fails" in plan.faults or "drain" in plan.faults
        self._has_unfit = not plan.faults.keys().isdisjoint(SERVICE_FAULTS)
        """Whether nodes may be unfit to run the job in this plan."""
        # A node that should not lead waits longer before it stands for election. An unfit one adds up to one timeout.
        extra_timeouts = RELUCTANCE_TIMEOUTS if has_reluctant else int(self._has_unfit)
        self._timeout_ms = slowest * (1 + extra_timeouts)
        """The longest election timeout, in true time."""
        self._stop_grace_ms = plan.stop_grace_ms / (1 - plan.clock_drift)

    def run(self) -> None:
        """Run the phase; raise `Violation` if the cluster does not make progress in time."""
        self._nemesis.stop()
        self._context.healed = True
        self._context.note("healed")
        if self._stop_grace_ms:
            self._check_clean_stops()
        if self._context.sync_delay_ms or self._context.cpu_wait_ms:
            self.check_slow_cluster()
        if self._random.random() < 0.5:  # noqa: PLR2004 - half of the runs
            self._start(list(self._context.ids))  # A stopped node may have the newest membership in its log.
            majority = self._choose_majority()
            if majority is not None:
                self._check_majority(majority)
        self._check_all()
        if "job_stop" in self._context.plan.faults:
            self._check_stop()
        if self._random.random() < 0.3:  # noqa: PLR2004 - some of the runs
            self._check_stalled_leader()
        self.check_service(self._context.ids)
        if chance(self._random, 0.3):
            self._check_service_of_majority()
        if chance(self._random, 0.25):
            self.check_service(self._context.ids)
            fit = self._fit_voters(self._context.ids)
            if len(fit) > 1 and not any(self._context.broken.values()):
                check = self._random.choice(Rest(self._simulation, fit).checks())
                check()

    def _check_clean_stops(self) -> None:
        simulation = self._simulation
        self._context.checker.checked["L11"] += 1
        within = self._stop_grace_ms + LEADER_TIMEOUTS * self._timeout_ms
        if not simulation.run_until(lambda: not any(each.awaits_job for each in simulation.running()), within):
            raise Violation("L11", f"a clean stop still waits for the job after {within:.0f} ms")

    def check_slow_cluster(self) -> None:
        """Check for progress under the lasting faults, before and after a kill of the leader; then end those faults."""
        context = self._context
        context.checker.checked["L8"] += 1
        self._expect_slow_commit()
        for leader in list(self._simulation.leaders()):
            leader.node.kill()
        self._expect_slow_commit()
        context.sync_delay_ms = 0.0
        context.cpu_wait_ms = 0.0

    def _expect_slow_commit(self) -> None:
        """Check that an entry is committed in time, in spite of slow disks or starved processes (L8)."""
        context = self._context
        committed = len(self._context.committed)
        self._start(list(context.ids))
        for _ in range(SETTLE_TIMEOUTS):
            for process in self._simulation.leaders():
                process.call_soon(partial(_propose, process))
            if self._simulation.run_until(
                lambda: len(context.committed) > committed and self._is_writable(context.ids),
                self._timeout_ms + context.sync_delay_ms + context.cpu_wait_ms,
            ):
                return
        delays = f"syncs of {context.sync_delay_ms:.0f} ms and CPU waits of {context.cpu_wait_ms:.0f} ms"
        raise Violation("L8", f"no progress with {delays}: {self._describe()}")

    # -- 1. a majority -------------------------------------------------------------------------------------------------

    def _choose_majority(self) -> list[NodeId] | None:
        """Choose nodes that are a majority of each membership that any node uses; None if that takes all nodes."""
        ids = self._context.ids
        if len(list(self._simulation.running())) < len(self._simulation.hosts):
            return None
        intact = [id for id in ids if id != self._simulation.restoring and id not in self._simulation.clones]
        chosen: list[NodeId] = []
        for id in self._random.sample(intact, len(intact)):
            if self._are_majority(chosen):
                return chosen or None
            chosen.append(id)
        return None

    def _are_majority(self, nodes: list[NodeId]) -> bool:
        """Return whether the votes of `nodes` are a majority in each membership that a running node uses."""
        simulation = self._simulation
        for process in simulation.running():
            membership = process.raft.memberships.current
            # A vote counts only if the membership has the node's disk id. A new cluster has no disk ids yet, and all
            # votes count.
            counted = {
                id for id in nodes if not membership.disk_ids or simulation.nodes[id].is_registered_in(membership)
            }
            for voters in (membership.voters, membership.outgoing):
                if voters and len(counted & {*voters}) <= len(voters) // 2:
                    return False
        return True

    def _check_majority(self, majority: list[NodeId]) -> None:
        """Connect only `majority` completely, and check that it makes progress."""
        simulation = self._simulation
        context = self._context
        context.checker.checked["L2"] += 1
        rest = [id for id in context.ids if id not in majority]
        if not self._can_lead(majority):
            return
        restore_links = context.network.cut(self._disconnect(rest, majority))
        self._start(majority)
        committed = len(context.committed)
        within = PROGRESS_TIMEOUTS * self._timeout_ms + self._round_ms()
        self._propose_until(context.now + within)
        # The leader may be one of the other nodes, through the links that it still has.
        if not simulation.run_until(
            lambda: len(context.committed) > committed and self._is_writable(context.ids), within
        ):
            if not self._are_majority(majority):  # The leader has changed the voters since these were chosen.
                restore_links()
                return
            raise Violation("L2", f"{', '.join(majority)} are connected, and make no progress within {within:.0f} ms")
        terms = len(context.checker.leaders)
        simulation.run_for(OBSERVED_TIMEOUTS * context.plan.election_upper_ms)
        changes = len(context.checker.leaders) - terms
        # More changes are allowed with different priorities: a leader transfers leadership to a preferred node that it
        # reaches, even if no other node does. It waits longer each time, but the first attempts are frequent. They are
        # also allowed where hooks or checks fail, or services end by themselves.
        if (
            changes > CHANGES_MAX
            and len({*context.plan.priorities}) == 1
            and not (self._scripts_fail or self._has_unfit)
        ):
            raise Violation("L2", f"{', '.join(majority)} are connected, and changed their leader {changes} times")
        restore_links()

    def _disconnect(self, rest: list[NodeId], majority: list[NodeId]) -> list[Pair]:
        """Stop each node of `rest`, or return the links to cut so that it is connected only in part."""
        cut: list[Pair] = between(rest, majority)
        for id in rest:
            match self._random.choice(("dead", "deaf", "mute", "one_link")):
                case "dead":
                    self._simulation.nodes[id].stays_down = True
                    self._simulation.nodes[id].kill()
                case "deaf":
                    cut = [(source, target) for source, target in cut if source != id]  # It can still send.
                case "mute":
                    cut = [(source, target) for source, target in cut if target != id]  # It can still receive.
                case "one_link":
                    peer = self._random.choice(majority)
                    cut = [pair for pair in cut if pair not in ((id, peer), (peer, id))]
        return cut

    def _propose_until(self, until: float) -> object:
        """Let each leader propose an entry now and then, so that progress is visible even if no client is connected."""
        if self._context.now > until:
            return STALE
        for process in self._simulation.leaders():
            process.call_soon(partial(_propose, process))
        self._context.timeline.after(self._timeout_ms, lambda: self._propose_until(until))
        return None

    def _can_lead(self, nodes: list[NodeId]) -> bool:
        """Return whether any of the nodes may lead: one with priority 0 may not."""
        return any(map(self._context.priority_of, nodes))

    # -- 2. all nodes --------------------------------------------------------------------------------------------------

    def _check_all(self) -> None:
        """Start all nodes, and check that a leader is elected, requests end and members become equal (L1, L4)."""
        context = self._context
        timeout = self._timeout_ms
        context.checker.checked["L1"] += 1
        context.checker.checked["L4"] += 1
        self._start(list(context.ids))
        within = LEADER_TIMEOUTS * timeout + self._round_ms()
        if not self._simulation.run_until(lambda: self._is_writable(context.ids), within):
            raise Violation("L1", f"no leader {within:.0f} ms after the last fault")
        requests = self._requests
        if requests is not None:
            requests.finish()
            self._expect(lambda: not requests.pending, "L1", lambda: f"{requests.pending} requests have not ended")
            self._expect(lambda: not any(each.machines.leases for each in self._members()), "I14", self._leases)
        self._expect(self._are_equal, "L4", self._describe)
        self._compare_states()

    def _empty_former_members(self) -> bool:
        """Delete the data of nodes that were removed, were added again with it, and stay out. Return if there are any.

        So many of the voters in their logs have left since that they take the cluster for another founding.
        """
        memberships = [leader.raft.memberships.current for leader in self._simulation.leaders()]
        added = {id for each in memberships for id in each.learners if id not in each.disk_ids}
        found = [
            each.node for each in self._simulation.running() if each.id in added and each.replica.status().stays_out
        ]
        for node in found:
            node.joins = True
            node.wipe()
        return bool(found)

    def _round_ms(self) -> float:
        """Return the additional time for an election, which doubles with each term that has had no leader."""
        newest = max((process.raft.term for process in self._simulation.running()), default=0)
        leaderless_terms = max(0, newest - max(self._context.checker.leaders, default=0))
        return ((1 << min(leaderless_terms, ROUND_DOUBLINGS_MAX)) - 1) * self._timeout_ms

    def _expect(self, condition: Callable[[], object], id: str, describe: Callable[[], str]) -> None:
        """Wait for `condition`; raise a violation of the invariant `id` if it does not hold in time."""
        within = SETTLE_TIMEOUTS * self._timeout_ms + self._context.plan.client_timeout_ms * 20
        holds = partial(self._simulation.run_until, condition, within)
        if not (holds() or (self._empty_former_members() and holds())):
            raise Violation(id, f"{within:.0f} ms after the last fault: {describe()}")

    def _start(self, ids: list[NodeId]) -> None:
        """Start nodes and end the faults of their disks and processes."""
        for node in [each for each in self._simulation.hosts if each.id in ids]:
            node.stays_down = False
            node.recovery_fault = ""
            node.disk.end_faults()
            if node.process is None:
                node.start_now()
            elif node.process.slowness > 1:
                node.process.slowness = 1.0

    def _is_writable(self, among: Sequence[NodeId]) -> bool:
        """Return whether one of the nodes leads the newest term and accepts writes."""
        for process in self._simulation.leaders():
            role = process.raft.role
            accepts_writes = isinstance(role, Leader) and process.raft.is_established and role.transfer.current is None
            if accepts_writes and process.id in among and process.raft.term == max(self._context.checker.leaders):
                return True
        return False

    def _members(self) -> list[Process]:
        """Return the running members of the newest leader's membership."""
        newest = max(self._simulation.leaders(), key=lambda process: process.raft.term, default=None)
        if newest is None:
            return []
        current: Membership = newest.raft.memberships.current
        ids = {*current.voters, *current.learners, *current.outgoing}
        addresses = {newest.address_of(id) for id in ids}
        return [process for process in self._simulation.running() if process.address in addresses]

    def _are_equal(self) -> bool:
        """Return whether all members have applied all committed entries, and have no others."""
        members = self._members()
        upto = len(self._context.committed)
        if not members or self._simulation.restoring is not None:
            return False
        return all(process.raft.log.last_applied == process.raft.log.last_index == upto for process in members)

    def _leases(self) -> str:
        found = {process.id: [*process.machines.leases] for process in self._members()}
        return f"leases that are not kept alive: {found}"

    def _describe(self) -> str:
        states = [f"{process.id} {state_of(process.raft)}" for process in self._simulation.running()]
        restoring = self._simulation.restoring
        return f"{len(self._context.committed)} entries committed; {'; '.join(states)}; without data: {restoring}"

    def _compare_states(self) -> None:
        """Compare the replicated states of members that have applied the same entries."""
        states = {process.machines.index: [] for process in self._members()}  # type: dict[int, list[bytes]]
        for process in self._members():
            states[process.machines.index].append(process.checker.states.comparable(process.machines))
        if any(len({*equal}) > 1 for equal in states.values()):
            raise Violation("L1", f"{', '.join(process.id for process in self._members())} have different states")

    def _check_stop(self) -> None:
        """Stop the job, wait for the proof, and start it. `check_service` then expects it back."""
        context = self._context
        self._nemesis.set_stopped(is_stopped=True)
        # Wait until delayed and duplicated requests have arrived, since one of them may start the job again.
        self._simulation.run_for(max(CLOG_MS, LATE_TIMEOUTS * context.plan.election_upper_ms))
        if not context.stops.is_stopped():
            return
        context.checker.checked["L10"] += 1
        backoff_ms = retry_delay_ms(RETRY_DOUBLINGS_MAX + 1) / (1 - context.plan.clock_drift)
        within = SETTLE_TIMEOUTS * self._timeout_ms + backoff_ms + self._stop_grace_ms
        is_late = self._can_prove_stop() and not self._simulation.run_until(context.stops.is_promised, within)
        if is_late and self._can_prove_stop():  # A removal of the holder may have waited for this stop.
            views = [each.replica.placement.stop_proof.view() for each in self._simulation.leaders()]
            raise Violation("L10", f"no proof after {within:.0f} ms: {views}")
        for _ in range(SETTLE_TIMEOUTS):
            self._nemesis.set_stopped(is_stopped=False)
            if self._simulation.run_until(lambda: not context.stops.is_stopped(), self._timeout_ms):
                self._expect(self._are_equal, "L4", self._describe)
                return
        raise Violation("L10", f"no start is committed: {self._describe()}")

    def _can_prove_stop(self) -> bool:
        """Return whether the last lease holder is a running member, and no member's follower hook is broken."""
        members = [each.id for each in self._members()]
        can_clean_up = all("follower" not in self._context.broken[id] for id in members)
        return can_clean_up and self._context.stops.holder in (None, *members)

    # -- 3. the leader's disk ------------------------------------------------------------------------------------------

    def _check_stalled_leader(self) -> None:
        """Stall the leader's disk during a write. Another node must take over, if one can."""
        context = self._context
        leader = max(self._simulation.leaders(), key=lambda process: process.raft.term, default=None)
        if leader is None or not isinstance(leader.raft.role, Leader):
            return
        others = [id for id in leader.raft.memberships.current.voters if id != leader.id]
        if len(others) < 2 or leader.raft.memberships.current.outgoing or not self._can_lead(others):  # noqa: PLR2004
            return
        context.checker.checked["L3"] += 1
        end_stall = leader.disk_thread.stall()
        leader.call_soon(partial(_propose, leader))
        plan = context.plan
        # Without a successor that is as fit, the leader stays until its disk hangs.
        limits = HANG_LIMITS if self._has_unfit or self._scripts_fail else 1
        within = limits * plan.disk_stall_ms / (1 - plan.clock_drift) + STALL_TIMEOUTS * self._timeout_ms
        if not self._simulation.run_until(lambda: self._is_writable(others), within):
            raise Violation("L3", f"{leader.id} still leads {within:.0f} ms after its disk has stalled")
        end_stall()

    # -- 4. the job ----------------------------------------------------------------------------------------------------

    def check_service(self, connected: Sequence[NodeId]) -> None:
        """Check that the job starts and stays on a fit node, if the `connected` nodes include one (L7)."""
        context = self._context
        plan = self._context.plan
        backoff_ms = retry_delay_ms(RETRY_DOUBLINGS_MAX + 1)
        if self._scripts_fail:
            backoff_ms += OTHER_BACKOFF_MAX_MS
        within = SETTLE_TIMEOUTS * self._timeout_ms + backoff_ms / (1 - plan.clock_drift) + self._stop_grace_ms
        until = context.now + within
        # One item per election timeout: the term in which the job runs on a fit node, or 0 if it does not or is being
        # stopped. The job is steady once the same term has been seen often enough.
        serving_terms: list[int] = []
        while fit := self._fit_voters(connected):
            serving_terms.append(max(0 if each.guard.is_finishing else each.scripts.serving_term for each in fit))
            if serving_terms[-1] and serving_terms.count(serving_terms[-1]) > STEADY_TIMEOUTS:
                context.checker.checked["L7"] += 1
                return
            if context.now > until:
                serving = [process.id for process in self._simulation.running() if process.scripts.serving_term]
                raise Violation("L7", f"after {within:.0f} ms it runs on {serving}; fit: {[each.id for each in fit]}")
            self._simulation.run_for(plan.election_upper_ms)

    def _check_service_of_majority(self) -> None:
        if (majority := self._choose_majority()) is not None:
            rest = [address for address in self._context.addresses if address not in majority]
            restore_links = self._context.network.cut(between(rest, majority))
            self.check_service(majority)
            restore_links()

    def _fit_voters(self, connected: Sequence[NodeId]) -> list[Process]:
        """Return the connected voters that are fit by plan, log and faults; none without a majority, or in a block."""
        context = self._context
        newest = next(entry for entry in reversed(context.committed) if entry.kind == EntryKind.MEMBERSHIP)
        if len(connected) < len(context.ids) and not self._are_majority([*connected]):
            return []
        if self._is_blocked(connected):
            return []
        eligible = {*decode_membership(newest.data).voters} & {*connected} - drained_by(context.committed)
        return [process for process in self._simulation.running() if process.id in eligible and self._is_fit(process)]

    def _is_blocked(self, connected: Sequence[NodeId]) -> bool:
        """Return whether the last lease holder must stop the job, and cannot, so that no node may start it."""
        context = self._context
        holder = context.stops.holder
        if not context.plan.follower_blocks or holder is None or "follower" not in context.broken[holder]:
            return False
        serving = [each.id for each in self._simulation.running() if each.scripts.serving_term and self._is_fit(each)]
        return holder not in serving or holder not in connected or holder in drained_by(context.committed)

    def _is_fit(self, process: Process) -> bool:
        plan = self._context.plan
        broken = self._context.broken[process.id]
        if not self._context.priority_of(process.id) or "check" in broken:
            return False
        if process.scripts.serving_term:  # Other hooks are not retried there, so their failures do not count.
            return True
        # A retry of `leader_changed` needs a leader to follow. With a required check there may never be one.
        return not broken and not (plan.has_check and plan.is_check_required and process.scripts.has_failed_to_follow)


def _propose(process: Process) -> None:
    """Let a leader append an entry without content."""
    process.raft.propose(EntryKind.TICK, b"", process.clock.now_ms())
