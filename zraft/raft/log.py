"""The log in memory, and the writes that bring it to disk.

Five positions move along the log, always in this order (`invariants` checks it)::

    last_applied <= commit_index <= last_index      stable_index <= handed_index <= last_index

The `commit_index` of a node may be greater than its own `stable_index`: a majority of *other* nodes is enough (thesis
§10.2.1).
"""

from collections import deque
from collections.abc import Sequence
from math import inf
from typing import NamedTuple

from zraft.raft.messages import Message
from zraft.raft.ready import Write
from zraft.raft.types import ENTRY_BYTES, Entry, EntryId, EntryKind, HardState, Index, NodeId, Snapshot, Term


class Log:
    """A node's log (paper §5.3).

    It begins with the durable `entries` that recovery found, which have no gap. `base` is the entry right before them,
    (0, 0) unless a snapshot covers a prefix, and `base_time_ms` is its cluster time.
    """

    def __init__(self, entries: Sequence[Entry] = (), base: EntryId | None = None, base_time_ms: int = 0) -> None:
        self.base = base or EntryId(0, 0)
        """The last entry that is no longer here: a snapshot covers it and all entries before it (paper §7)."""
        self._base_time_ms = base_time_ms
        self._entries = list(entries)
        self.last_index: Index = self.base.index + len(self._entries)
        """Index of the last entry; 0 in an empty log. Stored because every step needs it."""
        self.handed_index: Index = self.last_index
        """Last index that is part of a `Write`; truncation lowers it."""
        self.stable_index: Index = self.last_index
        """Last index that is durable here; truncation lowers it."""
        self.commit_index: Index = self.base.index
        """Last index known to be committed; never decreases."""
        self.last_applied: Index = self.base.index
        """Last index that the state machine has applied; never decreases."""
        self.uncommitted_bytes = sum(len(entry.data) for entry in self._entries)
        """Size of the data after `commit_index`."""
        self._truncate_from: Index | None = None
        """Lowest index that the next `Write` truncates on disk."""

    @property
    def first_index(self) -> Index:
        """Index of the first entry here, or of the next one if there is none."""
        return self.base.index + 1

    @property
    def last(self) -> EntryId:
        """The last entry's (term, index): how up-to-date this log is (paper §5.4.1)."""
        return self._entries[-1].id if self._entries else self.base

    @property
    def last_term(self) -> Term:
        """The last entry's term."""
        return self._entries[-1].term if self._entries else self.base.term

    @property
    def last_time_ms(self) -> int:
        """Cluster time of the last entry, which is the latest one, because the time never decreases along a log."""
        return self._entries[-1].time_ms if self._entries else self._base_time_ms

    @property
    def first_term(self) -> Term:
        """The term of entry 1; 0 if it is not here."""
        return self.term_at(1) or 0

    def term_at(self, index: Index) -> Term | None:
        """Return the term of the entry at `index`, or None if it is not here.

        So a missing entry never equals a term. Compacted entries are missing too, except the last one, `base`. In a log
        that begins at 1, `base` is index 0 with term 0.
        """
        base = self.base
        if index == base.index:
            return base.term
        if base.index < index <= self.last_index:
            return self._entries[index - base.index - 1].term
        return None

    def holds(self, id: EntryId) -> bool:
        """Return whether an entry of the present leader is here, or covered by a snapshot."""
        return id.index < self.base.index or self.term_at(id.index) == id.term

    def entry(self, index: Index) -> Entry:
        """Return the entry at `index`, which must be here."""
        assert self.first_index <= index <= self.last_index, (
            f"no entry {index} in {self.first_index}..{self.last_index}"
        )
        return self._entries[index - self.first_index]

    def slice(self, first: Index, last: Index, bytes_max: int) -> list[Entry]:
        """Return entries `first` to `last`, or as many as fit into `bytes_max`, but at least one if there is one."""
        begin = first - self.first_index
        fit = min(last - first, bytes_max // ENTRY_BYTES) + 1  # Avoids looking at more entries than could fit.
        found = self._entries[begin : begin + fit]
        total = 0
        for count, entry in enumerate(found):
            total += len(entry.data) + ENTRY_BYTES
            if total > bytes_max and count:
                return found[:count]
        return found

    def unapplied(self, kind: EntryKind) -> list[Entry]:
        """Return the entries of that kind that are here and not applied yet."""
        return [entry for entry in self._entries[self.last_applied + 1 - self.first_index :] if entry.kind == kind]

    def has_unapplied(self, kind: EntryKind) -> bool:
        """Return whether an entry of that kind is here and not applied yet."""
        return bool(self.unapplied(kind))

    def append(self, entries: Sequence[Entry]) -> None:
        """Add `entries` right after the last one."""
        assert not entries or entries[0].index == self.last_index + 1, "an entry that leaves a gap"
        self._entries.extend(entries)
        self.last_index += len(entries)
        self.uncommitted_bytes += sum(len(entry.data) for entry in entries)

    def conflict(self, entries: Sequence[Entry]) -> int | None:
        """Return the position in `entries` of the first that this log lacks or holds with another term, else None.

        Only a different *term* is a conflict (paper §5.3). A late message that ends before this log removes nothing.
        """
        return next((i for i, entry in enumerate(entries) if self.term_at(entry.index) != entry.term), None)

    def truncate(self, first_gone: Index) -> None:
        """Remove the entry at `first_gone` and all after it; committed entries are never removed."""
        assert first_gone > self.commit_index, f"truncating {first_gone}, committed up to {self.commit_index}"
        keep = first_gone - self.first_index
        self.uncommitted_bytes -= sum(len(entry.data) for entry in self._entries[keep:])
        del self._entries[keep:]
        self.last_index = first_gone - 1
        self.stable_index = min(self.stable_index, first_gone - 1)
        if first_gone <= self.handed_index:
            self.handed_index = first_gone - 1
            self._truncate_from = min(first_gone, self._truncate_from or first_gone)

    def take_unwritten(self) -> tuple[Index | None, list[Entry]]:
        """Return what is not part of a write yet: where to truncate, if anywhere, and the entries to append."""
        if not self.has_unwritten:
            return None, []
        truncate_from = self._truncate_from
        self._truncate_from = None
        entries = self._entries[self.handed_index - self.base.index :]
        self.handed_index = self.last_index
        return truncate_from, entries

    @property
    def has_unwritten(self) -> bool:
        """Whether `take_unwritten` has something to return."""
        return self.handed_index != self.last_index or self._truncate_from is not None

    def stabilize(self, index: Index) -> None:
        """Record that entries up to `index` are durable, except those truncated since they were part of a write."""
        self.stable_index = max(self.stable_index, min(index, self.handed_index))

    def commit(self, index: Index) -> None:
        """Raise the commit index."""
        assert self.commit_index <= index <= self.last_index, f"commit {self.commit_index} -> {index}"
        first = self.commit_index - self.base.index
        self.uncommitted_bytes -= sum(len(entry.data) for entry in self._entries[first : index - self.base.index])
        self.commit_index = index

    def last_not_after(self, id: EntryId) -> EntryId:
        """Return this log's last entry that is at or before `id.index` and has at most `id.term`.

        If two logs differ, no entry after that one can match the other log. So after a refusal the leader skips whole
        terms instead of single entries (the optimization at the end of paper §5.3).

        Compacted entries are unknown. For an `id` among them, the result is `id` itself. If every entry here has a
        later term, the result is the position before the first entry.
        """
        if id.index < self.base.index:
            return id
        index = min(id.index, self.last_index)
        while index > self.base.index and self._entries[index - self.first_index].term > id.term:
            index -= 1
        term = self.term_at(index)
        assert term is not None, "an index between base and last has a term"
        return EntryId(term, index) if term <= id.term else EntryId(id.term, index - 1)

    def compact(self, last: EntryId) -> None:
        """Remove the entries up to `last`, which are applied and covered by a snapshot (paper §7)."""
        assert last.index <= self.last_applied, f"compacting up to {last.index}, applied {self.last_applied}"
        assert last.index <= self.stable_index, f"compacting up to {last.index}, durable {self.stable_index}"
        if last.index <= self.base.index:
            return
        gone = self._entries[: last.index - self.base.index]
        assert gone[-1].id == last, f"a snapshot of {last}, where the log has {gone[-1].id}"
        del self._entries[: len(gone)]
        self.base = last
        self._base_time_ms = gone[-1].time_ms

    def restart(self, last: EntryId, time_ms: int) -> None:
        """Remove all entries and continue after `last`, the end of a snapshot (paper §7).

        The snapshot covers entries that are not committed here.
        """
        assert last.index > self.commit_index, f"a snapshot of {last.index}, and {self.commit_index} is committed"
        if self.handed_index > self.commit_index:
            self._truncate_from = min(self.commit_index + 1, self._truncate_from or self.commit_index + 1)
        self._entries.clear()
        self.base = last
        self._base_time_ms = time_ms
        self.last_index = self.handed_index = self.stable_index = last.index
        self.commit_index = self.last_applied = last.index
        self.uncommitted_bytes = 0


class _InFlight(NamedTuple):
    """A write that the disk has not reported yet."""

    id: int
    hard_state: HardState | None
    truncate_from: Index | None
    last_index: Index
    """Last entry of the write; 0 without entries."""
    since: float
    """When the write was created."""


class Writes:
    """The writes of one node, numbered from 1.

    The node continues to work during a write. So entries that are being written may be truncated, and others may take
    their places, before the disk reports the write. `reported` accounts for that.

    `durable` has the term and vote that recovery found.
    """

    def __init__(self, durable: HardState) -> None:
        self._in_flight: deque[_InFlight] = deque()
        """Writes that the disk has not reported yet, oldest first."""
        self.next_id = 1
        """Number of the next write."""
        self.begins_after: Snapshot | None = None
        """The snapshot after which the log now begins, if the next write must tell the disk."""
        self.lost: EntryId | None = None
        """An acknowledged entry that the log turns out to lack, if the next write must tell the disk."""
        self._handed = durable
        """The newest term and vote that were part of a write."""

    @property
    def since(self) -> float:
        """When the oldest unreported write was created; infinity if there is none."""
        return self._in_flight[0].since if self._in_flight else inf

    def has_all(self, term: Term, voted_for: NodeId | None, log: Log) -> bool:
        """Return whether there is nothing new to write."""
        is_same = self._handed.term == term and self._handed.voted_for == voted_for
        return is_same and self.lost is None and self.begins_after is None and not log.has_unwritten

    def next(self, standing: HardState, log: Log, responses: list[tuple[NodeId, Message]], now: float) -> Write | None:
        """Return a write of all that the disk does not have yet, with `responses` that wait for it.

        Responses without new data get a write of their own, after those that they wait for. The result is None if there
        is nothing to write and nothing to wait for; the responses may then be sent at once.
        """
        hard_state = None
        lost = self.lost
        self.lost = None
        if self._handed != standing or lost is not None:
            hard_state = self._handed = standing
        truncate_from, entries = log.take_unwritten()
        begins_after = self.begins_after
        self.begins_after = None
        news = entries or hard_state is not None or truncate_from is not None or begins_after is not None
        if not news and not (responses and self._in_flight):
            return None
        write = Write(
            id=self.next_id,
            term=standing.term,
            hard_state=hard_state,
            truncate_from=truncate_from,
            entries=entries,
            responses=responses,
            begins_after=begins_after,
            lost=lost,
        )
        self.next_id += 1
        last = entries[-1].index if entries else 0
        self._in_flight.append(
            _InFlight(id=write.id, hard_state=hard_state, truncate_from=truncate_from, last_index=last, since=now)
        )
        return write

    def reported(self, id: int, log: Log) -> HardState | None:
        """Record that write `id` is durable; return the term and vote that it contained, if any."""
        assert self._in_flight and self._in_flight[0].id == id, f"write {id} reported out of order"
        write = self._in_flight.popleft()
        if write.last_index:
            # Entries of this write that have been truncated since are not durable in the form that the log has now,
            # even if others have taken their places. (Truncations that are not part of a write yet have lowered
            # `handed_index`.)
            cuts = [later.truncate_from for later in self._in_flight if later.truncate_from is not None]
            log.stabilize(min([write.last_index, *(cut - 1 for cut in cuts)]))
        return write.hard_state
