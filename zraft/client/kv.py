"""The key-value store: reads and writes entries."""

from collections.abc import Callable, Iterable
from concurrent.futures import Future
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from zraft.client.session import Caller, NextQuery
from zraft.client.transactions import Compare, Put, Step, checked, encoded, end_of_prefix, number, raw
from zraft.errors import EmptyKey, InvalidRequest, TooLarge
from zraft.machines.kv import commands
from zraft.machines.kv.commands import Field, Found, KeyValue, Range, TransactionResult
from zraft.wire.requests import From

if TYPE_CHECKING:
    from zraft.client.leases import Lease
    from zraft.client.watches import Watch

Entries = list[KeyValue]
LISTINGS_MAX = 5
"""How often a listing begins, if its revision is compacted before its last page."""
_MACHINE = commands.MACHINE
_encode = commands.encode


class KeyValueClient:
    """The key-value store; use it as `Client.kv`.

    Keys are text, stored as UTF-8, or bytes. Values are bytes. Each method has a variant that starts with ``submit_``
    and returns a future at once; thousands of calls may be under way. The commands of one client are applied in the
    order in which they were submitted. Apart from that, calls under way at the same time may be carried out in any
    order.

    Every method raises these errors of `zraft.errors`:

    * `InvalidRequest` for a key or value that the cluster never accepts; a subclass with a `code` where there is one.
    * `StoreFull` for a write that would grow the store beyond its quota.
    * `Unavailable` if nothing happened.
    * `OutcomeUnknown` and `SessionExpired`, only for commands.

    The futures hold the same errors. Only an `InvalidRequest` that is detected before anything is sent is raised at
    once. The limits apply to writes: entries that were written under larger limits can still be read and removed.
    """

    def __init__(self, client: Caller) -> None:
        self._client = client

    def put(self, key: str | bytes, value: bytes, *, lease: "Lease | int | None" = None) -> int:
        """Set `key` to `value`; return the store's revision, which rises by one with each change.

        With a `lease`, the key is removed when that ends. Without one, the key is detached from its lease.
        """
        if lease is not None:
            return self.transaction(then=[Put(key, value, lease)]).revision
        revision: int = self._client.command(_MACHINE, self._put(key, value), commands.decode_revision)
        return revision

    def submit_put(self, key: str | bytes, value: bytes) -> "Future[int]":
        """Like `put`, but return a future at once."""
        return self._client.submit_command(_MACHINE, self._put(key, value), commands.decode_revision)

    def submit_puts(self, entries: Iterable[tuple[str | bytes, bytes]]) -> "list[Future[int]]":
        """Submit many puts, in order; none of them if one is invalid."""
        puts = [self._put(key, value) for key, value in entries]
        return [self._client.submit_command(_MACHINE, put, commands.decode_revision) for put in puts]

    def get(self, key: str | bytes, *, from_follower: bool = False, stale: bool = False) -> bytes | None:
        """Return the value of `key`, or None if there is none; linearizable, unless `stale`.

        Parameters
        ----------
        from_follower
            Any node may answer, preferably a follower, which relieves the leader. The follower first asks the leader
            for the index that it must have applied, so the answer is still linearizable (thesis §6.4).
        stale
            Any node may answer from its own state, without asking the leader. The answer may be arbitrarily old.
        """
        value: bytes | None = self._client.query(_MACHINE, self._get(key), _read_value, _source(from_follower, stale))
        return value

    def submit_get(
        self, key: str | bytes, *, from_follower: bool = False, stale: bool = False
    ) -> "Future[bytes | None]":
        """Like `get`, but return a future at once."""
        return self._client.submit_query(_MACHINE, self._get(key), _read_value, _source(from_follower, stale))

    def entry(self, key: str | bytes, *, from_follower: bool = False, stale: bool = False) -> KeyValue | None:
        """Return the entry of `key` with its revisions, or None if there is none. The options are those of `get`."""
        source = _source(from_follower, stale)
        entry: KeyValue | None = self._client.query(_MACHINE, self._get(key), commands.decode_entry, source)
        return entry

    def submit_entry(
        self, key: str | bytes, *, from_follower: bool = False, stale: bool = False
    ) -> "Future[KeyValue | None]":
        """Like `entry`, but return a future at once."""
        source = _source(from_follower, stale)
        return self._client.submit_query(_MACHINE, self._get(key), commands.decode_entry, source)

    def delete(self, key: str | bytes) -> bool:
        """Remove `key`; return whether it existed."""
        existed: bool = self._client.command(_MACHINE, self._delete(key), _read_existed)
        return existed

    def submit_delete(self, key: str | bytes) -> "Future[bool]":
        """Like `delete`, but return a future at once."""
        return self._client.submit_command(_MACHINE, self._delete(key), _read_existed)

    def compare_and_set(self, key: str | bytes, expected: bytes | int | None, value: bytes | None) -> int | None:
        """Set `key` to `value` if it is as expected, atomically.

        Parameters
        ----------
        expected
            Bytes: the value that the key must have. A number: the `mod_revision` that the entry must have, which also
            detects a change that was reverted. None: the key must not exist.
        value
            The new value; None removes the key.

        Returns
        -------
        int | None
            The store's new revision, which is also the `mod_revision` of the entry. None if the key was not as expected
            and nothing has changed.
        """
        command = self._compare_and_set(key, expected, value)
        revision: int | None = self._client.command(_MACHINE, command, commands.decode_swapped)
        return revision

    def submit_compare_and_set(
        self, key: str | bytes, expected: bytes | int | None, value: bytes | None
    ) -> "Future[int | None]":
        """Like `compare_and_set`, but return a future at once."""
        command = self._compare_and_set(key, expected, value)
        return self._client.submit_command(_MACHINE, command, commands.decode_swapped)

    def list(
        self, prefix: str | bytes = b"", limit: int = 0, *, from_follower: bool = False, stale: bool = False
    ) -> Entries:
        """Return the entries whose keys begin with `prefix`, in the order of their keys: all, or the first `limit`.

        The other options are those of `get`. All entries are of one revision. While a node runs version 0.1.0, that holds
        only within each page of 1 MiB.
        """
        source = _source(from_follower, stale)
        entries: Entries = self._client.query(_MACHINE, *self._list(prefix, limit), source)
        return entries

    def submit_list(
        self, prefix: str | bytes = b"", limit: int = 0, *, from_follower: bool = False, stale: bool = False
    ) -> "Future[Entries]":
        """Like `list`, but return a future at once."""
        return self._client.submit_query(_MACHINE, *self._list(prefix, limit), _source(from_follower, stale))

    # -- history, transactions and watches -------------------------------------------------------------------------------

    def transaction(
        self, *, when: Iterable[Compare] = (), then: Iterable[Step] = (), otherwise: Iterable[Step] = ()
    ) -> TransactionResult:
        """Carry out `then` if all conditions in `when` hold, and `otherwise` if not; in one revision, all or nothing.

        A transaction has up to 128 conditions, and as many operations in each branch. It reads up to 17 MiB.
        """
        command = encoded(when, then, otherwise)
        result: TransactionResult = self._client.command(_MACHINE, command, commands.decode_transaction)
        return result

    def submit_transaction(
        self, *, when: Iterable[Compare] = (), then: Iterable[Step] = (), otherwise: Iterable[Step] = ()
    ) -> "Future[TransactionResult]":
        """Like `transaction`, but return a future at once."""
        return self._client.submit_command(_MACHINE, encoded(when, then, otherwise), commands.decode_transaction)

    def revision(self) -> int:
        """Return the store's present revision; linearizable."""
        return self.read(Range(b"\0", count_only=True, uncounted=True)).revision

    def read(self, query: Range, *, from_follower: bool = False, stale: bool = False) -> Found:
        """Return the entries of a range, all as of one revision, however many there are.

        It also says how many keys the range has, and which revision that was. The options are those of `get`.
        """
        query = checked(query)
        found: Found = self._client.query(_MACHINE, _encode(query), _all_pages(query), _source(from_follower, stale))
        is_cut = found.more and (not query.limit or len(found.entries) < query.limit)
        if query.order == Field.KEY or not is_cut:
            return found
        # A node sorts only what fits on one page. So all entries are read by key, and sorted here.
        revision = query.revision or found.revision
        changes = {"order": Field.KEY, "descending": False, "limit": 0, "keys_only": False, "revision": revision}
        whole = self.read(msgspec.structs.replace(query, **changes), from_follower=from_follower, stale=stale)
        return _sorted(whole, query)

    def compact(self, revision: int) -> None:
        """Forget what entries were before `revision`. The store forgets the oldest by itself when it is too large."""
        command = commands.Compact(number(revision, "revision"))
        self._client.command(_MACHINE, _encode(command), commands.decode_done)

    def watch(
        self,
        key: str | bytes | None = None,
        *,
        prefix: str | bytes | None = None,
        initial: bool = False,
        start_revision: int = 0,
        previous: bool = False,
        end: str | bytes | None = None,
        puts: bool = True,
        deletes: bool = True,
    ) -> "Watch":
        """Return an iterator over the changes of `key`, or of all keys that begin with `prefix`; close it when done.

        Each change comes once, in order. Changes of one transaction come together.

        Parameters
        ----------
        initial
            Begin with the entries that are there; not together with `start_revision`.
        start_revision
            Begin with the changes of this revision, which must still be known; 0 for what changes from this call on.
        previous
            Also return each entry as it was before.
        end
            Watch all keys from `key` on up to this one, which does not belong to them; empty for no end.
        puts, deletes
            False leaves out the changes of that kind.
        """
        start, end = _watched(key, prefix, end)
        if number(start_revision, "start_revision") and initial:
            raise InvalidRequest(
                "initial= begins with what is there now, and start_revision= earlier; give one of them"
            )
        watcher = self._client.watcher
        begin = partial(watcher.watch, start, end, previous=previous, puts=puts, deletes=deletes)
        if start_revision and watcher.is_in_use:
            return begin(start_revision)
        found = self.read(Range(start, end, count_only=not initial))  # Raises an error if the store cannot be watched.
        watch = begin(start_revision or found.revision + 1)
        watch.begin_with(found.entries)
        return watch

    def _put(self, key: str | bytes, value: bytes) -> bytes:
        _check_value(value)
        return _encode(commands.Put(self._checked_key(key, value), value))

    def _get(self, key: str | bytes) -> bytes:
        return _encode(commands.Get(raw(key)))

    def _delete(self, key: str | bytes) -> bytes:
        return _encode(commands.Delete(raw(key)))

    def _compare_and_set(self, key: str | bytes, expected: bytes | int | None, value: bytes | None) -> bytes:
        if expected is None and value is None:
            raise InvalidRequest(commands.EMPTY_CONDITION)
        if isinstance(expected, int) and (isinstance(expected, bool) or expected < 1):
            raise InvalidRequest(f"expected must be a revision of at least 1, not {expected}")
        if isinstance(expected, int):
            number(expected, "expected")
        if expected is not None and not isinstance(expected, int):
            _check_value(expected)
        if value is None:
            return _encode(commands.CompareAndSet(raw(key), expected, None))
        _check_value(value)
        return _encode(commands.CompareAndSet(self._checked_key(key, value), expected, value))

    def _list(self, prefix: str | bytes, limit: int) -> tuple[bytes, Callable[[bytes], Entries | NextQuery]]:
        listing = _Listing(raw(prefix), number(limit, "limit"))
        return listing.next_page().payload, listing.read

    def _checked_key(self, key: str | bytes, value: bytes) -> bytes:
        """Return the key as bytes; raise `InvalidRequest` if key or value exceeds the limits, if these are known."""
        found = raw(key)
        limits = self._client.limits
        if limits is not None and not (0 < len(found) <= limits.key_bytes_max and len(value) <= limits.value_bytes_max):
            commands.check_entry(found, value, limits.key_bytes_max, limits.value_bytes_max)
        return found


