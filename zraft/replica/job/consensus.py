"""The interface through which the script lease uses Raft.

In a node, the core implements it. The explorer, a model checker among the tests, has a simple stand-in.
"""

from typing import Protocol

from zraft.raft.state import EndedLeader, Settings
from zraft.raft.types import EntryId, EntryKind, Index, NodeId, Role, Term
from zraft.wire.script_lease import LeaseState


class AppliedLog(Protocol):
    """The part of the replicated state that the script lease reads."""

    lease_state: LeaseState


class Consensus(Protocol):
    """One node of a Raft cluster."""

    id: NodeId
    term: Term
    settings: Settings
    gone: EndedLeader
    """The newest leader whose process is known to have ended."""
    is_leader_unproven: bool
    """Whether the leader's heartbeats say that it has not yet shown that it can run the job."""

    @property
    def role_name(self) -> Role:
        """The role of this node. A term has at most one leader."""

    @property
    def leader(self) -> NodeId | None:
        """The leader of the current term, if it is known."""

    @property
    def confirmed_leader(self) -> NodeId | None:
        """The leader of the current term; None for an interim leader, which may soon hand over to a better node."""

    @property
    def confirmed_at(self) -> float:
        """When the newest heartbeat round that a quorum has answered was sent: before any later leader won."""

    @property
    def is_established(self) -> bool:
        """Whether this node leads, and has applied every entry that was ever committed."""

    @property
    def is_removed(self) -> bool:
        """Whether this node is no longer a member."""

    @property
    def commit_index(self) -> Index:
        """The last entry that is known to be committed."""

    @property
    def peers(self) -> list[NodeId]:
        """The other members."""

    def propose(self, kind: EntryKind, data: bytes, now: float) -> EntryId | None:
        """Append an entry as leader; None if it is refused."""

    def step_down(self, reason: str, now: float) -> None:
        """Stop leading."""

    def begin_next_term(self, now: float) -> None:
        """Stop leading this term, and stand for the next one."""

    def election_order(self) -> list[NodeId]:
        """Return the nodes that should stand for election if this leader ends."""

    def leader_ended(self, gone: EndedLeader, wait_ms: float | None, now: float) -> None:
        """Record that a leader's process has ended, so that no node waits for it."""
