"""Decides which script is due, and when a leader may acquire the script lease. No I/O.

For scripts, a node leads or follows. A lost election, or a new leader elsewhere, changes nothing. `follower` is due
when the node starts and whenever it stops leading. `leader` is due when the node leads and holds the script lease, once
per term. A term has one leader, and a node that leads again does so in a newer term. So only one node starts the
script in a term, and only a retry or a restart repeats it.
A failed `follower` or `leader_changed` script is repeated on followers.

`lifecycle` has the states of the `leader` script, and `handover` proves that two of them never run at once.
"""

import math
from collections.abc import Callable
from typing import TypeVar

import msgspec

from zraft.config.schema import RETRIED_EVENTS
from zraft.hooks.deciding.cleanups import Cleanups
from zraft.hooks.deciding.healthcheck import CheckContext, CheckResult, Recovery
from zraft.hooks.deciding.hook_events import hook_event
from zraft.hooks.deciding.leader_hook import LeaderHook
from zraft.hooks.deciding.lifecycle import (
    HOLDING,
    IN_SERVICE,
    Finish,
    Lifecycle,
    NodeRole,
    Observed,
    Restart,
    State,
    Stop,
    role_in,
)
from zraft.hooks.deciding.ordered_runs import OrderedRuns
from zraft.hooks.deciding.probation import Probation
from zraft.hooks.deciding.rereading import Rereading
from zraft.hooks.deciding.role_hooks import RoleHooks
from zraft.hooks.deciding.stop_progress import StopProgress
from zraft.hooks.guard.protocol import RunOrder, ScriptOrder
from zraft.hooks.programs import HookSettings
from zraft.hooks.running.guard_reports import (
    Ended,
    Failed,
    GuardReport,
    Output,
    RunReport,
    Skipped,
    Started,
)
from zraft.raft.types import Role, Term
from zraft.text import without_colours
from zraft.wire.event_types import HookEvent, HookState, TransferEvent
from zraft.wire.fitness import Condition
from zraft.wire.jobstop import Cleanup
from zraft.wire.readiness import Course, Readiness
from zraft.wire.scriptlease import ScriptRun, StopCause

SERVED_AFTER_MS = 30_000
"""A `leader` script that fails sooner has never served, so no node is to blame for failing to follow its leader."""
Explained = TypeVar("Explained", HookEvent, TransferEvent)


