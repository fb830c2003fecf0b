"""Tells the items of a `DistDict` from the keys of locks that lie among them."""

import re

import msgspec

from zraft.client.calls.caller import Caller
from zraft.client.kv import KeyValueClient
from zraft.client.lock_holders import Note, is_coordination_entry, is_lock_key
from zraft.machines.kv.commands import KeyValue, Range, once_key
from zraft.wire.decoding import from_json

_ONCE_PREFIX = once_key(b"")
_LOCK_VALUE_STARTS = frozenset({b"", b'{"host":'})
"""The first 8 bytes of what a lock stores: nothing, as in etcd, or a `Note`."""
_RANDOM_LEASE = re.compile(rb".+/[0-9a-f]{12,16}", re.DOTALL)
"""Matches a key that ends in a lease as `Client.lease` chooses them."""


class _OnlyNote(Note, forbid_unknown_fields=True):
    """A `Note` without any fields of the user."""


def is_item(prefix: str | bytes, entry: KeyValue) -> bool:
    """Return whether an entry is an item of a dict. The keys of locks and the records of `Once` are not.

    Under a prefix, a key that is named after its lease is still an item if it has the user's own value.
    """
    if prefix and entry.value[:8] not in _LOCK_VALUE_STARTS and not entry.key.startswith(_ONCE_PREFIX):
        return True  # The usual case, decided without a call.
    if not is_coordination_entry(entry):
        return True
    return bool(prefix and entry.lease and entry.value) and not _is_only_note(entry.value)


def skipped_keys(caller: Caller, prefix: str, start: bytes, end: bytes | None) -> tuple[set[bytes], int]:
    """Return the keys in a range that are no items, and the revision as of which that holds.

    Values may be large, so only those of keys that look like a lock's are read.
    """
    kv = KeyValueClient(caller)
    found = kv.read(Range(start, end, keys_only=True))
    reads = [kv.submit_read(Range(each.key, None, found.revision)) for each in found.entries if _may_be_skipped(each)]
    entries = (entry for read in reads for entry in caller.wait(read).entries)
    return {entry.key for entry in entries if not is_item(prefix, entry)}, found.revision


def _may_be_skipped(entry: KeyValue) -> bool:
    """Return whether an entry without its value looks like that of a lock, a closed singleton or a `Once`."""
    if entry.lease:
        return is_lock_key(entry.key, entry.lease)
    return entry.key.startswith(_ONCE_PREFIX) or bool(entry.deadline_ms and _RANDOM_LEASE.fullmatch(entry.key))


def _is_only_note(value: bytes) -> bool:
    try:
        from_json(value, _OnlyNote)
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return False
    return True
