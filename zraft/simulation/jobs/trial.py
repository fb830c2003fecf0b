"""Runs a job through bad deployments and a repair, and checks the health that zraft reports.

The *verdict* is the health that ``zraft status`` would show. At short intervals it is compared with the `model`, which
knows whether the service really runs. It must not be OK during an outage (V1), and must become OK for a healthy job
(V2).

V1 and V2 are the numbers of these invariants. A *crash loop* is three crashes of the job in a row. A `Version` says how
the deployed program behaves; ``without_script`` lists the hosts whose configuration lacks the job.
"""

from collections.abc import Callable, Mapping
from math import inf

from zraft.admin.observe.findings import Level, Verdict
from zraft.admin.observe.verdict import judge
from zraft.raft.types import NodeId
from zraft.simulation.jobs.cluster import JobCluster
from zraft.simulation.jobs.host import JobProcess
from zraft.simulation.jobs.model import MISSING, Setup, Version, draw_bad, draw_good, draw_setup, with_exits
from zraft.simulation.network import between
from zraft.simulation.plan import Plan
from zraft.simulation.timeline import SeededRandom, chance
from zraft.simulation.violation import Violation
from zraft.wire.requests import DrainRequest, Status, TransferRequest

POLL_INTERVAL_MS = 400.0
DOWN_MS_MAX = 4_000.0
"""How long the verdict may stay OK while the service is down and there is a leader (V1).

A health check adds `fall` + 1 times its interval and timeout.
"""
LOOP_MS_MAX = 500.0
"""How long the verdict may stay OK during a crash loop."""
RECOVERY_MS_MAX = 420_000.0
"""How long a healthy job may take to be OK: the longest backoff, and twice the longest run of a crash loop."""
STEADY_MS = 5_000.0
"""How long an expected state must last."""
STEPS = 4
BROKEN_NODES = 2
"""This many broken nodes are enough to pass the job back and forth, and so keep it from a healthy one."""
Judge = Callable[[Mapping[NodeId, Status | None]], Verdict]