class HookScheduler:
    """Turns roles of the node into orders for its guard, and reports of the guard into events.

    `observe` may be called at any time. It returns only orders that were not given before.
    """

    check_context = CheckContext()
    """What the health check must know of the other scripts."""
    _check = CheckResult(is_unchecked=True)
    """The last known result of the health check."""
    _check_failed_term: Term = 0
    """See `Condition.check_failed_term`."""
    _check_as_holder = CheckResult()
    """The last result of the health check under the `leader` script."""
    _failed_term: Term = 0
    """See `Condition.failed_term`."""
    _served_term: Term = 0
    """The newest term in which a `leader` script has served here, and then failed."""

    def __init__(self, settings: HookSettings) -> None:
        self.settings = settings
        self.probation = Probation()
        self.rereading = Rereading()
        self.life = Lifecycle(settings.restart_policy.backoff_max_ms)
        self.stop_progress = StopProgress(self.life)
        self.runs = OrderedRuns()
        self.is_stopping = False
        """Whether the node is stepping down to shut down. The `stop` script then runs when its leadership ends."""
        self.leader_hook = LeaderHook(settings, self.life)
        self.cleanups = Cleanups(settings, self.life)
        self.role_hooks = RoleHooks(settings, self.life, self.runs, self.cleanups)

    def condition(self, check: CheckResult, priority: int, *, is_drained: bool) -> Condition:
        """Return what decides whether this node may run the `leader` script."""
        follower, is_holder = self.role_hooks.retries["follower"], self.life.is_holder
        unfinished = {*self.role_hooks.notifications, *(run.event for run in self.runs.active.values())}
        awaits_leader = self.role_hooks.leader is None and "leader_changed" in self.settings.programs
        is_unconfirmed = check.confirmed_run < self.check_context.role_run
        is_busy = not unfinished.isdisjoint(RETRIED_EVENTS)
        has_fault = bool(self.probation.cause or check.link_failure)
        # A deployment may be half done, so the preflight check never ends a running job.
        job_failure = "" if self.life.state in IN_SERVICE else check.job_failure
        return Condition(
            priority=priority,
            is_drained=is_drained,
            is_unchecked=check.is_unchecked,
            check_failure=check.failure,
            is_check_required=check.is_required,
            is_check_only_one=check.is_only_one,
            link_failure=check.link_failure,
            job_failure=job_failure,
            is_starting=check.is_starting,
            is_unproven=check.is_unproven,
            check_failed_term=self._check_failed_term,
            failed_term=self._failed_term if self.probation.cause else 0,
            follower_failure=follower.failure,
            leader_changed_failure=self.role_hooks.following.blame(self.role_hooks.retries["leader_changed"].failure),
            probation=self.probation.cause,
            is_cleanup_stuck=self._is_cleanup_stuck,
            is_pending=is_busy or awaits_leader or is_unconfirmed or has_fault or bool(job_failure),
            is_holder=is_holder,
            has_script=self.settings.has_script,
            has_addresses=self.settings.programs["leader"].addresses is not None if self.settings.has_script else None,
            is_cleaning=self.runs.is_cleaning,
            cleanup=self._cleanup() if self.cleanups.has_hook else "",
            owes_cleanup=self.cleanups.is_owed,
            to_repair=self.cleanups.to_repair,
            lacks_cleanup=self.cleanups.lacks_hook if self.settings.has_script else None,
            has_unfinished_run=self.settings.has_script and "leader" in unfinished and not is_holder,
        )

    @property
    def _is_cleanup_stuck(self) -> bool:
        if self.life.is_holder:  # A retry could stop the new service, so there is none.
            return bool(self.cleanups.due)
        return bool(self.cleanups.due) and self.role_hooks.retries["follower"].count > 1

    def _cleanup(self) -> Cleanup:
        if self.life.is_holder or self.runs.has_any("leader"):
            return Cleanup.OWED
        if not self.cleanups.is_owed:  # After a power loss, a holder may not know that it owes one.
            return Cleanup.FAILED if self.role_hooks.cleanup_failure else Cleanup.DONE
        return Cleanup.FAILED if self.role_hooks.cleanup_failure and not self.runs.is_cleaning else Cleanup.OWED

    def check_changed(self, check: CheckResult) -> None:
        """Follow the health check. When it recovers, repeat failed role scripts at once: their service may be up."""
        before, self._check = self._check, check
        self.leader_hook.passed_after_loss = check.passed_after_loss
        passes_again = before.confirmed_run < 0 <= check.confirmed_run and not before.is_unchecked
        if self.life.is_holder:
            self._check_failed_term = self.life.term if check.failure else 0
            self._check_as_holder = check
        elif passes_again and check.is_required:
            self.role_hooks.follow_again(check.recovery)
        if (before.link_failure and not check.link_failure) or (before.job_failure and not check.job_failure):
            self.probation.check_recovered(Recovery.BY_ITSELF)
            self.life.end_backoff()
        if check.recoveries != before.recoveries or (before.failure and not check.failure):
            for retry in self.role_hooks.retries.values():
                retry.hurry()
            self.probation.check_recovered(check.recovery)
            if check.recovery is not Recovery.OTHER_QUESTION:
                self.life.end_backoff()

    def with_failed_check(self, event: Explained, term: Term) -> Explained:
        """Return an event with how the check has failed under the script of `term`, if it has."""
        check = self._check_as_holder
        if term != self._check_failed_term or not check.failure:
            return event
        return msgspec.structs.replace(event, check_failure=check.failure, check_output=check.output)

    def change_variables(self, use: Callable[[], None]) -> None:
        """Call `use`, which gives the scripts new variables, once no run needs the old ones for check and cleanup."""
        self.rereading.keep(use)
        if not (self.life.is_holder and self.settings.has_script):
            self.rereading.use_newest()

    def is_unproven(self, term: Term) -> bool:
        """Return whether this node, as the leader of `term`, has a script of the user that has not served so far."""
        run = self.leader_hook.last.course
        has_crashed_early = self.leader_hook.last.has_crashed and run.lasted_ms < SERVED_AFTER_MS
        has_served = run.has_succeeded or (run.ready_until_ms is not None and not has_crashed_early)
        return self.settings.has_script and not (run.term == term and has_served) and self._served_term != term

    @property
    def can_finish(self) -> bool:
        """Whether the job is running, and has a stop grace. A service that a hook only starts cannot be killed."""
        if not self.settings.stop_grace_ms or self.life.state is not State.SERVING:
            return False
        is_running = (
            self.runs.leader_run in self.runs.active and self.runs.leader_run == self.leader_hook.last.course.seq
        )
        return (
            is_running
            and self.settings.has_script
            and not (self.leader_hook.is_start_script or self.leader_hook.last.has_crashed)
        )

    def wants_lease(self, now: NodeRole, now_ms: float) -> bool:
        """Return whether this node should acquire the script lease as soon as it is free.

        Not while its own last script is left, as after a pause: a new lease would hide it from the next leader.
        """
        is_left = self.life.is_holder or self.runs.is_cleaning or self.runs.has_any("leader")
        leads = now.role == Role.LEADER and now.established and not now.paused and not self.life.is_stopped
        able = "leader" in self.settings.programs and not is_left and not self.life.is_delayed(now_ms)
        return leads and able and now.may_start and now.term > self.life.term

    def retry_text(self, now_ms: float) -> str:
        """Return what must happen before the `leader` script runs again, as text; empty if nothing must."""
        retry_at = self.life.retry_at
        if self.life.is_finishing:
            return f"its job to finish before the {self.stop_progress.cause}"
        if self.life.awaits_restart and self.runs.leader_run == self.stop_progress.seq:
            return "the next leader, since its job has finished, and this node may not start it again"
        if self.check_context.is_restarting:
            return "the end of its last run, for a restart"
        if self.life.awaits_restart:
            return "the next leader, since its job has exited with 0, and this node may not start it again"
        if retry_at is None or retry_at <= now_ms:
            return ""
        return f"the next attempt to run its leader script, which has failed, in {(retry_at - now_ms) / 1_000:.1f} s"

    def last_run(self, now_ms: float) -> ScriptRun | None:
        """Return the newest run of the `leader` script at this node, for people; None if there was none."""
        run = self.leader_hook.last.view(
            now_ms, self.life.retry_at, has_lost_processes=self.leader_hook.has_lost_processes
        )
        if run is None:
            return None
        is_unwatched = self.leader_hook.last.is_daemon and self.life.is_holder and not self._check.has_passed
        return msgspec.structs.replace(
            run,
            is_unwatched_daemon=is_unwatched,
            daemon_crash=self.leader_hook.leftovers.crash if self.leader_hook.has_lost_processes else "",
            grace_ms=max(self.settings.grace_ms, self.settings.stop_grace_ms),
            stop_grace_ms=self.settings.stop_grace_ms,
            finishing=self.stop_progress.finishing(now_ms),
            stopped_seq=self.stop_progress.seq,
            stop_result=self.stop_progress.result or "",
        )

    @property
    def deadline(self) -> float:
        """When the backoff of a failed script ends, so that `observe` must be called; otherwise infinite."""
        leader_retry_at = math.inf if self.life.retry_at is None else self.life.retry_at
        return math.inf if self.life.is_stopped else min(leader_retry_at, self.role_hooks.retry_at)

    def observe(self, now: NodeRole, now_ms: float) -> list[ScriptOrder]:
        """Return the guard's orders to run or end scripts for this role: none after `stop`, hardly any in a pause."""
        if self.life.is_stopped:
            return []
        self._observe_leader(now)
        has_lease = now.holds_lease if "leader" in self.settings.programs else now.established
        led_term = now.term if now.role == Role.LEADER else 0
        seen = Observed(now_ms, led_term, has_lease, now.may_start, now.paused, self.is_stopping, now.may_restart)
        if not (self.life.is_holder or self.runs.is_cleaning or self.role_hooks.cleanup_failure):
            self.rereading.use_newest()
        if self.rereading.holds_back(is_needed=self.leader_hook.last.has_failed and self.life.would_start(seen)):
            seen = seen._replace(may_start=False)
        orders: list[ScriptOrder] = []
        before = self.life.state
        while self.life.advance(seen):
            self._judge_service(before, now_ms)
            orders += self._enter(before, now)
            before = self.life.state
        if orders or now.paused or self.life.is_stopped:
            return orders
        if (due := self.role_hooks.take_due(now, now_ms)) is None:
            return []
        event, context = due
        return [self.runs.order(self.settings, event, context, self.cleanups.debts.links)]

    def restart(self, now: NodeRole) -> list[ScriptOrder]:
        """Return the order that replaces the `leader` script by a new run, if this node leads and has that script.

        The order has the same lease, as a retry has. The order ``end`` would release the lease.
        """
        if now.role != Role.LEADER or now.term != self.life.lease_term or now.paused:
            return []
        self.life.advance(Restart())
        self._judge_service(State.SERVING, 0)
        self.leader_hook.last.give_up()
        self.check_context = self.check_context._replace(is_restarting=True)
        return [self._run("leader", "leader", now._replace(reason="restart"))]

    def finish(self, cause: StopCause, now_ms: float) -> list[ScriptOrder]:
        """Return the order that lets the job finish under its lease. If it is finishing, only the cause changes."""
        if not self.can_finish:
            self.stop_progress.change_cause(cause)
            return []
        grace_ms = self.settings.stop_grace_ms
        self.life.advance(Finish())
        self.stop_progress.begin(self.leader_hook.last.course.seq, cause, now_ms, grace_ms)
        self.leader_hook.last.give_up()
        self.check_context = self.check_context._replace(is_restarting=True)
        return [{"kind": "finish", "seq": self.stop_progress.seq, "grace_ms": grace_ms}]

    def cut_stop_short(self, now_ms: float) -> list[ScriptOrder]:
        """Return the order that leaves a finishing job only the short grace period, unless it has no more left."""
        if not self.stop_progress.shorten(now_ms + self.settings.grace_ms):
            return []
        return [{"kind": "finish", "seq": self.stop_progress.seq, "grace_ms": None}]

    def stop(self, now: NodeRole) -> list[ScriptOrder]:
        """Return the orders of a clean stop: `leader` is ended, then `stop` runs, or `follower` if there is no `stop`.

        Only one of them runs, because the guard skips all waiting runs but the newest.
        """
        before = self.life.state
        if not self.life.advance(Stop()):
            return []
        self._observe_leader(now)
        return self._enter(before, now)

    def _judge_service(self, before: State, now_ms: float) -> None:
        """Put this node on probation if it has given the script up by its own fault; give a slow start more time."""
        if self.life.state is State.SERVING:
            if before in HOLDING and not self.is_unproven(self.life.term):
                self._served_term = self.life.term
            self.probation.serves()
        elif before in HOLDING:
            fault = "script" if before in (State.RETRYING, State.FAILED) else "check" if self._check.failure else ""
            self._failed_term = self.life.term if fault else 0
            run = self.leader_hook.last.course if self.leader_hook.last.course.term == self.life.term else Course()
            self.probation.served(run.ready_until_ms or 0, fault)
            if run.readiness is Readiness.FAILED and fault == "check" and self._check.is_unproven:
                self.check_context = self.check_context._replace(too_short_ms=now_ms - self.check_context.leader_run_at)
            elif run.ready_until_ms is not None:
                self.check_context = self.check_context._replace(too_short_ms=0)

    def _enter(self, before: State, now: NodeRole) -> list[ScriptOrder]:
        """Return the orders for the transition from `before` to the present state."""
        previous, state = role_in(before), self.life.state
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
        if state is State.SERVING:
            return [self._run("leader", previous, now)] if before in HOLDING else self._change("leader", previous, now)
        is_due = before in HOLDING or (before is State.NEW and state is State.STANDBY)
        return self._change("follower", previous, now) if is_due else []

    def _continue_service(self, now: NodeRole) -> RunOrder:
        """Return the order of an automatic restart. In a pause the node may follow by now, under the same lease."""
        has_finished = self.runs.leader_run == self.stop_progress.seq
        order = self._run("leader", "leader", now._replace(term=self.life.term, reason="restart"))
        if not has_finished:  # After a planned stop, the new run must show that it is ready.
            self.leader_hook.last.continue_with(order["seq"])
        return order

    def reported(self, report: GuardReport, now_ms: float) -> HookEvent | None:
        """Handle a report of the guard; return the `hook` event for it, or None."""
        if not isinstance(report, RunReport):
            return None
        seq = report.seq
        run = self.runs.reported(seq, is_last_report=isinstance(report, Ended | Skipped | Failed))
        if run is None:
            return None
        is_newest = run.term == self.life.lease_term and seq == self.runs.leader_run
        is_held = is_newest and not self.life.is_finishing
        if isinstance(report, Output):
            report = msgspec.structs.replace(report, line=without_colours(report.line))
        if isinstance(report, Started) and run.event == "leader":
            self.role_hooks.cleanup_failure = ""  # What was not undone is in use again.
            if not self.leader_hook.last.is_continued_by(seq) or self._check.has_passed:
                self._set_leader_run(seq if self.life.is_holder else 0)
                self.check_context = self.check_context._replace(leader_run_at=now_ms)
        output = self.leader_hook.reported(run, report, now_ms, is_held=is_held)
        program = self.settings.programs[run.event]
        is_restarting = self.check_context.is_restarting and not is_held
        self.check_context = self.check_context._replace(
            lost_run=self.leader_hook.leftovers.lost_run, is_restarting=is_restarting
        )
        event = hook_event(run.event, run.term, program, report, output)
        event = self.cleanups.follow(event, has_leader_hook_succeeded=self.leader_hook.last.course.has_succeeded)
        if isinstance(report, Ended | Failed) and is_newest:
            if self.leader_hook.ended(report, now_ms):
                self._set_leader_run(0)
        elif isinstance(report, Ended | Failed) and run.event in RETRIED_EVENTS:
            has_done_its_work = self.role_hooks.ended(seq, run, report.exit, now_ms)
            if has_done_its_work:
                self.check_context = self.check_context._replace(role_run=seq)
        event = self.stop_progress.follow(event, now_ms)
        return self._with_why_job_ends(event, is_held=is_held)

    def _with_why_job_ends(self, event: HookEvent, *, is_held: bool) -> HookEvent:
        """Return an event with what explains the end of the job, beyond the guard's report."""
        match event:
            case (
                HookEvent(event="leader", state=HookState.KILLED) | HookEvent(event="follower", state=HookState.STARTED)
            ):
                return self.with_failed_check(event, event.term)
            case HookEvent(event="leader", state=HookState.ENDED, exit_code=0) if is_held:
                is_service = self.settings.programs["leader"].is_service
                return msgspec.structs.replace(event, starts_again=self.life.awaits_restart if is_service else None)
        return event

    # Failures

    def _set_leader_run(self, seq: int) -> None:
        self.check_context = self.check_context._replace(leader_run=seq)

    # Orders

    def _change(self, role: str, previous: str | None, now: NodeRole) -> list[ScriptOrder]:
        self.check_context = self.check_context._replace(is_restarting=False)
        self._set_leader_run(now.term if role == "leader" and role not in self.settings.programs else 0)
        if role == "leader":
            self.role_hooks.forget_leaders()
        if role in self.settings.programs:
            return [self._run(role, previous, now)]
        # No run replaces the leader script, so it is ended explicitly.
        return [{"kind": "end"}] if previous == "leader" and "leader" in self.settings.programs else []

    def _run(self, event: str, previous: str | None, now: NodeRole) -> RunOrder:
        if event == "leader":
            self.rereading.use_newest()
        follows = self.runs.leader_run
        self.runs.leader_run = None
        context = self.role_hooks.context(previous, now)
        self.role_hooks.first_tries[event] = context
        order = self.runs.order(self.settings, event, context, self.cleanups.debts.links, follows)
        if event == "leader":
            self.runs.leader_run = order["seq"]
            self.role_hooks.retries["follower"].ordered(is_retry=False)
            if "follower" in self.settings.programs:
                context = self.role_hooks.context("leader", now, role="follower")
                order["afterwards"] = self.runs.order_afterwards(self.settings, context, self.cleanups.debts.links)
        return order

    def _observe_leader(self, now: NodeRole) -> None:
        if (now.leader or "") != self.check_context.leader:
            host = self.settings.host_of(now.leader)
            self.check_context = self.check_context._replace(leader=now.leader or "", leader_host=host)
        self.role_hooks.observe(now)
