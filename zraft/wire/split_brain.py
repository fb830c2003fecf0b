"""The warnings and repair instructions for a split brain, which nodes and commands show to the operator.

Each recovery of a cluster begins a *generation*, and the nodes of one generation are a *side*. A side *serves* while it
has a leader; in a split brain, several do. A *fork* is a split within one generation: two leaders in the same term.

A node *stays out* if it takes no part in its cluster, because another side has served. Its `Mark` records that, and
also its *rival*: the newest other generation that it has seen serving.

The steps differ for a cluster whose hosts were added by ``zraft join`` (`has_joined_hosts`).
"""

import time
from collections.abc import Iterable, Sequence

from zraft.raft.types import NodeId
from zraft.wire.generations import ORIGINAL, Mark, Side

SPLIT_BRAIN = "SPLIT BRAIN"
_noted: list[str] = []
"""The newest warning of a split brain that this process has met, if any."""


def note(message: str) -> None:
    """Remember a message for the end of the command, if it warns of a split brain."""
    if message.startswith(SPLIT_BRAIN):
        _noted[:] = [message]


def forget() -> None:
    """Drop the remembered warning, since the command reports the split brain itself."""
    _noted.clear()


def failures() -> list[str]:
    """Return a warning if this process has met a split brain."""
    return [f"warning: {each} See zraft status" for each in _noted]


def warning(sides: Sequence[Side]) -> str:
    """Return the warning that these sides serve; `sides` has the newest first."""
    return f"{SPLIT_BRAIN}: {summary(sides)}"


def summary(sides: Sequence[Side]) -> str:
    """Return which sides serve; `sides` has the newest first."""
    groups = [" ".join(_members(side, sides)) for side in sides]
    return f"{len(sides)} clusters serve: {' | '.join(groups)}."


def advice(sides: Sequence[Side]) -> str:
    """Return the last write of each side, and the steps that keep it; `sides` has the newest first."""
    if sides[0].is_fork_of(sides[-1]):
        return _advice_for_fork(sides)
    lines = [f"{side.leader} leads {_name(side, sides)}; {_last_write(side)}." for side in sides]
    for kept in sides:
        losers = [side for side in sides if side is not kept]
        steps = [f"on {side.leader}, zraft snapshot save FILE --node {side.leader}" for side in losers]
        steps.append(f"stop {' '.join(node for side in losers for node in _members(side, sides))}")
        kept_nodes = " ".join(_members(kept, sides))
        if kept is not sides[0]:  # An older side needs a recovery, which makes it the newest.
            steps += [f"stop {kept_nodes}", f"on {kept.leader}, zraft cluster recover, and start it"]
        lines.append(f"To keep {kept_nodes}: {'; '.join(steps)}.")
    how = _rejoin(has_joined_hosts=any(side.has_joined_hosts for side in sides))
    return "  ".join([*lines, f"Then join each stopped node again: {how}.  See zraft help backup"])


def _advice_for_fork(sides: Sequence[Side]) -> str:
    """Return the repair for two leaders of one term. A side that does not know the other leader comes first."""
    odd = sides[0]  # The side that may have forgotten its cluster.
    main = sides[-1]
    both = f"{odd.leader} and {main.leader} both lead term {odd.term}, so the job may run twice."
    is_joined = any(side.has_joined_hosts for side in sides)
    # Only a lone node that does not know the other leader has clearly forgotten its cluster. In any other case, the
    # operator must choose.
    if main.leader in odd.members or odd.members[1:]:
        steps = replacement("NODE", "the leader that you keep", has_joined_hosts=is_joined)
        return f"{both}  Keep one side. For each NODE of the other, whose writes are then lost: {steps}"
    steps = replacement(str(odd.leader), str(main.leader), has_joined_hosts=is_joined)
    return f"{both}  {odd.leader} has forgotten its cluster, as after a return to an old image.  To repair it: {steps}"


def replacement(node: NodeId, leader: str, *, has_joined_hosts: bool) -> str:
    """Return the steps that save the forked data of a running node, and give it the leader's instead."""
    return (
        f"on {node}, save the writes that only it has with zraft snapshot save FILE --node {node} --stale; stop {node};"
        f" {refill(node, leader, has_joined_hosts=has_joined_hosts)}"
    )


