"""The voters of a cluster according to the statuses of its nodes, and what a majority of them is."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from zraft.raft.types import NodeId, Role
from zraft.wire.requests import StallReason, Status
from zraft.wire.sides import main_side


class Voters(NamedTuple):
    """A cluster's voters and learners, with the quorum arithmetic, including joint consensus."""

    incoming: tuple[NodeId, ...]
    outgoing: tuple[NodeId, ...] = ()
    """The voters before a change that is not complete. A majority of them is also needed."""
    learners: tuple[NodeId, ...] = ()

    @classmethod
    def told_by(cls, status: Status) -> Voters:
        """Return the membership in effect at one node; without voters if its version does not report them."""
        voters = {*status.voters, *status.outgoing}
        learners = tuple(name for name in status.members if name not in voters)
        return cls(tuple(status.voters), tuple(status.outgoing), learners)

    @property
    def names(self) -> list[NodeId]:
        """All voters."""
        return list(dict.fromkeys((*self.incoming, *self.outgoing)))

    @property
    def majority(self) -> int:
        """How many votes are needed at least."""
        return _majority(max(len(self.incoming), len(self.outgoing)))

    def spare(self, up: Collection[NodeId]) -> int:
        """Return how many of these nodes may fail, whichever they are; less than 0 if they are no majority."""
        voter_sets = [self.incoming, self.outgoing] if self.outgoing else [self.incoming]
        return min(sum(name in up for name in voters) - _majority(len(voters)) for voters in voter_sets)

    def has_majority(self, nodes: Collection[NodeId]) -> bool:
        """Return whether these nodes can elect and commit."""
        return self.spare(nodes) >= 0


def voters_of(statuses: Mapping[NodeId, Status | None], members: Iterable[NodeId] = ()) -> Voters:
    """Return the voters according to the most advanced node, or to one that follows the same leader.

    A status is None for a node that does not answer. A node that waits to be added reports no voters. If no other
    answers, each member is a voter unless it reports to be a learner, and `members` replaces the reported members.
    """
    known = {name: status for name, status in statuses.items() if status is not None}
    # After a recovery, only the nodes of the cluster's main generation count.
    informed = [each for each in main_side(known.values()) if each.members or each.voters]
    ranked = sorted(informed, key=_advance, reverse=True)
    for each in ranked:
        if each.voters and _view(each) == _view(ranked[0]):
            return Voters.told_by(each)
    # No such node reports its voters, so they are derived from the members.
    names = list(members) or list(ranked[0].members if ranked else statuses)
    learners = tuple(name for name in names if name in known and known[name].role == Role.LEARNER)
    return Voters(tuple(name for name in names if name not in learners), (), learners)


def why_no_writes(status: Status) -> str:
    """Return why a node that leads can commit nothing; empty if it can, and for other nodes."""
    voters = Voters.told_by(status)
    stalled = [name for name in voters.names if name in status.hindered]
    if not stalled or voters.has_majority({*voters.names} - {*stalled}):
        return ""
    reasons = [f"{name} {status.hindered[name]}" for name in stalled]
    return f"nothing can be written: {', '.join(reasons)}"


def unregistered_voters(statuses: Mapping[NodeId, Status], leader: Status) -> list[NodeId]:
    """Return the voters in `statuses` that the leader has not registered yet. They would refuse their votes.

    To register a node is to record its data directory in the log. The leader reports an unregistered node as unheard.
    A node that has log entries is registered, since the leader sends entries to no other.
    """
    blank = [name for name in leader.voters if name in statuses and not statuses[name].last_index]
    return [name for name in blank if leader.hindered.get(name) == StallReason.UNHEARD]


def _majority(count: int) -> int:
    return count // 2 + 1


def _advance(status: Status) -> tuple[bool, int, bool, int]:
    """Return a sort key that ranks the newest membership highest. A node without a log knows only the initial one."""
    return status.last_index > 0, status.term, status.role == Role.LEADER, status.last_index


def _view(status: Status) -> tuple[int, NodeId | None, set[NodeId]]:
    """Return what two nodes have in common if they follow the same leader with the same members."""
    return status.term, status.leader, {*status.members}
