"""Warns if the removal of a member could let two instances of the job run. No I/O.

The job runs on the *holder* of the script lease. Normally the lease has a deadline at which the holder ends the job.
While hooks are paused it has none, and is called *unbounded*. After the holder's removal, the cluster assumes that its
job has ended, and starts the job elsewhere. So the operator must confirm that the host is off. The whole argument is in
steps 7 and 16 of `zraft.hooks.deciding.guarantee`.

In a status, `script` is the node's last run of the leader hook.
"""

from collections.abc import Collection

from zraft.client.observe.ready_wait import Statuses, is_involved
from zraft.job.state.runs import newest_summary
from zraft.raft.types import NodeId
from zraft.wire.power_off import HolderState
from zraft.wire.requests import Status
from zraft.wire.script_lease import LeaseView, RunState
from zraft.wire.sides import leading, main_side


def unbounded_lease(statuses: Statuses, removed: Collection[NodeId]) -> LeaseView | None:
    """Return the script lease if one of the `removed` members holds it, and may run the job without a deadline."""
    known = main_side(statuses.values())  # After a split brain, only the statuses of the main side count.
    # Trust the node that has applied most of the log; among equals, the leader.
    newest = max(known, key=lambda each: (each.last_applied, each.leader == each.node), default=None)
    if newest is None or (lease := newest.script_lease) is None or lease.node not in removed:
        return None
    holder = statuses.get(lease.node or "")
    # A holder without a leader hook runs no job, unless the record of the newest run still names it.
    if holder is not None and holder.has_job is False and newest_summary(known).node != lease.node:
        return None
    return lease if lease.unbounded else None


def overlap_warning(lease: LeaseView | None, *, answers: bool, is_later: bool = False) -> str:
    """Return what the operator must confirm before the holder of a lease without a deadline is removed, or "".

    A lease holder that `answers` the leader during a pause learns of its removal before the job starts elsewhere, so it
    needs no warning. With `is_later`, the removal happens only when its replacement has caught up, and by then it may
    no longer answer.

    `lease.held` says that the holder still leads the term of its lease.
    """
    if lease is None or (answers and not is_later and (lease.paused or lease.held)):
        return ""
    what = "has the job" if answers else "is unreachable, and the job may still run there"
    return (
        f"{lease.node} {what}."
        " That run has no deadline, because hooks were paused. Unless its host is off,"
        f" or {lease.node} learns of its removal, two instances of the job will run at once"
    )


def _leader_lease(statuses: Statuses) -> LeaseView | None:
    leader = leading({name: each for name, each in statuses.items() if each is not None})
    return None if leader is None else leader.script_lease


def awaited_holder_warning(statuses: Statuses, removed: Collection[NodeId]) -> str:
    """Return what the operator must confirm if the job waits for one of these members, which is silent; else "".

    The leader itself keeps a member that is stopping the job, or has failed to.
    """
    lease = _leader_lease(statuses)
    # The earlier holder on which the job must be down before it starts again, if there is one.
    holder = None if lease is None else lease.power_off
    if holder is None or not holder.is_awaited or holder.node not in removed or holder.state == HolderState.STOPPING:
        return ""
    if holder.failure and holder.state != HolderState.POWER_OFF_FAILED:
        return ""
    return (
        f"the service may still run on {holder.node}. After the removal, the job starts without proof of its stop."
        " Unless the service is down there, two instances of the job may run at once"
    )


def remaining_wait(statuses: Statuses, removed: Collection[NodeId]) -> str:
    """Return how to end the job's wait for one of these former members; empty if it waits for none."""
    lease = _leader_lease(statuses)
    if lease is None or lease.node not in removed or lease.held:
        return ""
    is_awaited = lease.power_off is not None and lease.power_off.is_awaited
    if not (is_awaited or lease.unbounded or lease.free_in_ms):
        return ""
    return (
        f"the job still waits for {lease.node}. If it is down there, run: zraft job start --assume-stopped {lease.node}"
    )


def has_ended_script(status: Status | None) -> bool:
    """Return whether a removed node shows that nothing is left of its job."""
    if status is None or is_involved(status):
        return False
    return not (status.script and status.script.state == RunState.RUNS)
