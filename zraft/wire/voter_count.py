"""Determines which voters are up, for the status, the monitor, the web page and the metrics.

An answer to a status request is not enough to be up. The process may be a copy that the leader does not count, or its
log may not grow. So the leader says which members do not help it to commit (`Status.hindered`).

A member is *stalled* if it answers, but does not help to commit. One reason is that it belongs to another
*generation*: its data is from before or after a recovery. Such a node may also *stay out*, which means that it
refuses to take part.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from zraft.raft.types import NodeId, Role
from zraft.wire.requests import StallReason, Status
from zraft.wire.sides import leading, main_side
from zraft.wire.voters import Voters, voters_of

CUT_OFF_S = 1.0
"""A node that has been a pre-candidate for this long counts as cut off from the leader."""
ARRIVING_S = 2.0
"""The grace period for a node to reach the leader, after the node has started or its link is back."""
CUT_OFF = "is partitioned from the leader"
IN_MINORITY = "is partitioned from the majority"
ARRIVING = "has not reached the leader yet"
BLANK = "has no data"
STAYS_OUT = "stays out"
OTHER_GENERATION = "belongs to another generation"


class VoterCount(NamedTuple):
    """The voters of a cluster, classified as up, stalled or down by their statuses."""

    voters: Voters
    known: Mapping[NodeId, Status]
    """The status of each node that answers."""
    stalled: Mapping[NodeId, str]
    """The members that answer but do not help to commit, each with its stall reason as a phrase after its name."""

    @property
    def answering(self) -> list[NodeId]:
        """The voters that answer."""
        return [name for name in self.voters.names if name in self.known]

    @property
    def down(self) -> list[NodeId]:
        """The voters that do not answer."""
        return [name for name in self.voters.names if name not in self.known]

    @property
    def up(self) -> list[NodeId]:
        """The voters that answer and count for a majority."""
        return [name for name in self.answering if name not in self.stalled]

    @property
    def spare(self) -> int:
        """How many more voters may fail; less than 0 if no majority is up."""
        return self.voters.spare(self.up)

    @property
    def can_commit(self) -> bool:
        """Whether a majority is up, and no partition separates it from the node that reports to be leader."""
        leader = leading(self.known)
        return self.spare >= 0 and (leader is None or self.stalled.get(leader.node) != IN_MINORITY)


def voter_count(statuses: Mapping[NodeId, Status | None], members: Iterable[NodeId] = ()) -> VoterCount:
    """Return which voters are up.

    A status is None for a node that does not answer. `members` is used only if no node reports its voters.
    """
    known = {name: status for name, status in statuses.items() if status is not None}
    voters = voters_of(statuses, members)
    present = {name: known[name] for name in (*voters.names, *voters.learners) if name in known}
    outside = _outside(present, main_side(known.values()))
    present = {name: status for name, status in present.items() if name not in outside}
    leader = leading(known)
    minority = _minority(present, voters)
    # A leader in the minority is about to be replaced, so it says nothing about the other members.
    if leader is None or leader.node in minority:
        return VoterCount(voters, known, outside | minority | _blank(present, voters))
    if any(each.term > leader.term and each.leader for each in present.values()):
        return VoterCount(voters, known, outside | minority)  # The leader is deposed, and does not know it yet.
    stalled = {name: why for name, status in present.items() if (why := _stall_reason(status, leader))}
    helping = [present[name] for name in voters.names if name in present and name not in stalled]
    return VoterCount(voters, known, outside | stalled | _partitioned(helping))


def groups_of(lost: Mapping[NodeId, frozenset[NodeId]]) -> list[list[NodeId]]:
    """Return the sides of a network partition; `lost` maps each node to the nodes that it cannot reach."""
    left = sorted({*lost, *(node for nodes in lost.values() for node in nodes)})
    groups = []
    while left:
        group = [left.pop(0)]
        for node in group:  # Grows while it is read.
            near = [each for each in left if each not in lost.get(node, ()) and node not in lost.get(each, ())]
            group += near
            left = [each for each in left if each not in near]
        groups.append(sorted(group))
    return groups


def _minority(present: Mapping[NodeId, Status], voters: Voters) -> dict[NodeId, str]:
    """Return the members that fault injection has cut off from a side with a majority, with the reason."""
    groups = groups_of({name: frozenset(present.keys() & each.cut_off_from) for name, each in present.items()})
    majority = next(filter(voters.has_majority, groups), present)
    return {name: IN_MINORITY for name in present if name not in majority}


def _outside(present: Mapping[NodeId, Status], side: list[Status]) -> dict[NodeId, str]:
    """Return the members that refuse to take part, or have data of another generation than `side`, with the reason."""
    return {
        name: STAYS_OUT if each.stays_out else OTHER_GENERATION
        for name, each in present.items()
        if each.stays_out or (each.last_index and each.generation != side[0].generation)
    }


def _blank(present: Mapping[NodeId, Status], voters: Voters) -> dict[NodeId, str]:
    """Return the voters with an empty log if other nodes have entries: they do not vote for such nodes."""
    blank = [
        name for name, each in present.items() if name in voters.names and each.last_index == each.commit_index == 0
    ]
    return dict.fromkeys(blank, BLANK) if any(each.last_index for each in present.values()) else {}


def _stall_reason(status: Status, leader: Status) -> str:
    """Return why a member does not help the leader to commit; empty if it does."""
    if status.node in leader.lost_data:
        return StallReason.LOST_DATA
    if _are_cut(status, leader):
        return CUT_OFF
    reported = leader.hindered.get(status.node, "")
    # The node has not heard the leader for a while. If either lacked CPU, and they are connected, the network is not to
    # blame.
    if status.role == Role.PRE_CANDIDATE and status.role_s >= CUT_OFF_S and reported in ("", StallReason.UNHEARD):
        is_starved = (status.starved_ms or leader.starved_ms) and leader.node not in status.unconnected
        return StallReason.UNHEARD if is_starved else CUT_OFF
    if reported == StallReason.UNHEARD and status.role_s < ARRIVING_S:
        return ARRIVING
    return reported


def _partitioned(voters: list[Status]) -> dict[NodeId, str]:
    """Return the voters to discount so that the rest all reach each other, as they must to elect the next leader."""
    together: list[Status] = []
    apart = {}
    for status in voters:
        if lost := [other.node for other in together if _are_cut(status, other)]:
            apart[status.node] = f"is partitioned from {' '.join(lost)}"
        else:
            together.append(status)
    return apart


def _are_cut(one: Status, other: Status) -> bool:
    """Return whether fault injection has cut the link between two nodes."""
    return one.node in other.cut_off_from or other.node in one.cut_off_from
