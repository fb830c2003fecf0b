"""Reads ranges of keys: as of one revision, sorted, filtered and in pages.

A `View` has the entries as of one revision, and yields them in short slices. A bare ``yield`` lets the node pause. A
`Kept` is an entry whose key and value are not decoded. A query's *bounds* are its limits on the revisions of entries.
"""

from collections.abc import Callable, Iterable, Iterator
from heapq import merge
from itertools import chain
from operator import attrgetter, itemgetter
from typing import Any

import msgspec

from zraft.errors import Compacted, FutureRevision, TooLarge
from zraft.machines.kv import commands
from zraft.machines.kv.commands import PAGE_BYTES_MAX, Field, Range
from zraft.machines.kv.keyspace import Kept, KeySpace, decode_kept, with_lease_field
from zraft.machines.kv.views import View, view_at
from zraft.machines.work import SLICE_ITEMS, Work, sliced

LOOKED_AT_MAX = 20_000
"""How many keys one page looks at. A page that finds too few entries among them is short, and says where to go on."""
LONG_BYTES = 16 << 10
"""Copying a value of more than this length takes long enough that a pause may follow."""
_EMPTY = msgspec.Raw(commands.encode(b""))
_NUMBERS = {
    Field.VERSION: attrgetter("version"),
    Field.CREATED: attrgetter("create_revision"),
    Field.CHANGED: attrgetter("mod_revision"),
    Field.LEASE: attrgetter("lease"),
}
_ORDER = itemgetter(0)
_decode_value = msgspec.msgpack.Decoder(bytes).decode


class RangePage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A `commands.Found` whose entries are already encoded."""

    entries: list[msgspec.Raw]
    count: int
    more: bool
    next: bytes | None
    revision: int
    term: int


def end_of(key: bytes, end: bytes | None) -> bytes:
    """Return the end of a range whose `end` may stand for `key` alone."""
    return key + b"\0" if end is None else end


def field_of(field: Field) -> Callable[[Kept], Any]:
    """Return the function that reads a field other than the key. Only that for the value copies anything."""
    return _NUMBERS.get(field) or (lambda kept: _decode_value(kept.value))


def check_revision(space: KeySpace, revision: int, oldest: int) -> None:
    """Raise an error unless a revision lies between `oldest` and the present one."""
    if revision > space.revision:
        raise FutureRevision(f"revision {revision} is in the future; the store is at {space.revision}")
    if revision < oldest:
        known = space.compacted
        raise Compacted(f"revision {revision} has been compacted; the oldest that is known is {known}", known)


def check(space: KeySpace, query: Range, sorted_max: int) -> Work[None]:
    """Raise `InvalidRequest` if a range cannot be read."""
    if query.revision:
        check_revision(space, query.revision, space.compacted)
    if query.order != Field.KEY and not query.count_only:
        count = yield from view_at(space, query.revision).count(query.key, end_of(query.key, query.end))
        if count > sorted_max:
            raise TooLarge(
                f"the range has {count:,} keys; up to {sorted_max:,} can be sorted by something else than the key"
            )


def read(
    space: KeySpace, query: Range, term: int, view: View | None = None, page_max: tuple[int, int] | None = None
) -> Work[RangePage]:
    """Return the entries of a range that `check` has accepted.

    A `view` is read instead of the query's revision. `page_max` overrides where a page ends: at how many bytes, and at
    how many keys looked at.
    """
    view = view or view_at(space, query.revision)
    bytes_max, keys_max = page_max or (PAGE_BYTES_MAX, LOOKED_AT_MAX)
    count = 0 if query.uncounted else (yield from view.count(query.key, end_of(query.key, query.end)))
    if query.count_only:
        return RangePage([], count, False, None, space.present_revision, term)
    if query.order != Field.KEY:
        entries, more = yield from _first_of((yield from _sorted(view, query)), query, bytes_max)
        return RangePage(entries, count, more, None, space.present_revision, term)
    entries, key = yield from _by_key(view, query, bytes_max, keys_max)
    # `key` is the first one left out. For a descending range, `next` is an exclusive end, so it lies just after `key`.
    following = key + b"\0" if key is not None and query.descending else key
    return RangePage(entries, count, key is not None, following, space.present_revision, term)


def _by_key(view: View, query: Range, bytes_max: int, keys_max: int) -> Work[tuple[list[msgspec.Raw], bytes | None]]:
    """Return the entries of one page, and the first key that it leaves out."""
    entries: list[msgspec.Raw] = []
    size = 0
    looked_at = 0
    for part in view.slices(query.key, end_of(query.key, query.end), descending=query.descending):
        for key, entry in part:
            is_full = size >= bytes_max or looked_at >= keys_max
            shown = None if is_full or entry is None else _shown(entry, query)
            if is_full or (shown is not None and query.limit and len(entries) == query.limit):
                return entries, key
            looked_at += 1
            if shown is not None:
                entries.append(shown)
                size += len(shown)
        yield
    return entries, None


def _shown(entry: bytes, query: Range) -> msgspec.Raw | None:
    """Return an entry in the form that the query asks for; None if the query's bounds exclude it."""
    if not query.keys_only and query.changed == query.created == (0, 0):
        return msgspec.Raw(entry)
    kept = decode_kept(entry)
    if not _is_wanted(kept, query):
        return None
    return msgspec.Raw(with_lease_field(_without_value(kept)) if query.keys_only else entry)


