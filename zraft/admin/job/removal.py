"""Warns if the removal of a member could let two instances of the job run. No I/O.

The job runs on the *holder* of the script lease. Normally the lease has a
deadline at which the holder ends the job. While hooks are paused it has none, and is called *unbounded*. After the
holder's removal, the cluster assumes that its job has ended, and starts the job elsewhere. So the operator must confirm
that the host is off. The whole argument is in steps 7 and 10 of `zraft.hooks.deciding.guarantee`.

In a status, `script` is the node's last run of the leader hook.
"""

from collections.abc import Collection

from zraft.admin.job.short_grace import needs_stop_grace
from zraft.client.observe.ready_wait import Statuses, is_involved
from zraft.job.state.job_state import job_state
from zraft.job.state.runs import newest_summary
from zraft.raft.types import NodeId
from zraft.wire.fitness import Condition, why_not_fit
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


def awaited_holder_warning(statuses: Statuses, removed: Collection[NodeId]) -> str:
    """Return what the operator must confirm if the job waits for one of these members; empty if it does not."""
    leader = leading({name: each for name, each in statuses.items() if each is not None})
    # The earlier holder on which the job must be down before it starts again, if there is one.
    holder = leader.script_lease.power_off if leader is not None and leader.script_lease is not None else None
    if holder is None or not holder.is_awaited or holder.node not in removed:
        return ""
    return (
        f"the service may still run on {holder.node}. After the removal, the job starts without proof of its stop."
        " Unless the service is down there, two instances of the job may run at once"
    )


def successor(statuses: Statuses, voters: Collection[NodeId], removed: Collection[NodeId]) -> NodeId | None:
    """Return the voter that should lead before these members are removed; None if none needs to.

    If the leader is among them, and its job needs a follower hook, a failure of that hook must still block the job.
    Any other running job moves for the sake of its stop grace, but only to a fit voter.
    """
    known = {name: each for name, each in statuses.items() if each is not None}
    leader = leading(known)
    own = leader.condition if leader is not None and leader.node in removed else None
    if own is None or not own.is_holder or job_state(statuses).is_paused:
        return None
    others = {name: each.condition for name, each in known.items() if name in voters and name not in removed}
    fit = [name for name, condition in others.items() if not why_not_fit(condition or Condition())]
    if own.needs_clean_stop:
        return next(iter(fit or others), None)
    return fit[0] if fit and needs_stop_grace(leader) else None


def has_ended_script(status: Status | None) -> bool:
    """Return whether a removed node shows that nothing is left of its job."""
    if status is None or is_involved(status):
        return False
    return not (status.script and status.script.state == RunState.RUNS)
