"""The entries of the store as they are, as they were at an old revision, or as a transaction would leave them."""

from bisect import insort
from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import chain, groupby, islice, takewhile

from zraft.machines.kv.history import History
from zraft.machines.kv.keyspace import KeySpace, decode_kept
from zraft.machines.kv.range_index import is_in, merged
from zraft.machines.kv.sorted_keys import within
from zraft.machines.work import SLICE_ITEMS, Work, sliced

Slice = list[tuple[bytes, bytes | None]]
"""A few keys with their encoded entries. The entry is None for a key that the store has now, but the view does not."""


class View:
    """The present entries, with the changes of an unfinished revision.

    In all ranges, an empty `end` is the end of all keys.
    """

    def __init__(self, space: KeySpace) -> None:
        self._space = space

    def entry(self, key: bytes) -> bytes | None:
        """Return the entry of a key; None if there is none."""
        return self._space.entries.get(key)

    def slices(self, start: bytes, end: bytes, *, descending: bool = False) -> Iterator[Slice]:
        """Yield the keys of a range that this view or the store has, in order, and a few at a time."""
        entry_of = self.entry
        present = self._space.entries
        is_single_key = end == start + b"\0"
        parts = [[start]] if is_single_key else sliced(self._keys(start, end, descending))
        for keys in parts:
            yield [(key, entry) for key in keys if (entry := entry_of(key)) is not None or key in present]

    def count(self, start: bytes, end: bytes) -> Work[int]:
        """Return how many keys a range has."""
        yield
        return self._space.keys.count(start, end)

    def _count_each(self, start: bytes, end: bytes) -> Work[int]:
        """Count the keys of a range by looking at each one."""
        count = 0
        for part in self.slices(start, end):
            count += sum(entry is not None for _, entry in part)
            yield
        return count

    def bytes_of(self, start: bytes, end: bytes) -> Work[int]:
        """Return the length of all entries of a range."""
        size = 0
        for part in self.slices(start, end):
            size += sum(len(entry) for _, entry in part if entry is not None)
            yield
        return size

    def first_keys(self, start: bytes, end: bytes) -> list[bytes]:
        """Return the first keys that the store has in a range; enough for one slice of work."""
        return list(islice(self._present_keys(start, end, False), SLICE_ITEMS))

    def _keys(self, start: bytes, end: bytes, descending: bool) -> Iterator[bytes]:
        """Return, in order and once each, the keys of a range that this view may have."""
        return self._present_keys(start, end, descending)

    def _present_keys(self, start: bytes, end: bytes, descending: bool) -> Iterator[bytes]:
        keys = self._space.keys
        if descending:
            return takewhile(start.__le__, keys.before(end))  # While ``start <= key``.
        return takewhile(end.__gt__, keys.since(start)) if end else keys.since(start)

    def _with_present_keys(
        self, others: Iterable[list[bytes]], start: bytes, end: bytes, descending: bool
    ) -> Iterator[bytes]:
        """Merge the store's keys in a range with those in the sorted lists `others`, without duplicates."""
        present = self._present_keys(start, end, descending)
        found = ((keys, within(keys, start, end)) for keys in others)
        # For each of the other lists, an iterator over its keys within the range.
        more = [map(keys.__getitem__, places[::-1] if descending else places) for keys, places in found if places]
        if more:
            return (key for key, _ in groupby(merge(present, *more, reverse=descending)))  # `groupby` drops duplicates.
        return present


class LiveView(View):
    """The present entries without those past their deadline.

    Reads need this view because, after a mass expiry, the leader takes seconds to remove all expired entries.
    """

    def __init__(self, space: KeySpace, time_ms: int) -> None:
        super().__init__(space)
        self.time_ms = time_ms

    def entry(self, key: bytes) -> bytes | None:
        """Return the entry of a key; None if it is missing or has expired."""
        entry = self._space.entries.get(key)
        return None if entry is None or 0 < decode_kept(entry).deadline_ms <= self.time_ms else entry

    def count(self, start: bytes, end: bytes) -> Work[int]:
        """Return how many keys of a range have not expired."""
        return self._count_each(start, end)


class OldView(View):
    """The entries as of a revision that `history` still knows.

    The cost of a read grows with the keys in its range, not with the revision's age.
    """

    def __init__(self, space: KeySpace, history: History, revision: int) -> None:
        super().__init__(space)
        self._history = history
        self._revision = revision
        self._replaced = history.replaced_after(revision)

    def entry(self, key: bytes) -> bytes | None:
        """Return the entry that a key had; None if it had none."""
        present = self._space.entries.get(key)
        if present is not None and decode_kept(present).mod_revision <= self._revision:
            return present
        for replaced in self._replaced:
            if key in replaced:
                return replaced[key]
        return present

    def count(self, start: bytes, end: bytes) -> Work[int]:
        """Return how many keys a range had. This looks at its keys, or at the later changes if these are fewer."""
        count = self._space.keys.count(start, end)
        if count < self._history.count_after(self._revision):
            return (yield from self._count_each(start, end))
        later = chain.from_iterable(changes for _, changes in self._history.changes(self._revision + 1))
        for changes in sliced(chain(later, self._history.unfinished)):
            inside = (change for change in changes if start <= change[0] and (change[0] < end or not end))
            # Undo each change: a later removal adds a key, and a later creation takes one away.
            count += sum((after is None) - (before is None) for _, before, after in inside)
            yield
        return count

    def _keys(self, start: bytes, end: bytes, descending: bool) -> Iterator[bytes]:
        return self._with_present_keys(self._history.removed_after(self._revision), start, end, descending)


class Draft(View):
    """The entries as a transaction's operations so far would leave them. No key may be both written and removed."""

    def __init__(self, space: KeySpace) -> None:
        super().__init__(space)
        self._written: dict[bytes, bytes] = {}
        self._new: list[bytes] = []
        """The written keys that the store does not have, in order."""
        self.removed: list[tuple[bytes, bytes]] = []
        """The removed ranges, in order and without an overlap."""

    def write(self, key: bytes, entry: bytes) -> None:
        """Set a key that is not written yet."""
        self._written[key] = entry
        if key not in self._space.entries:
            insort(self._new, key)

    def remove(self, start: bytes, end: bytes) -> None:
        """Remove a range."""
        if start < end or not end:
            self.removed = merged([*self.removed, (start, end)])

    def entry(self, key: bytes) -> bytes | None:
        """Return the entry that a key would have; None for none."""
        if self.removed and is_in(self.removed, key):
            return None
        return self._written.get(key) or self._space.entries.get(key)

    def count(self, start: bytes, end: bytes) -> Work[int]:
        """Return how many keys a range would have."""
        keys = self._space.keys
        count = keys.count(start, end) + len(within(self._new, start, end))
        for removed_start, removed_end in self.removed:
            # Subtract the overlap of both ranges; an empty end is no bound.
            overlap_end = min(end, removed_end) if end and removed_end else end or removed_end
            count -= keys.count(max(start, removed_start), overlap_end)
        yield
        return count

    def _keys(self, start: bytes, end: bytes, descending: bool) -> Iterator[bytes]:
        return self._with_present_keys([self._new], start, end, descending)


def view_at(space: KeySpace, revision: int) -> View:
    """Return the entries as of a revision that is still known; the present ones for 0."""
    if not revision or space.history is None or revision == space.present_revision:
        return View(space)
    return OldView(space, space.history, revision)
