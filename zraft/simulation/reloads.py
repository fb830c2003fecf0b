"""A cluster whose nodes take other jobs in place, as after ``zraft job set``, amid the faults of the seed.

The jobs differ in what makes the script lease longer or shorter. Each host has a *saved* job, with which its next
process starts. A reload changes that, and lets the running process retire its present job. A *repair* is a new job
with the same leader hook, and with a follower hook.

Beside the usual invariants, each run must have a lease of its own job's length, and a node may leave a failed stop only
to a repair (I38). After the faults, each node that can stop its old job must take the new one (L12).
"""

from collections.abc import Mapping
from functools import partial
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from zraft.config.job.definition import Mode
from zraft.hooks.guard.script_lease import RETRY_DOUBLINGS_MAX, retry_delay_ms
from zraft.hooks.programs import HookSettings
from zraft.raft.types import EntryKind, NodeId
from zraft.simulation.cluster import Simulation
from zraft.simulation.context import Context
from zraft.simulation.guard import SimulatedGuard
from zraft.simulation.liveness import SETTLE_TIMEOUTS
from zraft.simulation.node import Process, SimulatedNode
from zraft.simulation.plan import (
    CLEANUP_MS,
    COPY_FAULTS,
    FAULTS,
    GRACE_MS,
    LASTING_FAULTS,
    LONG_GRACE_MS,
    MESSAGE_FAULTS,
    Plan,
    hook_settings,
)
from zraft.simulation.power_off.faults import HolderNemesis
from zraft.simulation.timeline import SeededRandom, chance
from zraft.simulation.violation import Violation
from zraft.storage.wal import Storage
from zraft.wire.script_lease import ScriptLease, read_entry

FAULT_INTERVAL_FACTOR = 4
"""The seed's own faults are this many times rarer than in the first cluster, so that the job gets to run."""
FAULT_TIMEOUTS = {"job_reload": 3, "isolate": 30, "kill": 40, "transfer": 30}
"""The mean time between two faults of each kind that every such cluster has, in election timeouts."""
STOP_GRACE_MS = 5_000
"""The stop grace of half of the services."""
AIMED_SHARE = 0.3
"""The share of the reloads that wait until their node has requested a lease."""
CALLED_OFF_SHARE = 0.3
"""The share of the reloads that bring the job in effect back, if another one waits."""
EVENTS_MAX = 5_000


class Job(NamedTuple):
    """What a reload can change."""

    command: str = "/leader"
    grace_ms: int = GRACE_MS
    follower: str = "/follower"
    """The command of the follower hook; empty for none."""
    follower_timeout_ms: int = CLEANUP_MS
    follower_retries: bool = False
    """Whether that hook has ``on_failure: retry`` instead of the default."""

    def applied_to(self, plan: Plan) -> Plan:
        """Return the plan in which all nodes have the grace period and the ``on_failure`` of this job."""
        return replace(plan, grace_ms=self.grace_ms, follower_retries=self.follower_retries)

    def hook_settings(self, node: NodeId, plan: Plan) -> HookSettings:
        """Return the settings of a node with this job."""
        settings = hook_settings(node, self.applied_to(plan))
        programs = {**settings.programs, "leader": replace(settings.programs["leader"], argv=(self.command,))}
        follower = programs.pop("follower")
        if self.follower:
            programs["follower"] = replace(follower, argv=(self.follower,), timeout_ms=self.follower_timeout_ms)
        return replace(settings, programs=programs)


class ReloadCluster(Simulation):
    """All nodes of a cluster with reloads. None is started yet. `plan` is that of the seed's first cluster."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(_reload_plan(plan))
        saved = dict.fromkeys(self.context.ids, Job())
        for node in self.nodes.values():
            node.new_process = partial(ReloadProcess, saved=saved)

    def check_reloads(self) -> None:
        """Check that each new job takes effect, unless the follower hook of the old one is broken (L12)."""
        context = self.context
        plan = context.plan

        def waiting() -> list[NodeId]:
            processes = (each for each in self.running() if isinstance(each, ReloadProcess) and each.waiting)
            return [each.id for each in processes if "follower" not in context.broken[each.id]]

        context.checker.checked["L12"] += 1
        within = SETTLE_TIMEOUTS * plan.election_upper_ms + retry_delay_ms(RETRY_DOUBLINGS_MAX + 1) + STOP_GRACE_MS
        if not self.run_until(lambda: not waiting(), within / (1 - plan.clock_drift)):
            raise Violation("L12", f"after {within:.0f} ms, the old job is still in effect on {waiting()}")


class ReloadGuard(SimulatedGuard):
    """Checks the lease of each leader hook that it is told to run."""

    handover_ms = 0
    """The length of the lease that the node's present job needs."""

    def tell(self, order: Mapping[str, object]) -> None:
        """Send an order to the guard."""
        if isinstance(claim := order.get("script_lease"), dict):
            self._context.checker.checked["I38"] += 1
            length_ms = _lease_length_ms(self._context, claim["term"])
            if length_ms != self.handover_ms:
                raise Violation("I38", f"the job of {self._node} needs {self.handover_ms} ms, and has {length_ms} ms")
        super().tell(order)


