"""The fields that several services have, between etcd's form and the store's."""

import secrets
import time

from zraft.errors import EmptyKey, LeaseNotFound
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.machines.kv.commands import EMPTY_KEY, KeyValue


def end_of(range_end: bytes) -> bytes | None:
    """Return the end of a range as the store has it: None for the key alone, and empty for no end."""
    return b"" if range_end == b"\0" else range_end or None


def lease_of(number: int) -> int:
    """Return the number of a lease that is to be used; none is negative."""
    if number < 0:
        raise LeaseNotFound(f"there is no lease {number:x}")
    return number


def new_lease() -> int:
    """Return a number for a lease. As in etcd they rise, so that the keys of a line are listed in the order of their leases."""
    return (time.time_ns() // 1_000) << 11 | secrets.randbits(11)


def key_of(key: bytes) -> bytes:
    """Return a key, unless it is empty; the store would only find nothing."""
    if not key:
        raise EmptyKey(EMPTY_KEY)
    return key


def entry_of(entry: KeyValue | None) -> pb.KeyValue | None:
    """Return an entry as etcd's message."""
    if entry is None:
        return None
    return pb.KeyValue(
        key=entry.key,
        create_revision=entry.create_revision,
        mod_revision=entry.mod_revision,
        version=entry.version,
        value=entry.value,
        lease=entry.lease,
    )
