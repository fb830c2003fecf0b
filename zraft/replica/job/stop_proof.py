"""Decides when a stop of the job is *proved*, and records that in the log.

A stop is proved once the job is known to run on no node; see step 8 in `zraft.hooks.deciding.guarantee`.
`LeaseHolder.stopped_from` shows that the last script lease has ended. This module adds that the follower hook has
stopped the service. For that, it reads what the nodes report in their answers to heartbeats.

In the code, `held` is the last script lease in the log, and the *holder* is its node. A *cleanup* is the run of the
follower hook that stops the service. A stop is *standing* until ``zraft job start``.
"""

from math import ceil, inf
from typing import NamedTuple

import msgspec

from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.types import EntryKind, NodeId
from zraft.replica.environment import Clock
from zraft.replica.job.consensus import AppliedLog
from zraft.replica.job.lease_holder import LeaseHolder
from zraft.wire.fitness import Condition, condition_in
from zraft.wire.job_stop import Awaits, Cleanup, StandingStop, StopProved, StopView
from zraft.wire.script_lease import entry_data


class _Lack(NamedTuple):
    """What the proof still waits for, from which node, and for how long at most."""

    awaits: Awaits
    node: NodeId | None = None
    left_ms: int = 0


class StopProof(msgspec.Struct):
    """Follows the proof of the current ``zraft job stop``, if the job is stopped."""

    raft: Raft
    machines: AppliedLog
    lease: LeaseHolder
    clock: Clock

    @property
    def is_sought(self) -> bool:
        """Whether this node leads, and a stop is not proved. Each answer to a heartbeat may complete the proof."""
        stop = self.machines.lease_state.standing_stop
        return stop is not None and not stop.is_proved and isinstance(self.raft.role, Leader)

    def record(self, now: float) -> bool:
        """Propose `StopProved` if the proof is complete; return whether the core was called."""
        stop = self.machines.lease_state.standing_stop
        if stop is None or stop.is_proved or self._lack(stop, now).awaits is not Awaits.COMMIT:
            return False
        if self.raft.log.has_unapplied(EntryKind.SCRIPT_LEASE):  # That may be this proof already, or a start.
            return False
        self.raft.propose(EntryKind.SCRIPT_LEASE, entry_data(StopProved(stop.number)), now)
        return True

    def view(self) -> StopView | None:
        """Return the stop, and what its proof lacks; None if the job is not stopped."""
        stop = self.machines.lease_state.standing_stop
        if stop is None:
            return None
        ago_ms = max(0, self.clock.wall_ms() - stop.order.at_ms)
        view = StopView(stop.number, stop.order.at_ms, ago_ms, stop.order.reason)
        if stop.is_proved:
            return view
        lack = self._lack(stop, self.clock.now_ms())
        return msgspec.structs.replace(view, awaits=lack.awaits, node=lack.node, left_ms=lack.left_ms)

    def knows_of_cleanup(self, leader: Leader) -> bool:
        """Return whether a node that answers has a follower hook of the user, or the job's last node had one."""
        return any(each.cleanup or (each.runs and each.runs.has_cleanup) for each in self._reports(leader).values())

    def _lack(self, stop: StandingStop, now: float) -> _Lack:
        """Return what the proof waits for. `Awaits.COMMIT` means that only its log entry is missing."""
        leader = self.raft.role
        held = self.machines.lease_state.held
        if (finishing := self.lease.finishing) is not None:
            return _Lack(Awaits.LEASE, self.raft.id, max(0, finishing.limit_ms - finishing.elapsed_ms))
        if not isinstance(leader, Leader) or not self.raft.is_established or self.lease.must_end_term:
            return _Lack(Awaits.LEADER)
        if held is None:
            return _Lack(Awaits.COMMIT)
        left_ms = self.lease.stopped_from() - now
        if left_ms > 0:
            return self._lack_of_holder(leader, held.lease.node, left_ms)
        return self._lack_of_cleanup(stop, leader, held.lease.node) or _Lack(Awaits.COMMIT)

    def _lack_of_holder(self, leader: Leader, holder: NodeId, left_ms: float) -> _Lack:
        """Return what the proof waits for while the job of the last lease may be up, for `left_ms` at most."""
        if self.lease.last_holder.up_at == -inf and not self.lease.last_holder.failure:  # The holder has not said so.
            return _Lack(Awaits.NOTICE, holder) if left_ms == inf else _Lack(Awaits.LEASE, holder, ceil(left_ms))
        if holder in self._reports(leader):
            return _Lack(Awaits.REPAIR if self.lease.last_holder.failure else Awaits.CLEANUP, holder)
        return _Lack(Awaits.REPORT, holder)

    def _lack_of_cleanup(self, stop: StandingStop, leader: Leader, holder: NodeId) -> _Lack | None:
        """Return which cleanup the proof waits for, given the last lease holder; None if it waits for none."""
        reports = self._reports(leader)
        if holder not in reports:
            # The holder is silent. That is no obstacle only if the job is known, and known to have no cleanup.
            if leader.transfer.awaits_first_answers:
                return _Lack(Awaits.LEADER)
            knows_the_job = any(each.has_job or each.runs for each in reports.values())
            if stop.order.has_cleanup or self.knows_of_cleanup(leader) or not knows_the_job:
                return _Lack(Awaits.REPORT, holder)
        elif reports[holder].is_holder or reports[holder].is_cleaning:
            return _Lack(Awaits.CLEANUP, holder)
        elif reports[holder].cleanup == Cleanup.FAILED:
            return _Lack(Awaits.REPAIR, holder)
        return _pending_cleanup(reports)

    def _reports(self, leader: Leader) -> dict[NodeId, Condition]:
        """Return the condition of this node, and of each that answers it. All were reported in the current term."""
        reports = {peer: each.report for peer, each in leader.progress.items() if leader.reconfiguration.answers(peer)}
        reports[self.raft.id] = self.raft.policy.report
        return {node: condition_in(report) for node, report in reports.items() if report is not None}


def _pending_cleanup(reports: dict[NodeId, Condition]) -> _Lack | None:
    """Find a node that reports a pending or stuck cleanup. That may also be an earlier lease holder."""
    for node, report in reports.items():
        if report.cleanup == Cleanup.OWED:
            return _Lack(Awaits.CLEANUP, node)
        if report.is_cleanup_stuck:
            return _Lack(Awaits.REPAIR, node)
    return None
