"""`DistDict`: a dict whose items are stored in the cluster.

In this module, a *key* is what the user gives, and a *name* is that key with the dict's prefix, as the store has it. An
atomic method reads an entry, and then writes with a compare-and-set on its revision; it repeats both if another client
came between. A cached dict also has a `Mirror`, a copy in memory. Every write to the cluster, and every read from it,
is passed on to that copy by `_note`.
"""

import random
import time
import weakref
from collections.abc import Callable, ItemsView, Iterable, Iterator, KeysView, MappingView, MutableMapping, ValuesView
from contextlib import suppress
from itertools import groupby
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Literal, Self

from zraft.client.bulk_writes import BulkWrite, KeyWrite
from zraft.client.calls.operations import described
from zraft.client.client import Client
from zraft.client.encodings import ENCODINGS
from zraft.client.kv import checked_amount
from zraft.client.lock_holders import candidates_among, may_be_in_queue
from zraft.client.patterns.dict_items import SkippedKeys, is_item, items_among
from zraft.client.patterns.mirror import Mirror
from zraft.client.transactions import Compare, Delete, Put, raw, span
from zraft.config import Config
from zraft.errors import ConfigError, InvalidRequest, TooLarge, Unavailable
from zraft.machines.kv.commands import COUNTS, KEY_BYTES_HIGHEST, Change, KeyValue, Range, Removed
from zraft.system.clock import monotonic
lazy from zraft.client.asynchronous import AsyncClient
lazy from zraft.client.watches import Watch

_BACKOFF_S = 0.002
"""The unit of the random pause after a conflict between two increments."""
_CLEAR_ATTEMPTS = 10
"""How often `clear` tries a single transaction while other clients add keys."""
_jitter = random.SystemRandom()
MISSING: Final = sentinel("MISSING")
"""Stands for the absence of a value, because None is a value."""