class ReloadProcess(Process):
    """The process of a node that changes its job as `zraft.node.job_reload` does. `saved` has the job of each host."""

    guard: ReloadGuard
    guard_type = ReloadGuard

    def __init__(self, node: SimulatedNode, storage: Storage, saved: dict[NodeId, Job]) -> None:
        self._saved = saved
        if not saved[node.id].follower and node.id in node.context.stops.uncleaned:
            saved[node.id] = Job()  # A real node would report a failed stop, until the operator brings the hook back.
        self.job = saved[node.id]
        """The job in effect."""
        self.waiting: Job | None = None
        self.aimed: Job | None = None
        """The job to reload as soon as this node has requested a lease."""
        super().__init__(node, storage)
        self._tell_checkers()

    def reload(self, job: Job) -> None:
        """Save a job, and let it replace the present one, and any that waits."""
        self.context.hits["reloads_called_off"] += self.waiting is not None and job == self.job
        self._saved[self.id] = job
        self.waiting = None if job == self.job else job
        self.replica.placement.retire(self.waiting and job.hook_settings(self.id, self.context.plan))

    def _hook_settings(self) -> HookSettings:
        return self.job.hook_settings(self.id, self.context.plan)

    def _handle_reports(self) -> None:
        """Read the reports of the guard, and take the new job if nothing of the old one is left."""
        super()._handle_reports()
        if self.aimed is not None and self._has_requested_lease and not self.context.healed:
            self.context.hits["reloads_with_request"] += 1
            self.reload(self.aimed)
            self.aimed = None
        if self.waiting is None or not self.replica.lease_holder.may_change_job:
            return
        self.context.hits["jobs_changed"] += 1
        is_repair = self.waiting.command == self.job.command and bool(self.waiting.follower)
        self.scripts.job_changes(is_repair=is_repair, opts_out=self.waiting.follower_retries)
        self.job = self.waiting
        self.waiting = None
        self._tell_checkers()
        self.replica.placement.change_job()

    @property
    def _has_requested_lease(self) -> bool:
        """Whether this node leads, and has yet to apply an entry that is most likely its lease."""
        return self.raft.is_established and self.raft.log.has_unapplied(EntryKind.SCRIPT_LEASE)

    def _tell_checkers(self) -> None:
        self.scripts.plan = self.job.applied_to(self.context.plan)
        self.guard.handover_ms = self._hook_settings().handover_ms


class ReloadNemesis(HolderNemesis):
    """Causes the faults of the plan, and reloads. Both prefer the node that has last started the job."""

    def start(self) -> None:
        """Plan the first fault of each kind, and the first reload."""
        super().start()
        self._faults["job_reload"] = self._reload
        self._plan("job_reload", self._context.plan.faults["job_reload"])

    def _reload(self) -> bool:
        random = self._context.random.of("reloads")
        process = self._random_node().process
        if not isinstance(process, ReloadProcess):
            return False
        is_called_off = process.waiting is not None and chance(random, CALLED_OFF_SHARE)
        job = process.job if is_called_off else _draw_job(random, self._context.plan)
        if chance(random, AIMED_SHARE):
            process.aimed = job
        else:
            process.call_soon(partial(process.reload, job))
        return True


def _draw_job(random: Random, plan: Plan) -> Job:
    """Return a random job. Only a service can do without a follower hook."""
    followers = ("/follower", "/repaired", "") if plan.leader_mode == Mode.SERVICE else ("/follower", "/repaired")
    return Job(
        command=random.choice(("/leader", "/other")),
        grace_ms=random.choice((GRACE_MS, LONG_GRACE_MS)),
        follower=random.choice(followers),
        follower_timeout_ms=random.choice((CLEANUP_MS, 4 * CLEANUP_MS)),
        follower_retries=chance(random, 0.3),
    )


def _lease_length_ms(context: Context, term: int) -> int | None:
    """Return the handover time in the committed lease of a term; None if there is no such lease."""
    for entry in reversed(context.committed):
        if entry.term == term and entry.kind == EntryKind.SCRIPT_LEASE:
            lease = read_entry(entry.data)
            if isinstance(lease, ScriptLease):
                return lease.handover_ms
    return None


def _reload_plan(plan: Plan) -> Plan:
    """Return a plan with fewer of the same faults, and frequent reloads."""
    faults = {
        kind: rate * FAULT_INTERVAL_FACTOR if kind in FAULTS and kind not in MESSAGE_FAULTS else rate
        for kind, rate in plan.faults.items()
        if kind not in (*LASTING_FAULTS, *COPY_FAULTS)
    }
    faults |= {kind: timeouts * plan.election_upper_ms for kind, timeouts in FAULT_TIMEOUTS.items()}
    has_stop_grace = plan.leader_mode == Mode.SERVICE and chance(SeededRandom(plan.seed).of("reloads/setup"), 0.5)
    return replace(
        plan,
        faults=faults,
        follower_retries=False,  # So the liveness phase allows for a failed stop that blocks.
        stop_grace_ms=STOP_GRACE_MS if has_stop_grace else 0,
        events=min(plan.events, EVENTS_MAX),
        # With few requests and heartbeats, these events cover more time.
        clients=1,
        client_think_ms=3 * plan.election_upper_ms,
        heartbeat_ms=plan.election_lower_ms / 3,
    )
