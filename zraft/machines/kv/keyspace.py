"""All keys of the store: the current entries, their order, their leases, and what they were before.

Each entry is kept as encoded bytes; `store` says why. A change belongs to a revision: `KeySpace.put` and `remove` may
be called several times for one, and `finish` ends it.
"""

from collections.abc import Callable, Iterable

import msgspec

from zraft.machines.kv import commands
from zraft.machines.kv.commands import KeyValue, Put
from zraft.machines.kv.deadlines import Deadlines
from zraft.machines.kv.history import Change, History
from zraft.machines.kv.sorted_keys import SortedKeys
from zraft.machines.machine import Lease

# All nodes must refuse the same commands, so these four sizes are fixed.
KEY_BYTES = 200
"""What the quota counts for an entry, in addition to its value and twice its key: in the entry, and in the dict."""
LEASED_BYTES = 100
"""What it adds for an entry that is attached to a lease."""
LEASE_BYTES = 700
"""What it counts for a lease."""
DEADLINE_BYTES = 60
"""What it adds for an entry with a TTL, in addition to a third copy of the key."""
_SHORT_RAW = 2 + 0xFF
"""The longest msgpack encoding of bytes whose header has two bytes."""
_MEDIUM_RAW = 3 + 0xFFFF
"""The longest one whose header has three bytes. Longer ones have a header of five."""


