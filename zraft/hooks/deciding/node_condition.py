"""Gathers what decides whether this node may run the job, and what its health check must know of the hooks. No I/O.

`zraft.wire.fitness` has the rule that judges the resulting `Condition`.

A job has *served* once it has come up: it was ready, or its hook has succeeded. Until then it is *unproven*. The *lease
holder* is the node that has the script lease, and so the job. A cleanup is *owed* until the follower hook has undone
the last run of the leader hook.
"""

from typing import TypedDict, Unpack

from msgspec.structs import replace

from zraft.config.schema import RETRIED_EVENTS
from zraft.hooks.deciding.health_check import CheckContext, CheckResult, Recovery
from zraft.hooks.deciding.leader_hook import LeaderHook
from zraft.hooks.deciding.lifecycle import HOLDING, IN_SERVICE, Lifecycle, State
from zraft.hooks.deciding.ordered_runs import OrderedRuns
from zraft.hooks.deciding.owed_cleanups import Cleanups
from zraft.hooks.deciding.probation import Probation
from zraft.hooks.deciding.retirement import Retirement
from zraft.hooks.deciding.role_hooks import RoleHooks
from zraft.hooks.programs import HookSettings
from zraft.raft.types import NodeId, Term
from zraft.wire.event_types import HookEvent, TransferEvent
from zraft.wire.fitness import Condition
from zraft.wire.job_stop import Cleanup
from zraft.wire.power_off import HOOK_GONE
from zraft.wire.readiness import Course, Readiness

SERVED_AFTER_MS = 30_000
"""A job that crashes sooner has never served, so a standby is not at fault for failing to follow that leader."""


class ContextChanges(TypedDict, total=False):
    """New values for some fields of `CheckContext`, which explains them."""

    leader_run: int
    role_run: int
    leader: NodeId
    leader_host: str
    too_short_ms: float
    lost_run: int
    is_restarting: bool
    leader_run_at: float
    job_starts: int