def _is_wanted(kept: Kept, query: Range) -> bool:
    return _lies_in(kept.mod_revision, query.changed) and _lies_in(kept.create_revision, query.created)


def _lies_in(revision: int, bounds: tuple[int, int]) -> bool:
    """Return whether a revision lies within inclusive bounds; an upper bound of 0 means none."""
    lowest, highest = bounds
    return lowest <= revision and (revision <= highest or not highest)


def _without_value(kept: Kept) -> Kept:
    return Kept(kept.key, _EMPTY, kept.create_revision, kept.mod_revision, kept.version, kept.lease, kept.deadline_ms)


def _sorted(view: View, query: Range) -> Work[Iterator[Kept]]:
    """Return the wanted entries, sorted by a field other than the key.

    Each slice is sorted on its own, and the results are merged. With a small limit, only ``limit + 1`` entries are
    kept.
    """
    field = field_of(query.order)
    has_bounds = query.changed != (0, 0) or query.created != (0, 0)
    # A run is a sorted list of pairs: the value of the field, and the entry.
    runs: list[list[tuple[Any, Kept]]] = []
    for part in view.slices(query.key, end_of(query.key, query.end)):
        found = [decode_kept(entry) for _, entry in part if entry is not None]
        run = []
        wanted = [kept for kept in found if _is_wanted(kept, query)] if has_bounds else found
        for kept in wanted:
            run.append((field(kept), kept))
            if query.order == Field.VALUE and len(kept.value) > LONG_BYTES:
                yield
        if 0 < query.limit < SLICE_ITEMS:
            runs = [sorted(chain(*runs, run), key=_ORDER, reverse=query.descending)[: query.limit + 1]]
        else:
            runs.append(sorted(run, key=_ORDER, reverse=query.descending))
        yield
    return map(itemgetter(1), merge(*runs, key=_ORDER, reverse=query.descending))


def _first_of(found: Iterable[Kept], query: Range, bytes_max: int) -> Work[tuple[list[msgspec.Raw], bool]]:
    """Return as many entries as fit, and whether some are left out."""
    entries: list[msgspec.Raw] = []
    size = 0
    for part in sliced(found):
        for kept in part:
            if size >= bytes_max or (query.limit and len(entries) == query.limit):
                return entries, True
            entries.append(msgspec.Raw(with_lease_field(_without_value(kept) if query.keys_only else kept)))
            size += len(entries[-1])
        yield
    return entries, False
