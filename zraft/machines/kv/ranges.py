"""Reads ranges of keys: as of one revision, sorted, filtered and in pages."""

from collections.abc import Iterator

import msgspec

from zraft.errors import InvalidRequest
from zraft.machines.kv import commands
from zraft.machines.kv.commands import PAGE_BYTES_MAX, SORTED_MAX, Field, Range
from zraft.machines.kv.keyspace import NOW, Kept, KeySpace, View, decode_kept

LOOKED_AT_MAX = 20_000
"""How many keys one page looks at. A page that finds too few entries among them is short, and says where to go on."""
_EMPTY = msgspec.Raw(commands.encode(b""))


class Page(msgspec.Struct, frozen=True, array_like=True, gc=False):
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


def check(space: KeySpace, query: Range) -> None:
    """Raise `InvalidRequest` if a range cannot be read."""
    if query.revision > space.revision:
        raise InvalidRequest(f"revision {query.revision} is in the future; the store is at {space.revision}")
    compacted = space.compacted
    if 0 < query.revision < compacted:
        raise InvalidRequest(f"revision {query.revision} has been compacted; the oldest that is known is {compacted}")
    if query.order != Field.KEY and not query.count_only:
        count = space.at(query.revision or NOW).count(query.key, end_of(query.key, query.end))
        if count > SORTED_MAX:
            raise InvalidRequest(
                f"the range has {count:,} keys; up to {SORTED_MAX:,} can be sorted by something else than the key"
            )


def read(space: KeySpace, query: Range, term: int, view: View | None = None) -> Page:
    """Return the entries of a range that `check` has accepted; from `view` instead of its revision, if that is given."""
    view, end = view or space.at(query.revision or NOW), end_of(query.key, query.end)
    count = 0 if query.uncounted else view.count(query.key, end)
    if query.count_only:
        return Page([], count, False, None, space.present_revision, term)
    if query.order != Field.KEY:
        found, more = _sorted(view, query)
        return Page(found, count, more, None, space.present_revision, term)
    entries: list[msgspec.Raw] = []
    size = 0
    for number, key in enumerate(view.keys(query.key, end, descending=query.descending)):
        is_full = size >= PAGE_BYTES_MAX or number >= LOOKED_AT_MAX
        entry = None if is_full else view.entry(key)
        shown = None if entry is None else _shown(entry, query)
        if is_full or (shown is not None and query.limit and len(entries) == query.limit):
            # A descending range goes on before the last key that was looked at, which is right after this one.
            return Page(entries, count, True, key + b"\0" if query.descending else key, space.present_revision, term)
        if shown is not None:
            entries.append(shown)
            size += len(shown)
    return Page(entries, count, False, None, space.present_revision, term)


def _shown(entry: bytes, query: Range) -> msgspec.Raw | None:
    """Return an entry as the query wants it, or None if it does not."""
    if not query.keys_only and query.changed == query.created == (0, 0):
        return msgspec.Raw(entry)
    kept = decode_kept(entry)
    if not (_lies_in(kept.mod_revision, query.changed) and _lies_in(kept.create_revision, query.created)):
        return None
    return msgspec.Raw(commands.encode(_without_value(kept)) if query.keys_only else entry)


def _lies_in(revision: int, bounds: tuple[int, int]) -> bool:
    return bounds[0] <= revision and (revision <= bounds[1] or not bounds[1])


def _without_value(kept: Kept) -> Kept:
    return Kept(kept.key, _EMPTY, kept.create_revision, kept.mod_revision, kept.version, kept.lease)


def _sorted(view: View, query: Range) -> tuple[list[msgspec.Raw], bool]:
    """Return all entries, sorted by another field, as far as they fit; and whether some are left out."""
    found = [commands.decode_entry(entry) for entry in _all(view, query)]
    found.sort(key=commands.SORT_KEYS[query.order], reverse=query.descending)
    entries: list[msgspec.Raw] = []
    size = 0
    for entry in found:
        shown = _shown(commands.encode(entry), query)
        if shown is None:
            continue
        if size >= PAGE_BYTES_MAX or (query.limit and len(entries) == query.limit):
            return entries, True
        entries.append(shown)
        size += len(shown)
    return entries, False


def _all(view: View, query: Range) -> Iterator[bytes]:
    for key in view.keys(query.key, end_of(query.key, query.end)):
        if (entry := view.entry(key)) is not None:
            yield entry