class JobTrial(JobCluster):
    """Compares the verdicts of `judge` with the service. `setup` is drawn unless given."""

    def __init__(self, plan: Plan, setup: Setup | None = None, judge: Judge = judge) -> None:
        self._random = SeededRandom(plan.seed).of("jobs")
        self._judge = judge
        ids = tuple(f"n{number}" for number in range(1, min(plan.nodes, 4) + 1))
        self._exits = SeededRandom(plan.seed).of("jobs/exits")
        """A second random generator, for exits with 0 and for the scenarios at the end of `run`."""
        if setup is None:
            setup = draw_setup(self._random, ids)
            if setup.mode == "service" and chance(self._exits, 0.4):
                setup = setup._replace(on_success="restart")
        super().__init__(plan, setup, len(ids))
        job_plan = self.context.plan
        round_ms = 2 * job_plan.check_timeouts * job_plan.election_upper_ms if setup.check else 0.0
        self._down_ms_max = DOWN_MS_MAX + (plan.check_fall + 1) * round_ms
        self._down_since = self._loop_since = inf
        """Since when the service has been down, and in a crash loop; infinite while it is not."""
        self._restarted_at = dict.fromkeys(ids, 0.0)

    def run(self) -> None:
        """Raise `Violation` if the verdict is ever wrong.

        The steps are: wait for OK; deploy bad versions, and disturb the leader; deploy a good version, end all drains,
        and expect OK again. If enough nodes can run the job, `lose_program` and `repair_only` may follow.
        """
        random = self._random
        ids = self.context.ids
        setup = self.service.setup
        self.expect_ok()
        for step in range(STEPS):
            if step % 2 == 0:
                bad = with_exits(self._exits, setup, draw_bad(random, setup), is_good=False)
                self.deploy(bad, *random.choice((ids, ids, random.sample(ids, 1))))
                self.context.hits["bad_deployment"] += 1
            self._disturb()
            self.watch(random.uniform(2_000, 25_000))
        self.deploy(with_exits(self._exits, setup, draw_good(random, setup), is_good=True), *ids)
        for id in ids:
            while any(id in each.raft.policy.excluded for each in self.simulation.running()):
                self.ask(DrainRequest(1, id, False))
                self.watch(POLL_INTERVAL_MS)
        self.restart_leader()
        self.expect_ok()
        without_job = {*setup.without_script, *(setup.without_address if setup.has_address else ())}
        job_nodes = [id for id in ids if self.context.priority_of(id) and id not in without_job]
        if job_nodes[1:] and chance(self._exits, 0.5):  # At least two nodes, so that one can keep the program.
            self.lose_program(*self._exits.sample(job_nodes, self._exits.randrange(1, len(job_nodes))))
        if setup.mode == "service" and setup.on_failure == "step_down" and len(job_nodes) > BROKEN_NODES:
            self.repair_only(self._exits.choice(job_nodes), Version(crash_ms=self._exits.uniform(10, 3_000)))

    def lose_program(self, *ids: NodeId) -> None:
        """Delete the job's program on these hosts, and bring it back. Another host has it all the while."""
        good = self.service.versions[ids[0]]
        runs = self.service.runs
        self.deploy(MISSING, *ids)
        running = runs[-1]
        self.watch(STEADY_MS)
        if running.ended_at < inf and not (running.has_succeeded or running.has_crashed):
            raise Violation("V2", f"a healthy run was ended when {' '.join(ids)} lost the program")
        self.restart_leader()
        self.watch(self._exits.uniform(2_000, 10_000))
        self.deploy(good, *ids)
        self.expect_ok()

    def repair_only(self, healthy: NodeId, broken: Version) -> None:
        """Let the job fail on all nodes, and then repair one. The others must not keep the job from it (V2)."""
        self.deploy(broken, *self.context.ids)
        self.restart_leader()
        self.watch(self._exits.uniform(15_000, 40_000))
        self.deploy(Version(), healthy)
        self.expect_ok()

    # -- what an operator does, and what happens to hosts --------------------------------------------------------------

    def deploy(self, version: Version, *ids: NodeId) -> None:
        """Let later runs on these hosts be of that version."""
        changed = [id for id in ids if self.service.versions[id].is_missing != version.is_missing]
        self.service.versions |= dict.fromkeys(ids, version)
        for process in self.simulation.running():
            if process.id in changed:  # The preflight check is instant here. The next heartbeat brings the turn.
                process.replica.placement.fitness_changed()

    def restart_leader(self, *, is_killed: bool = False) -> None:
        """Restart the process of the leader, and wait until it runs again."""
        since = self.context.now - POLL_INTERVAL_MS
        for leader in list(self.simulation.leaders()):
            if is_killed:
                leader.node.kill()
            else:
                leader.stop()
            while leader.node.process in (leader, None):
                self._restarted_at[leader.id] = self.context.now
                self._forget_crashes(0 if len(self.context.ids) == 1 else since)
                self.watch(POLL_INTERVAL_MS)
            self._forget_crashes(since)  # The job may have crashed just after its node had exited.

    def _disturb(self) -> None:
        """Transfer leadership, or drain, stop, kill or partition the leader."""
        leader = next((each.id for each in self.simulation.leaders()), self.context.ids[0])
        match self._random.choice(("transfer", "transfer", "drain", "stop", "kill", "cut")):
            case "transfer":
                self.ask(TransferRequest(1, None))
            case "drain":
                self.ask(DrainRequest(1, leader, True))
            case "cut":
                restore = self.context.network.cut(between([leader], (id for id in self.context.ids if id != leader)))
                since = self.context.now - POLL_INTERVAL_MS
                self.watch(self._random.uniform(1_000, 6_000))
                self._forget_crashes(since)
                restore()
            case how:
                self.restart_leader(is_killed=how == "kill")

    def _forget_crashes(self, since: float) -> None:
        """Ignore the crashes from `since` on, because a lost leader may not have reported them to any other node."""
        for run in self.service.runs:
            if run.ended_at >= since:
                run.has_crashed = False

    # -- the properties ------------------------------------------------------------------------------------------------

    def watch(self, span_ms: float) -> list[Verdict]:
        """Let time pass, check the verdict at each poll (V1), and return the verdicts."""
        verdicts = []
        until = self.context.now + span_ms
        while self.context.now < until:
            self.simulation.run_for(POLL_INTERVAL_MS)
            verdicts.append(self._judge(self.statuses()))
            self._check_truth(verdicts[-1])
        return verdicts

    def _check_truth(self, verdict: Verdict) -> None:
        """Raise `Violation` if the verdict is OK in spite of an outage, a crash loop or a missing program."""
        now = self.context.now
        service = self.service
        self.context.checker.checked["V1"] += 1
        # A run on a host without the address is ready there, so the handover from that host is an ordinary one.
        has_stand_in = service.setup.has_address and any(
            each.scripts.serving_term and each.id in service.setup.without_address for each in self.simulation.running()
        )
        if service.has_served(now - POLL_INTERVAL_MS, now) or (has_stand_in and verdict.level is not Level.OK):
            self._down_since = inf
        elif verdict.serves:
            # Nodes keep an outage in memory, so the restart of all of them counts as a new start.
            self._down_since = max(min(self._down_since, now), min(self._restarted_at.values()))
        if service.is_in_crash_loop(now):
            self._loop_since = min(self._loop_since, now)
        else:
            self._loop_since = inf
        if verdict.level is Level.OK and now > self._down_since + self._down_ms_max:
            raise Violation("V1", self._describe(f"down for {now - self._down_since:.0f} ms", verdict))
        if verdict.level is Level.OK and (standbys := self._standbys_without_program()):
            raise Violation("V1", self._describe(f"without its program on {' '.join(standbys)}", verdict))
        if verdict.level is Level.OK and now > self._loop_since + LOOP_MS_MAX:
            raise Violation("V1", self._describe("in a crash loop", verdict))

    def _standbys_without_program(self) -> list[NodeId]:
        """Return the nodes that a failover could choose, although they cannot start the job."""
        return [
            each.id
            for each in self.simulation.running()
            if isinstance(each, JobProcess)
            and each.guard.lacks_program
            and each.raft.leader != each.id
            and self.context.priority_of(each.id)
        ]

    def expect_ok(self) -> None:
        """Check that a healthy job comes up, and that the verdict then becomes and stays OK (V2).

        If other nodes could run a job, but all lack it, the verdict must become and stay DEGRADED instead.
        """
        setup = self.service.setup
        may_lead = [id for id in self.context.ids if self.context.priority_of(id)]
        with_job = [id for id in may_lead if id not in setup.without_script]
        lacks_standby = len(with_job) == 1 and len(may_lead) > 1
        expected_level = Level.DEGRADED if lacks_standby else Level.OK
        self.context.checker.checked["V2"] += 1
        until = self.context.now + RECOVERY_MS_MAX
        well_since = inf
        while self.context.now < well_since + STEADY_MS:
            verdict = self.watch(POLL_INTERVAL_MS)[-1]
            now = self.context.now
            is_up = self.service.has_served(now, now)
            well_since = min(well_since, now) if is_up and verdict.level is expected_level else inf
            if now > until:
                raise Violation("V2", self._describe("up" if is_up else "still down", verdict))

    def _describe(self, truth: str, verdict: Verdict) -> str:
        last = [run.version for run in self.service.runs[-1:]]
        return f"the service is {truth}, and the verdict is {' '.join(verdict.lines())}; {self.service.setup}, {last}"
