"""Decides whether a leader accepts ``zraft member drain`` and ``undrain``."""

from zraft.machines import featurelevel
from zraft.machines.state import Machines, Result
from zraft.raft.core import Raft
from zraft.raft.fitness import Rank, can_replace, rank_of, why_not_fit
from zraft.raft.leader import Leader
from zraft.raft.types import EntryKind, NodeId
from zraft.replica.featurelevel import LevelRaiser
from zraft.wire.requests import DrainRequest, Outcome


def drain_refusal(
    request: DrainRequest, raft: Raft, machines: Machines, levels: LevelRaiser, now: float
) -> Result | None:
    """Return why a drain, or its end, must not enter the log now; None if it may."""
    leader, node, lease_state = raft.role, request.node, machines.lease_state
    if not isinstance(leader, Leader) or not raft.is_established:
        return Result(Outcome.REFUSED, message="this node does not lead")
    if machines.feature_level < featurelevel.DRAINS:
        return levels.too_early(featurelevel.DRAINS, "0.13", now)
    if raft.log.has_unapplied(EntryKind.SCRIPT_LEASE):
        return Result(Outcome.REFUSED, message="busy: another change of the script lease is not committed yet")
    members, why = raft.memberships.current.members, ""
    if node not in members:
        why = f"{node} is not a member; the members are {', '.join(members)}"
    elif request.is_drained and node not in raft.drained:
        if lease_state.paused and lease_state.held is not None and lease_state.held.lease.node == node:
            why = f"scripts are paused, so the leader script cannot leave {node}; first run: zraft hooks resume"
        elif (why := _why_last(node, raft, leader)) and leader.transfer.awaits_first_answers:
            return Result(Outcome.REFUSED, message=why)
    return Result(Outcome.INVALID, message=why) if why else None


def _why_last(node: NodeId, raft: Raft, leader: Leader) -> str:
    """Return why no other voter could run the leader script in place of `node`; empty if one could."""
    connected, drained = leader.transfer.connected(), leader.transfer.condition_of(node)
    others = {each: connected.get(each) for each in raft.memberships.current.voters if each != node}
    if rank_of(drained) is Rank.NEVER or any(each and can_replace(each, drained) for each in others.values()):
        return ""
    reasons = "; ".join(
        f"{name}: {'it does not answer' if each is None else why_not_fit(each) or 'it has no leader script'}"
        for name, each in others.items()
    )
    return (
        f"cannot drain {node}: it is the last node that could run the leader script"
        f"{f' ({reasons})' if reasons else ''}; first repair, undrain or add another node"
    )
