"""Schedules the runs that no change of role causes, which are retries and notifications, and judges them. No I/O.

A failed `follower` or `leader_changed` hook is repeated. `candidate` and `leader_changed` only notify, so they wait
until no other hook runs.

A failed follower hook also lowers the rank of the node (`zraft.wire.fitness`), and by default keeps the job from
starting elsewhere (`guarantee`).
"""

from math import inf

from zraft.config.schema import RETRIED_EVENTS
from zraft.hooks.deciding.following import Following
from zraft.hooks.deciding.health_check import Recovery
from zraft.hooks.deciding.last_run import ending
from zraft.hooks.deciding.lifecycle import Lifecycle, NodeRole, State, role_in
from zraft.hooks.deciding.ordered_runs import OrderedRun, OrderedRuns
from zraft.hooks.deciding.owed_cleanups import Cleanups
from zraft.hooks.deciding.retries import Retry
from zraft.hooks.programs import HookSettings, RunContext
from zraft.raft.types import NodeId, Role, Term
from zraft.wire.script_exit import Result, ScriptExit


class RoleHooks:
    """Remembers the current and the previous leader for the hooks, and knows which retry or notification is due."""

    def __init__(self, settings: HookSettings, life: Lifecycle, runs: OrderedRuns, cleanups: Cleanups) -> None:
        self._settings = settings
        self._life = life
        self._runs = runs
        self._cleanups = cleanups
        self.leader: NodeId | None = None
        """The last known leader."""
        self._leader_before: NodeId | None = None
        self._campaigned: Term = 0
        """The newest term in which `candidate` was due."""
        self.notifications: dict[str, RunContext] = {}
        """The newest pending run of the `candidate` and `leader_changed` hooks, by event."""
        self.first_tries: dict[str, RunContext] = {}
        """The context of the newest run of each hook that is no retry. Retries keep its reason and previous role."""
        self.retries = {event: Retry() for event in RETRIED_EVENTS}
        self.retry_at = inf
        """When the next retry is due, if only time holds it back."""
        self.following = Following()
        """Whether the service on this standby follows the current leader."""
        self.cleanup_failure = ""
        """How the newest `follower` hook failed, such as ``exit code 1``; empty if it did not."""
        self.cleanup_output = ""
        """The last line that this failed hook printed."""
        self.has_tried_cleanup = False
        """Whether a run of the `follower` hook has ended in this process, with any result."""
        self.asked: list[str] = []
        """The events of the hooks that ``zraft job stop`` has asked for, and that are not ordered yet."""
        self._is_hook_new = False
        """Whether `leader_changed` was exchanged, and has yet to be told of the leader."""

    def use(self, settings: HookSettings) -> None:
        """Continue the same job with these settings."""
        self._settings = settings

    def exchanged(self, event: str) -> None:
        """Forget what was due for a notifying hook that was added, replaced or removed."""
        self.notifications.pop(event, None)
        self.first_tries.pop(event, None)
        if event == "leader_changed":
            self.asked = [each for each in self.asked if each != event]
            self.retries[event] = Retry()
            self.following = Following()
            self._is_hook_new = True

    def context(self, previous: str | None, now: NodeRole, role: str | None = None) -> RunContext:
        """Return the context for a run of a hook. `previous` is the last role; `role` is by default the lifecycle's."""
        # While no leader is known, the last known one is the previous leader.
        previous_leader = self._leader_before if now.leader else self.leader
        new_role = role or role_in(self._life.state) or "follower"
        return RunContext(new_role, previous, now.term, now.reason, now.leader, previous_leader, now.commit_index)

    def observe(self, now: NodeRole) -> None:
        """Note a new leader or a new campaign."""
        self.retry_at = inf
        if now.leader not in (None, self._settings.node):
            failure = self.retries["leader_changed"].failure
            self.following.observe(now.term, failure, has_served=not now.is_leader_unproven)
        if now.leader is not None and now.leader != self.leader:
            self.retries["leader_changed"].ordered(is_retry=False)
            self._leader_before = self.leader
            self.leader = now.leader
            self._notify("leader_changed", now)
        if now.leader is not None and self._is_hook_new:
            self._is_hook_new = False
            self._notify("leader_changed", now)
        if now.role == Role.CANDIDATE and now.term > self._campaigned:
            self._campaigned = now.term
            self._notify("candidate", now)

    def _notify(self, event: str, now: NodeRole) -> None:
        if event in self._settings.programs and self._life.state is not State.NEW:
            self.notifications[event] = self.context(role_in(self._life.state), now)

    def ask_for_cleanup(self) -> None:
        """Let the user's `follower` hook run once more, and then `leader_changed`, unless this node has the job."""
        if self._cleanups.has_hook and not self._life.is_holder:
            # The follower hook may undo what `leader_changed` has done.
            has_followed = "leader_changed" in self.first_tries
            self.asked = ["follower", "leader_changed"] if has_followed else ["follower"]

    def forget_leaders(self) -> None:
        """Forget how this node has followed other leaders, since it takes the job itself."""
        self.retries["leader_changed"] = Retry()
        self.following = Following()
        self.asked = []

    def forget_cleanup_failure(self) -> None:
        """Forget a failed follower hook, since the new run of the leader hook takes over the service that it left."""
        self.cleanup_failure = ""
        self.cleanup_output = ""

    def take_due(self, now: NodeRole, now_ms: float) -> tuple[str, RunContext] | None:
        """Return the event and context of the notification or retry that is due; None while any hook is running."""
        if self._runs.active:
            return None
        for event in self.notifications:
            if event == "candidate" or now.leader is not None:
                self.first_tries[event] = self.notifications.pop(event)
                return event, self.first_tries[event]
        could_start_job = now.role == Role.LEADER and now.may_start and now.holds_lease
        if self._life.is_holder or could_start_job:  # A retry of the follower hook could stop this node's own job.
            return None
        if self.asked:
            return self._take_asked(now)
        # `leader_changed` is repeated only while another node leads. Take the retry that is due first.
        events = RETRIED_EVENTS if now.leader not in (None, self._settings.node) else ("follower",)
        event = min(events, key=lambda each: self.retries[each].due_at)
        if now_ms < self.retries[event].due_at:
            self.retry_at = self.retries[event].due_at
            return None
        return event, self._take_retry(event, now)

    def _take_asked(self, now: NodeRole) -> tuple[str, RunContext]:
        event = self.asked.pop(0)
        now = now._replace(reason="transfer")  # The job's own node gets this reason at a stop.
        if event == "leader_changed" and now.leader is None:
            # No leader is confirmed during a stop. The job of the last one is down, so a failure is not this node's.
            self.following.observe(now.term, self.retries[event].failure, has_served=False)
            now = now._replace(leader=self.leader)
        self.retries[event].ordered(is_retry=False)
        self.first_tries[event] = self.context("follower", now)
        return event, self.first_tries[event]

    def take_last_retry(self, now: NodeRole) -> RunContext | None:
        """Return the retry of the `follower` hook that a stopping node runs without its backoff, if one is waiting."""
        is_waiting = self.retries["follower"].due_at < inf
        if not is_waiting or self._runs.is_cleaning or now.paused:
            return None
        return self._take_retry("follower", now)

    def _take_retry(self, event: str, now: NodeRole) -> RunContext:
        self.retries[event].ordered(is_retry=True)
        first = self.first_tries[event]
        return self.context(first.previous, now._replace(reason=first.reason))

    def ended(self, seq: int, run: OrderedRun, end: ScriptExit, output: str, now_ms: float) -> bool:
        """Judge the end of a `follower` or `leader_changed` hook; return whether the user's hook has done its work.

        `output` is the hook's last line.
        """
        if end.result is Result.STOPPED:
            return False
        failure = ending(end) if end.result is Result.FAILED else ""
        if run.event == "follower":
            self.has_tried_cleanup = True
            self.cleanup_failure = failure
            self.cleanup_output = output if failure else ""
            self._runs.failed_cleanup = {seq: run} if failure else {}
        elif run.leader != self.leader or run.leader == self._settings.node:
            return False  # Such a run does not show whether this node follows the current leader.
        if not failure and run.event == "leader_changed":
            self.following.caught_up()
        if self._settings.retries(run.event):
            self.retries[run.event].finished(failure, now_ms)
        if run.event == "follower" and not failure and self._cleanups.has_hook and self._cleanups.due:
            self.retries["follower"].due_at = now_ms  # The cleanup of an earlier release is still pending.
        return not failure and not self._settings.program(run.event).is_bundled

    def follow_again(self, recovery: Recovery) -> None:
        """Repeat `leader_changed` if a required check passes again, since the service may have lost its leader."""
        has_followed = "leader_changed" in self.first_tries and self._settings.retries("leader_changed")
        if has_followed and self.following.check_recovered(recovery):
            self.retries["leader_changed"].due_at = -inf  # As soon as possible.
