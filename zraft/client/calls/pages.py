"""Reads a range of the store page by page, all as of the first page's revision. No I/O."""

import msgspec

from zraft.machines.kv import commands
from zraft.machines.kv.commands import Field, Found, KeyValue, Range


class Pages:
    """Paginates one range query.

    A node can sort by a field other than the key only if the result fits on one page. A longer result is read in the
    order of its keys, and sorted here.

    Attributes
    ----------
    next : Range or None
        The query for the next page; None after the last.
    is_unsorted : bool
        Whether `found` needs all entries, to sort them. Otherwise `add` returns them in their final order.
    """

    def __init__(self, query: Range, expired_ms: int = 0) -> None:
        self._expired_ms = expired_ms
        """Keys with a TTL deadline up to this time count as expired. Taken from the first page; see `Found`."""
        self._total: int | None = None
        """The `count` of the first page."""
        self._wanted = self._query = query
        """`_wanted` stays the caller's query. `_query` is the one that is sent, which may be in the order of keys."""
        self.next: Range | None = query
        self.is_unsorted = False
        self._first: Found | None = None
        self._count = 0
        """How many entries `add` has returned."""
        self._more = False
        """Whether the range has more entries than were read."""
        self._following: bytes | None = None
        """The key at which the range continues after the limit, if there are more entries."""

    @property
    def count_max(self) -> int:
        """An upper bound on the number of entries in all pages; 0 before the first page."""
        count = 0 if self._first is None else self._first.count
        return min(count, self._query.limit or count)

    def add(self, page: Found) -> list[KeyValue]:
        """Process the answer to the query `next`; return the page's entries that belong to the result."""
        query = self._query
        page = self._as_of_first(page)
        # A result in another order does not fit on one page. So start again, and read all entries in the order of keys.
        if query.order != Field.KEY and page.more and not 0 < query.limit <= len(page.entries):
            changes = {"order": Field.KEY, "descending": False, "limit": 0, "keys_only": False}
            self.next = self._query = msgspec.structs.replace(
                query, revision=query.revision or page.revision, **changes
            )
            self.is_unsorted = True
            return []
        first = self._first = self._first or page
        if query.limit and self._count == query.limit:  # This page was read only to see whether there are more.
            entries = []
            self._more = bool(page.entries)
            is_last = self._more or page.next is None
        else:
            entries = page.entries
            self._more = page.more
            self._following = page.next
            self._count += len(entries)
            # With bounds on revisions, the remaining keys may all be filtered out. Only another page shows whether
            # there are more.
            has_bounds = query.changed != (0, 0) or query.created != (0, 0)
            has_reached_limit = 0 < query.limit <= self._count  # A limit of 0 is no limit.
            is_last = page.next is None or (has_reached_limit and not has_bounds)
        self.next = None if is_last else self._from(page.next, query.revision or first.revision)
        return entries

    def _as_of_first(self, page: Found) -> Found:
        """Hide the keys that were past their deadline at the first page."""
        if self._total is None:
            self._total = page.count
            self._expired_ms = self._expired_ms or page.expired_ms
        if not self._expired_ms:
            return page
        # A key without a TTL has the deadline 0.
        live = [each for each in page.entries if not 0 < each.deadline_ms <= self._expired_ms]
        return msgspec.structs.replace(page, entries=live, count=self._total)

    def _from(self, place: bytes | None, revision: int) -> Range:
        """Return the query for the rest of the range, which continues at the key `place`."""
        query = self._query
        end = query.key + b"\0" if query.end is None else query.end
        rest = {"end": place} if query.descending else {"key": place, "end": end}
        limit = max(1, query.limit - self._count) if query.limit else 0
        return msgspec.structs.replace(query, revision=revision, uncounted=True, limit=limit, **rest)

    def found(self, entries: list[KeyValue]) -> Found:
        """Return the combined result of all pages, given the `entries` that `add` has returned."""
        assert self._first is not None, "called before the last page"
        if not self.is_unsorted:
            following = self._following if self._more else None
            return msgspec.structs.replace(self._first, entries=entries, more=self._more, next=following)
        query = self._wanted
        ordered = sorted(entries, key=commands.SORT_KEYS[query.order], reverse=query.descending)
        shown = ordered[: query.limit or None]
        if query.keys_only:
            shown = [msgspec.structs.replace(entry, value=b"") for entry in shown]
        return msgspec.structs.replace(self._first, entries=shown, more=len(shown) < len(entries), next=None)
