"""Finds out, before a job is saved, whether restarting the nodes of this host would hang or do harm. No I/O."""

from collections.abc import Mapping

from zraft.raft.types import NodeId
from zraft.supervisor.node_state import State
from zraft.wire.sides import leading
from zraft.wire.voter_count import VoterCount

States = Mapping[NodeId, str]
"""The `State` of each node of this host, as its supervisor has it."""
_TOLERANT_FROM = 3
"""The smallest number of voters for which `why_needed` objects.

A smaller cluster needs every voter, so it could otherwise never change its job.
"""


def stopped_nodes(states: States) -> list[NodeId]:
    """Return the nodes without a process. A restart starts them first."""
    return [name for name, state in states.items() if state not in (State.RUNNING, State.PAUSED)]


def why_stuck(nodes: VoterCount, states: States, where: str) -> str:
    """Return which injected fault would keep a restarted node from its leader, and how to end it; empty if none."""
    if frozen := [name for name, state in states.items() if state == State.PAUSED]:
        commands = " and ".join(f"zraft cluster resume {name}{where}" for name in frozen)
        return f"fault injection has paused {' '.join(frozen)}; first run {commands}"
    # Each node with those from which it is partitioned. Only the cuts that involve a node of this host matter.
    cuts = [(name, each.cut_off_from) for name, each in nodes.known.items() if each.cut_off_from]
    cuts = [(name, others) for name, others in cuts if states.keys() & {name, *others}]
    if not cuts:
        return ""
    name, others = max(cuts, key=lambda cut: len(cut[1]))
    return f"{name} is partitioned from {' '.join(others)} by fault injection; first run zraft cluster heal{where}"


def why_needed(nodes: VoterCount, states: States) -> str:
    """Return which voters of this host the working quorum cannot spare for a restart; empty if there are none."""
    # A negative `spare` means that the quorum is lost already.
    if len(nodes.voters.names) < _TOLERANT_FROM or nodes.spare < 0 or leading(nodes.known) is None:
        return ""
    up = {*nodes.up, *stopped_nodes(states)}
    needed = [name for name in nodes.up if name in states and not nodes.voters.has_majority(up - {name})]
    if not needed:
        return ""
    missing = " ".join(name for name in nodes.voters.names if name not in up)
    return (
        f"without {missing}, the quorum needs {' '.join(needed)}, so a restart would interrupt the store and the job;"
        f" first bring {missing} back, or add --force"
    )