class Kept(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A `KeyValue` whose key and value are not decoded."""

    key: msgspec.Raw
    value: msgspec.Raw
    create_revision: int
    mod_revision: int
    version: int
    lease: int = 0
    deadline_ms: int = 0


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
    used_bytes : int
        What the entries and leases count for the quota.
    on_lease : callable
        Called with the number of each lease that has begun or ended; not when a snapshot is restored.
    """

    def __init__(self) -> None:
        self.revision = 0
        self.entries: dict[bytes, bytes] = {}
        """The encoded `KeyValue` of each key."""
        self.keys = SortedKeys()
        self.deadlines = Deadlines()
        self.history: History | None = None
        self.leases: dict[int, Lease] = {}
        """In the order in which they were granted."""
        self.used_bytes = 0
        self.on_lease: Callable[[int], None] = lambda number: None

    # -- changes -------------------------------------------------------------------------------------------------------

    def put(self, key: bytes, value: bytes, lease: int = 0, deadline_ms: int = 0) -> None:
        """Set a key in the next revision."""
        change = self._replace(key, value, lease, self.revision + 1, deadline_ms)
        if self.history is not None:
            self.history.add(change)

    def put_each(self, puts: list[Put]) -> None:
        """Set keys without a lease, each in a revision of its own, in less time than `put` and `finish` take."""
        replace = self._replace
        changes = [replace(put.key, put.value, 0, revision) for revision, put in enumerate(puts, self.revision + 1)]
        self.revision += len(puts)
        if self.history is not None:
            self.history.add_puts(changes)

    def _replace(self, key: bytes, value: bytes, lease: int, revision: int, deadline_ms: int = 0) -> Change:
        """Store the new entry of a key, update the indexes and the size, and return the change for the history."""
        old = self.entries.get(key)
        if old is None:
            self.keys.add(key)
            self.used_bytes += size_of_entry(key, len(value), 0)
            created = revision
            version = 1
        else:
            kept = decode_kept(old)
            self.used_bytes += len(value) - value_bytes(kept)
            created = kept.create_revision
            version = kept.version + 1
            if kept.lease:
                self.leases[kept.lease].keys.discard(key)
                self.used_bytes -= LEASED_BYTES
            if kept.deadline_ms:
                self.deadlines.remove(kept.deadline_ms, key)
                self.used_bytes -= len(key) + DEADLINE_BYTES
        if lease:
            self.leases[lease].keys.add(key)
            self.used_bytes += LEASED_BYTES
        if deadline_ms:
            self.deadlines.add(deadline_ms, key)
            self.used_bytes += len(key) + DEADLINE_BYTES
        if lease or deadline_ms:
            entry = encoded(KeyValue(key, value, created, revision, version, lease, deadline_ms))
        else:
            entry = _encode((key, value, created, revision, version))  # As `encoded` does.
        self.entries[key] = entry
        return key, old, entry

    def remove(self, key: bytes) -> bytes | None:
        """Remove a key in the next revision; return its entry, or None if there is none."""
        old = self.entries.pop(key, None)
        if old is None:
            return None
        self.keys.remove(key)
        kept = decode_kept(old)
        self.used_bytes -= size_of_entry(key, value_bytes(kept), kept.lease, kept.deadline_ms)
        if kept.deadline_ms:
            self.deadlines.remove(kept.deadline_ms, key)
        if kept.lease:
            self.leases[kept.lease].keys.discard(key)
        if self.history is not None:
            self.history.add((key, old, None))
        return old

    def finish(self) -> None:
        """End a revision that has changed something."""
        self.revision += 1
        if self.history is not None:
            self.history.finish()

    def grant(self, number: int, seconds: int, owner: str = "", user: str = "") -> None:
        """Add a lease."""
        self.leases[number] = Lease(seconds, set(), owner, user)
        self.used_bytes += LEASE_BYTES
        self.on_lease(number)

    def end_lease(self, number: int) -> None:
        """Remove a lease that has no keys any more."""
        del self.leases[number]
        self.used_bytes -= LEASE_BYTES
        self.on_lease(number)

    def keep_history(self) -> None:
        """Begin to keep history.

        An empty store gets revision 1, so that its first change has revision 2, as in etcd.
        """
        is_new = self.revision == 0
        self.revision = max(1, self.revision)
        self.history = History(self.entries, self.revision)
        if is_new:
            self.history.begin_empty()

    # -- reading -------------------------------------------------------------------------------------------------------

    @property
    def present_revision(self) -> int:
        """The newest revision, also if it is not finished."""
        if self.history is not None and self.history.unfinished:
            return self.revision + 1
        return self.revision

    @property
    def compacted(self) -> int:
        """The first revision that can be read."""
        # Old data: level 0 has no history.
        return self.revision if self.history is None else self.history.compacted

    def size_of_key(self, key: bytes) -> int:
        """Return what the entry of a key counts for the quota; 0 if there is none."""
        entry = self.entries.get(key)
        if entry is None:
            return 0
        kept = decode_kept(entry)
        return size_of_entry(key, value_bytes(kept), kept.lease, kept.deadline_ms)

    # -- snapshots -----------------------------------------------------------------------------------------------------

    def restore(self, revision: int, entries: Iterable[KeyValue]) -> None:
        """Replace everything by these entries, without history and leases."""
        self.revision = revision
        self.history = None
        self.leases = {}
        self.deadlines = Deadlines()
        # Free the old entries and keys before the new ones are read.
        self.entries = {}
        self.keys = SortedKeys()
        self.used_bytes = 0
        for entry in entries:
            self.entries[entry.key] = encoded(entry)
            self.used_bytes += size_of_entry(entry.key, len(entry.value), entry.lease, entry.deadline_ms)
            if entry.deadline_ms:
                self.deadlines.add(entry.deadline_ms, entry.key)
        self.keys = SortedKeys(self.entries)

    def attach(self) -> None:
        """Count all leases and find their keys, after a snapshot was restored."""
        self.used_bytes += LEASE_BYTES * len(self.leases)
        if self.leases:
            for key, entry in self.entries.items():
                if lease := decode_kept(entry).lease:
                    self.leases[lease].keys.add(key)


def size_of_entry(key: bytes, value_length: int, lease: int, deadline_ms: int = 0) -> int:
    """Return what an entry counts for the quota."""
    size = 2 * len(key) + value_length + (KEY_BYTES + LEASED_BYTES if lease else KEY_BYTES)
    return size + len(key) + DEADLINE_BYTES if deadline_ms else size


def value_bytes(kept: Kept) -> int:
    """Return the length of a value, without copying it."""
    length = len(kept.value)
    if length <= _SHORT_RAW:
        header_bytes = 2
    elif length <= _MEDIUM_RAW:
        header_bytes = 3
    else:
        header_bytes = 5
    return length - header_bytes


def encoded(entry: KeyValue) -> bytes:
    """Return an entry as the store keeps it: without the fields that older versions lack, unless it needs them."""
    if entry.lease or entry.deadline_ms:
        return with_lease_field(entry)
    # Old data: answers and snapshots of level 0 have only these fields.
    return _encode((entry.key, entry.value, entry.create_revision, entry.mod_revision, entry.version))


def with_lease_field(entry: KeyValue | Kept) -> bytes:
    """Encode an entry with its `lease`, even if that is 0, and with its `deadline_ms` only if it has one.

    Nodes compare the answers of transactions, so these bytes must not change.
    """
    return _encode(entry if entry.deadline_ms else msgspec.structs.astuple(entry)[:-1])
