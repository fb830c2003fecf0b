"""Turns a change of role into orders for the guard, and the guard's reports into events. No I/O.

For hooks, a node either leads or follows. A lost election, or a new leader elsewhere, runs neither the leader hook
nor the follower hook.

1. **A node starts, or stops leading.** `observe` orders the follower hook.
2. **It is elected.** `wants_lease` lets it request the script lease. Once that is committed, `observe` orders the
   leader hook. A term has one leader, so only one node starts that hook in a term.
3. **The guard reports**, and `reported` passes that to the parts. If the leader hook has failed, `restart_policy` says
   what follows. By default the lifecycle asks for a transfer, which `Placement._leave_if_unable` carries out. If the
   follower hook has failed, a later `observe` repeats it, unless that failure is ignored.
4. **An operator steps in**, with `restart`, `finish`, `stop` or `assume_stopped`.
5. **The job changes.** `retire` ends the old one, and `change_job` then replaces all parts.
   `exchange_hooks` changes only what the running job never sees.

A *cleanup* is the run of the follower hook, or of the stop hook, that undoes a run of the leader hook. It must run in
the release in which that run has started, so its order carries `links`: where the symbolic links pointed then.

`guarantee` proves that two leader hooks never run at once.
"""

import math
from collections.abc import Callable

from msgspec.structs import replace

from zraft.config.schema import RETRIED_EVENTS
from zraft.hooks.deciding.hook_events import hook_event
from zraft.hooks.deciding.last_run import ending
from zraft.hooks.deciding.leader_hook import LeaderHook
from zraft.hooks.deciding.lifecycle import HOLDING, Finish, Lifecycle, NodeRole, Observed, Restart, State, Stop, role_in
from zraft.hooks.deciding.node_condition import ConditionTracker
from zraft.hooks.deciding.ordered_runs import OrderedRun, OrderedRuns
from zraft.hooks.deciding.owed_cleanups import Cleanups
from zraft.hooks.deciding.rereading import Rereading
from zraft.hooks.deciding.retirement import Retirement
from zraft.hooks.deciding.role_hooks import RoleHooks
from zraft.hooks.deciding.stop_progress import StopProgress
from zraft.hooks.guard.protocol import RunOrder, ScriptOrder
from zraft.hooks.programs import HookSettings, Program
from zraft.hooks.running.guard_reports import Ended, Failed, GuardReport, Output, RunReport, Skipped, Started, Stuck
from zraft.raft.types import NodeId, Role, Term
from zraft.text import without_colours
from zraft.wire.event_types import ASSUMED, HookEvent, HookState
from zraft.wire.script_lease import ScriptRun, StopCause