class ConditionTracker:
    """Follows the health check, and remembers the faults for which this node has given the job up.

    It connects the check and the hooks in both directions: `check_context` goes to the check, and `check_changed`
    brings its result back. `state_changed` notes a fault when the node gives the job up. `condition` then gathers all
    of this. A node on *probation* gets no failback until it has recovered from such a fault.
    """

    check_context = CheckContext()
    """What the health check must know of the other hooks."""
    check = CheckResult(is_unchecked=True)
    """The last known result of the health check."""
    _check_failed_term: Term = 0
    """The term in which the health check has failed while this node had the job; 0 if it has not."""
    _check_as_holder = CheckResult()
    """The last result of the health check while this node had the job."""
    _failed_term: Term = 0
    """The term in which this node has given the job up by its own fault; 0 if it has not."""
    _served_term: Term = 0
    """The newest term in which the job has served here, and then failed."""

    def __init__(
        self,
        settings: HookSettings,
        life: Lifecycle,
        runs: OrderedRuns,
        *,
        cleanups: Cleanups,
        role_hooks: RoleHooks,
        leader_hook: LeaderHook,
        retirement: Retirement,
    ) -> None:
        self._settings = settings
        self._has_blocking_hook = settings.cleanup.blocks
        self._life = life
        self._runs = runs
        self._cleanups = cleanups
        self._role_hooks = role_hooks
        self._leader_hook = leader_hook
        self._retirement = retirement
        self.probation = Probation()
        self.assumed_term: Term = settings.job_term if cleanups.is_excused else 0
        """The newest term whose job the operator has declared stopped on this node, or has opted out of waiting for."""

    def continue_after(self, earlier: ConditionTracker) -> None:
        """Keep what the tracker of the previous job knows of the host: a slow disk, and leases that are excused."""
        self.assumed_term = max(self.assumed_term, earlier.excused_term)
        if earlier.probation.cause == "disk":
            self.probation.disk_stalled()

    def use(self, settings: HookSettings) -> None:
        """Continue the same job with these settings."""
        self._settings = settings

    def tell_check(self, **fields: Unpack[ContextChanges]) -> None:
        """Change these fields of `check_context`."""
        self.check_context = self.check_context._replace(**fields)

    def condition(self, check: CheckResult, priority: int, *, is_drained: bool) -> Condition:
        """Return what decides whether this node may run the job."""
        retries = self._role_hooks.retries
        is_holder = self._life.is_holder
        has_job = self._settings.has_job
        # The events of all hooks that run, wait in the guard, or are still to be ordered.
        unfinished = {*self._role_hooks.notifications, *(run.event for run in self._runs.active.values())}
        awaits_leader = self._role_hooks.leader is None and "leader_changed" in self._settings.programs
        # The check has not passed since the newest run of the follower hook or of `leader_changed`.
        is_unconfirmed = check.confirmed_run < self.check_context.role_run
        runs_role_hook = bool(self._role_hooks.asked) or self._runs.has_any(*RETRIED_EVENTS)
        is_busy = runs_role_hook or not unfinished.isdisjoint(RETRIED_EVENTS)
        has_fault = bool(self.probation.cause or check.link_failure)
        # A deployment may be half done, so the preflight check never ends a running job.
        job_failure = "" if self._life.state in IN_SERVICE else check.job_failure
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
            follower_failure=self._other_failure or retries["follower"].failure,
            leader_changed_failure=self._role_hooks.following.blame(retries["leader_changed"].failure),
            probation=self.probation.cause,
            is_cleanup_stuck=self._is_cleanup_stuck,
            is_pending=is_busy or awaits_leader or is_unconfirmed or has_fault or bool(job_failure),
            is_holder=is_holder,
            has_job=has_job,
            has_addresses=self._settings.programs["leader"].addresses is not None if has_job else None,
            is_cleaning=self._runs.is_cleaning or "follower" in self._role_hooks.asked,
            runs_role_hook=runs_role_hook if self._cleanups.has_hook else None,
            cleanup=self._cleanup() if self._cleanups.has_hook or self._awaits_other_cleanup else "",
            owes_cleanup=self._cleanups.is_owed,
            to_repair=self._cleanups.to_repair,
            lacks_cleanup=self._cleanups.lacks_hook if has_job else None,
            has_power_off=self._settings.has_power_off,
            needs_clean_stop=self.needs_clean_stop,
            excused_term=self.excused_term,
            has_stuck_run=self._runs.stuck in self._runs.active,
            has_unfinished_run=has_job and "leader" in unfinished and not is_holder,
            is_changing_job=self._retirement.successor is not None,
            cleanup_obstacle=check.cleanup_obstacle if self._life.state in IN_SERVICE else "",
        )

    @property
    def needs_clean_stop(self) -> bool:
        """Whether this node's last job counts as down only after a successful cleanup, or by an excuse."""
        return self._has_blocking_hook or self._awaits_other_cleanup

    @property
    def _awaits_other_cleanup(self) -> bool:
        """Whether a cleanup is pending that is not the work of the present follower hook."""
        return bool(self._cleanups.pending.lost) or self._retirement.awaits_stop_hook

    @property
    def stop_failure(self) -> str:
        """Why the last cleanup has not succeeded; empty if it has, or has not ended."""
        return self._other_failure or self._role_hooks.cleanup_failure

    @property
    def _other_failure(self) -> str:
        """The failure of that other cleanup."""
        if self._cleanups.pending.lost:
            return HOOK_GONE
        return self._retirement.stop_hook.failure if self._retirement.awaits_stop_hook else ""

    @property
    def _is_cleanup_stuck(self) -> bool:
        """Whether a cleanup is due, and either keeps failing or cannot run now."""
        if self._life.is_holder:  # A retry could stop the new service, so there is none.
            return bool(self._cleanups.due)
        return bool(self._cleanups.due) and self._role_hooks.retries["follower"].count > 1

    @property
    def excused_term(self) -> Term:
        """The newest term whose job is down here even if the follower hook fails. After a reboot, it runs once."""
        has_awaited_hook = self._has_blocking_hook and self._role_hooks.has_tried_cleanup
        return max(self.assumed_term, self._settings.rebooted_term if has_awaited_hook else 0)

    @property
    def is_clean(self) -> bool:
        """Whether the follower hook has succeeded since this process began, and since its last leader hook."""
        return self._cleanup() is Cleanup.DONE and not self._runs.is_cleaning

    def _cleanup(self) -> Cleanup:
        """Return whether the cleanup after this node's last job is pending, has failed, or is done."""
        if self._awaits_other_cleanup:
            return Cleanup.FAILED if self._other_failure else Cleanup.OWED
        awaits_first_run = self._life.state is State.NEW and self._has_blocking_hook
        if self._life.is_holder or self._runs.has_any("leader") or awaits_first_run:
            return Cleanup.OWED
        if not self._cleanups.is_owed:  # After a power loss, the node may not know that a cleanup is pending.
            return Cleanup.FAILED if self._role_hooks.cleanup_failure else Cleanup.DONE
        return Cleanup.FAILED if self._role_hooks.cleanup_failure and not self._runs.is_cleaning else Cleanup.OWED

    def check_changed(self, check: CheckResult) -> None:
        """Follow the health check. When it recovers, repeat failed role hooks at once: their service may be up."""
        before = self.check
        self.check = check
        self._leader_hook.lost_run_with_passed_check = check.passed_after_loss
        # `confirmed_run` is negative while the newest run of the check is a failed one.
        had_failed = before.confirmed_run < 0 and not before.is_unchecked
        passes_again = had_failed and check.confirmed_run >= 0
        if self._life.is_holder:
            self._check_failed_term = self._life.term if check.failure else 0
            self._check_as_holder = check
        elif passes_again and check.is_required:
            self._role_hooks.follow_again(check.recovery)
        has_link_recovered = before.link_failure and not check.link_failure
        passes_preflight_again = before.job_failure and not check.job_failure
        if has_link_recovered or passes_preflight_again:
            self.probation.check_recovered(Recovery.BY_ITSELF)
            self._life.end_backoff()
        if check.recoveries != before.recoveries or (before.failure and not check.failure):
            for retry in self._role_hooks.retries.values():
                retry.hurry()
            self.probation.check_recovered(check.recovery)
            if check.recovery is not Recovery.OTHER_QUESTION:
                self._life.end_backoff()

    def with_failed_check[Explained: (HookEvent, TransferEvent)](self, event: Explained, term: Term) -> Explained:
        """Return the event with the health check's failure added, if the check has failed beside the job of `term`."""
        check = self._check_as_holder
        if term != self._check_failed_term or not check.failure:
            return event
        return replace(event, check_failure=check.failure, check_output=check.output)

    def state_changed(self, before: State, now_ms: float) -> None:
        """Handle a transition of the lifecycle from the state `before`.

        A node that has given the job up by its own fault is put on probation. If the job was ended because its check
        never passed, its next start gets more time.
        """
        if self._life.state is State.SERVING:
            if before in HOLDING and not self.is_unproven(self._life.term):
                self._served_term = self._life.term
            self.probation.serves()
        elif before in HOLDING:  # The node had the script lease, and its job is not serving now.
            if before in (State.RETRYING, State.FAILED):
                fault = "script"
            else:
                fault = "check" if self.check.failure else ""
            self._failed_term = self._life.term if fault else 0
            run = self._leader_hook.last.course
            if run.term != self._life.term:
                run = Course()  # No run has started in this term.
            self.probation.served(run.ready_until_ms or 0, fault)
            if run.readiness is Readiness.FAILED and fault == "check" and self.check.is_unproven:
                self.tell_check(too_short_ms=now_ms - self.check_context.leader_run_at)
            elif run.ready_until_ms is not None:
                self.tell_check(too_short_ms=0)

    def is_unproven(self, term: Term) -> bool:
        """Return whether this node, as the leader of `term`, has a job that has not served so far."""
        run = self._leader_hook.last.course
        has_crashed_early = self._leader_hook.last.has_crashed and run.lasted_ms < SERVED_AFTER_MS
        has_served = run.has_succeeded or (run.ready_until_ms is not None and not has_crashed_early)
        return self._settings.has_job and not (run.term == term and has_served) and self._served_term != term
