"""Finds the changes of some keys in the history of the store, for clients that watch them."""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate, islice

import msgspec

from zraft.machines.kv.commands import PAGE_BYTES_MAX, KeyValue, WatchRest
from zraft.machines.kv.history import Change
from zraft.machines.kv.keyspace import KeySpace, with_lease_field
from zraft.machines.kv.range_index import is_in
from zraft.machines.work import SLICE_ITEMS, Work

REVISIONS_MAX = 10_000
"""How many revisions one answer looks at."""
NEWS_BYTES_MAX = (16 << 20) - (128 << 10)
"""How many bytes of entries fit into one message. A longer revision is sent in parts."""


class _Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A `commands.Change` whose entries are already encoded."""

    entry: msgspec.Raw
    removed: bool
    previous: msgspec.Raw | None

    @property
    def size(self) -> int:
        """Bytes of both entries."""
        return len(self.entry) + len(self.previous or b"")


class News(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A `commands.News` whose entries are already encoded."""

    changes: list[_Change]
    next: int
    compacted: int
    term: int
    part: list[_Change] = []


def read(space: KeySpace, query: WatchRest, term: int) -> Work[News]:
    """Return the changes that a watch asks for, as far as they fit into one answer.

    If there are no more changes, `News.next` is the revision after the store's current one.
    """
    history = space.history
    assert history is not None, "called below feature level 1"
    first = query.first or space.revision + 1
    if first < min(max(history.first, history.compacted), space.revision + 1):
        return News([], first, max(history.first, history.compacted), term)
    changes: list[_Change] = []
    size = 0
    for revision, changed in islice(history.changes(first), REVISIONS_MAX):
        if size >= PAGE_BYTES_MAX:
            break
        found, found_bytes = yield from _wanted(changed, revision, query)
        size += found_bytes
        if size > NEWS_BYTES_MAX:
            if changes:  # This revision follows in the next answer.
                return News(changes, first, 0, term)
            return _part(found, revision, term)
        changes += found
        first = revision + 1
    return News(changes, first, 0, term)


def _wanted(changed: Sequence[Change], revision: int, query: WatchRest) -> Work[tuple[list[_Change], int]]:
    """Return the watched changes of a revision that the client lacks, and their size; stop above `NEWS_BYTES_MAX`."""
    found: list[_Change] = []
    size = 0
    to_skip = query.known if revision == query.first else 0
    # The count starts at the revision, so that many short revisions in a row also reach a pause.
    for number, change in enumerate(changed, revision):
        if not number % SLICE_ITEMS:
            yield
        if size > NEWS_BYTES_MAX:
            break
        key = change[0]
        if not is_in(query.ranges, key):
            continue
        to_skip -= 1
        if to_skip < 0:
            found.append(_change(change, revision, query.previous))
            size += found[-1].size
    return found, size


def _part(changes: list[_Change], revision: int, term: int) -> News:
    """Return as much of one revision as fits. Clients of version 0.2.0 know no parts; to them, it says "compacted"."""
    count = bisect_right(list(accumulate(each.size for each in changes)), NEWS_BYTES_MAX)
    return News([], revision, revision + 1, term, changes[:count])


def _change(change: Change, revision: int, wants_previous: bool) -> _Change:
    """Encode a change for a watch. The previous entry is left out if both together would not fit into a message."""
    key, before, after = change
    shown = after if after is not None else with_lease_field(KeyValue(key, b"", 0, revision, 0))
    fits = len(shown) + len(before or b"") <= NEWS_BYTES_MAX
    previous = msgspec.Raw(before) if wants_previous and before and fits else None
    return _Change(msgspec.Raw(shown), removed=after is None, previous=previous)
