"""One host of the explorer: the real script lease and the real queue of its guard, with an oracle for Raft.

The *oracle* stands in for the Raft core: the search tells it who leads and what is committed. A `Host` has a method for
each event that can happen to it. A job is *finishing* while it uses the stop grace of a planned stop.

* "Script" in a name means a hook. The job is *in effect* while its leader hook runs, or has left effects.
* A *notice* is the message with which a guard proves that its lease has ended.
* The node gives its guard *orders*, and gets *reports* back. Each guard is just its `RunQueue`.
* `lease_state.held` is the last committed lease, and `notices.shown` the term whose end a notice has proved.
"""

from collections.abc import Iterable, Mapping
from enum import StrEnum
from math import inf
from typing import NamedTuple, cast

from zraft.config.job.definition import Mode
from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.hooks.guard.protocol import FINISH, FinishOrder, LeaseClaim, RunOrder
from zraft.hooks.guard.run_queue import Action, End, Finish, Release, RunEnd, RunQueue, Skip, Start
from zraft.hooks.programs import HookSettings, Program
from zraft.hooks.restart_policy import RESTART_AFTER_MS, OnFailure
from zraft.hooks.running.guard_reports import Ended, GuardReport, Released, Skipped, Started
from zraft.raft.state import EndedLeader, Settings
from zraft.raft.types import EntryId, EntryKind, NodeId, Role, Term
from zraft.replica.job.lease_holder import LeaseHolder
from zraft.replica.job.stop_memory import StopMemory
from zraft.wire.last_stop import LastStop
from zraft.wire.script_lease import LeaseState, Notice, StopCause

TICK_MS = 1_000
STOP_GRACE_MS = 300 * TICK_MS
"""Longer than any search, so a stop that is not cut short leads to an overlap."""
HOSTS = ("a", "b")
Log = tuple[tuple[Term, bytes], ...]
"""Entries of the script lease, each with its term."""