def _watched(key: str | bytes | None, prefix: str | bytes | None, end: str | bytes | None) -> tuple[bytes, bytes]:
    """Return the first key of a watch, and its end."""
    if (key is None) == (prefix is None):
        raise InvalidRequest("a watch needs either a key or prefix=")
    if key is None and end is not None:
        raise InvalidRequest("end= is the end of the keys from a key on, and a prefix has its own; give one of them")
    start = raw(prefix if key is None else key)  # type: ignore[arg-type]
    if not start and prefix is None and end is None:
        raise EmptyKey('the key is empty; prefix="" watches all keys')
    length = max(len(start), len(raw(end or b"")))
    if length > commands.KEY_BYTES_HIGHEST:
        raise TooLarge(f"no key is longer than {commands.KEY_BYTES_HIGHEST:,} bytes, and this has {length:,}")
    if end is None:
        return start, end_of_prefix(start) if key is None else start + b"\0"
    if b"" < raw(end) <= start:
        raise InvalidRequest("the end of a watch must come after its key; an empty end is the end of all keys")
    return start, raw(end)


def _check_value(value: object) -> None:
    if not isinstance(value, bytes):
        raise InvalidRequest(f"a value is bytes, not {type(value).__name__}; encode it, or use DistDict")


def _read_value(result: bytes) -> bytes | None:
    entry = commands.decode_entry(result)
    return None if entry is None else entry.value


