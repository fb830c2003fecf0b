"""Tracks whether the job of the last script lease is down, or may still be up. No I/O.

See steps 10, 11 and 15 in `zraft.hooks.deciding.guarantee`. Here, the *holder* is the node of the last lease in the
log. A leader acquires its own lease only once it no longer has to wait for that holder. So if the leader fails
meanwhile, the next one finds the same holder.
"""

from math import inf
from typing import NamedTuple

from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.raft.types import NodeId, Report, Term
from zraft.replica.job.consensus import AppliedLog, Consensus
from zraft.replica.job.lease_notices import LeaseNotices
from zraft.replica.job.stop_memory import StopMemory, is_about
from zraft.wire.fitness import Condition, condition_in
from zraft.wire.job_stop import Cleanup
from zraft.wire.last_stop import LastStop
from zraft.wire.script_lease import Notice, ScriptLease


class Contact(NamedTuple):
    """What this node has last heard of another one."""

    heard_at: float = -inf
    """When that node, or its guard, last gave any sign of life."""
    term: Term = 0
    """The newest term that it is known to have reached."""
    has_hook: bool = True
    """Whether it has a power-off hook. A node that has never reported counts as having one."""
    has_job: bool = False
    """Whether it has said that it runs the job."""


class _Doubt(NamedTuple):
    """When the holder of the lease of `term` last said that the job may be up."""

    term: Term = 0
    up_at: float = -inf