class DistDict(MutableMapping[str, Any]):
    """A mapping from str to any msgpack or JSON value, stored in the cluster's key-value store.

    Each operation on one key is linearizable and atomic, including `setdefault`, `pop`, `popitem` and
    `compare_and_set`. `update` and `clear` are atomic only for each key: other clients may change keys in between.

    Values are copies. A list that was read and changed must be assigned again to change it in the cluster. Values are
    encoded and decoded, so a tuple becomes a list, and a bytearray becomes bytes. Types that the encoding does not
    have, such as sets, dates and objects, raise `InvalidRequest`.

    A key that is not a str raises TypeError, even where a dict would find nothing: 7 and "7" are easily confused.

    Every operation raises the errors of `Client.kv`. If `pop` or `popitem` raises `OutcomeUnknown`, the key may have
    been removed, and its value is lost then.

    Parameters
    ----------
    client
        A client, which stays open when the dict is closed. Or what to create one from: a configuration, the path of a
        configuration file, or endpoints.
    prefix
        Prepended to every key, so that one store can hold several dicts. A dict skips the keys of holders and waiters
        of locks, and the records of `Client.once`, when it lists, counts, pops, clears or watches. Under a prefix, a
        leased key with a value of your own is an item, and so is the candidate of an election. But `clear` and
        `popitem` leave the candidates of `Client.election` in place.
    timeout_s
        The timeout of the client, if one is created.
    encoding
        How values are stored; all users of a prefix must agree. "json" is text that the shell and other languages read
        and write too. "msgpack" also holds bytes, but takes the text ``8`` for the number 56. The default is msgpack
        too, but raises `InvalidRequest` for such a digit.
    cached
        Read all items now, follow their changes, and answer reads from memory, also during an outage. Reads see the
        writes of this dict at once, and those of others a moment later. The atomic methods still ask the cluster.
    """

    MISSING = MISSING
    """Stands for an absent key in `compare_and_set`."""

    def __init__(
        self,
        client: Client | AsyncClient | Config | str | Path | Iterable[str],
        prefix: str = "",
        *,
        timeout_s: float = 5.0,
        encoding: Literal["msgpack", "json"] | None = None,
        cached: bool = False,
    ) -> None:
        if encoding not in ENCODINGS:
            raise ConfigError(f"encoding: must be 'msgpack' or 'json', not {encoding!r}")
        self._encoding = ENCODINGS[encoding]
        self._own: Client | None = None
        """The client created here, which is closed with the dict."""
        given: Any = getattr(client, "_part", client)  # Unwrap an `AsyncClient`.
        if isinstance(given, Client):
            self._client = given
        else:
            self._client = self._own = _open(given, timeout_s)
        self._kv = self._client.kv
        self._prefix = prefix
        self._mirror: Mirror | None = None
        try:
            self._keep(Mirror(self._client._caller, raw(prefix)) if cached else None)
        except BaseException:
            self.close()
            raise

    def _keep(self, mirror: Mirror | None) -> None:
        """Use `mirror` as the cache, if there is one, and have it closed when this dict is garbage-collected."""
        self._mirror = mirror
        if mirror is not None:
            weakref.finalize(self, mirror.close).atexit = False

    def __getstate__(self) -> dict[str, Any]:
        # A cache cannot be pickled, so the state says only whether there is one.
        encoding = next(name for name, each in ENCODINGS.items() if each is self._encoding)
        return vars(self) | {"_mirror": self._mirror is not None, "_encoding": encoding}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, _encoding=ENCODINGS[state["_encoding"]])
        self._keep(Mirror(self._client._caller, raw(self._prefix)) if state["_mirror"] else None)

    def __getitem__(self, key: str) -> Any:
        entry = self._read(key)
        if entry is None:
            raise KeyError(key)
        return self._encoding.value_of(entry)

    def __setitem__(self, key: str, value: Any) -> None:
        name = self._full_key(key)
        data = self._encoding.encode(value)
        self._note(name, data, self._kv.put(name, data))

    def __delitem__(self, key: str) -> None:
        if not self._is_possible(key) or not self._delete(self._full_key(key)):
            raise KeyError(key)

    def __contains__(self, key: object) -> bool:
        return isinstance(key, str) and self._read(key) is not None

    def __iter__(self) -> Iterator[str]:
        return iter(self.keys())

    def __len__(self) -> int:
        return len(self.keys()) if self._mirror is None else self._mirror.count()

    def __repr__(self) -> str:
        return f"DistDict(prefix={self._prefix!r})"

    def keys(self, prefix: str = "") -> KeysView[str]:
        """Return a view of the keys that begin with `prefix`, in order. Each use of the view reads from the cluster."""
        return _Keys(self, prefix)

    def items(self, prefix: str = "") -> ItemsView[str, Any]:
        """Return a view of the items, like `keys`. Each iteration sends one request, not one per key."""
        return _Items(self, prefix)

    def values(self, prefix: str = "") -> ValuesView[Any]:
        """Return a view of the values, like `items`."""
        return _Values(self, prefix)

    def copy(self) -> dict[str, Any]:
        """Return all items as a plain dict, as of one revision.

        Use it instead of ``dict(data)``, which reads the keys one by one while other clients may change them. A cached
        dict answers from memory, unless its cache has not yet caught up with its own last request to the cluster.
        """
        entries = self._kv.list(self._prefix) if self._mirror is None else self._mirror.consistent_entries()
        items = items_among(self._prefix, entries)
        return dict(zip(self._keys(items), map(self._encoding.value_of, items), strict=True))

    def setdefault(self, key: str, default: Any = None) -> Any:
        """Set `key` to `default` if it is missing, and return its value; atomic."""
        for _ in self._attempts():
            entry = self._entry(key)
            if entry is not None:
                return self._encoding.value_of(entry)
            name = self._full_key(key)
            value = self._encoding.encode(default)
            revision = self._swap(name, None, value)
            if revision is not None:
                # Return the value as a read would: decoded from the entry that the store now has, in version 1.
                created = KeyValue(name.encode("utf-8", "surrogateescape"), value, revision, revision, 1)
                return self._encoding.value_of(created)

    def pop(self, key: str, default: Any = MISSING) -> Any:
        """Remove `key` and return its value; atomic. If it is missing, return `default` or raise KeyError."""
        for _ in self._attempts():
            entry = self._entry(key)
            if entry is None or not is_item(self._prefix, entry):
                break
            value = self._encoding.value_of(entry)
            if self._swap(entry.key, entry.mod_revision, None):
                return value
        if default is MISSING:
            raise KeyError(key)
        return default

    def popitem(self) -> tuple[str, Any]:
        """Remove the first key and return it with its value; atomic. Raise KeyError if the dict is empty."""
        for _ in self._attempts():
            first = self._first_item()
            if first is None:
                break
            key = self._key(first)
            value = self._encoding.value_of(first)
            if self._swap(first.key, first.mod_revision, None):
                return key, value
        raise KeyError("the dict is empty")

    def _first_item(self) -> KeyValue | None:
        """Return the entry of the first item, from the cluster. Locks and candidates may precede it, so read on."""
        limit = 1
        while True:
            entries = self._kv.list(self._prefix, limit=limit)
            items = (entry for entry in entries if is_item(self._prefix, entry))
            first = next((entry for entry in items if not self._candidates([entry])), None)
            if first is not None or len(entries) < limit:
                return first
            limit *= 2

    def _candidates(self, entries: list[KeyValue]) -> set[bytes]:
        """Return the names of the items among `entries` whose removal would give an election a second leader."""
        return candidates_among(self._kv, (each for each in entries if each.lease and is_item(self._prefix, each)))

    def compare_and_set(self, key: str, expected: Any, value: Any) -> bool:
        """Set `key` to `value` if its value is `expected`; return whether it was. Atomic.

        Parameters
        ----------
        expected
            The value that the key must have; `MISSING` if the key must not exist. Values are compared as Python
            objects, not as bytes, so the order of the keys of a dict does not matter.
        value
            The new value; `DistDict.MISSING` removes the key.
        """
        name = self._full_key(key)
        becomes = None if value is MISSING else self._encoding.encode(value)
        if expected is MISSING:
            return self._swap(name, None, becomes) is not None
        wanted = self._encoding.decode(self._encoding.encode(expected))
        for _ in self._attempts():
            entry = self._kv.entry(name) if self._mirror is None else self._entry(key)
            if entry is None or self._encoding.value_of(entry) != wanted:
                break
            if self._swap(name, entry.mod_revision, becomes):
                return True
        return False

    def increment(self, key: str, by: int = 1) -> int:
        """Add `by` to the whole number at `key`, and return the sum; atomic.

        A missing key counts as 0. A key keeps its TTL and its lease. The numbers have 64 bits with a sign. Several
        programs may increment one key at once, with either encoding.
        """
        name = self._full_key(key)
        if self._encoding is not ENCODINGS["json"]:
            return self._increment_msgpack(name, checked_amount(by))
        total = self._kv.increment(name, by)
        if self._mirror is not None:
            with suppress(Unavailable):  # The sum is stored, and the cache's watch brings it after the outage.
                self._entry(key)
        return total

    def _increment_msgpack(self, name: str, by: int) -> int:
        """Increment by compare-and-set, with a random backoff, since the store can only add to decimal text."""
        for conflicts, _ in enumerate(self._attempts()):
            entry = self._kv.entry(name)
            value = 0 if entry is None else self._encoding.value_of(entry)
            if type(value) is not int:
                raise InvalidRequest(f"the value of {name} is a {type(value).__name__}, not a whole number")
            total = value + by
            if total not in COUNTS:
                raise TooLarge("the sum does not fit into 64 bits with a sign")
            data = self._encoding.encode(total)
            if revision := self._replace_value(name, entry, data):
                self._note(name, data, revision, 0 if entry is None else entry.lease)
                break
            time.sleep(_jitter.uniform(0, _BACKOFF_S * min(conflicts + 1, 10)))
        return total

    def _replace_value(self, name: str, entry: KeyValue | None, data: bytes) -> int | None:
        """Write a value with the lease or TTL of `entry`; return the revision, or None if the entry has changed."""
        if entry is None:
            return self._kv.compare_and_set(name, None, data)
        unchanged = Compare(name, "mod_revision", "=", entry.mod_revision)
        done = self._kv.transaction(when=[unchanged], then=[Put(name, data, keep_lease=True)])
        return done.revision if done.succeeded else None

    def update(self, other: Any = (), /, **more: Any) -> None:
        """Set any number of keys; none if a key or a value is invalid.

        The keys are sent in windows, each with the client's full timeout. After a timeout, no further window is sent,
        and the error is `Unavailable` only if no key was written. If the cluster refuses some keys, this writes the
        others and then raises the first refusal.
        """
        items = dict(other.copy() if type(other) is DistDict else other, **more)  # A subclass may convert values.
        entries = [(self._full_key(key), self._encoding.encode(value)) for key, value in items.items()]
        caller = self._client._caller
        if entries and caller.limits is None:
            caller.topology()  # Without the limits, an oversized value would be found only after others were written.
        put = described(self._kv.put)  # Builds and validates the call of a put, without sending it.
        writes = [KeyWrite(name, data, put(name, data)) for name, data in entries]
        BulkWrite(caller, len(writes), self._note).run(writes)

    def clear(self) -> None:
        """Remove all keys of this dict; keys that are added meanwhile may stay. Errors are raised as by `update`."""
        caller = self._client._caller
        if self._mirror is None:
            names = [raw(self._full_key(key)) for key in self]  # A subclass may hide keys, which then stay.
            names = self._without_candidates(names)
            BulkWrite(caller, len(names), self._note).delete(names)
        elif self._prefix and (revision := self._delete_prefix()) is not None:
            self._mirror.note_empty(revision)
        else:
            # The keys of locks may lie among the items, and must stay. So delete each run of adjacent items as a range.
            self._mirror.reload()
            keys = set(self)
            entries = self._mirror.consistent_entries()
            shown = [entry for entry in entries if is_item(self._prefix, entry) and self._key(entry) in keys]
            names_to_delete = {entry.key for entry in shown} - self._candidates(shown)
            groups = groupby(entries, lambda entry: entry.key in names_to_delete)
            between_locks = [[*group] for are_items, group in groups if are_items]
            BulkWrite(caller, sum(map(len, between_locks)), self._note).delete_ranges(between_locks)

    def _without_candidates(self, names: list[bytes]) -> list[bytes]:
        """Return the names that are not those of candidates. A campaign that begins later has a new name."""
        suspects = set(filter(may_be_in_queue, names)) if self._prefix else set()
        if not suspects:
            return names
        candidates = self._candidates([entry for entry in self._kv.list(self._prefix) if entry.key in suspects])
        return [name for name in names if name not in candidates]

    def _delete_prefix(self) -> int | None:
        """Delete all keys in one transaction, and return its revision; None if a lock or election may lie there."""
        for _ in range(_CLEAR_ATTEMPTS):
            found = self._kv.read(Range(*span(self._prefix, None, prefix=True)))
            if not all(is_item(self._prefix, entry) for entry in found.entries) or self._candidates(found.entries):
                break
            # A lock that is taken meanwhile has a new key, with a lease.
            if any(entry.lease for entry in found.entries):
                no_lock = Compare(self._prefix, "create_revision", "<", found.revision + 1, prefix=True)
            else:
                no_lock = Compare(self._prefix, "lease", "=", 0, prefix=True)
            try:
                done = self._kv.transaction(when=[no_lock], then=[Delete(self._prefix, prefix=True)])
            except TooLarge:  # A transaction cannot examine that many keys.
                break
            if done.succeeded:
                return done.revision
        return None

    def watch(self, key: str | None = None, *, initial: bool = False) -> DictWatch:
        """Return an iterator over the changes of `key`, or of the whole dict: each a key with its new value.

        The value is `MISSING` if the key was removed. With `initial`, the existing items come first. Close the iterator
        when done, or use it in a ``with`` statement.
        """
        previous = not self._prefix  # In the whole store, that costs less than a search for the keys of locks.
        if key is None:
            changes = self._kv.watch(prefix=self._prefix, initial=initial, previous=previous)
            keys = Range(*span(self._prefix, None, prefix=True))
        else:
            changes = self._kv.watch(self._full_key(key), initial=initial, previous=previous)
            keys = Range(raw(self._full_key(key)))
        skipped = SkippedKeys(self._client._caller, self._prefix, None if initial or previous else keys)
        return DictWatch(changes, self._key, self._encoding.value_of, skipped.is_of_item)

    def close(self) -> None:
        """End the cache, and close the client if it was created for this dict."""
        if self._mirror is not None:
            self._mirror.close()
        if self._own is not None:
            self._own.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _full_key(self, key: str) -> str:
        if not isinstance(key, str):
            raise TypeError(f"a key of a DistDict must be str, not {type(key).__name__}")
        return self._prefix + key

    def _read(self, key: str) -> KeyValue | None:
        """Return the entry of a key, from the cache if there is one."""
        if self._mirror is None:
            return self._entry(key)
        try:
            return self._mirror.entry(self._full_key(key).encode("utf-8", "surrogateescape"))
        except UnicodeEncodeError:
            return None

    def _entry(self, key: str) -> KeyValue | None:
        """Return the entry of a key, from the cluster."""
        if not self._is_possible(key):
            return None
        name = self._full_key(key)
        if self._mirror is None:
            return self._kv.entry(name)
        found = self._kv.read(Range(raw(name)))
        entry = next(iter(found.entries), None)
        if entry is None:
            self._note(name, None, found.revision)
        else:
            self._note(name, entry.value, found.revision, entry.lease)
        return entry

    def _delete(self, name: str) -> bool:
        if self._mirror is None:
            return self._kv.delete(name)
        done = self._kv.transaction(then=[Delete(name)])
        self._note(name, None, done.revision)
        return any(isinstance(each, Removed) and each.count for each in done.results)

    def _swap(self, name: str | bytes, expected: int | None, value: bytes | None) -> int | None:
        """Write or delete a key if its `mod_revision` is `expected`; return the new revision, or None if it is not."""
        if (revision := self._kv.compare_and_set(name, expected, value)) is not None:
            self._note(name, value, revision)
        return revision

    def _note(self, name: str | bytes, value: bytes | None, revision: int, lease: int = 0) -> None:
        """Tell the cache, if there is one, the value that a key has at `revision`; None for a missing key."""
        if self._mirror is not None:
            self._mirror.note(raw(name), value, revision, lease)

    def _is_possible(self, key: str) -> bool:
        """Whether a store can contain this key at all. If not, reading it finds nothing, as in any mapping."""
        try:
            name = self._full_key(key).encode("utf-8", "surrogateescape")
        except UnicodeEncodeError:
            return False
        return 0 < len(name) <= KEY_BYTES_HIGHEST

    def _key(self, entry: KeyValue) -> str:
        """Return the key of an entry as the dict shows it: as text, and without the prefix."""
        start = len(self._prefix.encode("utf-8", "surrogateescape"))
        return entry.key[start:].decode("utf-8", "surrogateescape")

    def _keys(self, entries: list[KeyValue]) -> list[str]:
        """Return the `_key` of each entry, at a lower cost."""
        start = len(self._prefix.encode("utf-8", "surrogateescape"))
        return [entry.key[start:].decode("utf-8", "surrogateescape") for entry in entries]

    def _entries(self, prefix: str) -> list[tuple[str, KeyValue]]:
        """Return the keys without the prefix of the dict, each with its entry, in the order of the keys."""
        name = raw(self._full_key(prefix))
        items = items_among(self._prefix, self._kv.list(name)) if self._mirror is None else self._mirror.entries(name)
        return list(zip(self._keys(items), items, strict=True))

    def _attempts(self) -> Iterator[None]:
        """Yield once for each try of a compare-and-set loop; raise `Unavailable` after the client's timeout."""
        until = monotonic() + self._client.timeout_s
        while monotonic() < until:
            yield
        raise Unavailable("other clients changed the key between each read and write; nothing happened; try again")


