"""Puts into words why a leader waits for the job's last node, the ways out, and how a power-off has ended.

The *holder* is the node that last had the script lease. The new leader starts the job only once the service there is
known to be down: because the holder's follower hook has succeeded, or because its host was powered off. Without a
power-off hook, time ends the wait for a silent holder that has reported no failure.
"""

import math

from zraft.raft.types import NodeId
from zraft.text import spoken
from zraft.wire.power_off import HOOK_GONE, UNKILLABLE, HolderState, PowerOffView

LONG_WAIT_MS = 10_000
"""The way out of the wait for a silent host is shown only while more time than this is left."""


def wait_text(leader: NodeId, holder: PowerOffView | None) -> str:
    """Return the sentence on a power-off that runs or is due, or on the time left for a silent holder; else empty."""
    if holder is None:
        return ""
    if holder.state == HolderState.POWERING_OFF:
        return f"{leader} waits for the power-off hook to turn off {holder.node}."
    if holder.state == HolderState.SILENT and holder.due_in_ms is not None:
        return f"{leader} powers off {holder.node} in {_time_left(holder.due_in_ms)}, unless that host answers."
    if holder.state == HolderState.SILENT and holder.starts_in_ms is not None:
        left = _time_left(holder.starts_in_ms)
        return f"{leader} starts the job in {left}, when {holder.node} has had the time to stop it."
    return ""


def shortcut(node: NodeId, left_ms: float | None) -> str:
    """Return how to end the wait for a silent node, of which `left_ms` remain; empty unless that is long."""
    if left_ms is None or left_ms <= LONG_WAIT_MS:
        return ""
    return f"If you are sure that the job is down on {node}, you need not wait. {_command(node)}"


def failure_text(holder: PowerOffView) -> str:
    """Return the clause on a holder that could not stop the job."""
    if holder.failure == UNKILLABLE:
        return f"the job cannot start, since it has not ended on {holder.node}: {UNKILLABLE}"
    if holder.failure == HOOK_GONE:
        return f"the job cannot start, since {holder.node} has restarted without the hook that stops its earlier job"
    return f"the job cannot start, since the follower hook failed on {holder.node}: {holder.failure}"


def failed_stop_advice(leader: NodeId, holder: PowerOffView, to_repair: str) -> tuple[str, ...]:
    """Return the ways out for a job that waits for a holder whose stop has failed."""
    may_run = f"The service may still run on {holder.node}, so no node starts it."
    if holder.failure == UNKILLABLE:
        return (may_run, wait_text(leader, holder), "End that process yourself.", _way_out(holder.node))
    if holder.failure == HOOK_GONE:
        return (may_run, f"Give {holder.node} its old job again, so that its hook can run.", _way_out(holder.node))
    if holder.state == HolderState.SILENT:
        comeback = f"Repair the hook, and start {holder.node} again."
        return (may_run, wait_text(leader, holder), comeback, _way_out(holder.node))
    place = f" in {to_repair}" if to_repair else ""
    return (may_run, f"Repair the hook{place}; it is retried.", _way_out(holder.node))


def failed_power_off_advice(leader: NodeId, holder: PowerOffView) -> tuple[str, ...]:
    """Return the failure of the power-off hook, what follows from it, and the ways out."""
    node = holder.node
    waits = f"{leader} waits for the power-off of {node}, but the power-off hook failed: {holder.failure}."
    repair = f"Repair the hook on {leader}; it is retried. The wait also ends if {node} returns."
    if holder.starts_in_ms is None:
        return (waits, "The job does not start without it.", repair, _way_out(node))
    return (waits, f"The job starts without it in {_time_left(holder.starts_in_ms)}.", repair, _way_out(node))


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


def _way_out(node: NodeId) -> str:
    return f"Or make sure yourself that the service is down there. {_command(node)}"


def _command(node: NodeId) -> str:
    return f"Run: zraft job start --assume-stopped {node}"


def _time_left(ms: int) -> str:
    return spoken(max(1, math.ceil(ms / 1_000)))
