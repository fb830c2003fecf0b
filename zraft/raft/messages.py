"""The messages between nodes: those of the paper's figure 2 and of the thesis, one struct each.

A message does not contain its sender: the frame header does (`zraft.wire.codec`), and the core gets it as an argument.
Each message carries the sender's `term`. The exceptions are `PreVote` and its grant: they carry the term that the
candidate *would* start and has not taken yet (thesis §9.6). `disk_id` identifies the sender's data directory, so that a
node that has lost its data is recognised.

New fields are only appended, and have defaults, so that nodes of different versions understand each other.
"""

import msgspec

from zraft.raft.types import (
    Ballot,
    Entry,
    EntryId,
    EntryKind,
    Index,
    Membership,
    NodeId,
    Report,
    Schemas,
    Snapshot,
    Term,
)

CHUNK_BYTES_MAX = 256 << 10
"""Maximum data in one `InstallSnapshot`."""
_KINDS = frozenset(EntryKind)
_read_membership = msgspec.msgpack.Decoder(Membership).decode
_read_ballot = msgspec.msgpack.Decoder(Ballot).decode


class PreVote(msgspec.Struct, frozen=True, array_like=True):
    """Asks whether a vote *would* be granted, so that a returning node does not depose the leader (thesis §9.6)."""

    term: Term
    """The term that the sender would start: its own plus one."""
    last: EntryId
    """The sender's last log entry."""
    disk_id: str
    registered_as: str | None = None
    """The receiver's data directory, as registered in the sender's log."""
    notice: bytes = b""
    """Proof that the last leader has ended; opaque to the protocol. See `State.gone`."""
    is_displaced: bool = False
    """See `State.is_displaced`."""
    disk_ids: tuple[str, ...] | None = None
    """All data directories that the sender's log registers, by which the receiver knows its cluster."""
    is_founding: bool = False
    """Whether the sender knows of no committed entry."""
    first_term: Term = 0
    """The term of the sender's first entry, which tells two foundings apart; 0 if it is compacted."""


REMOVED = "it is no member any more"
"""The code in `PreVoteResponse.reason` for a removed node. Peers compare these bytes, so never reword it."""


class PreVoteResponse(msgspec.Struct, frozen=True, array_like=True):
    """Answers `PreVote`; changes nothing at the voter."""

    term: Term
    """If granted, the term of the request. If refused, the voter's own term, so that the candidate catches up with
    it."""
    granted: bool
    reason: str
    """Why the vote was refused, as text; empty if granted."""
    disk_id: str

    @property
    def says_removed(self) -> bool:
        """Whether a leader says that the candidate was removed from the cluster."""
        return self.reason == REMOVED


class RequestVote(msgspec.Struct, frozen=True, array_like=True):
    """Asks for a vote (paper §5.2); sent only after the candidate's own vote is durable."""

    term: Term
    last: EntryId
    """The candidate's last log entry (paper §5.4.1)."""
    transfer: bool
    """This election is part of a leadership transfer, so leader stickiness does not apply (thesis §4.2.3). The sender
    got `TimeoutNow`, or it is the leader whose transfer failed."""
    disk_id: str
    registered_as: str | None = None
    """The receiver's data directory, as registered in the candidate's log."""
    notice: bytes = b""
    is_displaced: bool = False
    disk_ids: tuple[str, ...] | None = None
    is_founding: bool = False
    first_term: Term = 0
    """These five as in `PreVote`."""


class RequestVoteResponse(msgspec.Struct, frozen=True, array_like=True):
    """Answers `RequestVote`; a grant is sent only after it is durable (paper figure 2)."""

    term: Term
    granted: bool
    reason: str
    """Why the vote was refused, as text; empty if granted."""
    disk_id: str