class Situation(StrEnum):
    """A situation that a search is meant to reach. A search that never reaches it proves nothing about it."""

    NOTICE = "notice"
    """A leader takes over from the other host after a notice from it."""
    WAIT = "wait"
    """A leader takes over from the other host after waiting for the whole handover time."""
    RENEWAL = "renewal"
    """The deadline of an open lease is extended, in any way."""
    QUIET_RENEWAL = "quiet renewal"
    """The deadline is extended by `renew_if_due`."""
    DEADLINE = "deadline"
    """The guard ends a hook by itself, because the lease has expired."""
    ORPHAN = "node_died"
    """The guard ends a hook by itself, because its node has exited."""
    UNBOUNDED = "unbounded"
    """The deadline of a lease is removed, as in a pause."""
    RESTART = "restart"
    """The job restarts for another reason than an exit with 0."""
    AUTOMATIC_RESTART = "automatic restart"
    """A service starts again on the leader after an exit with 0."""
    RESTART_OF_A_FOLLOWER = "restart of a follower"
    """A service starts again after an exit with 0, during a pause, on a node that no longer leads."""
    # A leader has the proof that the job is stopped: there is no lease, a notice has come, or the time is over.
    STOP_WITHOUT_LEASE = "stop without a lease"
    STOP_BY_NOTICE = "stop by notice"
    STOP_BY_TIME = "stop by time"
    START = "start"
    """A leader hook runs under a lease that follows a stop and a start."""
    LONG_STOP = "long stop"
    """A finishing job outlasts the short grace period."""
    # A planned stop is cut short. Each value ends with the guard's reason.
    CUT_BY_DEADLINE = "cut by deadline"
    CUT_BY_CRASH = "cut by node_died"
    CUT_BY_FAULT = "cut by fault"
    CUT_BY_NEXT_RUN = "cut by replaced"
    # A stop of the job begins a planned stop; or a start or a pause is applied during a planned stop.
    FINISH_FOR_STOP = "finish for a stop"
    START_DURING_FINISH = "start during a finish"
    PAUSE_DURING_FINISH = "pause during a finish"
    POWER_OFF = "power-off"
    """A leader takes over from the other host after the power-off hook has succeeded."""
    REPORT = "report"
    """A leader takes over after the other host has reported that its follower hook has succeeded."""
    FAILED_STOP = "failed stop"
    REPAIRED_STOP = "repaired stop"
    """A follower hook stops a service that an earlier run has failed to stop."""
    BLOCK = "block"
    """A leader waits without end, because it has heard of a failure."""
    END_OF_BLOCK = "end of a block"
    """A leader takes over after it has heard of a failure."""
    EXCUSE = "excuse"
    """A leader hears that the job is down although the follower hook has failed, as after a reboot."""
    WORD = "word"
    """The operator's word ends a leader's wait."""
    REMEMBERED_FAILURE = "remembered failure"
    """A leader blocks for a failure of which only an earlier process of its node has heard."""
    RELAYED_FAILURE = "relayed failure"
    """A leader hears of a failure only from a third node."""
    REMEMBERED_STOP = "remembered stop"
    """A leader knows from an earlier process of its node that the job is down."""
    SHORTER_WAIT = "shorter wait"
    """A leader takes over by time, which has counted from an earlier election than its own."""
    FINISH_AFTER_PAUSE = "finish after a pause"
    """A job finishes at the end of a pause in which another term has begun."""
    LONGER_WAIT = "longer wait"
    """A leader takes over by time, which has counted from a sign of life after its election."""
    # A leader hook that has left a daemon is parked: for the node's order of a cleanup, or for the guard's reason.
    PARKED_BY_ORDER = "parked by order"
    PARKED_BY_DEADLINE = "parked by deadline"
    PARKED_BY_CRASH = "parked by node_died"
    KILLED_DAEMON = "killed daemon"
    """The daemon of a parked run outlasts its grace period."""
    FAILED_POWER_OFF = "failed power-off"
    CANCELLED_POWER_OFF = "cancelled power-off"
    INTERRUPTED_POWER_OFF = "interrupted power-off"
    NEW_JOB = "new job"
    """A leader hook starts in a process that has taken the new job in place."""
    CALLED_OFF = "called off"
    """A reload brings the job in effect back, while another one waits."""
    FINISH_FOR_RELOAD = "finish for a reload"
    CRASH_DURING_RELOAD = "crash during a reload"
    # What else holds while a new job waits.
    RELOAD_WITH_REQUEST = "reload with a requested lease"
    RELOAD_IN_PAUSE = "reload in a pause"
    RELOAD_IN_STOP = "reload in a stop"
    RELOAD_IN_PLANNED_STOP = "reload in a planned stop"
    RELOAD_AFTER_FAILURE = "reload after a failed cleanup"
    REPAIR = "repair"
    """The new job takes a failed cleanup over."""
    RELOAD_BY_WORD = "reload by the operator's word"
    """The job changes after the operator's word has dropped a failed cleanup."""


def settings_of(
    node: NodeId,
    mode: Mode,
    yield_ticks: int = 1,
    *,
    restarts_on_success: bool = False,
    has_stop_grace: bool = False,
    blocks: bool = False,
) -> HookSettings:
    """Return the settings of a host whose leader hook has this mode. Its follower hook `blocks`, or has ``retry``."""
    programs = {
        "leader": Program(("leader",), mode=mode, restarts_on_success=restarts_on_success),
        "follower": Program(
            ("follower",), timeout_ms=TICK_MS, on_failure=OnFailure.BLOCK if blocks else OnFailure.RETRY
        ),
    }
    return HookSettings(
        node,
        "",
        programs,
        TICK_MS,
        {},
        "",
        {},
        yield_after_ms=yield_ticks * TICK_MS,
        kill_margin_ms=0,
        clock_drift_max=0,
        stop_grace_ms=STOP_GRACE_MS if has_stop_grace else 0,
    )


