"""A model of what is durable in one data directory, so that invariants can be checked without reading the disk.

The log on the disk is authoritative: each recovery is compared with this model (invariant I17). Between two recoveries
the model is updated whenever the log reports a write as durable.
"""

from collections.abc import Sequence
from typing import NamedTuple

from zraft.raft.ready import Write
from zraft.raft.types import Entry, EntryId, HardState, Index, NodeId, Term


class Image(NamedTuple):
    """What recovery finds on a disk."""

    hard_state: HardState
    base: EntryId
    """The last entry that the snapshot covers; (0, 0) without a snapshot."""
    entries: list[Entry]
    """The log after `base`."""


class Durable:
    """Durable term, vote and log of one data directory.

    Attributes
    ----------
    hard_state : HardState
        The durable term and vote.
    votes : dict
        Every vote that was ever durable here, by term.
    base : EntryId
        The last entry that the snapshot covers.
    """

    def __init__(self, disk_id: str) -> None:
        self.disk_id = disk_id
        self.hard_state = HardState()
        self.votes: dict[Term, NodeId] = {}
        self.base = EntryId(0, 0)
        self._entries: list[Entry] = []
        """The log after `base`."""
        self._lost: dict[EntryId, Entry | None] = {}
        """Entries that the node has acknowledged and the disk has lost.

        Until they are back, the node votes only for candidates that have all of them.
        """

    @property
    def last(self) -> EntryId:
        """The last entry."""
        return self._entries[-1].id if self._entries else self.base

    @property
    def last_index(self) -> Index:
        """Index of the last entry."""
        return self.base.index + len(self._entries)

    @property
    def acknowledged_index(self) -> Index:
        """Index of the last entry that the node has acknowledged, lost ones included."""
        return max(self.last_index, *(id.index for id in self._lost)) if self._lost else self.last_index

    def id_at(self, index: Index) -> EntryId | None:
        """Return the id of the entry at `index`; None if it does not exist or is covered by the snapshot."""
        position = index - self.base.index
        if position == 0:
            return self.base
        return self._entries[position - 1].id if 0 < position <= len(self._entries) else None

    def holds(self, entry: Entry) -> bool:
        """Return whether this entry is here, covered by the snapshot, or acknowledged and lost."""
        position = entry.index - self.base.index - 1
        if position < 0:
            return True
        is_in_log = position < len(self._entries) and self._entries[position] == entry
        return is_in_log or self._lost.get(entry.id) == entry

    def add(self, writes: Sequence[Write]) -> None:
        """Add writes that have become durable."""
        for write in writes:
            if write.truncate_from is not None:
                del self._entries[write.truncate_from - self.base.index - 1 :]
            if write.begins_after is not None:
                last = write.begins_after.last
                del self._entries[: last.index - self.base.index]
                self.base = last
            self._entries += write.entries
            if write.hard_state is not None:
                self.hard_state = write.hard_state
                self._add_vote(write.hard_state)
        if self._lost and self.last >= max(self._lost):
            self._lost.clear()

    def after(self, writes: Sequence[Write]) -> Image:
        """Return what recovery must find if `writes` are durable too."""
        twin = Durable(self.disk_id)
        twin.replace(Image(self.hard_state, self.base, self._entries))
        twin.add(writes)
        return Image(twin.hard_state, twin.base, twin._entries)

    def replace(self, image: Image) -> None:
        """Replace the model by what a recovery has found."""
        self.hard_state = image.hard_state
        self.base = image.base
        self._entries = list(image.entries)
        self._add_vote(image.hard_state)

    def replace_damaged(self, image: Image) -> None:
        """Replace the model by what a recovery has found on a damaged disk, and record the missing entries as lost."""
        found_ids = {entry.id for entry in image.entries}
        last_found = image.entries[-1].id if image.entries else image.base
        if last_found < self.last:
            self._lost |= {each.id: each for each in self._entries if each.id not in found_ids}
        self.replace(image)

    def copy(self) -> Durable:
        """Return the model of a copy of this directory."""
        twin = Durable(self.disk_id)
        twin.put_back(self, has_lost=False)
        return twin

    def put_back(self, copy: Durable, *, has_lost: bool) -> None:
        """Become the model of a copy. With `has_lost`, the entries that the copy lacks are recorded as lost."""
        if has_lost:
            # The last entry may be covered by the snapshot. Then only its id is known, and its content is None.
            lost = {self.last: None} | {each.id: each for each in self._entries}
        else:
            lost = {}
        self._lost = copy._lost | lost
        self.votes = self.votes | copy.votes
        self.replace(Image(copy.hard_state, copy.base, copy._entries))

    def _add_vote(self, hard_state: HardState) -> None:
        if hard_state.voted_for is not None:
            self.votes.setdefault(hard_state.term, hard_state.voted_for)