class AppendEntries(msgspec.Struct, frozen=True, array_like=True):
    """Replicates entries and the commit index (paper §5.3).

    Without entries it asks whether all earlier ones have arrived.
    """

    term: Term
    prev: EntryId
    """The entry right before `entries`; the follower must hold it."""
    commit_index: Index
    """The leader's commit index. The follower commits at most up to the last entry that this message verifies."""
    entries: list[Entry]


class AppendEntriesResponse(msgspec.Struct, frozen=True, array_like=True):
    """Answers `AppendEntries`; an acknowledgement is sent only after the entries are durable."""

    term: Term
    success: bool
    match_index: Index
    """On success, the last index that is equal to the leader's log and durable here. On refusal, the `prev.index` that
    does *not* match."""
    hint: EntryId
    """On success, the entry at `match_index`.

    On refusal, the follower's last entry that could still match the leader's log (paper §5.3).
    """
    disk_id: str


class Heartbeat(msgspec.Struct, frozen=True, array_like=True):
    """Tells followers that the leader is alive; its round confirms reads and the leadership itself (thesis §6.4).

    In the paper, a heartbeat is an `AppendEntries` without entries. To learn Raft, read only the first three fields.
    """

    # Raft's own fields.
    term: Term
    commit_index: Index
    """The minimum of the receiver's match index and the leader's commit index. So it is within the receiver's log,
    unless the receiver's disk has lost entries."""
    round: Index
    """Number of the heartbeat round; increases within a term."""

    # What zraft adds, because a heartbeat reaches each node anyway.
    required: Schemas | None = None
    """The enabled schemas of users' machines, for a receiver that lacks some. It cannot take part, and says so."""
    time_ms: Index = 0
    """Cluster time. The next leader continues from it, so an idle period since the last entry is not lost."""
    promised: EntryId | None = None
    """The last entry that the receiver has acknowledged to this leader.

    If its log lacks that, its disk was rolled back.
    """
    promised_by: str = ""
    """The data directory that has done so. A blank one has promised nothing."""
    is_interim: bool = False
    """See `Policy.is_interim`."""
    setbacks: dict[NodeId, Index] | None = None
    """See `State.setbacks`."""
    is_unproven: bool = False
    """See `Policy.is_unproven`."""
    report: Report | None = None
    """See `Policy.report`."""
    disk_ids: tuple[str, ...] | None = None
    """As in `PreVote`; None while the receiver answers from its registered data directory."""
    first_term: Term = 0
    """As in `PreVote`; also 0 from a leader that has committed nothing, which may just have lost to a rival."""


class HeartbeatResponse(msgspec.Struct, frozen=True, array_like=True):
    """Answers `Heartbeat` with the same round. To learn Raft, read only the first two fields."""

    # Raft's own fields.
    term: Term
    round: Index

    # What zraft adds: the sender's disk, whether it could lead, and its software.
    disk_id: str
    priority: int = 1
    """The sender's priority for leadership; 0 unless it is fit."""
    lost_from: Index = 0
    """First entry that the sender's disk has lost although it may have acknowledged it, and that it needs again; 0 for
    none."""
    busy: bool = False
    """The leader must not transfer leadership to the sender now, regardless of its priority."""
    version: str = ""
    """The sender's version of zraft."""
    python: str = ""
    """The version of Python in which it runs its state machines."""
    feature_level: int = 0
    """The newest feature level that it knows; see `FEATURE_LEVEL`."""
    compares: bool = False
    """Unused. It keeps the positions of the following fields, by which they are sent."""
    machines: Schemas | None = None
    """The users' machines that it has."""
    report: Report | None = None
    """See `Policy.report`."""


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True):
    """Tells an up-to-date follower to start an election at once: leadership transfer (thesis §3.10)."""

    term: Term
    why: str = ""
    """Why the sender gives up leadership, as text. This and the next two fields are those of a `Why`."""
    reason: str = ""
    failure: str = ""


