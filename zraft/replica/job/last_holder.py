"""Tracks whether the service of the last script lease is down, for a node with a power-off hook. No I/O.

See step 10 in `zraft.hooks.deciding.guarantee`. Here, the *holder* is the lease holder of the last lease in the log. A
leader acquires its own lease only once it no longer has to wait for that holder. So if the leader fails meanwhile, the
next one finds the same holder.
"""

from math import inf
from typing import NamedTuple

from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.raft.types import NodeId, Report, Term
from zraft.replica.job.consensus import AppliedLog, Consensus
from zraft.replica.job.lease_notices import LeaseNotices
from zraft.wire.fitness import condition_in
from zraft.wire.job_stop import Cleanup
from zraft.wire.script_lease import ScriptLease


class Contact(NamedTuple):
    """What this node has last heard of another one."""

    heard_at: float = -inf
    """When that node, or its guard, last gave any sign of life."""
    term: Term = 0
    """The newest term that it is known to have reached."""
    has_hook: bool = True
    """Whether it has a power-off hook. A node that has never reported counts as having one."""
    cleanup_failure: str = ""
    """How its follower hook has failed; empty if it has not."""


class LastHolder:
    """Collects the evidence that the holder's service is down. Without a power-off hook, none is needed."""

    def __init__(self, raft: Consensus, machines: AppliedLog, scheduler: HookScheduler, notices: LeaseNotices) -> None:
        self._raft = raft
        self._machines = machines
        self._scheduler = scheduler
        self._notices = notices
        self._has_hook = scheduler.settings.has_power_off
        self._contacts: dict[NodeId, Contact] = {}
        self._clean_term: Term = 0
        """The term of the newest lease whose service has stopped, by its holder's report or by a proved job stop."""
        self.powered_off_term: Term = 0
        """The term of the lease whose holder the hook has powered off, as long as that holder stays silent."""

    def contact(self, node: NodeId) -> Contact:
        """Return what was last heard of a node."""
        return self._contacts.get(node, Contact())

    def heard(self, node: NodeId, term: Term, now: float) -> None:
        """Note a sign of life of a node that has reached `term`."""
        before = self.contact(node)
        self._contacts[node] = before._replace(heard_at=now, term=max(before.term, term))
        lease = self._earlier_lease
        if lease is not None and lease.node == node:
            self.powered_off_term = 0  # The power-off has not worked, or the host is back and reports for itself.

    def reported(self, node: NodeId, term: Term, report: Report) -> None:
        """Note the condition that a node has reported in `term`."""
        has_hook = bool(report.get("has_power_off"))
        failure = str(report.get("follower_failure", ""))
        self._contacts[node] = self.contact(node)._replace(has_hook=has_hook, cleanup_failure=failure)
        lease = self.awaited
        if lease is None or lease.node != node or term <= lease.term:
            return
        condition = condition_in(report)
        if condition.cleanup == Cleanup.DONE and not condition.is_cleaning:
            self._clean_term = lease.term

    def follow_stop(self) -> None:
        """Record a proved stop of the job, so that it still counts after the next start.

        The proof includes that the holder's follower hook has succeeded.
        """
        lease_state = self._machines.lease_state
        stop = lease_state.standing_stop
        if stop is not None and stop.is_proved and lease_state.held is not None:
            self._clean_term = lease_state.held.lease.term

    @property
    def _earlier_lease(self) -> ScriptLease | None:
        """The last lease, if it is of an earlier term and this node has a power-off hook."""
        held = self._machines.lease_state.held  # The last lease in the log.
        if not self._has_hook or held is None or held.lease.term >= self._raft.term:
            return None
        return held.lease

    @property
    def is_down(self) -> bool:
        """Whether the service of the last lease is known to be down."""
        lease = self._earlier_lease
        if lease is None:
            return False
        # The evidence is a notice from the holder's guard, a report of its cleanup, or a power-off.
        if lease.term in (self._notices.shown, self._clean_term, self.powered_off_term):
            return True
        return lease.node == self._raft.id and self._scheduler.node_condition.is_clean

    @property
    def awaited(self) -> ScriptLease | None:
        """The last lease, if a leader needs evidence that its service is down; otherwise None.

        For a holder without a power-off hook, and for one that an operator has removed, the lease only has to expire.
        """
        lease = self._earlier_lease
        if lease is None or self.is_down or not self.contact(lease.node).has_hook:
            return None
        is_member = lease.node == self._raft.id or lease.node in self._raft.peers
        return lease if is_member else None