class HookScheduler:
    """Decides which hook runs when. Its parts are public attributes, which callers query directly."""

    def __init__(self, settings: HookSettings) -> None:
        self.is_stopping = False
        """Whether the node is stepping down to shut down. The stop hook then runs when its leadership ends."""
        self._build(settings, OrderedRuns())

    def _build(self, settings: HookSettings, runs: OrderedRuns) -> None:
        """Create all parts that depend on the job."""
        self.settings = settings
        """The variables of the hooks can change, so the parts get these settings with each order."""
        self.life = Lifecycle(settings.restart_policy.backoff_max_ms)
        """The state of the leader hook. In the states `HOLDING`, this node is the *holder* of the script lease."""
        self.runs = runs
        """The runs that were ordered and have not ended, by number."""
        self.cleanups = Cleanups(settings, self.life)
        """The cleanups that are still pending."""
        self.role_hooks = RoleHooks(settings, self.life, self.runs, self.cleanups)
        """The retries of failed hooks, and the hooks that only notify."""
        self.leader_hook = LeaderHook(settings, self.life)
        """What the newest run of the job has done."""
        self.stop_progress = StopProgress(self.life)
        """How far a planned stop has come."""
        self.retirement = Retirement(settings, self.life, self.runs, self.cleanups)
        """The new job that waits, if any."""
        self.node_condition = ConditionTracker(
            settings,
            self.life,
            self.runs,
            cleanups=self.cleanups,
            role_hooks=self.role_hooks,
            leader_hook=self.leader_hook,
            retirement=self.retirement,
        )
        self._stop_retry_at = math.inf
        self.rereading = Rereading()
        """When the hooks get new values from an `env_file`."""
        self._exchanged: dict[int, Program] = {}
        """The hooks that were exchanged while they ran, by the number of the run."""

    # -- the role changes ----------------------------------------------------------------------------------------------

    def observe(self, now: NodeRole, now_ms: float) -> list[ScriptOrder]:
        """Return the orders that this role calls for, and that were not given before. It may be called at any time."""
        life = self.life
        if life.is_stopped:
            return []
        self._observe_leader(now)
        stop_retry_at = self.retirement.stop_hook.due_at
        self._stop_retry_at = stop_retry_at if stop_retry_at > now_ms else math.inf
        seen = self._observed(now, now_ms)
        orders: list[ScriptOrder] = []
        before = life.state
        while life.advance(seen):
            self.node_condition.state_changed(before, now_ms)
            orders += self._enter(before, now)
            before = life.state
        # A retry or a notification runs only if no change of role has ordered a hook.
        if orders or now.paused or life.is_stopped:
            return orders
        if self.retirement.is_free:
            return self.retirement.end_needless_runs()
        if self.retirement.is_stop_hook_due(now_ms):
            return [self._run_stop_hook("follower", now)]
        retry_or_notification = self.role_hooks.take_due(now, now_ms)
        if retry_or_notification is None:
            return []
        event, context = retry_or_notification
        return [self.runs.order(self.settings, event, context, self.cleanups.pending.links)]

    @property
    def deadline(self) -> float:
        """When the backoff of a failed hook ends, so that `observe` must be called; otherwise infinite."""
        leader_retry_at = math.inf if self.life.retry_at is None else self.life.retry_at
        return math.inf if self.life.is_stopped else min(leader_retry_at, self.role_hooks.retry_at, self._stop_retry_at)

    def wants_lease(self, now: NodeRole, now_ms: float) -> bool:
        """Return whether this node should acquire the script lease as soon as it is free.

        It must not while its own last hook or cleanup is still running, as after a pause. A new lease would hide that
        run from the next leader.
        """
        has_unfinished_run = self.life.is_holder or self.runs.is_cleaning or self.runs.has_any("leader")
        leads = now.role == Role.LEADER and now.established and not now.paused and not self.life.is_stopped
        can_start = "leader" in self.settings.programs and not has_unfinished_run and not self.life.is_delayed(now_ms)
        return leads and can_start and now.may_start and now.term > self.life.term

    def power_off(self, target: NodeId, now: NodeRole) -> RunOrder:
        """Return the order for the hook that turns off the host of `target`, before this node requests the lease."""
        context = replace(self.role_hooks.context("follower", now), target=target)
        return self.runs.order(self.settings, "power_off", context, "")

    def _observe_leader(self, now: NodeRole) -> None:
        """Tell the health check and the role hooks which node leads."""
        if (now.leader or "") != self.node_condition.check_context.leader:
            host = self.settings.host_of(now.leader)
            self.node_condition.tell_check(leader=now.leader or "", leader_host=host)
        self.role_hooks.observe(now)

    def _observed(self, now: NodeRole, now_ms: float) -> Observed:
        """Return the role as an event of the lifecycle. After a failed run, the next one waits for fresh variables."""
        has_lease = now.holds_lease if "leader" in self.settings.programs else now.established
        led_term = now.term if now.role == Role.LEADER else 0
        seen = Observed(now_ms, led_term, has_lease, now.may_start, now.paused, self.is_stopping, now.may_restart)
        needs_old_variables = self.life.is_holder or self.runs.is_cleaning or self.role_hooks.cleanup_failure
        if not needs_old_variables:
            self.rereading.use_newest()
        starts_after_failure = self.leader_hook.last.has_failed and self.life.would_start(seen)
        if self.rereading.holds_back(is_needed=starts_after_failure):
            return seen._replace(may_start=False)
        return seen

    def _enter(self, before: State, now: NodeRole) -> list[ScriptOrder]:
        """Return the orders for the transition from `before` to the present state."""
        state = self.life.state
        previous = role_in(before)
        # First choose the reason that the hook is told, and then the hook.
        if state is State.STOPPED:
            now = now._replace(reason="shutdown")
        elif before is State.NEW:
            now = now._replace(reason="recovery" if self.settings.interrupted else "startup")
        elif before is State.FAILED and state is not State.SERVING:
            now = now._replace(reason="hook_failed")
        if state is State.STOPPED and "stop" in self.settings.programs:
            return [self._run("stop", previous, now)]
        if state is State.SERVING and before is State.RESTARTING:
            return [self._continue_service(now)]
        if state is State.SERVING and before in HOLDING:  # A retry under the same lease.
            return [self._run("leader", previous, now)]
        if state is State.SERVING:
            return self._orders_for_role("leader", previous, now)
        has_started = before is State.NEW and state is State.STANDBY
        if has_started or before in HOLDING:
            return self._orders_for_role("follower", previous, now)
        return []

    def _orders_for_role(self, role: str, previous: str | None, now: NodeRole) -> list[ScriptOrder]:
        """Return the orders for becoming ``leader`` or ``follower``."""
        leads_without_hook = role == "leader" and role not in self.settings.programs
        # The check learns of the leader's role by a run number. Without a leader hook, the term stands in for one.
        self.node_condition.tell_check(is_restarting=False, leader_run=now.term if leads_without_hook else 0)
        if role == "leader":
            self.role_hooks.forget_leaders()
        if role == "follower" and previous == "leader" and self.retirement.needs_stop_hook:
            return [self._run_stop_hook(previous, now)]
        if role in self.settings.programs:
            return [self._run(role, previous, now)]
        # No run replaces the leader hook, so it is ended explicitly.
        return [{"kind": "end"}] if previous == "leader" and "leader" in self.settings.programs else []

    def _run_stop_hook(self, previous: str | None, now: NodeRole) -> RunOrder:
        """Return the order that undoes the old job as at a shutdown."""
        self.retirement.stop_hook.ordered(is_retry=True)
        return self._run("stop", previous, now._replace(reason="shutdown"))

    def _continue_service(self, now: NodeRole) -> RunOrder:
        """Return the order of an automatic restart. In a pause the node may follow by now, under the same lease."""
        follows_planned_stop = self.runs.leader_run == self.stop_progress.seq
        order = self._run("leader", "leader", now._replace(term=self.life.term, reason="restart"))
        if not follows_planned_stop:  # After a planned stop, the new run must show that it is ready.
            self.leader_hook.last.continue_with(order["seq"])
        return order

    def _run(self, event: str, previous: str | None, now: NodeRole) -> RunOrder:
        """Return the order for the hook of a role. That of the leader hook includes the cleanup after it."""
        if event == "leader":
            self.rereading.use_newest()
        follows = self.runs.leader_run  # The number of the job's last run, after which this hook comes.
        self.runs.leader_run = None
        context = self.role_hooks.context(previous, now)
        self.role_hooks.first_tries[event] = context
        order = self.runs.order(self.settings, event, context, self.cleanups.pending.links, follows)
        if event == "leader":
            self.runs.leader_run = order["seq"]
            self.role_hooks.retries["follower"].ordered(is_retry=False)
            if "follower" in self.settings.programs:
                context = self.role_hooks.context("leader", now, role="follower")
                order["afterwards"] = self.runs.order_afterwards(self.settings, context, self.cleanups.pending.links)
        return order

    # -- the guard reports ---------------------------------------------------------------------------------------------

    def reported(self, report: GuardReport, now_ms: float) -> HookEvent | None:
        """Handle a report of the guard; return the `hook` event for it, or None."""
        if not isinstance(report, RunReport):
            return None
        run = self.runs.reported(report.seq, is_last_report=isinstance(report, Ended | Skipped | Failed))
        if run is None:
            return None
        has_lease = run.term == self.life.lease_term and report.seq == self.runs.leader_run
        # A job that is finishing for a planned stop still has the lease, but the node has given it up.
        is_current = has_lease and not self.life.is_finishing
        if isinstance(report, Stuck):
            self.runs.stuck = report.seq
        if isinstance(report, Output):
            report = replace(report, line=without_colours(report.line))
        if isinstance(report, Started) and run.event == "leader":
            self._leader_hook_started(report.seq, now_ms)
        output = self.leader_hook.reported(run, report, now_ms, is_current=is_current)
        # A restart is over with the first report about the new run.
        is_restarting = self.node_condition.check_context.is_restarting and not is_current
        self.node_condition.tell_check(lost_run=self.leader_hook.leftovers.lost_run, is_restarting=is_restarting)
        event = hook_event(run, self._exchanged.get(report.seq) or self.settings.programs[run.event], report, output)
        event = self.cleanups.follow(event, has_leader_hook_succeeded=self.leader_hook.last.course.has_succeeded)
        if isinstance(report, Ended | Failed) and report.seq not in self._exchanged:
            self._run_ended(run, report, output, now_ms, has_lease=has_lease)
        event = self.stop_progress.follow(event, now_ms)
        return self._with_why_job_ends(event, is_current=is_current)

    def _leader_hook_started(self, seq: int, now_ms: float) -> None:
        """Tell the check of a new run of the job. An automatic restart counts as new only if the check has passed."""
        self.role_hooks.forget_cleanup_failure()
        if not self.leader_hook.last.is_continued_by(seq) or self.node_condition.check.has_passed:
            self.node_condition.tell_check(leader_run=seq if self.life.is_holder else 0, leader_run_at=now_ms)

    def _run_ended(
        self, run: OrderedRun, report: Ended | Failed, output: str, now_ms: float, *, has_lease: bool
    ) -> None:
        """Pass the end of a run to the part that judges it, and tell the health check what follows."""
        if has_lease:
            has_failed = self.leader_hook.ended(report, now_ms)
            if has_failed:
                self.node_condition.tell_check(leader_run=0)
        elif run.event in RETRIED_EVENTS:
            has_done_its_work = self.role_hooks.ended(report.seq, run, report.exit, output, now_ms)
            if has_done_its_work:
                self.node_condition.tell_check(role_run=report.seq)
        elif run.event == "stop":
            self.retirement.stop_hook.finished(ending(report.exit) if self.cleanups.to_repair else "", now_ms)

    def _with_why_job_ends(self, event: HookEvent, *, is_current: bool) -> HookEvent:
        """Return an event with what explains the end of the job, beyond the guard's report."""
        match event:
            case (
                HookEvent(event="leader", state=HookState.KILLED) | HookEvent(event="follower", state=HookState.STARTED)
            ):
                return self.node_condition.with_failed_check(event, event.term)
            case HookEvent(event="leader", state=HookState.ENDED, exit_code=0) if is_current:
                is_service = self.settings.programs["leader"].is_service
                return replace(event, starts_again=self.life.awaits_restart if is_service else None)
        return event

    # -- an operator steps in ------------------------------------------------------------------------------------------

    def restart(self, now: NodeRole) -> list[ScriptOrder]:
        """Return the order that replaces the leader hook by a new run, if this node leads and has that hook.

        The order has the same lease, as a retry has. The order ``end`` would release the lease.
        """
        if now.role != Role.LEADER or now.term != self.life.lease_term or now.paused:
            return []
        self.life.advance(Restart())
        self.node_condition.state_changed(State.SERVING, 0)
        self.leader_hook.last.give_up()
        self.node_condition.tell_check(is_restarting=True)
        return [self._run("leader", "leader", now._replace(reason="restart"))]

    def assume_stopped(self, term: Term) -> HookEvent | None:
        """Take the operator's word that the job of `term` is down here, unless this node has had the job since.

        Return the event which records that the pending cleanups are dropped; None if there were none.
        """
        if self.life.is_holder or self.life.term > term:
            return None
        self.node_condition.assumed_term = max(self.node_condition.assumed_term, term)
        if not self.cleanups.pending.all:
            return None
        seq = self.runs.next_seq
        self.runs.next_seq += 1
        state = HookState.SKIPPED.value
        event = HookEvent(hook="", seq=seq, event="follower", term=term, state=state, reason=ASSUMED, owed=[])
        self.cleanups.pending.observe(event)
        return event

    def cleaned_up_late(self, event: str) -> None:
        """Note that the guard of the job's process has completed the hook of `event`, which this process may lack."""
        lost = self.cleanups.pending.lost
        if lost and event in ("stop", lost[-1].event):
            lost.pop()
            if not self.cleanups.pending.all:
                self.node_condition.assumed_term = max(self.node_condition.assumed_term, self.settings.job_term)

    def change_variables(self, use: Callable[[], None]) -> None:
        """Call `use`, which gives the hooks new variables, once no check or cleanup needs the old ones."""
        self.rereading.keep(use)
        if not (self.life.is_holder and self.settings.has_job):
            self.rereading.use_newest()

    @property
    def can_finish(self) -> bool:
        """Whether the job is running, and has a stop grace. A service that a hook only starts cannot be killed."""
        if not self.settings.stop_grace_ms or self.life.state is not State.SERVING:
            return False
        hook = self.leader_hook
        is_running = self.runs.leader_run in self.runs.active and self.runs.leader_run == hook.last.course.seq
        return is_running and self.settings.has_job and not (hook.is_start_script or hook.last.has_crashed)

    def finish(self, cause: StopCause, now_ms: float) -> list[ScriptOrder]:
        """Return the order that lets the job finish under its lease. If it is finishing, only the cause changes."""
        if not self.can_finish:
            self.stop_progress.change_cause(cause)
            return []
        grace_ms = self.settings.stop_grace_ms
        self.life.advance(Finish())
        self.stop_progress.begin(self.leader_hook.last.course.seq, cause, now_ms, grace_ms)
        self.leader_hook.last.give_up()
        self.node_condition.tell_check(is_restarting=True)
        return [{"kind": "finish", "seq": self.stop_progress.seq, "grace_ms": grace_ms}]

    def cut_stop_short(self, now_ms: float) -> list[ScriptOrder]:
        """Return the order that leaves a finishing job only the ordinary grace period, unless less is left."""
        if not self.stop_progress.shorten(now_ms + self.settings.grace_ms):
            return []
        return [{"kind": "finish", "seq": self.stop_progress.seq, "grace_ms": None}]

    def stop(self, now: NodeRole) -> list[ScriptOrder]:
        """Return the orders of a clean stop: `leader` is ended, then `stop` runs, or `follower` if there is no `stop`.

        Only one of them runs, because the guard skips all waiting runs but the newest. A node without the job runs
        `follower` only if a retry of it is waiting.
        """
        before = self.life.state
        if not self.life.advance(Stop()):
            return []
        self._observe_leader(now)
        if orders := self._enter(before, now):
            return orders
        retry = self.role_hooks.take_last_retry(now)
        return [] if retry is None else [self.runs.order(self.settings, "follower", retry, self.cleanups.pending.links)]

    # -- the job changes -----------------------------------------------------------------------------------------------

    def use(self, settings: HookSettings) -> None:
        """Continue the same job with these settings, which have the same leader hook and cleanup."""
        self.settings = settings
        for part in (self.role_hooks, self.leader_hook, self.retirement, self.node_condition):
            part.use(settings)

    def exchange_hooks(self, new: HookSettings) -> None:
        """Take the notifying hooks and the check's start period from `new`. A run of an old hook may still finish."""
        old = self.settings
        changed = [event for event in ("candidate", "leader_changed") if old.program(event) != new.program(event)]
        running = {seq: old.program(run.event) for seq, run in self.runs.active.items() if run.event in changed}
        self._exchanged = running | {seq: each for seq, each in self._exchanged.items() if seq in self.runs.active}
        self.use(replace(old, programs=new.programs, start_period_ms=new.start_period_ms))
        self.rereading.forget()
        for event in changed:
            self.role_hooks.exchanged(event)

    def retire(self, successor: HookSettings | None) -> None:
        """Let these settings wait for the end of the present job; None calls a change off."""
        self.retirement.successor = successor
        for retry in (*self.role_hooks.retries.values(), self.retirement.stop_hook):
            retry.hurry()  # An earlier change may have ended a retry, which schedules no other.

    def change_job(self, now: NodeRole, now_ms: float) -> list[ScriptOrder]:
        """Continue with the new job as at a start, with the cleanups that are pending; return its first orders."""
        pending = self.cleanups.pending.all
        old = self.settings
        new = self.retirement.successor
        assert new is not None and self.retirement.is_over, "the old job is not over"
        before = self.node_condition
        served_term = self.life.term
        has_cleaned_up = self.role_hooks.has_tried_cleanup and not (self.role_hooks.cleanup_failure or pending)
        rebooted_term = 0 if served_term else old.rebooted_term
        new = replace(new, pending=pending, job_term=served_term or old.job_term, rebooted_term=rebooted_term)
        self._build(new, OrderedRuns(self.runs.next_seq))
        self.life.term = served_term  # So the new job needs a later term, with a lease of its own.
        self.node_condition.continue_after(before)
        self.life.advance(Observed(now_ms))
        is_awaited = self.cleanups.pending.owed and new.cleanup.blocking
        orders: list[ScriptOrder] = [] if is_awaited else [{"kind": "forget"}]
        if has_cleaned_up and new.programs.get("follower") == old.programs.get("follower"):
            self.role_hooks.has_tried_cleanup = True
            return orders
        return orders + self._enter(State.NEW, now)

    # -- the status ----------------------------------------------------------------------------------------------------

    def last_run(self, now_ms: float) -> ScriptRun | None:
        """Return the newest run of the leader hook at this node, for people; None if there was none."""
        hook = self.leader_hook
        run = hook.last.view(now_ms, self.life.retry_at, has_lost_processes=hook.has_lost_processes)
        if run is None:
            return None
        return replace(
            run,
            is_unwatched_daemon=hook.last.is_daemon
            and self.life.is_holder
            and not self.node_condition.check.has_passed,
            has_daemon=hook.last.has_done_its_work and hook.leftovers.has_processes,
            daemon_crash=hook.leftovers.crash if hook.has_lost_processes else "",
            grace_ms=max(self.settings.grace_ms, self.settings.stop_grace_ms),
            stop_grace_ms=0 if hook.is_start_script else self.settings.stop_grace_ms,
            finishing=self.stop_progress.finishing(now_ms),
            stopped_seq=self.stop_progress.seq,
            stop_result=self.stop_progress.result or "",
        )
