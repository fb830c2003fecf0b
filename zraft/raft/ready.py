"""The output of the core: what its caller must do, in the only safe order."""

import msgspec

from zraft.raft.messages import InstallSnapshot, Message
from zraft.raft.types import Entry, EntryId, HardState, Index, NodeId, Role, Snapshot, Term


class Note(msgspec.Struct, frozen=True):
    """An event for logs and the monitor. No decision depends on it."""

    kind: str
    """pre_vote_requested, vote_requested, vote_granted, vote_refused, majority_won, candidacy_lost, term_update,
    outdated_term, leader_reset, round_lost, data_lost, data_back, entries_lost, rolled_back, refilled, disk_stalled,
    strange, moving, transfer, told_to_stand, membership, membership_change, snapshot_sent or snapshot_installed.
    """
    data: dict[str, int | str | bool | tuple[NodeId, ...] | None]
    """The values of the event, by name."""


class ReadReady(msgspec.Struct, frozen=True, gc=False):
    """A linearizable read may be answered from any state that has applied `index` (thesis §6.4)."""

    context: int
    """The number that the caller gave to the read; unique per attempt."""
    index: Index
    """The commit index that the read must see."""


class RoleChange(msgspec.Struct, frozen=True):
    """The node's role, term or known leader has changed since the last `Ready`."""

    role: Role
    term: Term
    leader: NodeId | None
    reason: str
    """startup, election, transfer, higher_term, quorum_lost, disk_stalled, membership, removed or shutdown."""


class Write(msgspec.Struct, frozen=True):
    """One unit of disk work: all of it becomes durable together, or the node stops.

    The order on disk differs from the order of the fields: `truncate_from`, `begins_after`, `entries`, `hard_state`.
    After one sync for all of them, `responses` may be sent.
    """

    id: int
    """Increases by one with each write; the caller passes it to `Raft.written`."""
    term: Term
    """The term in which `responses` were made. If the node's term has risen since, the caller drops them, because no
    node waits for an answer of an earlier term."""
    hard_state: HardState | None = None
    """The new term and vote, if either changed."""
    truncate_from: Index | None = None
    """Remove entries from this index on: they conflict with the leader's (paper §5.3)."""
    entries: list[Entry] = []
    """New entries without a gap, the first one right after the remaining log."""
    responses: list[tuple[NodeId, Message]] = []
    """Messages that promise what this write, or an earlier one, makes durable."""
    begins_after: Snapshot | None = None
    """The log now begins right after the end of this snapshot, which is durable. Earlier entries are no longer needed.
    If the log on disk ends before that point, all of it is removed."""
    lost: EntryId | None = None
    """An entry that this node has acknowledged, and that its log lacks; for `Recovered.acknowledged`.

    It comes with a `hard_state`.
    """

    @property
    def touches_disk(self) -> bool:
        """Whether there is anything to write; responses alone only wait for earlier writes."""
        parts = (self.hard_state, self.truncate_from, self.begins_after)
        return bool(self.entries) or any(part is not None for part in parts)


class Ready(msgspec.Struct, frozen=True):
    """What the caller must do, **started in the order of the fields**, by `zraft.replica.replica.Replica._carry_out`.

    `sends` come first, so that the followers work while the local disk does. `install` comes before the entries that
    were committed after that snapshot, and `reads` come after the entries that they must see. Only the `responses` wait
    for the write. Committed entries do not: a majority holds them, with or without this node.
    """

    sends: list[tuple[NodeId, Message]]
    """Messages that promise nothing, or only what is already durable; may be sent at once."""
    write: Write | None
    """For the disk. After the sync, send its responses and call `Raft.written(id)`."""
    pieces: list[InstallSnapshot]
    """Pieces of a received snapshot for the disk, in order, after the write; then call `Raft.stored`."""
    install: Snapshot | None
    """Restore the state machines from this snapshot, which is on disk."""
    committed: list[Entry]
    """For the state machines, in order; then call `Raft.applied(index)`."""
    reads: list[ReadReady]
    """Confirmed reads; answer each one once its index is applied."""
    lost_reads: list[int]
    """Contexts of reads that this node took as a follower and that will not be confirmed, because the leader or term
    changed."""
    notes: list[Note]
    """For logs and monitors."""
    role_change: RoleChange | None
    """Last, so that everything before it is done when other components learn of the change."""

    @property
    def is_routine(self) -> bool:
        """Whether there is nothing but `sends` and a `write`."""
        has_data = self.pieces or self.install or self.committed
        return not (has_data or self.reads or self.lost_reads or self.notes or self.role_change)
