"""Tells the items of a `DistDict` from the keys of locks that lie among them."""

import re
from contextlib import suppress

import msgspec

from zraft.client.calls.caller import Caller
from zraft.client.kv import KeyValueClient
from zraft.client.lock_holders import Note, is_coordination_entry, is_lock_key
from zraft.errors import Compacted, Unavailable
from zraft.machines.kv.commands import Change, KeyValue, Range, once_key
from zraft.wire.decoding import from_json

_ONCE_PREFIX = once_key(b"")
_LOCK_VALUE_STARTS = frozenset({b"", b'{"host":'})
"""The first 8 bytes of what a lock stores: nothing, as in etcd, or a `Note`."""
_LOCK_LIKE = re.compile(rb".+/[0-9a-f]{12,16}|zraft\..+", re.DOTALL)
"""Matches a key that ends in a random lease, and the keys of zraft itself."""


class _OnlyNote(Note, forbid_unknown_fields=True):
    """A `Note` without any fields of the user."""


def is_item(prefix: str | bytes, entry: KeyValue) -> bool:
    """Return whether an entry is an item of a dict. The keys of locks and the records of `Once` are not.

    Under a prefix, a key that is named after its lease is still an item if it has the user's own value.
    """
    if not is_coordination_entry(entry):
        return True
    return bool(prefix and entry.lease and entry.value) and not _is_only_note(entry.value)


def items_among(prefix: str, entries: list[KeyValue]) -> list[KeyValue]:
    """Return the entries under `prefix` that are items; mostly without a call of `is_item`, which is slower."""
    if not prefix or prefix.startswith(_ONCE_PREFIX.decode()[: len(prefix)]):  # Records of `Once` may lie there.
        return [entry for entry in entries if is_item(prefix, entry)]
    return [entry for entry in entries if entry.value[:8] not in _LOCK_VALUE_STARTS or is_item(prefix, entry)]


class SkippedKeys:
    """The keys of a watched range that are no items, since a removal does not show what the key was.

    Previous entries would show it, but double the size of each change. So this notes the keys of locks as they are
    written. It reads those that are older than the watch only once, when a key that looks like one is removed.
    """

    def __init__(self, caller: Caller, prefix: str, keys: Range | None) -> None:
        self._caller = caller
        self._prefix = prefix
        self._unread = keys
        """The range, while it may have keys of locks that are missing in `_keys`."""
        self._keys: set[bytes] = set()

    def is_of_item(self, change: Change) -> bool:
        """Return whether a change concerns an item. Call it for each change, in order."""
        entry = change.entry
        if not change.removed:
            if is_item(self._prefix, entry):
                self._keys.discard(entry.key)
                return True
            self._keys.add(entry.key)
            return False
        if self._unread is not None and entry.key not in self._keys and _LOCK_LIKE.fullmatch(entry.key):
            # Without an answer, report the removal: one too many does less harm than one too few.
            with suppress(Unavailable, Compacted):
                self._read(self._unread, entry.mod_revision - 1)
        if entry.key in self._keys:
            self._keys.remove(entry.key)
            return False
        return change.previous is None or is_item(self._prefix, change.previous)

    def _read(self, keys: Range, revision: int) -> None:
        """Add the keys that were no items at `revision`. Values may be large, so read only those that matter."""
        kv = KeyValueClient(self._caller)
        found = kv.read(Range(keys.key, keys.end, revision, keys_only=True))
        reads = [kv.submit_read(Range(each.key, None, revision)) for each in found.entries if _may_be_skipped(each)]
        entries = (entry for read in reads for entry in self._caller.wait(read).entries)
        self._keys.update(entry.key for entry in entries if not is_item(self._prefix, entry))
        self._unread = None


def _may_be_skipped(entry: KeyValue) -> bool:
    """Return whether an entry without its value looks like that of a lock, a closed singleton or a `Once`."""
    if entry.lease:
        return is_lock_key(entry.key, entry.lease)
    return entry.key.startswith(_ONCE_PREFIX) or bool(entry.deadline_ms and _LOCK_LIKE.fullmatch(entry.key))


def _is_only_note(value: bytes) -> bool:
    try:
        from_json(value, _OnlyNote)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return False
    return True
