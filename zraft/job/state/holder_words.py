"""Puts into words what a leader with a power-off hook waits for, and how a power-off has ended.

The *holder* is the node that last had the script lease. The new leader starts the job only once the service there is
known to be down: because the holder's follower hook has succeeded, or because its host was powered off.
"""

import math

from zraft.raft.types import NodeId
from zraft.text import spoken
from zraft.wire.power_off import HolderState, PowerOffView


def wait_text(leader: NodeId, holder: PowerOffView | None) -> str:
    """Return the sentence on a power-off that runs or is due; empty if there is none."""
    if holder is None:
        return ""
    if holder.state == HolderState.POWERING_OFF:
        return f"{leader} waits for the power-off hook to turn off {holder.node}."
    if holder.state == HolderState.SILENT and holder.due_in_ms is not None:
        return f"{leader} powers off {holder.node} in {_time_left(holder.due_in_ms)}, unless that host answers."
    return ""


def failed_stop_advice(leader: NodeId, holder: PowerOffView, to_repair: str) -> tuple[str, ...]:
    """Return the ways out for a job that waits for a follower hook that has failed."""
    may_run = f"The service may still run on {holder.node}, so no node starts it."
    if holder.state == HolderState.SILENT:
        comeback = f"Repair the hook, and start {holder.node} again."
        return (may_run, wait_text(leader, holder), comeback, _removal(holder.node))
    place = f" in {to_repair}" if to_repair else ""
    return (may_run, f"Repair the hook{place}; it is retried.", _removal(holder.node))


def failed_power_off_advice(leader: NodeId, holder: PowerOffView) -> tuple[str, ...]:
    """Return the failure of the power-off hook, what follows from it, and the ways out."""
    node = holder.node
    waits = f"{leader} waits for the power-off of {node}, but the power-off hook failed: {holder.failure}."
    repair = f"Repair the hook on {leader}; it is retried. The wait also ends if {node} returns."
    if holder.starts_in_ms is None:
        return (waits, "The job does not start without it.", repair, _removal(node))
    return (waits, f"The job starts without it in {_time_left(holder.starts_in_ms)}.", repair)


def outcome(holder: PowerOffView | None) -> tuple[str, ...]:
    """Return how the last power-off has ended; empty if there was none, or its host is back."""
    if holder is None or holder.is_awaited:
        return ()
    ago = spoken(holder.ago_ms / 1_000)
    if holder.state == HolderState.POWERED_OFF:
        return (f"The power-off hook turned off {holder.node} {ago} ago.",)
    how = f"failed: {holder.failure}" if holder.failure else "did not finish"
    return (
        f"The job was started {ago} ago without a power-off of {holder.node}, since that hook {how}.",
        f"The service may still run on {holder.node}, so make sure that its host is off.",
    )


def _removal(node: NodeId) -> str:
    return f"Or turn its host off, and then remove the member. Run: zraft member remove {node}"


def _time_left(ms: int) -> str:
    return spoken(max(1, math.ceil(ms / 1_000)))
