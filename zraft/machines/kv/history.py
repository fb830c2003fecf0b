"""The changes of each revision, from a first revision on, with what each entry was before.

A watch needs the changes, in order. A read at an old revision needs the entries that were in force then: where a key has changed
since, that is what its first change after that revision has replaced. Nothing is copied: all entries are those that the store has,
or had.

Most changes are never looked at, so a change is only appended. The oldest revisions go first, a few with each command, when the
history is too large or when a client has compacted it. How many go follows from the commands alone, so all nodes keep the same.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, count, islice

import msgspec

from zraft.machines.kv.commands import HISTORY_BYTES_MAX

CHANGE_BYTES = 300
"""What a change may cost in memory, without the entry that it has replaced: 120 bytes, and more while an old revision is read."""
SWEPT_MAX = 1_000
"""A command removes revisions until they have had so many changes."""
SWEEP_TO = 7 / 8
"""A history that is too large is reduced to this part of its limit: many revisions at once take less time than each alone."""
FEW = 100
"""Up to so many changed keys are put into their places one by one; for more it is quicker to sort all."""
_PART_BYTES = 128 << 10

Change = tuple[bytes, bytes | None, bytes | None]
"""A key, its encoded entry before, and after; None where there was none."""


class History:
    """The changes of the newest revisions.

    Parameters
    ----------
    present
        The encoded entries in force, by key.
    compacted
        The first revision that can be read: the store's present one.
    """

    def __init__(self, present: Mapping[bytes, bytes], compacted: int) -> None:
        self._present = present
        self.bytes_max = HISTORY_BYTES_MAX
        """The limit in force, from the newest `SetHistoryLimit`."""
        self.compacted = compacted
        """The first revision that can be read."""
        self.first = compacted + 1
        """The first revision whose changes are known."""
        self._changes: deque[Sequence[Change]] = deque()
        """The changes of each revision from `first` on, in order."""
        self.bytes = 0
        """The size of all this; the same on all nodes."""
        self._past = Past(0, present)

    def begin_empty(self) -> None:
        """Know revision 1, that of a new store: nothing changed in it."""
        self.first = 1
        self._changes.append(())

    def add(self, changes: Sequence[Change], size: int) -> None:
        """Record the changes of the next revision with their `size_of`, and forget what is too old."""
        self._changes.append(changes)
        self.bytes += size
        if self.bytes > self.bytes_max or self.first < self.compacted:
            self.sweep()

    # -- reading -----------------------------------------------------------------------------------------------------------

    def changes(self, first: int) -> Iterator[tuple[int, Sequence[Change]]]:
        """Yield each revision from `first` on, which must not be compacted, with its changes."""
        start = max(0, first - self.first)
        return zip(count(self.first + start), self._from(start), strict=False)

    def _from(self, start: int) -> Iterable[Sequence[Change]]:
        """Return the changes from a position on. A deque is quick only at its ends, so this begins at the nearer one."""
        length = len(self._changes) - start
        if length >= start:
            return islice(self._changes, start, None)
        newest = list(islice(reversed(self._changes), max(0, length)))
        newest.reverse()
        return newest

    def past(self, revision: int) -> "Past":
        """Return the entries as of `revision` of all keys that have changed since; it must not be compacted."""
        if self._past.revision != revision:
            self._past = Past(revision, self._present)
        self._past.add(chain.from_iterable(self._from(max(0, self._past.last + 1 - self.first))))
        self._past.last = self.first + len(self._changes) - 1
        return self._past

    # -- forgetting --------------------------------------------------------------------------------------------------------

    def compact(self, revision: int) -> None:
        """Forget what can only be read before `revision`. This and later commands free the memory."""
        self.compacted = max(self.compacted, revision)
        self.sweep()

    @property
    def must_sweep(self) -> bool:
        """Whether there is more than needed."""
        return bool(self._changes) and (self.bytes > self.bytes_max or self.first < self.compacted)

    def sweep(self) -> None:
        """Remove the oldest revisions, a limited number, as long as there is more than needed."""
        changes, first, size, removed = self._changes, self.first, self.bytes, 0
        size_max = self.bytes_max * SWEEP_TO if size > self.bytes_max else self.bytes_max
        while changes and removed < SWEPT_MAX and (size > size_max or first < self.compacted):
            first += 1
            for _, before, _after in changes.popleft():  # As `size_of`, without a call for each put.
                size -= len(before) + CHANGE_BYTES if before else CHANGE_BYTES
                removed += 1
        if first != self.first:
            self.first, self.bytes = first, size
            self.compacted = max(self.compacted, first if changes else first - 1)
        if self._past.revision < self.compacted:
            self._past = Past(0, self._present)

    # -- snapshots ---------------------------------------------------------------------------------------------------------

    def parts(self) -> Iterator["HistoryPart"]:
        """Return all of it as of this call, in parts for the chunks of a snapshot."""
        return _parts(self.first, list(self._changes))

    def restore(self, parts: Iterator["HistoryPart"], keys: dict[bytes, bytes]) -> None:
        """Add the changes of another history; `keys` has the keys in force, so that they are not stored twice."""
        saved = [change for part in parts for change in part.changes]
        after: dict[bytes, bytes | None] = {}
        """What the entry of each key was after the change that comes next here, from the newest to the oldest."""
        revision, found = 0, deque[Change]()
        for change in reversed(saved):
            if change.revision != revision and found:
                self._changes.appendleft(tuple(found))
                found.clear()
            revision, key = change.revision, keys.setdefault(change.key, change.key)
            found.appendleft((key, change.before, after.get(key, self._present.get(key))))
            after[key] = change.before
        if found:
            self._changes.appendleft(tuple(found))
        if self.first == 1:
            self._changes.appendleft(())
        self.bytes += sum(map(size_of, self._changes))


class Past:
    """The entries of an old revision that have changed since; kept for the next page of a listing.

    Parameters
    ----------
    revision
        The old revision.
    present
        The encoded entries in force, by key.

    Attributes
    ----------
    last : int
        The changes up to this revision are considered.
    entries : dict
        The entry of each key that has changed; None if it did not exist.
    gone : list of bytes
        The keys that existed then and do not exist now, in order.
    new : list of bytes
        The keys that exist now and did not exist then, in order.
    """

    def __init__(self, revision: int, present: Mapping[bytes, bytes]) -> None:
        self.revision = self.last = revision
        self.entries: dict[bytes, bytes | None] = {}
        self.gone: list[bytes] = []
        self.new: list[bytes] = []
        self._present = present

    def add(self, changes: Iterable[Change]) -> None:
        """Consider more changes, in order: only the first one of each key counts."""
        entries, present = self.entries, self._present
        changed = list(changes)
        for key, before, _after in changed:
            if key not in entries:
                entries[key] = before
        if len(changed) > FEW:
            self.gone, self.new = [], []
            for key, before in entries.items():
                if (before is None) is (key in present):
                    (self.new if before is None else self.gone).append(key)
            self.gone.sort()
            self.new.sort()
            return
        for key, _before, _after in changed:
            _put(self.gone, key, belongs=entries[key] is not None and key not in present)
            _put(self.new, key, belongs=entries[key] is None and key in present)

    def copy(self) -> "Past":
        """Return a copy that can get other changes."""
        made = Past(self.revision, self._present)
        made.entries, made.gone, made.new = dict(self.entries), list(self.gone), list(self.new)
        return made


def _put(keys: list[bytes], key: bytes, *, belongs: bool) -> None:
    """Have a sorted list contain a key, or not."""
    at = bisect_left(keys, key)
    is_there = at < len(keys) and keys[at] == key
    if belongs and not is_there:
        keys.insert(at, key)
    elif is_there and not belongs:
        del keys[at]


def within(keys: Sequence[bytes], start: bytes, end: bytes) -> range:
    """Return the positions of sorted keys that are in a range; an empty `end` is the end of all keys."""
    return range(bisect_left(keys, start), bisect_left(keys, end) if end else len(keys))


class _SavedChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One change, for a snapshot."""

    revision: int
    key: bytes
    before: bytes | None


class HistoryPart(msgspec.Struct, frozen=True, omit_defaults=True):
    """Some changes, for a snapshot."""

    changes: list[_SavedChange] = []


def size_of(changes: Sequence[Change]) -> int:
    """Return how much the changes of a revision count for the limit."""
    size = CHANGE_BYTES * len(changes)
    for _, before, _after in changes:
        if before is not None:
            size += len(before)
    return size


def _parts(first: int, revisions: list[Sequence[Change]]) -> Iterator[HistoryPart]:
    found: list[_SavedChange] = []
    size = 0
    for revision, changes in enumerate(revisions, first):
        for key, before, _after in changes:
            found.append(_SavedChange(revision, key, before))
            size += len(key) + len(before or b"") + 10
            if size > _PART_BYTES:
                yield HistoryPart(found)
                found, size = [], 0
    if found:
        yield HistoryPart(found)