class DictWatch:
    """The changes of a `DistDict`, as an iterator that waits for the next one; see `DistDict.watch`."""

    def __init__(
        self,
        changes: Watch,
        key: Callable[[KeyValue], str],
        value: Callable[[KeyValue], Any],
        shows: Callable[[Change], bool] = lambda _: True,
    ) -> None:
        self._changes = changes
        self._shows = shows
        """Returns whether a change is of an item of the dict, and not for example of the key of a lock."""
        self._key = key
        self._value = value

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        return self

    def __next__(self) -> tuple[str, Any]:
        while True:
            change = next(self._changes)
            if self._shows(change):
                return self._key(change.entry), MISSING if change.removed else self._value(change.entry)

    def close(self) -> None:
        """Stop watching."""
        self._changes.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class _View(MappingView):
    """The common part of the views: reads the keys that begin with `prefix`, in one request."""

    _mapping: DistDict

    def __init__(self, mapping: DistDict, prefix: str) -> None:
        super().__init__(mapping)
        self._prefix = prefix

    def __len__(self) -> int:
        return len(self._entries())

    def _entries(self) -> list[tuple[str, KeyValue]]:
        return self._mapping._entries(self._prefix)


class _Keys(_View, KeysView[str]):
    def __iter__(self) -> Iterator[str]:
        return iter([key for key, _ in self._entries()])

    def __contains__(self, key: object) -> bool:
        return isinstance(key, str) and key.startswith(self._prefix) and super().__contains__(key)


class _Items(_View, ItemsView[str, Any]):
    def __iter__(self) -> Iterator[tuple[str, Any]]:
        return iter([(key, self._mapping._encoding.value_of(entry)) for key, entry in self._entries()])

    def __contains__(self, item: object) -> bool:
        if not (isinstance(item, tuple) and len(item) == 2 and isinstance(item[0], str)):  # noqa: PLR2004 - a pair
            return False
        return item[0].startswith(self._prefix) and super().__contains__(item)


class _Values(_View, ValuesView[Any]):
    def __iter__(self) -> Iterator[Any]:
        return iter([self._mapping._encoding.value_of(entry) for _, entry in self._entries()])

    def __contains__(self, value: object) -> bool:
        return any(each == value for each in self)


def _open(where: Config | str | Path | Iterable[str], timeout_s: float) -> Client:
    if isinstance(where, str) and where.startswith(("tcp://", "ipc://")):
        return Client(endpoints=[where], timeout_s=timeout_s)
    if isinstance(where, Config | str | Path):
        return Client(where, timeout_s=timeout_s)
    return Client(endpoints=where, timeout_s=timeout_s)
