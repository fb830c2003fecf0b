"""Decides when a member may leave, so that a removal is no way around the wait for the job's stop. No I/O.

The Raft core asks before each change that removes, replaces or renews members, whatever has requested it. Requests are
repeated until they succeed, so nothing is queued here. See step 16 in `zraft.hooks.deciding.guarantee`.
"""

from collections.abc import Collection
from math import inf

from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.job.state.finishing import finishing_sentence
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.membership import Refused, Waits
from zraft.raft.policy import Rank, can_replace
from zraft.raft.types import NodeId, Term
from zraft.replica.job.consensus import AppliedLog
from zraft.replica.job.lease_holder import LeaseHolder
from zraft.wire.fitness import condition_in, obstacle_refusal
from zraft.wire.transfer_words import BY_COMMAND

REPEATED_WITHIN_MS = 2_000
"""A request that is not repeated for so long was given up, and the job may start on this node again."""


class Removals:
    """Refuses the removal of the job's last node while the job may be up there, and moves the job off this node."""

    def __init__(self, raft: Raft, machines: AppliedLog, scheduler: HookScheduler, lease: LeaseHolder) -> None:
        self._raft = raft
        self._machines = machines
        self._scheduler = scheduler
        self._lease = lease
        self._leaving: Collection[NodeId] = ()
        """The members of the last request that has named this node."""
        self.until = -inf
        """Until when that request counts."""
        self._transfer_term: Term = 0
        """The term in which this node has last tried to hand over."""

    def refuse_failed_stop(self, nodes: Collection[NodeId]) -> None:
        """Raise `Refused` if the job waits for one of these members, because its stop has failed there."""
        holder = self._lease.last_holder
        if holder.failure and (lease := holder.doubted) is not None and lease.node in nodes:
            also = ", which also starts the stopped job" if self._machines.lease_state.is_stopped else ""
            raise Refused(
                f"the service may still run on {lease.node}, where its stop has failed ({holder.failure}); repair that,"
                f" or make sure that it is down, and run this{also}: zraft job start --assume-stopped {lease.node}"
            )

    def check(self, nodes: Collection[NodeId], now: float) -> None:
        """Raise unless these members may leave now: `Waits` while the job is being stopped, or else `Refused`."""
        self.refuse_failed_stop(nodes)
        if self._machines.lease_state.paused:  # No job is ended now. The commands ask the operator (step 7).
            return
        if self._raft.id in nodes:
            self._check_own(nodes, now)
        holder = self._lease.last_holder
        if (lease := holder.doubted) is not None and lease.node in nodes:
            # A new leader may not have heard the holder yet.
            up_at = max(holder.up_at, self._lease.elected.at)
            heard_at = now if lease.node == self._raft.id else max(up_at, holder.contact(lease.node).heard_at)
            if now < min(heard_at + self._scheduler.settings.yield_after_ms, up_at + lease.handover_ms):
                raise Waits(_stopping(lease.node), lease.handover_ms)

    def _check_own(self, nodes: Collection[NodeId], now: float) -> None:
        """Let this leader give the job up, and raise while it has it."""
        settings = self._scheduler.settings
        if obstacle := condition_in(self._raft.policy.report or {}).cleanup_obstacle:
            raise Refused(obstacle_refusal(self._raft.id, obstacle))
        self._leaving = nodes
        self.until = now + REPEATED_WITHIN_MS
        if settings.has_job and self._lease.has_claim:
            finishing = self._lease.finishing
            why = _stopping(self._raft.id) if finishing is None else finishing_sentence(self._raft.id, finishing)
            raise Waits(why, settings.stop_grace_ms + settings.handover_ms)

    def is_leaving(self, now: float) -> bool:
        """Return whether this node must give the job up, and must not start it."""
        is_wanted_out = now < self.until or self._raft.id not in self._raft.memberships.current.voters
        return is_wanted_out and self._scheduler.settings.has_job and not self._machines.lease_state.paused

    @property
    def must_give_job_up(self) -> bool:
        """Whether this node, if it `is_leaving`, still has the lease, and no transfer is about to end that."""
        role = self._raft.role
        return isinstance(role, Leader) and self._lease.has_claim and role.transfer.current is None

    def hand_over(self, now: float) -> bool:
        """Begin a transfer to a fit voter that stays, once in a term; return whether that has begun."""
        role = self._raft.role
        assert isinstance(role, Leader), "only a leader gives the job up"
        standings = {peer: role.transfer.standing_of(peer) for peer in role.transfer.successors()}
        fit = [peer for peer, each in standings.items() if each.rank is Rank.FIT and peer not in self._leaving]
        able = [peer for peer in fit if can_replace(standings[peer], self._raft.policy.standing)]
        if not able or self._transfer_term == self._raft.term:
            return False
        self._transfer_term = self._raft.term
        return self._raft.transfer(able[0], now, BY_COMMAND, is_leaving=True) is not None


def _stopping(node: NodeId) -> str:
    return f"the job is still stopping on {node}"