def _read_existed(result: bytes) -> bool:
    return commands.decode_deleted(result).existed


class _Listing:
    """Collects the pages of one listing.

    The first query is a `List`, which every version knows. The rest is a `Range` at the revision of the first page.
    """

    def __init__(self, prefix: bytes, limit: int) -> None:
        self._prefix, self._limit = prefix, limit
        self._entries: Entries = []
        self._read_rest: Callable[[bytes], Found | NextQuery] | None = None
        self._has_history = True
        self._attempts = 1

    @property
    def _missing(self) -> int:
        return self._limit - len(self._entries) if self._limit else 0

    def next_page(self) -> NextQuery:
        """Return the query for the next entries as they are now."""
        after = self._entries[-1].key if self._entries else b""
        return NextQuery(_encode(commands.List(self._prefix, after, self._missing)))

    def read(self, result: bytes) -> Entries | NextQuery:
        """Add a page; return all entries, or the query for more."""
        if self._read_rest is not None:
            rest = self._read_rest(result)
            return self._entries + rest.entries if isinstance(rest, Found) else NextQuery(rest.payload, self._refused)
        page = commands.decode_page(result)
        self._entries += page.entries
        if not page.more or 0 < self._limit <= len(self._entries):
            return self._entries
        if not self._has_history:
            return self.next_page()
        start = page.entries[-1].key + b"\0"
        query = Range(start, end_of_prefix(self._prefix), page.revision, self._missing, uncounted=True)
        self._read_rest = _all_pages(query)
        return NextQuery(_encode(query), self._refused)

    def _refused(self, reason: str) -> NextQuery | None:
        """Go on without revisions in a cluster of an older version; begin again if the node lacks this revision."""
        self._read_rest = None
        if reason.startswith(commands.UNKNOWN_QUERY):
            self._has_history = False
        else:
            self._entries, self._attempts = [], self._attempts + 1
        return self.next_page() if self._attempts <= LISTINGS_MAX else None


