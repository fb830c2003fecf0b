"""All keys of the store: the entries in force, their order, their leases, and what they were before.

Each entry is kept as encoded bytes; `store` says why. A change belongs to a revision: `KeySpace.put` and `remove` may be
called several times for one, and `finish` ends it.
"""

from collections.abc import Iterable, Iterator
from heapq import merge

import msgspec

from zraft.machines.kv import commands
from zraft.machines.kv.commands import KeyValue
from zraft.machines.kv.history import CHANGE_BYTES, Change, History, Past, size_of, within
from zraft.machines.kv.sortedkeys import SortedKeys
from zraft.machines.machine import Lease

NOW = 1 << 63
"""Stands for the present state, with the changes of an unfinished revision."""
_NOTHING_CHANGED = Past(NOW, {})


class _Unleased(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A `KeyValue` without a lease, as version 0.1.0 encodes it."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int


class Kept(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A `KeyValue` whose key and value are not decoded."""

    key: msgspec.Raw
    value: msgspec.Raw
    create_revision: int
    mod_revision: int
    version: int
    lease: int = 0


_encode = commands.encode
decode_kept = msgspec.msgpack.Decoder(Kept).decode


class KeySpace:
    """The entries of the store.

    Attributes
    ----------
    revision : int
        The newest revision that is finished.
    history : History or None
        None below feature level 1.
    """

    def __init__(self) -> None:
        self.revision = 0
        self.entries: dict[bytes, bytes] = {}
        """The encoded `KeyValue` of each key."""
        self.keys = SortedKeys()
        self.history: History | None = None
        self.leases: dict[int, Lease] = {}
        """In the order in which they were granted."""
        self._changed: list[Change] = []
        """The changes of the present revision so far."""

    # -- changes -----------------------------------------------------------------------------------------------------------

    def put(self, key: bytes, value: bytes, lease: int = 0, is_alone: bool = False) -> None:
        """Set a key in the next revision. If it `is_alone` in that, this also does the work of `finish`, in less time."""
        revision = self.revision + 1
        old = self.entries.get(key)
        if old is None:
            self.keys.add(key)
            created, version = revision, 1
        else:
            kept = decode_kept(old)
            created, version = kept.create_revision, kept.version + 1
            if kept.lease:
                self.leases[kept.lease].keys.discard(key)
        if lease:
            self.leases[lease].keys.add(key)
            entry = _encode(KeyValue(key, value, created, revision, version, lease))
        else:
            entry = _encode(_Unleased(key, value, created, revision, version))
        self.entries[key] = entry
        if is_alone:
            self.revision = revision
            if self.history is not None:
                self.history.add(((key, old, entry),), len(old) + CHANGE_BYTES if old else CHANGE_BYTES)
        elif self.history is not None:
            self._changed.append((key, old, entry))

    def remove(self, key: bytes) -> bytes | None:
        """Remove a key in the next revision; return its entry, or None if there is none."""
        old = self.entries.pop(key, None)
        if old is None:
            return None
        self.keys.remove(key)
        if self.leases and (lease := decode_kept(old).lease):
            self.leases[lease].keys.discard(key)
        if self.history is not None:
            self._changed.append((key, old, None))
        return old

    def finish(self) -> None:
        """End a revision that has changed something."""
        self.revision += 1
        if self.history is not None:
            self.history.add(tuple(self._changed), size_of(self._changed))
            self._changed.clear()

    def keep_history(self) -> None:
        """Begin to keep history; an empty store gets revision 1, so that its first change has revision 2, as in etcd."""
        is_new = self.revision == 0
        self.revision = max(1, self.revision)
        self.history = History(self.entries, self.revision)
        if is_new:
            self.history.begin_empty()

    # -- reading -----------------------------------------------------------------------------------------------------------

    @property
    def present_revision(self) -> int:
        """The newest revision, also if it is not finished."""
        return self.revision + bool(self._changed)

    @property
    def compacted(self) -> int:
        """The first revision that can be read."""
        return self.revision if self.history is None else self.history.compacted

    def at(self, revision: int) -> "View":
        """Return the entries as of a revision that is still known, or `NOW`."""
        if revision == NOW or self.history is None:
            return View(self, _NOTHING_CHANGED)
        past = self.history.past(revision)
        if self._changed:  # A transaction reads an old revision after it has changed something.
            past = past.copy()
            past.add(self._changed)
        return View(self, past)

    # -- snapshots ---------------------------------------------------------------------------------------------------------

    def restore(self, revision: int, entries: Iterable[KeyValue]) -> None:
        """Replace everything by these entries, without history and leases."""
        self.revision = revision
        self.entries = {entry.key: encoded(entry) for entry in entries}
        self.keys = SortedKeys(self.entries)
        self.history, self.leases = None, {}

    def attach(self) -> None:
        """Find the keys of all leases, after a snapshot was restored."""
        if self.leases:
            for key, entry in self.entries.items():
                if lease := decode_kept(entry).lease:
                    self.leases[lease].keys.add(key)


class View:
    """The entries of a `KeySpace` as of one revision.

    Parameters
    ----------
    space
        Has the present entries.
    past
        What has changed since.
    """

    def __init__(self, space: KeySpace, past: Past) -> None:
        self._space = space
        self._past = past

    def entry(self, key: bytes) -> bytes | None:
        """Return the entry of a key; None if there was none."""
        past = self._past.entries
        return past[key] if key in past else self._space.entries.get(key)

    def keys(self, start: bytes, end: bytes, *, descending: bool = False) -> Iterator[bytes]:
        """Yield the keys of a range, in order. Some of them may not have existed then."""
        found = _cut(self._space.keys.before(end) if descending else self._space.keys.since(start), start, end)
        gone = self._past.gone
        places = within(gone, start, end)
        if not places:
            return found
        return merge(found, map(gone.__getitem__, reversed(places) if descending else places), reverse=descending)

    def count(self, start: bytes, end: bytes) -> int:
        """Return how many keys a range had."""
        gone, new = within(self._past.gone, start, end), within(self._past.new, start, end)
        return self._space.keys.count(start, end) + len(gone) - len(new)


def _cut(keys: Iterator[bytes], start: bytes, end: bytes) -> Iterator[bytes]:
    """Yield keys, in either order, until one is not in the range."""
    for key in keys:
        if key < start or (end and key >= end):
            return
        yield key


def encoded(entry: KeyValue) -> bytes:
    """Return an entry as the store keeps it."""
    if entry.lease:
        return _encode(entry)
    return _encode(_Unleased(entry.key, entry.value, entry.create_revision, entry.mod_revision, entry.version))
