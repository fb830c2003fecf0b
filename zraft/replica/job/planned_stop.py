"""Decides when the job finishes for a planned stop, and when a fault cuts that short.

Every planned stop of a running job takes the same course. The job gets its stop signal, and the node keeps
leading and renewing the script lease until the job has exited. Only then does it hand over, end its term or shut down.
If nothing is planned by then, the job starts again on this node, which is all that a restart needs.

Faults that end the lease, such as quorum loss, need no decision here: the guard shortens the stop by itself.
"""

from collections.abc import Callable

import msgspec

from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.transfer import PlannedTransfer
from zraft.replica.job.consensus import AppliedLog
from zraft.replica.job.lease_holder import LeaseHolder
from zraft.signals import CLUSTER_STOPS_MS
from zraft.wire.fitness import Condition
from zraft.wire.script_lease import StopCause


class PlannedStop(msgspec.Struct):
    """Lets the job of one node finish before that node gives it up."""

    raft: Raft
    machines: AppliedLog
    scheduler: HookScheduler
    lease: LeaseHolder
    log: Callable[[str, str], None]
    is_shutting_down: bool = False
    gives_up_until: float | None = None
    """Until when this node expects that a command ends the quorum; None if it does not."""
    is_leaving: bool = False
    """Whether the removal of this node waits for the end of its job."""
    _has_fault: bool = False
    """Whether this node has a fault, such as a failing health check; see `observe`."""

    @property
    def transfer(self) -> PlannedTransfer | None:
        """The leadership transfer that waits for the job, if any."""
        role = self.raft.role
        return role.transfer.planned if isinstance(role, Leader) else None

    @property
    def is_giving_up(self) -> bool:
        """Whether the job must end before the quorum does. During a pause, it needs no quorum."""
        return self.gives_up_until is not None and not self.machines.lease_state.paused

    @property
    def must_end_term(self) -> bool:
        """Whether a node that gives up must release its lease now. The next start then needs a quorum."""
        has_lease = isinstance(self.raft.role, Leader) and self.lease.holds_lease
        return self.is_giving_up and has_lease and not self.scheduler.life.is_finishing

    @property
    def cause(self) -> StopCause | None:
        """Why the job must end on this node; None if it may stay."""
        if self.is_shutting_down:
            return StopCause.SHUTDOWN
        if self.machines.lease_state.is_stopped or self.is_giving_up:
            return StopCause.STOP
        if self.is_leaving or self.lease.has_outlived_pause:
            return StopCause.TRANSFER
        if self.transfer is None:
            # The stop hook must find a daemon alive, as at a shutdown.
            is_changing = self.lease.is_retiring and not self.scheduler.leader_hook.awaits("stop")
            return StopCause.CHANGE if is_changing else None
        if self.raft.id in self.raft.policy.excluded:  # These are the drained nodes.
            return StopCause.DRAIN
        return StopCause.TRANSFER if self.transfer.is_requested else StopCause.FAILBACK

    @property
    def must_wait(self) -> bool:
        """Whether a job is running that a planned stop must wait for."""
        return (self.scheduler.can_finish or self.scheduler.life.is_finishing) and not self._has_fault

    @property
    def delays_transfer(self) -> bool:
        """Whether a transfer must wait too. During a pause, a transfer leaves the job running."""
        return self.must_wait and (self.scheduler.life.is_finishing or not self.machines.lease_state.paused)

    def observe(self, condition: Condition) -> None:
        """Note whether this node has a fault, because of which its job gets only the short grace period."""
        # A node `declines` to lead if its job has failed, its state has diverged, or it is about to stop.
        is_unfit = bool(condition.check_failure or condition.link_failure or condition.declines)
        self._has_fault = is_unfit or condition.has_stuck_run  # A job that has survived SIGKILL may never finish.

    def give_up(self, now: float) -> None:
        """Have the job end, and keep it down for a few seconds. So it comes back even if the command is killed."""
        if self.gives_up_until is None:
            self.log("INFO", "a command is about to end the quorum, so this node runs no job")
        self.gives_up_until = now + CLUSTER_STOPS_MS

    def expire(self, now: float) -> None:
        """Undo `give_up` if it was not repeated in time."""
        if self.gives_up_until is not None and now >= self.gives_up_until:
            self.log("INFO", "this node may run the job again, if it has a quorum")
            self.gives_up_until = None

    def advance(self) -> None:
        """Let the job finish if a stop is planned, or cut its stop short after a fault."""
        if self.scheduler.life.is_finishing and self._has_fault:
            self.lease.cut_stop_short()
        elif self.must_wait and (self.cause is not None or self.scheduler.life.is_finishing):
            self.finish()

    def finish(self) -> None:
        """Send the job its stop signal, unless it has got that already. Without a cause, this is a restart."""
        is_drained = self.raft.id in self.raft.policy.excluded  # Then no restart follows, even without a successor.
        cause = self.cause or (StopCause.DRAIN if is_drained else StopCause.RESTART)
        if self.scheduler.can_finish:
            limit_s = self.scheduler.settings.stop_grace_ms / 1_000
            self.log("INFO", f"waiting up to {limit_s:g} s for the job to finish before the {cause}")
        self.lease.finish(cause)
