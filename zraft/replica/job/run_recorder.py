"""Records the runs of the job: tells `OwnRuns` what only this node knows, and `Witness` what any node has said.

Nothing here decides who runs the job.
"""

from collections.abc import Iterable, Sequence
from math import inf

from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.job.state.own_runs import OwnRuns
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.transfer_reason import Why
from zraft.raft.types import NodeId, Report
from zraft.replica.environment import Environment
from zraft.replica.job.planned_stop import PlannedStop
from zraft.replica.job.witness import Witness
from zraft.wire.endings import Ending, ending_of_transfer
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.fitness import condition_in
from zraft.wire.readiness import READY_AFTER_MS, Readiness
from zraft.wire.run_record import REFRESH_MS, RunRecord
from zraft.wire.script_lease import Notice


class RunRecorder:
    """Keeps the records of this node's runs up to date. `earlier` has the newest that its event file holds."""

    _leaving: tuple[Ending, str] | None = None
    """Why this node has ended the term of its run on purpose, with a detail."""
    _check_failure = ""
    """How the health check has failed, while that keeps the open run down."""

    def __init__(
        self,
        raft: Raft,
        scheduler: HookScheduler,
        planned_stop: PlannedStop,
        environment: Environment,
        earlier: Sequence[RunRecord],
    ) -> None:
        self._raft = raft
        self._scheduler = scheduler
        self._planned_stop = planned_stop
        self._clock = environment.clock
        self.own = OwnRuns(raft.id, self._why, (run for run in earlier if run.node == raft.id))
        self.witness = Witness(environment.publisher.publish, earlier)
        self._told: dict[NodeId, object] = {}
        """What each peer has last reported of its runs, still encoded."""
        if run := self.own.open:
            has_rebooted = run.term <= scheduler.settings.rebooted_term
            self.own.change(ending=(Ending.HOST_LOST if has_rebooted else Ending.NODE_DIED).value)

    def heard(self, node: NodeId, report: Report) -> bool:
        """Take the runs in a peer's heartbeat or answer; return whether `advance` is due earlier than before."""
        if (runs := report.get("own_runs")) == self._told.get(node):
            return False
        self._told[node] = runs
        due_at = self.witness.due_at
        self.witness.heard(condition_in(report).own_runs, self._clock.now_ms(), self._clock.wall_ms())
        return self.witness.due_at < due_at

    def heard_notice(self, node: NodeId, notice: Notice) -> None:
        """Take the runs in a notice. A node that shuts down sends no more heartbeats."""
        if notice.runs:
            self.witness.heard(notice.runs, self._clock.now_ms(), self._clock.wall_ms())
            self.witness.read_clock(node, self._clock.wall_ms() - notice.wall_ms, self._clock.now_ms())

    def observe(self, event: HookEvent, late_ms: int = 0) -> None:
        """Handle an event of this node's hooks. The guard has begun to end the hook `late_ms` after its deadline."""
        is_mere_output = event.state == HookState.OUTPUT and event.exit_code is None and event.signal is None
        if is_mere_output:
            return
        at_ms = event.at_ms or self._clock.wall_ms()
        settings = self._scheduler.settings
        # Only a leader hook that was ended in time has used its grace period. A late guard was frozen with its host.
        had_grace = event.event == "leader" and late_ms <= settings.kill_margin_ms
        self.own.unseen_ms_max = self._unseen_ms_max + (settings.grace_ms if had_grace else 0)
        self.own.observe(event, at_ms)
        if event.event == "leader" and self.own.open and not self._is_up():
            self.own.seen(at_ms, is_up=False)
        self._write_own()

    def observe_late(self, events: Iterable[HookEvent], life: str) -> None:
        """Handle what guards have reported without their node. `life` is the process that has last had the job."""
        for event in events:
            is_start = event.event == "leader" and event.state in (HookState.STARTED, HookState.FAILED)
            if self.own.newest and (event.life, event.term) == (life, self.own.newest[-1].term) and not is_start:
                self.own.observe(event, event.at_ms or 0)
        self._write_own()

    def leaves(self, ending: Ending, detail: str = "") -> None:
        """Note why this node ends its term."""
        self._leaving = ending, detail

    def transfers(self, why: Why) -> None:
        """Note why this node hands leadership over. A job that has crashed has ended its run by itself."""
        ending = ending_of_transfer(why.reason)
        ending = Ending.UNFIT if ending is Ending.CRASH else ending
        details = {Ending.CHECK_FAILED: self._scheduler.node_condition.check.failure, Ending.UNFIT: why.text}
        self.leaves(ending, why.text if ending is Ending.FAILBACK else details.get(ending, ""))

    def advance(self, now: float) -> float:
        """Bring the records up to date, after the hooks that are due were ordered; return when to call this again."""
        scheduler = self._scheduler
        role = self._raft.role
        if isinstance(role, Leader) and scheduler.life.lease_term == self._raft.term and not role.transfer.current:
            self._leaving = None
        if (run := self.own.open) and scheduler.life.lease_term == run.term:
            self._refresh(run)
        elif run and not (scheduler.runs.has_any("leader") or scheduler.runs.is_cleaning):
            self.own.give_up(self._clock.wall_ms())  # No hook is left that could report its end.
        self._write_own()
        self.witness.died(self._raft.gone.term, now)
        if now >= self.witness.due_at:
            self.witness.write()
        return min(self.witness.due_at, now + REFRESH_MS if self.own.open else inf)

    def _refresh(self, run: RunRecord) -> None:
        """Note that the open run still lasts, and whether it is ready."""
        course = self._scheduler.leader_hook.last.course
        check = self._scheduler.node_condition.check
        wall_ms = self._clock.wall_ms()
        self.own.unseen_ms_max = self._unseen_ms_max
        if course.readiness is Readiness.READY and run.ready_ms is not None and self._check_failure:
            # The job has recovered in place. The time in between was an outage, so what follows is another run.
            self.own.end(Ending.CHECK_FAILED, wall_ms, self._check_failure)
            self.own.begin(run.term, course.seq, wall_ms, run.release)
            self.own.change(has_succeeded=run.has_succeeded)
        if course.readiness is Readiness.READY and self.own.newest[-1].ready_ms is None:
            # Without a check or a success, a run that lasts long enough has served from its start.
            has_proof = check.round_ms or course.has_succeeded
            since_ms = wall_ms if has_proof else wall_ms - READY_AFTER_MS
            self.own.change(ready_ms=max(since_ms, self.own.newest[-1].started_ms))
        if course.readiness is not Readiness.STARTING:
            self._check_failure = check.failure if course.readiness is Readiness.FAILED else ""
        ready_ms = self.own.newest[-1].ready_ms
        fails_check = ready_ms is not None and bool(self._check_failure or check.passed_at < inf)
        was_up = self.own.is_up
        self.own.seen(wall_ms, is_up=self._is_up() and not fails_check)
        if ready_ms is not None and was_up and check.passed_at < inf:
            # The job is given up only after several failures, but it may have hung ever since the check last passed.
            self.own.change(until_ms=max(ready_ms, wall_ms - round(self._clock.now_ms() - check.passed_at)))

    @property
    def _unseen_ms_max(self) -> int:
        """How long after this node's last look at the job a punctual guard begins to end it."""
        return REFRESH_MS + self._scheduler.settings.yield_after_ms + self._scheduler.settings.kill_margin_ms

    def _is_up(self) -> bool:
        hook = self._scheduler.leader_hook
        return not (hook.last.has_crashed or hook.has_lost_processes)

    def _write_own(self) -> None:
        """Write the news of this node's runs at once, since a node that shuts down takes no more turns."""
        if self.witness.take(self.own.newest):
            self.witness.write()

    def _why(self, plan: Ending | None) -> tuple[Ending, str]:
        """Return why this node ends its run now."""
        stop = self._planned_stop
        scheduler = self._scheduler
        if plan is not None and plan is not Ending.TRANSFER:
            return plan, ""
        is_restarting = scheduler.life.is_holder and scheduler.node_condition.check_context.is_restarting
        causes = {
            Ending.REMOVED: self._raft.is_removed or stop.is_leaving,
            Ending.STOPPED: stop.machines.lease_state.is_stopped or stop.is_giving_up,
            Ending.SHUTDOWN: scheduler.is_stopping,
            Ending.CHANGED: stop.lease.is_retiring,
            Ending.RESTART: is_restarting and plan is None,
        }
        if found := next((ending for ending, applies in causes.items() if applies), None):
            return found, ""
        if stop.lease.unbounded_holder == self._raft.id:
            return self._leaving or (Ending.RESUMED, "")
        is_disk_slow = scheduler.node_condition.probation.cause == "disk"
        return self._leaving or ((Ending.UNFIT, "disk has stalled") if is_disk_slow else (plan or Ending.CUT_OFF, ""))