class Oracle:
    """What one process knows of Raft; implements `Consensus` and `AppliedLog`. The search sets its attributes."""

    gone = EndedLeader(0, b"")
    is_removed = False
    is_leader_unproven = False
    commit_index = 0

    def __init__(self, node: NodeId) -> None:
        self.id = node
        self.settings = Settings(node, "", heartbeat_interval_ms=TICK_MS)
        self.term: Term = 0
        self.leader: NodeId | None = None
        self.confirmed_at = -inf
        self.lease_state = LeaseState()
        self.applied = 0
        self.proposal: bytes | None = None
        """The entry that this leader has appended, and does not know to be committed."""

    @property
    def is_established(self) -> bool:
        """Whether this node leads. The search gives a new leader all committed entries at once."""
        return self.leader == self.id

    @property
    def role_name(self) -> Role:
        """Leader or follower."""
        return Role.LEADER if self.is_established else Role.FOLLOWER

    @property
    def confirmed_leader(self) -> NodeId | None:
        """The same as `leader`, because the explorer has no interim leaders."""
        return self.leader

    @property
    def peers(self) -> list[NodeId]:
        """The other host."""
        return [node for node in HOSTS if node != self.id]

    def propose(self, kind: EntryKind, data: bytes, now: float) -> EntryId | None:
        """Append an entry, unless another one waits for its commit."""
        if self.proposal is not None:
            return None
        self.proposal = data
        return EntryId(self.term, self.applied + 1)

    def step_down(self, reason: str, now: float) -> None:
        """Stop leading."""
        if self.is_established:
            self.leader = None
            self.confirmed_at = -inf
            self.proposal = None

    def begin_next_term(self, now: float) -> None:
        """Stop leading. The search chooses the winner of the next term."""
        self.step_down("transfer", now)

    def election_order(self) -> list[NodeId]:
        """Return no order: any host may win the next election, at any time."""
        return []

    def leader_ended(self, gone: EndedLeader, wait_ms: float | None, now: float) -> None:
        """Do nothing, because any host may win the next election at any time."""


class Script(NamedTuple):
    """The process of a hook."""

    order: RunOrder
    timeout_at: float
    reason: str = ""
    """Why it has got SIGTERM; empty if it has not."""
    kill_at: float = inf
    has_daemon: bool = False
    """Whether the hook has exited with 0, so that only its daemon is left."""


