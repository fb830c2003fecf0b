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

import msgspec

from zraft.config.schema import RETRIED_EVENTS
from zraft.hooks.deciding.cleanups import Cleanups
from zraft.hooks.deciding.hook_events import hook_event
from zraft.hooks.deciding.leader_hook import LeaderHook
from zraft.hooks.deciding.lifecycle import (
    HOLDING,
    Finish,
    Lifecycle,
    NodeRole,
    Observed,
    Restart,
    State,
    Stop,
    role_in,
)
from zraft.hooks.deciding.node_condition import ConditionTracker
from zraft.hooks.deciding.ordered_runs import OrderedRuns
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
from zraft.raft.types import Role
from zraft.text import without_colours
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.scriptlease import ScriptRun, StopCause


class HookScheduler:
    """Turns roles of the node into orders for its guard, and reports of the guard into events.

    `observe` may be called at any time. It returns only orders that were not given before.
    """

    def __init__(self, settings: HookSettings) -> None:
        self.settings = settings
        self.rereading = Rereading()
        self.life = Lifecycle(settings.restart_policy.backoff_max_ms)
        self.stop_progress = StopProgress(self.life)
        self.runs = OrderedRuns()
        self.is_stopping = False
        """Whether the node is stepping down to shut down. The `stop` script then runs when its leadership ends."""
        self.leader_hook = LeaderHook(settings, self.life)
        self.cleanups = Cleanups(settings, self.life)
        self.role_hooks = RoleHooks(settings, self.life, self.runs, self.cleanups)
        self.fitness = ConditionTracker(
            settings,
            self.life,
            self.runs,
            cleanups=self.cleanups,
            role_hooks=self.role_hooks,
            leader_hook=self.leader_hook,
        )

    def change_variables(self, use: Callable[[], None]) -> None:
        """Call `use`, which gives the scripts new variables, once no run needs the old ones for check and cleanup."""
        self.rereading.keep(use)
        if not (self.life.is_holder and self.settings.has_script):
            self.rereading.use_newest()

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
        if self.fitness.check_context.is_restarting:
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
        is_unwatched = self.leader_hook.last.is_daemon and self.life.is_holder and not self.fitness.check.has_passed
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
            self.fitness.state_changed(before, now_ms)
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
        self.fitness.state_changed(State.SERVING, 0)
        self.leader_hook.last.give_up()
        self.fitness.tell_check(is_restarting=True)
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
        self.fitness.tell_check(is_restarting=True)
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
            if not self.leader_hook.last.is_continued_by(seq) or self.fitness.check.has_passed:
                self.fitness.tell_check(leader_run=seq if self.life.is_holder else 0)
                self.fitness.tell_check(leader_run_at=now_ms)
        output = self.leader_hook.reported(run, report, now_ms, is_held=is_held)
        program = self.settings.programs[run.event]
        is_restarting = self.fitness.check_context.is_restarting and not is_held
        self.fitness.tell_check(lost_run=self.leader_hook.leftovers.lost_run, is_restarting=is_restarting)
        event = hook_event(run.event, run.term, program, report, output)
        event = self.cleanups.follow(event, has_leader_hook_succeeded=self.leader_hook.last.course.has_succeeded)
        if isinstance(report, Ended | Failed) and is_newest:
            if self.leader_hook.ended(report, now_ms):
                self.fitness.tell_check(leader_run=0)
        elif isinstance(report, Ended | Failed) and run.event in RETRIED_EVENTS:
            has_done_its_work = self.role_hooks.ended(seq, run, report.exit, now_ms)
            if has_done_its_work:
                self.fitness.tell_check(role_run=seq)
        event = self.stop_progress.follow(event, now_ms)
        return self._with_why_job_ends(event, is_held=is_held)

    def _with_why_job_ends(self, event: HookEvent, *, is_held: bool) -> HookEvent:
        """Return an event with what explains the end of the job, beyond the guard's report."""
        match event:
            case (
                HookEvent(event="leader", state=HookState.KILLED) | HookEvent(event="follower", state=HookState.STARTED)
            ):
                return self.fitness.with_failed_check(event, event.term)
            case HookEvent(event="leader", state=HookState.ENDED, exit_code=0) if is_held:
                is_service = self.settings.programs["leader"].is_service
                return msgspec.structs.replace(event, starts_again=self.life.awaits_restart if is_service else None)
        return event

    # Failures

    # Orders

    def _change(self, role: str, previous: str | None, now: NodeRole) -> list[ScriptOrder]:
        self.fitness.tell_check(is_restarting=False)
        self.fitness.tell_check(leader_run=now.term if role == "leader" and role not in self.settings.programs else 0)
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
        if (now.leader or "") != self.fitness.check_context.leader:
            host = self.settings.host_of(now.leader)
            self.fitness.tell_check(leader=now.leader or "", leader_host=host)
        self.role_hooks.observe(now)
