"""What the status of a node says about its job: the lease holder, what a leader waits for, and warnings.

In the code, `held` is the last script lease in the log, whichever node holds it. A *cleanup* is a run of the follower
hook that stops what the leader hook has started.
"""

from math import inf
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.machines.state import Machines
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.replica.job.lease_holder import LeaseHolder
from zraft.replica.job.placement import Placement
from zraft.wire.confidential import Confidential
from zraft.wire.fitness import (
    WOULD_BLOCK,
    failed_hook_warning,
    lost_hook_warning,
    old_job_warning,
    repair_warning,
    why_not_fit,
)
from zraft.wire.hook_output import CHECK_PRINTED
from zraft.wire.power_off import UNKILLABLE, HolderState, PowerOffView
from zraft.wire.script_lease import LeaseView


class _Wait(NamedTuple):
    """What a leader waits for."""

    text: str
    """Words that follow "waiting for"; empty if it does not wait."""
    free_in_ms: int | None = None
    """As in `LeaseView`."""


class ScriptStatus(msgspec.Struct):
    """Reads the parts that place and run the job and the hooks of a node."""

    raft: Raft
    machines: Machines
    scheduler: HookScheduler
    lease: LeaseHolder
    placement: Placement
    _lease_seen: tuple[int, float] = (0, 0.0)
    """The term of the newest lease, and when this node first saw it."""

    def view(self, now: float) -> LeaseView | None:
        """Return the lease holder, and what this node waits for if it leads without the lease; None without either.

        A wait is reported only for a job of the user: the bundled leader hook just prints a line.
        """
        lease_state = self.machines.lease_state
        role = self.raft.role
        is_leader_with_job = isinstance(role, Leader) and self.scheduler.settings.has_job
        waits_for, free_in_ms = self._wait(now) if is_leader_with_job else _Wait("")
        held = lease_state.held
        paused = lease_state.paused
        stop = self.placement.stop_proof.view()
        if held is None:
            return LeaseView(None, 0, 0, False, waits_for, paused, False, stop) if waits_for or paused or stop else None
        cluster_time_ms = role.time_ms if isinstance(role, Leader) else self.machines.time_ms
        since_ms = max(0, cluster_time_ms - held.since_ms)
        if not isinstance(role, Leader):  # Cluster time stands still while nothing is committed, as without a leader.
            seen_term, seen_at = self._lease_seen
            if held.lease.term != seen_term:
                # The first lease that this process sees may be old, so its age comes from the log.
                seen_at = now if seen_term else now - since_ms
                self._lease_seen = held.lease.term, seen_at
            since_ms = max(0, int(now - seen_at))
        holds = role.leader is not None and lease_state.is_held_by(role.leader, self.raft.term)
        is_unbounded = self.lease.unbounded_holder is not None
        view = LeaseView(held.lease.node, held.lease.term, since_ms, holds, waits_for, paused, is_unbounded, stop)
        return replace(view, power_off=self.lease.holder_view(now), free_in_ms=free_in_ms)

    def _wait(self, now: float) -> _Wait:
        """Return what this leader waits for before the job runs."""
        if (text := self._other_wait(now)) is not None:
            return _Wait(text)
        held = self.machines.lease_state.held
        assert held is not None, "without an earlier lease, the leader waits for its entry"
        node = held.lease.node
        left_ms = self.lease.free_from() - now
        if left_ms == inf:
            return _Wait(
                f"proof that the job on {node} (term {held.lease.term}) has ended;"
                " it has no deadline because hooks were paused."
                f" Run zraft leader --transfer {node}, once it answers: it does not wait for itself;"
                f" or zraft job start --assume-stopped {node}, if its host is off"
            )
        return _Wait(f"the job to stop on {node}, {left_ms / 1_000:.1f} s at most", round(left_ms))

    def _other_wait(self, now: float) -> str | None:  # noqa: PLR0911 - a return for each reason
        """Return the text of `_wait`; None if this leader only waits for the end of the last holder's job."""
        if self.placement.is_cluster_stopping and not self.lease.holds_lease:
            return "its own stop, since the cluster is shutting down"
        if self.placement.planned_stop.is_giving_up and not self.lease.holds_lease:
            return "the end of zraft cluster stop, which ends the quorum"
        lease_state = self.machines.lease_state
        retry_wait = retry_text(self.scheduler, now)
        held = lease_state.held
        left_ms = self.lease.free_from() - now
        is_cleaning = self.scheduler.runs.is_cleaning
        if self.lease.is_retiring and not (retry_wait or is_cleaning or self.placement.condition.to_repair):
            return "the end of its old job, before it takes the new one"
        if self.lease.holds_lease or lease_state.is_stopped:
            return "zraft job start, since the job is stopped" if lease_state.is_stopped else retry_wait
        if not self.placement.may_start and (unfit := why_not_fit(replace(self.placement.condition, declines=False))):
            return f"{'another node that can lead' if self.raft.peers else 'its own repair'}: {unfit}"
        if lease_state.paused:
            return "hooks are paused: zraft hooks resume"
        if self.placement.awaits_check and not is_cleaning:
            return "its health check, which must pass again after zraft job start"
        holder = self.lease.holder_view(now)
        if holder is not None and holder.is_awaited and (text := self._holder_text(holder)):
            return text
        if not self.raft.is_established or is_cleaning or held is None or left_ms <= 0:
            return retry_wait or (self._cleanup_text(now) if is_cleaning else "a quorum to confirm the start")
        return None

    def _holder_text(self, holder: PowerOffView) -> str:
        """Return the text beside `LeaseView.power_off`; empty if the leader only waits for time to pass."""
        if holder.state == HolderState.POWER_OFF_FAILED:
            return f"the power-off of {holder.node}; the hook failed ({holder.failure})"
        if holder.state == HolderState.POWERING_OFF:
            return f"the power-off hook for {holder.node}"
        if holder.state == HolderState.SILENT and self.lease.last_holder.awaited is not None:
            return f"{holder.node} to answer, or to be powered off"
        if holder.failure == UNKILLABLE:
            return f"the job to end on {holder.node}, where {UNKILLABLE}"
        if holder.failure:
            return f"the follower hook on {holder.node}, which failed ({holder.failure})"
        return "" if holder.state == HolderState.SILENT else f"the follower hook on {holder.node}"

    def _cleanup_text(self, now: float) -> str:
        """Return which part of a running cleanup the leader waits for."""
        left_ms = max(0.0, self.placement.cleanup_until - now)
        when = "at its timeout" if left_ms == inf else f"in {left_ms / 1_000:.0f} s"
        if self.scheduler.leader_hook.leftovers.has_processes:
            return "the processes that a hook has left to exit"
        return f"its follower hook, which must exit; zraft ends that hook {when}"

    def warnings(self, now: float, check_output: str) -> list[str]:
        """Return the warnings about this node's hooks, such as a failed cleanup."""
        condition = self.placement.condition
        scheduler = self.scheduler
        failures = {
            "follower": scheduler.role_hooks.cleanup_failure,
            "leader_changed": condition.leader_changed_failure,
        }
        found = [failed_hook_warning(event, how) for event, how in failures.items() if how]
        if scheduler.role_hooks.cleanup_failure and condition.to_repair:
            found.append(repair_warning(condition.to_repair))
        if scheduler.cleanups.pending.lost:
            found.append(lost_hook_warning(self.raft.id))
        elif condition.is_changing_job and condition.to_repair:
            found.append(old_job_warning(self.raft.id))
        if condition.needs_clean_stop and condition.follower_failure and not condition.owes_cleanup:
            found.append(WOULD_BLOCK)
        found += [
            f"the service of an earlier release may still be up, until the cleanup in {place} has run: zraft job stop"
            for place in scheduler.cleanups.uncleaned_releases()
        ]
        if condition.link_failure:
            found.append(f"it cannot hold its floating IP: {condition.link_failure}")
        # A check that can pass on only one node is expected to fail on the standbys.
        is_fault = condition.is_holder or not condition.is_check_only_one
        if condition.check_failure and is_fault:
            found.append(f"its health check fails: {condition.check_failure}")
        if is_fault and (line := check_output):
            found.append(Confidential(f"{CHECK_PRINTED}: {line}", f"{CHECK_PRINTED} a line"))
        found += [
            scheduler.leader_hook.leftovers.warning,
            scheduler.role_hooks.following.warning,
            scheduler.leader_hook.last.warning,
            self.placement.last_cleanup.warning,
        ]
        return [each for each in found if each]


def retry_text(scheduler: HookScheduler, now_ms: float) -> str:
    """Return what must happen before the job runs again, as text; empty if nothing must."""
    life = scheduler.life
    retry_at = life.retry_at
    if life.is_finishing:
        return f"its job to finish before the {scheduler.stop_progress.cause}"
    if life.awaits_restart and scheduler.runs.leader_run == scheduler.stop_progress.seq:
        return "the next leader, since its job has finished, and this node may not start it again"
    if scheduler.node_condition.check_context.is_restarting:
        return "the end of its last run, for a restart"
    if life.awaits_restart:
        return "the next leader, since its job exited with 0, and this node may not start it again"
    if retry_at is None or retry_at <= now_ms:
        return ""
    return f"the next attempt to run its leader hook, which failed, in {(retry_at - now_ms) / 1_000:.1f} s"