class Host:
    """A node with its guard, and the guards of its earlier processes that still work. Each event is a method.

    The search calls one event method, and then `settle`, in which guards and node react until nothing changes. Methods
    add to `reached` on the way, so that the search can tell which situations it has covered.
    """

    def __init__(self, settings: HookSettings) -> None:
        self._settings = settings
        """The job in the host's file, with which a process starts."""
        self.other_job = settings
        """The job that the next reload brings."""
        self.is_edited = False
        """Whether the file has the new job."""
        self._now_ms = 0
        self.script: Script | None = None
        """The running hook. It belongs to the oldest guard, because that guard has the lock."""
        self._has_effects = False
        self._end_report: Ended | None = None
        """The report of the hook that has ended, until the queue lets the guard send it."""
        self.notices: frozenset[Notice] = frozenset()
        """All notices that this host has sent."""
        self.reached: frozenset[Situation] = frozenset()
        """The situations that the last event has reached. This is not part of the state."""
        self.is_frozen = False
        self.late_reports: list[GuardReport] | None = None
        """The reports that the node has not read; None while it reads each at once."""
        self._reports: list[GuardReport] = []
        self._queues: list[RunQueue] = []
        """The queue of each guard that still works, oldest first."""
        self.last_stop: LastStop | None = None
        """What the node has stored."""
        self.node: Node | None = None
        self.start()

    # -- events --------------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start a process of the node, with a new guard."""
        self._queues.append(RunQueue())
        self.node = Node(self, self._settings)

    def crash(self) -> None:
        """End the node without notice."""
        if self.node is not None and self.node.awaits_job:
            self.reached |= {Situation.CRASH_DURING_RELOAD}
        self.node = None
        self.is_frozen = False
        self.late_reports = None
        self._reports = []
        self._queues[-1].orphan(self._now_ms)

    def crash_guard(self) -> None:
        """End the guard. Its keeper kills the hook; the node starts a guard for the cleanup, and exits."""
        if len(self._queues) == 1:  # Otherwise the running hook belongs to an older guard.
            self._kill_script()
            self._end_report = None
        cleanup = self._queues[-1].abandon()
        self._queues[-1] = RunQueue()
        if cleanup is not None:
            self._queues[-1].inherit(cleanup)
        self.crash()

    def freeze(self) -> None:
        """Stop the node, as SIGSTOP does. Its guard goes on."""
        self.is_frozen = True

    def wake(self) -> None:
        """Let a frozen node continue."""
        self.is_frozen = False

    def delay_reports(self) -> None:
        """Let the node act before it has read the reports of its guard."""
        self.late_reports = []

    def read_reports(self) -> None:
        """Deliver the late reports."""
        self._reports = self.late_reports or []
        self.late_reports = None

    def learn(self, term: Term, leader: NodeId, log: Log) -> None:
        """Let the node win or follow in `term`, and apply the committed entries."""
        assert self.node is not None, "the node is down"
        raft = self.node.raft
        if term > raft.term:
            raft.term = term
            raft.leader = leader
            raft.proposal = None
            raft.confirmed_at = self._now_ms if raft.is_established else -inf
            self.node.lease.role_changed("election")
        was_stopped = raft.lease_state.is_stopped
        for entry_term, data in log[raft.applied :]:
            raft.lease_state.apply(data, entry_term, 0)
            if data == raft.proposal:
                raft.proposal = None
        raft.applied = len(log)
        if self.node.scheduler.life.is_finishing and was_stopped and not raft.lease_state.is_stopped:
            self.reached |= {Situation.START_DURING_FINISH}
        if self.node.scheduler.life.is_finishing and raft.lease_state.paused:
            self.reached |= {Situation.PAUSE_DURING_FINISH}

    def confirm(self, is_quiet: bool) -> None:
        """Let a quorum answer a heartbeat round that the leader sends now.

        With `is_quiet`, nothing else changes in that turn, so the node renews the lease with `renew_if_due`.
        """
        assert self.node is not None, "the node is down"
        self.node.raft.confirmed_at = self._now_ms
        if is_quiet:
            before = self.deadline_ms
            self.node.lease.renew_if_due()
            if self.deadline_ms > before:
                self.reached |= {Situation.QUIET_RENEWAL}

    def restart_script(self) -> None:
        """Let the operator restart the job, as `Placement` does it."""
        assert self.node is not None, "the node is down"
        if self.node.scheduler.leader_hook.is_start_script:
            self.node.lease.end_term(self._now_ms)
        else:
            self.node.lease.restart()

    def plan_stop(self) -> None:
        """Begin a planned stop. The job does not restart here until `drop_plan`, so this covers every cause."""
        assert self.node is not None, "the node is down"
        self.node.is_leaving = True
        self.node.lease.finish(StopCause.TRANSFER)

    def drop_plan(self) -> None:
        """Let a finished job start again, as at a restart, or when the successor has gone."""
        assert self.node is not None, "the node is down"
        self.node.is_leaving = False

    def cut_stop_short(self) -> None:
        """Let the node find a fault that leaves its lease open, such as a lost floating IP."""
        assert self.node is not None, "the node is down"
        self.node.lease.cut_stop_short()

    def reload(self) -> None:
        """Put the other job into the file, and let the node read that, as `JobReloads.accept` does."""
        assert self.node is not None, "the node is down"
        self._settings, self.other_job = self.other_job, self._settings
        self.is_edited = not self.is_edited
        self.node.scheduler.retire(self._settings if self.node.awaits_job else None)
        if not self.node.awaits_job:
            self.reached |= {Situation.CALLED_OFF}

    def receive(self, notice: Notice) -> None:
        """Deliver a notice of the other host."""
        assert self.node is not None, "the node is down"
        self.node.lease.notices.take(self.node.raft.peers[0], notice)

    def end_script(self, exit_code: int | None) -> None:
        """Let the hook exit by itself, or by the signal that it has got. It has lasted long enough to restart."""
        assert self.script is not None, "no script runs"
        order = self.script.order
        reason = self.script.reason or "exit"
        self._kill_script()
        self._end_report = Ended(seq=order["seq"], exit_code=exit_code, duration_ms=RESTART_AFTER_MS, reason=reason)
        by_itself = reason == "exit"
        self._queues[0].ended(RunEnd(exit_code, is_done=by_itself), self._now_ms)

    def tick(self) -> None:
        """Let a second pass. The guards do what is due before the node can."""
        self._now_ms += TICK_MS
        self._run_guards()
        if self.script is not None and self._now_ms >= self.script.timeout_at:
            self._terminate("timeout", self.script.order["grace_ms"])
        if self.script is not None and self._now_ms >= self.script.kill_at:
            self.end_script(None)
        if self.script is not None and self.script.reason == FINISH:
            self.reached |= {Situation.LONG_STOP}

    def settle(self) -> None:
        """Let guards and node react to an event, and to each other."""
        self._run_guards()
        while self.node is not None and not self.is_frozen:
            reports = self._reports
            self._reports = []
            self.node.turn(reports)
            if not (self._reports or self.node.lease.may_change_job):
                break

    def wait_ended(self, term: Term, by: Situation) -> None:
        """Note what has ended the wait for the other host's lease of `term`."""
        self.reached |= {by}

    def job_changes(self) -> None:
        """Check that the node may take the job of the file now."""
        assert self.script is None or self._queues[0].closed, "the job changes while one of its hooks runs"

    @property
    def is_in_effect(self) -> bool:
        """Whether a leader hook runs here, or has left effects whose cleanup has neither ended nor timed out."""
        return self._has_effects and not self._is_cleanup_overdue

    @property
    def _is_cleanup_overdue(self) -> bool:
        """Whether the follower hook that undoes the effects has timed out, and still runs."""
        script = self.script
        if script is None or not self._has_effects:
            return False
        return script.order["event"] == "follower" and script.reason == "timeout"

    # -- the interfaces Clock and Guard --------------------------------------------------------------------------------

    def now_ms(self) -> float:
        """Return the time."""
        return self._now_ms

    def wall_ms(self) -> int:
        """Return the same time."""
        return self._now_ms

    def tell(self, order: Mapping[str, object]) -> None:
        """Give the guard an order."""
        if order["kind"] == "run":
            self._queues[-1].take(cast("RunOrder", order), self._now_ms)
        elif order["kind"] == "finish":
            finish = cast("FinishOrder", order)
            self._queues[-1].finish(finish["seq"], finish["grace_ms"])
        elif order["kind"] == "forget":
            self._queues[-1].leases.forget_cleanups()
        elif order["kind"] == "end":
            self._queues[-1].end_leader("end")
        self._run_guards()

    def renew(self, seq: int, deadline_ms: int | None, order: Iterable[NodeId], now_ms: float) -> None:
        """Move the deadline of the lease."""
        before = self.deadline_ms
        self._queues[-1].renew(seq, deadline_ms)
        if self.deadline_ms > before:
            self.reached |= {Situation.UNBOUNDED if deadline_ms is None else Situation.RENEWAL}
        self._run_guards()

    @property
    def deadline_ms(self) -> float:
        """When the open lease of the newest guard ends; infinite without one, or in a pause."""
        due_ms = self._queues[-1].leases.due_ms()
        return inf if due_ms is None else due_ms

    def send(self, peer: NodeId, notice: Notice) -> None:
        """Send a notice. The search delivers it at any later time, or never."""
        self.notices |= {notice}

    def store(self, stop: LastStop | None) -> None:
        """Keep this for the node's next process."""
        self.last_stop = stop

    def log(self, level: str, text: str) -> None:
        """Drop a line of the log; a trace has the events."""

    # -- the guards ----------------------------------------------------------------------------------------------------

    def _run_guards(self) -> None:
        """Let each guard do what is due. Only the oldest may start hooks, and it exits when it has finished."""
        for queue in [*self._queues]:
            queue.expire(self._now_ms)
            queue.tick(self._now_ms)
            self._carry_out(queue)
            if queue is self._queues[0]:
                queue.release()
                queue.start_next(self._now_ms)
                self._carry_out(queue)
                if queue.closed and queue.idle:
                    del self._queues[0]

    def _carry_out(self, queue: RunQueue) -> None:
        for action in queue.take_actions():
            self._carry_out_one(queue, action)

    def _carry_out_one(self, queue: RunQueue, action: Action) -> None:
        match action:
            case Start(order):
                self._begin_script(order)
                self._report(queue, Started(seq=order["seq"], pid=1))
            case End(reason, grace_ms):
                if reason in ("deadline", "node_died"):
                    self.reached |= {Situation(reason)}
                self._terminate(reason, grace_ms)
            case Finish():
                assert self._end_report is not None, "no script has ended"
                self._report(queue, self._end_report)
                self._end_report = None
            case Skip(seq, reason):
                self._report(queue, Skipped(seq=seq, reason=reason))
            case Release(claim):
                self._release(queue, claim)

    def _begin_script(self, order: RunOrder) -> None:
        self.script = Script(order, self._now_ms + (order["timeout_ms"] or inf))
        if order["event"] == "leader":
            self._has_effects = True
            if self.node is not None and self.node.has_new_job and self.node.has_reloaded:
                self.reached |= {Situation.NEW_JOB}
        self.reached |= self._restarts_of(order)

    def _restarts_of(self, order: RunOrder) -> set[Situation]:
        """Return the kinds of restart that the start of this order is."""
        if order["env"]["ZRAFT_REASON"] != "restart":
            return set()
        if self.node is None or not self.node.scheduler.leader_hook.last.is_continued_by(order["seq"]):
            return {Situation.RESTART}
        return {Situation.AUTOMATIC_RESTART if self.node.raft.is_established else Situation.RESTART_OF_A_FOLLOWER}

    def _terminate(self, reason: str, grace_ms: int) -> None:
        """Send SIGTERM to the running hook, if there is one, and schedule SIGKILL after `grace_ms` at the latest."""
        if (script := self.script) is not None:
            kill_at = min(script.kill_at, self._now_ms + grace_ms)
            if script.reason == FINISH and kill_at < script.kill_at:
                self.reached |= {Situation(f"cut by {reason}")}
            kept_reason = reason if script.reason in ("", FINISH) else script.reason
            self.script = script._replace(reason=kept_reason, kill_at=kill_at)

    def _kill_script(self) -> None:
        """Remove the running hook. The job stays in effect only if that was a leader hook whose effects last."""
        script = self.script
        self.script = None
        claim = None if script is None else script.order["script_lease"]  # Only a leader hook has one.
        if script is not None and not (claim and claim["lasting"]):
            self._has_effects = False

    def _release(self, queue: RunQueue, claim: LeaseClaim) -> None:
        """Send the notice for a lease. Which of its two secrets is revealed says whether the node has exited."""
        assert not self._is_cleanup_overdue, "a notice is sent while the follower hook still runs"
        secret = claim["died" if queue.closed else "released"]
        self.notices |= {Notice(claim["term"], bytes.fromhex(secret))}
        self._report(queue, Released(claim["term"], claim["released"]))

    def _report(self, queue: RunQueue, report: GuardReport) -> None:
        if not queue.closed:
            reports = self._reports if self.late_reports is None else self.late_reports
            reports.append(report)


