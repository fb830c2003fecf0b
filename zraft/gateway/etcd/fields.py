"""The fields that several services have, between etcd's form and the store's."""

import asyncio
from collections.abc import Sequence
from typing import Any

from zraft.errors import EmptyKey, LeaseNotFound
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.machines.kv.commands import EMPTY_KEY, KeyValue

SLICE_ENTRIES = 1_000
"""After so many entries, other calls have their turn."""
_ENTRY_BYTES = 48
"""The most that an encoded entry has beside its key and value, unless its numbers are very high."""


def end_of(range_end: bytes) -> bytes | None:
    """Return the end of a range as the store has it: None for the key alone, and empty for no end."""
    # In etcd, an empty `range_end` means the key alone, and a zero byte means all keys from the key on.
    return b"" if range_end == b"\0" else range_end or None


def lease_of(number: int) -> int:
    """Return the number of a lease that is to be used; none is negative."""
    if number < 0:
        raise LeaseNotFound(f"there is no lease {number:x}")
    return number


def key_of(key: bytes) -> bytes:
    """Return a key, unless it is empty; the store would only find nothing."""
    if not key:
        raise EmptyKey(EMPTY_KEY)
    return key


def entry_of(entry: KeyValue | None) -> pb.KeyValue | None:
    """Return an entry as etcd's message."""
    return None if entry is None else fill_entry(pb.KeyValue(), entry)


def fill_entry(message: pb.KeyValue, entry: KeyValue) -> pb.KeyValue:
    """Write an entry into a message, and return that. A message that is given to another one is copied."""
    message.key = entry.key
    message.value = entry.value
    message.version = entry.version
    message.create_revision = entry.create_revision
    message.mod_revision = entry.mod_revision
    if entry.lease:
        message.lease = entry.lease
    return message


async def add_entries(field: Any, entries: Sequence[KeyValue]) -> None:
    """Add entries to a repeated field, in slices."""
    add = field.add
    for number, entry in enumerate(entries, 1):
        fill_entry(add(), entry)
        if not number % SLICE_ENTRIES:
            await asyncio.sleep(0)


def size_of(entries: Sequence[KeyValue]) -> int:
    """Return about how many bytes entries have in an answer."""
    return sum([len(entry.key) + len(entry.value) + _ENTRY_BYTES for entry in entries])
