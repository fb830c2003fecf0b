"""The history of the store: the changes of each recent revision, with the entry that each change replaced.

A watch needs the changes, in order. A read at an old revision needs the entries that were current then. If a key has
changed since, that is the entry which its first later change replaced. No entry is copied: the history refers to the
same bytes that the store has, or had.

Revisions are grouped into blocks. Each block has an index of the first entry that it replaced for each key. So a read
searches some hundred blocks instead of a hundred thousand changes. The index costs one dict item for each change, and
is freed with its block.

When the history is too large, or a client has compacted it, the oldest revisions are *swept* (dropped), a few with each
command. Their number depends only on the commands, so all nodes keep the same revisions. The boundaries of blocks have
no effect on any result.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, islice
from operator import attrgetter, itemgetter

import msgspec

from zraft.machines.kv.commands import HISTORY_BYTES_MAX

CHANGE_BYTES = 300
"""The memory that one change is assumed to take, without the entry that it has replaced."""
SWEPT_MAX = 1_000
"""One sweep stops once the revisions that it has dropped contain this many changes."""
SWEEP_TO = 7 / 8
"""The share of its limit to which an oversized history is reduced.

Dropping many revisions at once is faster than one by one.
"""
BLOCK_CHANGES = 1_000
"""A block takes no further revision once it has so many changes. A revision with so many gets a block of its own."""
_PART_BYTES = 128 << 10
_FIRST = attrgetter("first")
_BEFORE = itemgetter(1)

Change = tuple[bytes, bytes | None, bytes | None]
"""A key, its encoded entry before, and after; None where there was none."""
Replaced = dict[bytes, bytes | None]
"""For the keys that some revisions have changed: the entry before the first of these changes."""


class _Block:
    """Consecutive revisions from `first` on, with an index of the entries that they replaced."""

    def __init__(self, first: int) -> None:
        self.first = first
        self.revisions: list[Sequence[Change]] = []
        self.count = 0
        """How many changes it has had."""
        self.replaced: Replaced = {}
        """The index. It is incomplete once the block's first revisions are swept, but then no read uses it."""
        self._removed: list[bytes] = []
        self._sorted_length = 0

    def note(self, change: Change) -> None:
        """Put a change into the index."""
        key, before, after = change
        self.count += 1
        self.replaced.setdefault(key, before)
        if after is None:
            self._removed.append(key)

    def removed(self) -> list[bytes]:
        """Return the keys that were removed, in order; a key may come several times."""
        if self._sorted_length != len(self._removed):
            self._removed.sort()
            self._sorted_length = len(self._removed)
        return self._removed