class Node:
    """One process of a node."""

    def __init__(self, host: Host, settings: HookSettings) -> None:
        self._host = host
        self._secrets = 0
        self.raft = Oracle(settings.node)
        self.scheduler = HookScheduler(settings)
        self.is_leaving = False
        """Whether a planned stop keeps the job from starting again."""
        self.has_new_job = host.is_edited
        self.has_reloaded = False
        self.lease = LeaseHolder(
            self.raft,
            self.raft,
            self.scheduler,
            clock=host,
            send=host.send,
            guard=host,
            draw_secret=self._draw_secret,
            log=host.log,
            memory=StopMemory(self.raft, host.last_stop, host.store),
        )

    @property
    def awaits_job(self) -> bool:
        """Whether the file has another job than the one in effect."""
        return self.has_new_job != self._host.is_edited

    def turn(self, reports: list[GuardReport]) -> None:
        """Read the reports of the guard, and let the lease follow, as `Placement` does."""
        for report in reports:
            self.lease.reported(report)
        if self.awaits_job:
            self._follow_reload()
        self.lease.settle()
        held = self.raft.lease_state.held
        earlier_proposal = self.raft.proposal
        if self.raft.lease_state.is_stopped and self.scheduler.can_finish:
            self.lease.finish(StopCause.STOP)
            self._host.reached |= {Situation.FINISH_FOR_STOP}
        elif self.lease.is_retiring and self.scheduler.can_finish:
            self.lease.finish(StopCause.CHANGE)
            self._host.reached |= {Situation.FINISH_FOR_RELOAD}
        elif self.lease.has_outlived_pause and self.scheduler.can_finish:
            self.lease.finish(StopCause.TRANSFER)
            self._host.reached |= {Situation.FINISH_AFTER_PAUSE}
        may_restart = not (self.is_leaving or self.lease.has_outlived_pause)
        self.lease.advance(self._host.now_ms(), may_start=True, may_restart=may_restart)
        if not (self.scheduler.life.is_finishing or self.scheduler.life.awaits_restart):
            self.is_leaving = False
        # If this turn has proposed a lease after that of the other host, the wait for that host has ended.
        if held is not None and held.lease.node != self.raft.id and self.raft.proposal not in (None, earlier_proposal):
            self._host.wait_ended(held.lease.term, self._end_of_wait(held.lease.term))

    def _follow_reload(self) -> None:
        """Take the new job if nothing of the old one is left, as `JobReloads.turn` does."""
        pending = self.scheduler.cleanups.pending.all
        has_failed = any(each.has_failed for each in pending)
        holds = {
            Situation.RELOAD_WITH_REQUEST: self.raft.proposal is not None,
            Situation.RELOAD_IN_PAUSE: self.raft.lease_state.paused,
            Situation.RELOAD_IN_STOP: self.raft.lease_state.is_stopped,
            Situation.RELOAD_IN_PLANNED_STOP: self.is_leaving,
            Situation.RELOAD_AFTER_FAILURE: has_failed,
            Situation.REPAIR: has_failed and self.lease.may_change_job,
        }
        self._host.reached |= {situation for situation, is_so in holds.items() if is_so}
        if self.lease.may_change_job:
            self._host.job_changes()
            self.has_new_job = self._host.is_edited
            self.has_reloaded = True
            self.lease.change_job()

    def _end_of_wait(self, term: Term) -> Situation:
        """Return what has ended the wait for the other host's lease of `term`."""
        if self.lease.notices.shown == term:
            return Situation.NOTICE
        if self.lease.last_holder.powered_off_term == term:
            return Situation.POWER_OFF
        return Situation.REPORT if self.lease.last_holder.is_down else Situation.WAIT

    def stop_proof(self) -> Situation | None:
        """Return what proves to this node that the job is stopped; None if nothing does."""
        if self._host.now_ms() < self.lease.stopped_from():
            return None
        held = self.raft.lease_state.held
        if held is None:
            return Situation.STOP_WITHOUT_LEASE
        return Situation.STOP_BY_NOTICE if self.lease.notices.shown == held.lease.term else Situation.STOP_BY_TIME

    def _draw_secret(self, size: int) -> bytes:
        """Return one of two secrets for each term, in turn. Random ones would make the number of states unbounded."""
        self._secrets = 1 - self._secrets
        return bytes([self.raft.term, self._secrets]).ljust(size, b"\0")
