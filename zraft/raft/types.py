"""The data types of the protocol: terms, entries, roles, memberships and ballots."""

from enum import IntEnum, StrEnum
from typing import Annotated, Any, NamedTuple

import msgspec

_U63 = msgspec.Meta(ge=0, le=(1 << 63) - 1)

Term = Annotated[int, _U63]
"""A period with at most one leader (paper §5.1); 0 before the first election."""
Index = Annotated[int, _U63]
"""A position in the log; the first entry has index 1."""
NodeId = str
"""A node's name: 1 to 64 of ``A-Z a-z 0-9 . _ -``."""


FEATURE_LEVEL = 9
"""Rises with each change of the replicated state that older versions do not understand (`machines.feature_level`)."""
FEATURE_LEVEL_MIN = 9
"""The feature level that every member knows, unless its release is too old to take part (`zraft.releases`)."""


class Schema(msgspec.Struct, frozen=True, array_like=True):
    """What the class of a user's state machine offers, on one node or as enabled; see `machines.feature_level`."""

    version: Index = 1
    names: tuple[str, ...] = ()
    """The class's commands, arguments, fields and errors, in words, sorted.

    ``Record.field`` is a field of a class within it.
    """
    details: tuple[str, ...] = ()
    """Further names, such as its subclasses. Old data: they are apart, since schemas before 0.11 lack them."""
    annotations: bytes = b""
    """The types that the class's annotations accept; see `machines.replicated.narrowing`."""
    extras: tuple[str, ...] = ()
    """Further names. Old data: schemas before 0.12 lack these."""

    @property
    def all_names(self) -> frozenset[str]:
        """Its `names`, `details` and `extras`."""
        return frozenset(self.names + self.details + self.extras)


Schemas = dict[str, Schema]
"""By the name of the machine."""


class EntryId(NamedTuple):
    """The id of a log entry; ordered by term, then by index.

    This order is the rule "at least as up-to-date" (paper §5.4.1), so `State.may_vote_for` needs only one comparison.
    """

    term: Term
    index: Index  # type: ignore[assignment]  # It hides tuple.index, which has no use for a pair.


class EntryKind(IntEnum):
    """The meaning of an entry's `data`, and which component handles the entry once it is committed."""

    NOOP = 0
    """The first entry of a leader's term, which lets entries of earlier terms commit (paper §8); `data` is a
    `Ballot`."""
    COMMAND = 1
    """A `wire.requests.Batch`: commands of one client session for one state machine."""
    SESSION = 2
    """A `wire.requests.SessionChange`: a client opens or closes its session (thesis §6.3)."""
    MEMBERSHIP = 3
    """A `Membership`; a node uses it as soon as it is in that node's log (paper §6)."""
    OFFICE = 4
    """The name of `SCRIPT_LEASE` in ``zraft log show --json``."""
    SCRIPT_LEASE = OFFICE
    """A change of the script lease; see `wire.script_lease`. The core does not read it."""
    TICK = 5
    """Changes only the cluster time: appended when data is due to expire and nothing else is written. With `data`, a
    `wire.comparison.DigestOrder`, it marks the place at which nodes compare their states."""


Report = dict[str, Any]
"""What a node's caller tells the leader's caller with each answer to a heartbeat; see `policy`."""
ENTRY_BYTES = 64
"""Approximate size of an entry without its data, so that limits also hold for many empty entries."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One log entry; the same in memory, on the wire and on disk."""

    term: Term
    """Term of the leader that created it."""
    index: Index
    """Position in the log."""
    kind: int
    """An `EntryKind`."""
    time_ms: int
    """Cluster time of its creation, in milliseconds. It never decreases along the log, and is not the wall-clock
    time."""
    data: bytes
    """The content. The protocol reads it only if `kind` is MEMBERSHIP, and checks that the `Ballot` of a NOOP is
    valid."""

    @property
    def id(self) -> EntryId:
        """The entry's (term, index)."""
        return EntryId(self.term, self.index)


class HardState(msgspec.Struct, frozen=True, array_like=True):
    """What a node must remember after a crash, apart from its log (paper figure 2, "persistent state").

    Term and vote are one record, so that a crash cannot save one without the other.
    """

    term: Term = 0
    """The latest term that this node has seen."""
    voted_for: NodeId | None = None
    """The node that got this node's vote in `term`, if any."""


class Endpoints(msgspec.Struct, frozen=True, array_like=True):
    """The addresses of a node."""

    peer: str
    client: str
    events: str


class Move(msgspec.Struct, frozen=True, array_like=True):
    """The newest change of a member's address; see `moves`."""

    former: tuple[Endpoints, ...]
    """Where the member has been, the oldest first."""
    to: Endpoints | None = None
    """Where it goes, while it counts at no address; None once it has arrived."""


class Order(msgspec.Struct, frozen=True):
    """The operator's word that a member has moved, as one host has it; see `moves.ordered`."""

    old: Endpoints | None
    """The member's endpoints in this host's log when the order was given.

    None for the node of this host, whose configuration has `to` as well.
    """
    to: Endpoints