class History:
    """The changes of the newest revisions.

    `present` has the current encoded entries by key. `compacted` is the first revision that can be read: the
    store's current one.
    """

    def __init__(self, present: Mapping[bytes, bytes], compacted: int) -> None:
        self._present = present
        self.bytes_max = HISTORY_BYTES_MAX
        """The current size limit, from the newest `SetHistoryLimit`."""
        self.compacted = compacted
        """The first revision that can be read."""
        self.first = compacted + 1
        """The first revision whose changes are known."""
        self._blocks: list[_Block] = []
        """The changes of each revision from `first` on, in order."""
        self.unfinished: list[Change] = []
        """The changes of the next revision so far."""
        self.bytes = 0
        """The size of the finished revisions; the same on all nodes."""

    def begin_empty(self) -> None:
        """Know revision 1, that of a new store: nothing changed in it."""
        self.first = 1
        self._open_block().revisions.append(())

    # -- adding --------------------------------------------------------------------------------------------------------

    def add(self, change: Change) -> None:
        """Record a change of the next revision."""
        block = self._blocks[-1] if self.unfinished else self._open_block()
        if len(self.unfinished) == BLOCK_CHANGES and block.revisions:
            # The revision has become so large that it moves into a block of its own.
            block.count -= BLOCK_CHANGES
            block = _Block(block.first + len(block.revisions))
            self._blocks.append(block)
            for earlier in self.unfinished:
                block.note(earlier)
        self.unfinished.append(change)
        block.note(change)

    def finish(self) -> None:
        """End the next revision, and forget what is too old."""
        self._close_revision()
        if self.bytes > self.bytes_max or self.first < self.compacted:
            self.sweep()

    def add_puts(self, puts: list[Change]) -> None:
        """Record each put as a revision of its own. This is a faster form of calling `add` and `finish` for each."""
        while puts:
            block = self._open_block()
            size = self.bytes
            count = 0
            # While compacted revisions remain, a sweep follows each put.
            size_max = 0 if self.first < self.compacted else self.bytes_max
            note = block.replaced.setdefault
            for key, before, _after in puts:  # Up to the put after which `finish` would sweep.
                note(key, before)
                count += 1
                size += CHANGE_BYTES if before is None else CHANGE_BYTES + len(before)
                if size > size_max:
                    break
            block.revisions += zip(puts[:count])  # A tuple of one change for each revision.
            block.count += count
            self.bytes = size
            puts = puts[count:]
            if size > size_max:
                self.sweep()

    def _close_revision(self) -> None:
        """Turn the unfinished changes into a revision of the last block."""
        changes = tuple(self.unfinished)
        self.unfinished.clear()
        self._blocks[-1].revisions.append(changes)
        self.bytes += size_of(changes)

    def _open_block(self) -> _Block:
        """Return the block for the next revision."""
        if not self._blocks:
            self._blocks.append(_Block(self.first))
        elif (last := self._blocks[-1]).count >= BLOCK_CHANGES:
            self._blocks.append(_Block(last.first + len(last.revisions)))
        return self._blocks[-1]

    # -- reading -------------------------------------------------------------------------------------------------------

    def changes(self, first: int) -> Iterator[tuple[int, Sequence[Change]]]:
        """Yield each finished revision from `first` on, which must not be compacted, with its changes."""
        for block in islice(self._blocks, self._place(first), None):
            start = max(first, block.first)
            yield from enumerate(block.revisions[start - block.first :], start)

    def replaced_after(self, revision: int) -> list[Replaced]:
        """Return what all changes after a revision have replaced, unfinished ones too; the oldest changes first."""
        loose, blocks = self._after(revision)
        return [{key: before for key, before, _after in reversed(loose)}, *(block.replaced for block in blocks)]

    def removed_after(self, revision: int) -> list[list[bytes]]:
        """Return sorted lists with all keys that were removed after a revision, and some that were removed before."""
        return [keys for block in self._blocks[self._place(revision + 1) :] if (keys := block.removed())]

    def count_after(self, revision: int) -> int:
        """Return how many changes there were after a revision, unfinished ones too."""
        loose, blocks = self._after(revision)
        return len(loose) + sum(block.count for block in blocks)

    def _after(self, revision: int) -> tuple[list[Change], list[_Block]]:
        """Return the changes after a revision up to the end of its block, and the later blocks.

        The first are called *loose*, since no index covers just them: that of their block has earlier changes too.
        """
        blocks = self._blocks[self._place(revision + 1) :]
        if not blocks or blocks[0].first > revision:
            return [], blocks
        own, *later = blocks
        rest = own.revisions[revision + 1 - own.first :]
        unfinished = () if later else self.unfinished  # They belong to the last block.
        return list(chain(*rest, unfinished)), later

    def _place(self, revision: int) -> int:
        """Return the position of the block that has a revision, or of the nearest one."""
        return max(0, bisect_right(self._blocks, revision, key=_FIRST) - 1)

    # -- forgetting ----------------------------------------------------------------------------------------------------

    def compact(self, revision: int) -> None:
        """Forget what can only be read before `revision`. This and later commands free the memory."""
        self.compacted = max(self.compacted, revision)
        self.sweep()

    @property
    def must_sweep(self) -> bool:
        """Whether the history exceeds its limit, or still has revisions that were compacted."""
        return bool(self._blocks) and (self.bytes > self.bytes_max or self.first < self.compacted)

    def sweep(self) -> None:
        """Drop the oldest revisions while `must_sweep` holds, up to `SWEPT_MAX` changes at a time."""
        first = self.first
        size = self.bytes
        removed = 0
        size_max = self.bytes_max * SWEEP_TO if size > self.bytes_max else self.bytes_max
        for changes in chain.from_iterable(block.revisions for block in self._blocks):
            if removed >= SWEPT_MAX or (size <= size_max and first >= self.compacted):
                break
            first += 1
            removed += len(changes)
            if len(changes) == 1:  # The same as `size_of`, without a call for each put.
                size -= len(changes[0][1] or b"") + CHANGE_BYTES  # Item 1 of a change is the entry before it.
            else:
                size -= size_of(changes)
        if first != self.first:
            self._drop_before(first)
            self.first = first
            self.bytes = size
            # If no revision is left, `first` is the next one, and the current one can still be read.
            self.compacted = max(self.compacted, first if self._blocks else first - 1)

    def _drop_before(self, first: int) -> None:
        del self._blocks[: self._place(first)]
        block = self._blocks[0]
        if block.first < first:
            del block.revisions[: first - block.first]
            block.first = first
            block.replaced.clear()  # It would keep the forgotten entries in memory.
        if not block.revisions:
            del self._blocks[0]

    # -- snapshots -----------------------------------------------------------------------------------------------------

    def parts(self) -> Iterator[HistoryPart]:
        """Return all of it as of this call, in parts for the chunks of a snapshot."""
        return _parts(self.first, list(chain.from_iterable(block.revisions for block in self._blocks)))

    def restore(self, first: int, parts: Iterator[HistoryPart], keys: dict[bytes, bytes]) -> None:
        """Replace the changes by those of a snapshot.

        `keys` maps each current key to itself, so that the history shares these bytes objects with the store.
        """
        saved = [change for part in parts for change in part.changes]
        after: dict[bytes, bytes | None] = {}
        """A snapshot has only the entry before each change. Going backwards, that is the one after the previous."""
        found = deque[Change]()
        for change in reversed(saved):
            key = keys.setdefault(change.key, change.key)
            found.appendleft((key, change.before, after.get(key, self._present.get(key))))
            after[key] = change.before
        self.first = first
        self._blocks = []
        if first == 1:
            self.begin_empty()
        revision = 0
        for change, whole in zip(saved, found, strict=True):
            if change.revision != revision and self.unfinished:
                self._close_revision()
            revision = change.revision
            self.add(whole)
        if self.unfinished:
            self._close_revision()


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
    return CHANGE_BYTES * len(changes) + sum(map(len, filter(None, map(_BEFORE, changes))))


def _parts(first: int, revisions: list[Sequence[Change]]) -> Iterator[HistoryPart]:
    found: list[_SavedChange] = []
    size = 0
    for revision, changes in enumerate(revisions, first):
        for key, before, _after in changes:
            found.append(_SavedChange(revision, key, before))
            size += len(key) + len(before or b"") + 10  # About 10 bytes for the revision and the headers.
            if size > _PART_BYTES:
                yield HistoryPart(found)
                found = []
                size = 0
    if found:
        yield HistoryPart(found)