def _all_pages(query: Range) -> Callable[[bytes], Found | NextQuery]:
    """Return a function that collects the pages of one range, all as of the revision of the first."""
    first: Found | None = None
    entries: list[KeyValue] = []
    has_bounds = query.changed != (0, 0) or query.created != (0, 0)
    following: bytes | None = None
    """Where the entries go on after the limit, if there are more."""

    def read(result: bytes) -> Found | NextQuery:
        nonlocal first, following
        page = commands.decode_found(result)
        first = first or page
        if query.limit and len(entries) == query.limit:  # This page was read only to see whether there are more.
            if page.entries or page.next is None:
                return _found(first, entries, bool(page.entries), following if page.entries else None)
        else:
            entries.extend(page.entries)
            following = page.next
        missing = query.limit - len(entries)
        if page.next is None or (query.limit and missing <= 0 and not has_bounds):
            return _found(first, entries, page.more, page.next)
        place = {"end": page.next} if query.descending else {"key": page.next, "end": end_of(query)}
        rest = msgspec.structs.replace(query, uncounted=True, limit=max(1, missing) if query.limit else 0, **place)
        return NextQuery(_encode(msgspec.structs.replace(rest, revision=query.revision or first.revision)))

    return read


def _found(first: Found, entries: Entries, more: bool, following: bytes | None) -> Found:
    """Return all pages as one."""
    return msgspec.structs.replace(first, entries=entries, more=more, next=following)


def _sorted(found: Found, query: Range) -> Found:
    """Return entries that were read by key as `query` wants them."""
    entries = sorted(found.entries, key=commands.SORT_KEYS[query.order], reverse=query.descending)
    shown = entries[: query.limit or None]
    if query.keys_only:
        shown = [msgspec.structs.replace(entry, value=b"") for entry in shown]
    return _found(found, shown, len(shown) < len(entries), None)


def end_of(query: Range) -> bytes:
    """Return the end of a range as a key."""
    return query.key + b"\0" if query.end is None else query.end


def _source(from_follower: bool, stale: bool) -> From:
    if from_follower and stale:
        raise InvalidRequest("from_follower and stale exclude each other: a read from a follower is linearizable")
    return From.ANY if from_follower else From.STALE if stale else From.LEADER