class LastHolder:
    """Collects the evidence for and against the end of the holder's job."""

    def __init__(
        self, raft: Consensus, machines: AppliedLog, scheduler: HookScheduler, notices: LeaseNotices, memory: StopMemory
    ) -> None:
        self._memory = memory
        self._raft = raft
        self._machines = machines
        self._scheduler = scheduler
        self._notices = notices
        self._contacts: dict[NodeId, Contact] = {}
        self._doubt = _Doubt()
        self._withdrawn_term: Term = 0
        """The term of the lease whose holder has said that no failure blocks. Other nodes may not have heard that."""
        self.powered_off_term: Term = 0
        """The term of the lease whose holder the hook has powered off, as long as that holder stays silent."""

    # -- input ---------------------------------------------------------------------------------------------------------

    def follows(self, node: NodeId) -> bool:
        """Return whether the messages of a node matter here. This is asked for each message, so it must be cheap."""
        held = self._machines.lease_state.held
        is_last_holder = held is not None and held.lease.term < self._raft.term and held.lease.node == node
        return is_last_holder or self._scheduler.settings.has_power_off

    def heard(self, node: NodeId, term: Term, now: float) -> None:
        """Note a sign of life of a node that has reached `term`."""
        before = self.contact(node)
        self._contacts[node] = before._replace(heard_at=now, term=max(before.term, term))
        lease = self._earlier_lease
        if lease is not None and lease.node == node:
            self.powered_off_term = 0  # The power-off has not worked, or the host is back and reports for itself.

    def guard_says(self, node: NodeId, sign: Notice, now: float) -> None:
        """Note a guard's sign of life. It may come before this node knows of a later term."""
        held = self._machines.lease_state.held
        if held is not None and held.lease.node == node and sign.term in (0, held.lease.term):
            self._may_be_up(held.lease, now, sign.failure)

    def reported(self, node: NodeId, term: Term, report: Report, now: float) -> None:
        """Note the condition that a node has reported in `term`."""
        has_hook = bool(report.get("has_power_off"))
        self._contacts[node] = self.contact(node)._replace(has_hook=has_hook, has_job=bool(report.get("is_holder")))
        lease = self._earlier_lease
        if lease is not None and lease.node == node and term > lease.term and not self.is_down:
            self._holder_reported(lease, condition_in(report), now)

    def _holder_reported(self, lease: ScriptLease, holder: Condition, now: float) -> None:
        # Only a node under the rule reports its cleanup as owed before its first follower hook has run.
        is_under_rule = holder.needs_clean_stop or holder.has_power_off
        is_clean = is_under_rule and holder.cleanup == Cleanup.DONE and not holder.is_cleaning
        if is_clean or holder.excused_term >= lease.term:
            self._memory.note_down(lease, now)
        elif is_under_rule and not holder.has_stuck_run:
            self._may_be_up(lease, now, holder.follower_failure)
        elif not (is_under_rule or holder.has_unfinished_run or (holder.owes_cleanup and not holder.cleanup)):
            # It is back with other settings, or with nothing to stop.
            self._withdrawn_term = lease.term
            self._memory.forget_failure(lease)

    def _may_be_up(self, lease: ScriptLease, now: float, failure: str) -> None:
        self._doubt = _Doubt(lease.term, now)
        if failure:
            self._memory.note_failure(lease, failure)

    def relayed(self, stop: LastStop, now: float) -> None:
        """Note what another node has heard about the last stop. The holder's own word counts more."""
        held = self._machines.lease_state.held
        if held is None or not is_about(stop, held.lease):
            return
        if not stop.failure:
            self._memory.note_down(held.lease, now)
        elif self._memory.of(held.lease) is None and stop.term != self._withdrawn_term:
            self._memory.note_failure(held.lease, stop.failure)

    def assume_stopped(self, node: NodeId, term: Term, now: float) -> None:
        """Take the operator's word that the job of this lease is down."""
        lease = self._earlier_lease
        if lease is not None and (lease.node, lease.term) == (node, term):
            self._memory.note_down(lease, now)

    def follow_stop(self, now: float) -> None:
        """Record a proved stop of the job, so that it still counts after the next start.

        The proof includes that the holder's follower hook has succeeded.
        """
        lease_state = self._machines.lease_state
        stop = lease_state.standing_stop
        if stop is not None and stop.is_proved and lease_state.held is not None:
            self._memory.note_down(lease_state.held.lease, now)

    # -- what follows --------------------------------------------------------------------------------------------------

    def contact(self, node: NodeId) -> Contact:
        """Return what was last heard of a node."""
        return self._contacts.get(node, Contact())

    @property
    def _earlier_lease(self) -> ScriptLease | None:
        """The last lease, if it is of an earlier term."""
        held = self._machines.lease_state.held  # The last lease in the log.
        return None if held is None or held.lease.term >= self._raft.term else held.lease

    @property
    def is_down(self) -> bool:
        """Whether the job of the last lease is known to be down."""
        lease = self._earlier_lease
        if lease is None:
            return False
        if self._memory.is_down(lease) or lease.term in (self._notices.shown, self.powered_off_term):
            return True
        own = self._scheduler.node_condition
        is_clean = own.needs_clean_stop and own.is_clean
        return lease.node == self._raft.id and (is_clean or own.excused_term >= lease.term)

    @property
    def doubted(self) -> ScriptLease | None:
        """The last lease, if its job may be up."""
        return None if self.is_down else self._earlier_lease

    @property
    def up_at(self) -> float:
        """When the holder last said that its job may be up; infinite for this node, if it follows the rule."""
        lease = self.doubted
        if lease is None:
            return -inf
        follows_rule = lease.node == self._raft.id and self._scheduler.node_condition.needs_clean_stop
        if follows_rule:
            return inf
        return self._doubt.up_at if self._doubt.term == lease.term else -inf

    @property
    def failure(self) -> str:
        """Why the holder could not stop the job; empty unless that keeps the job from starting."""
        lease = self.doubted
        if lease is None:
            return ""
        if lease.node == self._raft.id:
            own = self._scheduler.node_condition
            return own.stop_failure if own.needs_clean_stop else ""
        stop = self._memory.of(lease)
        return "" if stop is None else stop.failure

    @property
    def awaited(self) -> ScriptLease | None:
        """The last lease, if it is a member's, and both have a power-off hook, so that silence ends no wait."""
        lease = self.doubted if self._scheduler.settings.has_power_off else None
        if lease is None or lease.node not in (self._raft.id, *self._raft.peers):
            return None
        return lease if self.contact(lease.node).has_hook else None