class Membership(msgspec.Struct, frozen=True):
    """The nodes of the cluster, from the entry that contains this value onwards (paper §6).

    Invariants: no node is both voter and learner; the nodes in `manual` and the keys of `replacing` are learners.
    """

    voters: tuple[NodeId, ...]
    """Nodes whose majority elects and commits. Empty at a joining node that has not heard from the cluster yet."""
    outgoing: tuple[NodeId, ...] = ()
    """All voters of the old membership, including those that stay; empty except in joint consensus."""
    learners: tuple[NodeId, ...] = ()
    """Nodes that get the log and whose votes do not count."""
    disk_ids: dict[NodeId, str] = {}
    """The registered data directory of each node. A node that answers from another one has lost its data."""
    manual: tuple[NodeId, ...] = ()
    """Learners that become voters only on request; the leader promotes the others once they have caught up."""
    replacing: dict[NodeId, NodeId] = {}
    """Learner to the voter that it replaces. The voter leaves in the same change that promotes the learner."""
    endpoints: dict[NodeId, Endpoints] = {}
    """Addresses of nodes that have joined or moved; those of the others are in the configuration that the cluster began
    with."""
    http: dict[NodeId, str] | msgspec.UnsetType = msgspec.UNSET
    """URLs of the gateways of these nodes. It is left out if there are none."""
    barred: tuple[NodeId, ...] | msgspec.UnsetType = msgspec.UNSET
    """Nodes that a request has removed, and that must not join by themselves; the oldest first.

    Left out like `http`.
    """
    moves: dict[NodeId, Move] | msgspec.UnsetType = msgspec.UNSET
    """The members that have moved to another address. Left out like `http`."""

    @property
    def members(self) -> tuple[NodeId, ...]:
        """All nodes of this membership."""
        return tuple(dict.fromkeys((*self.voters, *self.outgoing, *self.learners)))


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """Describes a snapshot, which replaces a prefix of the log (paper §7); its bytes are on disk.

    Nodes that have applied the same entries create identical snapshots. So a new leader can continue a transfer if its
    newest snapshot ends at the same entry. Usually it does not, because nodes take snapshots at different times: then
    the transfer restarts with the new leader's snapshot.
    """

    last: EntryId
    """The last entry that it covers (paper figure 13, lastIncludedIndex and lastIncludedTerm)."""
    time_ms: int
    """Cluster time of that entry."""
    membership: Membership
    """The membership in effect at that entry (paper §7)."""
    size: int
    """Number of bytes; at least 1."""
    sha256: bytes
    """SHA-256 of the bytes."""


class Recovered(msgspec.Struct, frozen=True):
    """What the disk contained when the node started."""

    hard_state: HardState
    entries: list[Entry]
    """The log after `base`, without a gap."""
    base: EntryId = EntryId(0, 0)
    """The entry right before the first one; (0, 0) unless a snapshot covers it."""
    base_time_ms: int = 0
    """Cluster time of that entry."""
    membership: Membership | None = None
    """The membership in effect at `base`; None for the one that the cluster began with."""
    snapshots: tuple[Snapshot, ...] = ()
    """The kept snapshots, oldest first; the state machines have been restored from the last one."""
    acknowledged: EntryId = EntryId(0, 0)
    """The last entry that this node may have acknowledged, if the disk has lost it since; otherwise (0, 0)."""
    committed: EntryId = EntryId(0, 0)
    """An entry that this node knew to be committed; (0, 0) if the disk names none."""


class Cause(StrEnum):
    """Why a node stood for election."""

    TIMEOUT = "timeout"
    """It did not hear from a leader for its election timeout (paper §5.2)."""
    TRANSFER = "transfer"
    """The leader told it to (thesis §3.10); or it was the leader itself, and its transfer had failed."""
    NOTICE = "notice"
    """It was told that the leader has ended, so it did not wait for the timeout. Other packages detect this."""


class Ballot(msgspec.Struct, frozen=True, array_like=True):
    """How a leader was elected: the `data` of the no-op that begins its term.

    It is a record for users; no decision depends on it.
    """

    leader: NodeId
    """The winner; never empty."""
    votes_for: tuple[NodeId, ...]
    """Voters that had granted their vote when it won, sorted, including the winner. Later answers are not included."""
    votes_against: tuple[NodeId, ...]
    """Voters that had refused by then, sorted."""
    expected: tuple[NodeId, ...]
    """All voters, in the order of the membership."""
    cause: str
    """A `Cause`."""
    duration_ms: int
    """From the start of the candidacy, including its pre-vote, to its end."""
    wall_ms: int
    """When it won: milliseconds since 1970 by the winner's clock."""


class Role(StrEnum):
    """The role of a node in the current term, as status and monitor show it."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre_candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"
    LEARNER = "learner"


encode_membership = msgspec.msgpack.Encoder(order="sorted").encode
"""Encode a `Membership` as the data of a MEMBERSHIP entry; the result is the same on every node."""
decode_membership = msgspec.msgpack.Decoder(Membership).decode
"""Decode the data of a MEMBERSHIP entry; raises `msgspec.MsgspecError` if it is invalid."""
