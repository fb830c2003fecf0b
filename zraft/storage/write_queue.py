"""The interface of the disk thread: it takes writes, and reports what is durable and what became of snapshots."""

from collections.abc import Callable, Iterable, Iterator
from typing import Protocol

import msgspec

from zraft.raft.messages import InstallSnapshot
from zraft.raft.ready import Write
from zraft.raft.types import EntryId, Membership, NodeId, Snapshot, Term


class Draft(msgspec.Struct, frozen=True):
    """What is known of a snapshot before it is written."""

    last: EntryId
    """The last entry that it includes."""
    time_ms: int
    """Cluster time of that entry."""
    membership: Membership
    """The membership at that entry."""


State = Callable[[], Iterable[bytes]]
"""Returns the state as of the call, in pieces."""


class Saved(msgspec.Struct, frozen=True):
    """A snapshot of the node's own state is durable."""

    snapshot: Snapshot


class Unsaved(msgspec.Struct, frozen=True):
    """A snapshot of the node's own state was not written, though the disk works."""

    reason: str
    """Why it was not written, for the node's log messages."""
    machine: str = ""
    """The state machine that has not returned its state; empty if the reason is another."""


class Stored(msgspec.Struct, frozen=True):
    """The leader's snapshot is stored up to `offset`; if that is its size, it is complete, checked and durable."""

    snapshot: Snapshot
    offset: int
    """0 if the transfer must start again."""


class Fetched(msgspec.Struct, frozen=True):
    """A piece of a snapshot was read for a follower."""

    target: NodeId
    message: InstallSnapshot | None
    """With its data; None if that snapshot is no longer kept."""
    term: Term
    """The term of the request."""


class Damaged(msgspec.Struct, frozen=True):
    """A snapshot does not hold the bytes that were written, and is no longer used."""

    snapshot: Snapshot
    path: str
    """The path of its file, for the node's log messages."""


DiskNews = Saved | Unsaved | Stored | Fetched | Damaged
"""A result of the disk thread's work on snapshots."""


class WriteQueue(Protocol):
    """Makes writes durable in their order, and stores and reads snapshots between them."""

    def submit(self, write: Write) -> None:
        """Queue `write` and return within about a millisecond. Writes that wait together share one sync."""

    def completed(self) -> list[int]:
        """Return the ids durable since the last call; raise `StorageError` at every call after the first failure."""

    def save(self, draft: Draft, state: State) -> None:
        """Write a snapshot of the state as of this call, one at a time. `news` returns a `Saved` or `Unsaved`.

        The snapshot counts only after the writes that were submitted before.
        """

    def receive(self, piece: InstallSnapshot) -> None:
        """Store a piece of the leader's snapshot, after the writes submitted before. `news` returns a `Stored`."""

    def fetch(self, target: NodeId, wanted: InstallSnapshot) -> None:
        """Read a piece of a snapshot for a follower. `news` returns a `Fetched`, after a `Damaged` if it is damaged."""

    def note_commit(self, committed: EntryId) -> None:
        """Store with a later write that this durable entry is committed. That costs no sync."""

    def flush_commit(self) -> None:
        """Store the last entry of `note_commit` now, unless a write has done so."""

    def store_generation(self, data: bytes) -> None:
        """Replace the generation file, before the writes that are submitted later."""

    def news(self) -> list[DiskNews]:
        """Return the results since the last call; raises like `completed`."""

    def pieces(self, snapshot: Snapshot) -> Iterator[bytes]:
        """Yield the data of a snapshot that is kept here."""
