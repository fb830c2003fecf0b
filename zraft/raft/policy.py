"""What the caller decides for the core: which nodes should lead, and which may take part.

The caller hands the core one immutable `Policy` by `Raft.set_policy`. Its main part is the node's `Standing`: a rank,
and no reasons. Each follower tells its leader a *report*, which the core carries without reading it. The caller's
`judge` turns a report into the standing of that follower.

The rank never decides a vote, so the safety of Raft does not depend on it. A node of any rank can win an election, and
must if it alone has the whole log. That leader then transfers leadership to a node of a higher rank.
"""

from collections.abc import Callable, Collection
from enum import IntEnum

import msgspec

from zraft.raft.transfer_reason import Why
from zraft.raft.types import NodeId, Report, Schemas


class Rank(IntEnum):
    """How well a node is suited to lead. Above ``BARRED``, a node leads if no node has a higher rank.

    `zraft.wire.fitness` decides which rank a node has.
    """

    NEVER = 0
    BARRED = 1
    UNFIT = 2
    UNCLEAN = 3
    FIT = 4


class Standing(msgspec.Struct, frozen=True, gc=False):
    """All that the core knows of a node when it chooses a successor."""

    rank: Rank = Rank.FIT
    priority: int = 1
    declines: bool = False
    """Whether the node accepts no transfer, and as leader leaves for any better node."""
    equipment: int = 0
    """How much work the node can do as leader, beyond Raft. A node with more goes before one with less."""
    is_working: bool = False
    """Whether the node does that work now."""
    is_undecided: bool = False
    """Whether the rank may rise in a moment."""
    is_pending: bool = False
    """Whether a failback to the node must wait."""
    stays: bool = False
    """Whether the node could not end its work, so that as a fit leader it begins no transfer by itself."""
    is_on_probation: bool = False
    """Whether the node has lost leadership by its own fault, and not recovered. Other nodes are tried first."""
    wants_writes: bool = False
    """Whether the node needs entries to store, to show that its disk has recovered."""
    failed_term: int = 0
    """The term in which the node has last lost its rank as leader. Other nodes are tried first."""
    floor: Rank = Rank.FIT
    """A transfer from the node may go to this rank, even if its own is higher."""
    rank_on_request: Rank | None = None
    """The rank that a node which `declines` would have if a transfer named it; None if it would still decline."""

    @property
    def on_request(self) -> Standing:
        """The standing of the node for a transfer that names it."""
        rank = self.rank_on_request
        return self if rank is None else msgspec.structs.replace(self, rank=rank, declines=False)


class Policy(msgspec.Struct, frozen=True):
    """The decisions of the caller that may change while a node runs."""

    standing: Standing = Standing()
    report: Report | None = None
    """What this node tells its leader, for the leader's `judge`. A leader's heartbeats carry its own report."""
    judge: Callable[[Report], Standing] = lambda report: Standing()
    why: Why | None = None
    """The reason for a transfer to a node that `goes_before` this one; if None, priority is named."""
    excluded: tuple[NodeId, ...] = ()
    """The members whose rank is ``NEVER``, whatever they report."""
    check_leaving: Callable[[Collection[NodeId]], None] = lambda nodes: None
    """Called before members are removed or lose their vote. It raises `membership.Refused` to keep them."""
    is_busy: bool = False
    """Leadership must not be transferred to this node now. It may still win elections."""
    must_finish: bool = False
    """As leader, this node has work that must end before a transfer begins; see `LeadershipTransfer.planned`."""
    is_interim: bool = False
    """As leader, this node may soon leave for a better one; see `Raft.confirmed_leader`."""
    is_unproven: bool = False
    """As leader, this node has not shown that it can do its work. Heartbeats tell the followers."""
    abstains: bool = False
    """This node neither votes nor stands for election. A leader must not abstain."""
    is_founded: bool = False
    """The cluster has had entries, so no node with an empty log may lead, and this node helps none to."""
    is_ordered_here: bool = False
    """The operator has declared this process the member, although the log has another address."""
    machines: Schemas = {}
    """The users' machines of this node, which it tells its leader."""
    is_old_release: Callable[[str], bool] = lambda version: False
    """Judges a member's version. Nodes that are too old get no entries."""
    required_level: int = 0
    """Nor do nodes that know only older feature levels."""
    required_machines: Schemas = {}
    """Nor do nodes that lack something of these machines, as `lacks_any` judges."""
    lacks_any: Callable[[Schemas, Schemas], bool] = lambda offered, required: False

    def applied_to(self, node: NodeId, reported: Standing) -> Standing:
        """Return the standing of a member, given the one that it has reported."""
        return (
            msgspec.structs.replace(reported, rank=Rank.NEVER, rank_on_request=None)
            if node in self.excluded
            else reported
        )


def can_take_over(node: Standing) -> bool:
    """Return whether a node may get leadership by a transfer, at least as the last resort."""
    return not node.declines and node.rank > Rank.BARRED


def can_stand_in(node: Standing) -> bool:
    """Return whether a node may follow a leader that goes anyway. The log must not wait until the node can work."""
    return not node.on_request.declines and node.rank > Rank.NEVER


def can_replace(node: Standing, other: Standing) -> bool:
    """Return whether `node` could do the work of `other`."""
    return can_take_over(node) and node.equipment >= other.equipment


def goes_before(node: Standing, leader: Standing) -> bool:
    """Return whether `leader` must transfer leadership to `node`, whatever their priorities are."""
    if node.equipment > leader.equipment:
        return can_take_over(node)
    must_leave = leader.rank is Rank.NEVER or leader.on_request.declines
    return node.rank > leader.rank and (can_take_over(node) if must_leave else can_replace(node, leader))


def is_downgrade(node: Standing, leader: Standing) -> bool:
    """Return whether a transfer from `leader` to `node` would go to a worse node."""
    return node.rank < min(leader.rank, leader.floor) and node.equipment <= leader.equipment