class ReadIndex(msgspec.Struct, frozen=True, array_like=True):
    """A follower asks for the index that its waiting reads must see (thesis §6.4)."""

    term: Term
    attempt: Index
    """A number that no other attempt of any node uses, so that a late answer to another attempt confirms nothing."""


class ReadIndexResponse(msgspec.Struct, frozen=True, array_like=True):
    """Answers `ReadIndex`, after a quorum has answered a heartbeat round that began after the question arrived."""

    term: Term
    attempt: Index
    index: Index
    """The leader's commit index when the question arrived."""


class InstallSnapshot(msgspec.Struct, frozen=True, array_like=True):
    """A piece of the leader's snapshot, for a follower that needs entries missing in the leader's log (paper §7)."""

    term: Term
    snapshot: Snapshot
    offset: int
    """Position of `data` in the snapshot's bytes."""
    data: bytes = b""
    """At most CHUNK_BYTES_MAX. The core leaves it empty; the component that sends the message reads the piece from
    disk."""


class InstallSnapshotResponse(msgspec.Struct, frozen=True, array_like=True):
    """Asks for the next piece. After the installation, the follower sends an `AppendEntriesResponse` instead."""

    term: Term
    last: EntryId
    """The last entry of the snapshot, which identifies it."""
    offset: int
    """Where the leader should continue; 0 to restart the transfer."""
    disk_id: str


Message = (
    PreVote
    | PreVoteResponse
    | RequestVote
    | RequestVoteResponse
    | AppendEntries
    | AppendEntriesResponse
    | Heartbeat
    | HeartbeatResponse
    | TimeoutNow
    | ReadIndex
    | ReadIndexResponse
    | InstallSnapshot
    | InstallSnapshotResponse
)


def flaw(message: Message) -> str | None:
    """Return what is wrong with a message that has valid types but that no correct node sends; None if it is valid.

    Entries must follow `prev` and each other without a gap. Their terms and times never decrease, and no term is newer
    than that of the message (paper figure 3, log matching). Their kinds must be known to this node, and memberships and
    ballots must be valid. An entry that a node cannot process must not get into its log, because the node would fail on
    it at every start.
    """
    if isinstance(message, InstallSnapshot):
        return _snapshot_flaw(message)
    return _entries_flaw(message) if isinstance(message, AppendEntries) else None


def _entries_flaw(message: AppendEntries) -> str | None:
    before = message.prev
    time_ms = 0
    for entry in message.entries:
        if entry.index != before.index + 1:
            return f"entry {entry.index} follows {before.index}"
        if entry.term < before.term:
            return f"term {entry.term} at {entry.index} follows term {before.term}"
        if entry.time_ms < time_ms:
            return f"time {entry.time_ms} at {entry.index} follows time {time_ms}"
        if not _can_be_followed(entry):
            return f"entry {entry.index} of kind {entry.kind} is invalid or unknown"
        before = entry.id
        time_ms = entry.time_ms
    return (
        None if before.term <= message.term else f"an entry of term {before.term} in a message of term {message.term}"
    )


def _snapshot_flaw(message: InstallSnapshot) -> str | None:
    snapshot = message.snapshot
    end = message.offset + len(message.data)
    if not 0 <= message.offset < end <= snapshot.size:
        return f"bytes {message.offset} to {end} of a snapshot of {snapshot.size}"
    if len(message.data) > CHUNK_BYTES_MAX:
        return f"a piece of {len(message.data)} bytes"
    if not 0 < snapshot.last.term <= message.term or not snapshot.last.index:
        return f"a snapshot of {snapshot.last} in a message of term {message.term}"
    return None if snapshot.membership.voters else "a snapshot without voters"


def _can_be_followed(entry: Entry) -> bool:
    try:
        match entry.kind:
            case EntryKind.MEMBERSHIP:
                return bool(_read_membership(entry.data).voters)
            case EntryKind.NOOP:
                return bool(_read_ballot(entry.data).leader)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return False
    return entry.kind in _KINDS