def refill(node: NodeId, leader: str, *, has_joined_hosts: bool) -> str:
    """Return the steps that give a stopped node the leader's data. Without ``join``, it could bootstrap a cluster."""
    aside = f"move data/{node} in its run directory aside"
    if not has_joined_hosts:
        aside = "move its data directory aside; set join: true for it in its file"
    return f"{aside}; start {node}; on {leader}, zraft member replace {node}"


def why_out(mark: Mark) -> str:
    """Return why a node stays out, in words that follow its name."""
    others = " ".join(mark.stays_out_for)
    if mark.rival > mark.generation:
        return f"stays out: the cluster was recovered at {_utc(mark.rival.time_us // 1_000)}, and went on with {others}"
    return f"stays out: it was recovered while {others} still served"


def advice_for_out(node: NodeId, mark: Mark, *, has_joined_hosts: bool) -> str:
    """Return the steps that make a node that stays out a member again, and those that keep its data."""
    others = " ".join(mark.stays_out_for)
    removal = "" if mark.rival > mark.generation else f"on {mark.stays_out_for[0]}, zraft member remove {node}; "
    return (
        f"To join {node} again: zraft snapshot save FILE --node {node}; stop {node}; {removal}on {node},"
        f" {_rejoin(has_joined_hosts=has_joined_hosts)}.  To keep its data instead: save a backup of {others}; stop"
        f" {others} and {node}; on {node}, zraft cluster recover.  See zraft help backup"
    )


def about_others_out(nodes: Iterable[NodeId]) -> list[str]:
    """Return a warning for each node of another generation that stays out."""
    return [f"{node} has the data of another generation, and stays out; see zraft status there" for node in nodes]


def about_lost_data() -> str:
    """Return the warning of an empty node in a cluster that is not new."""
    return (
        "no data, and so no vote, since the cluster is not new. If too few nodes have data, keep that of one with zraft"
        " cluster recover. To begin empty instead, delete all data directories, and each join: true"
    )


def about_other_founding(node: NodeId, leader: NodeId) -> str:
    """Return why a node that has data does not follow a leader, and how to keep either side."""
    return (
        f"{node} stays out: {leader} leads a cluster that does not know its data, as when nodes without data have"
        f" founded another one.  To keep the data of {node}: zraft snapshot save FILE --node {leader}; stop all nodes;"
        f" on {node}, zraft cluster recover --node {node}; join the others again without their data.  To keep that of"
        f" {leader}: zraft snapshot save FILE --node {node} --stale; stop {node}; move its data directory aside;"
        f" start {node}.  See zraft help backup"
    )


def about_foundings(node: NodeId, leader: NodeId) -> str:
    """Return the error of a start after which `node` hears the leader of another founding."""
    return f"the nodes run, but {leader} leads a cluster that lacks the data of {node}, so choose which data to keep"


def about_side(nodes: Iterable[NodeId], side: Side) -> str:
    """Return what the nodes of one founding have, so that the operator can choose."""
    last_write = f"; {_last_write(side)}" if side.last_write_index else ""
    return f"The side of {' '.join(nodes)} has entries up to {side.commit_index}{last_write}."


def about_second_cluster(leader: NodeId) -> str:
    """Return the warning of a node that has a leader, and hears that of another founding too."""
    return f"{leader} leads another cluster with this id, so the job may run twice; stop it. See zraft help backup"


def _rejoin(*, has_joined_hosts: bool) -> str:
    """Return the steps that add a stopped node to the cluster again, without its data."""
    if has_joined_hosts:
        return "move its run directory aside, and zraft join with a new token and its scripts"
    return (
        "move its data directory aside, list all members in its file with join: true, zraft node run --join, and"
        " zraft member add"
    )


def _members(side: Side, sides: Sequence[Side]) -> list[NodeId]:
    """Return the members of a side that no newer side has. An old side still lists the survivor of a recovery."""
    taken = {node for newer in sides[: sides.index(side)] for node in newer.members}
    return [node for node in side.members if node == side.leader or node not in taken]


def _name(side: Side, sides: Sequence[Side]) -> str:
    if side.generation != ORIGINAL:
        return f"the side recovered at {_utc(side.generation.time_us // 1_000)}"
    return "the recovered side" if side is sides[0] else "the old side"


def _last_write(side: Side) -> str:
    if side.last_write_index:
        when = f"{_utc(side.last_write_ms)}, " if side.last_write_ms else ""
        return f"last write: {when}entry {side.last_write_index}"
    return "last write: none since its recovery or last snapshot"


def _utc(wall_ms: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(wall_ms // 1_000))
