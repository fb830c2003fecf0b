"""Checks that no lease ends early, that its keys go with it, and that a lock has one holder at a time (I14, C5).

The clients have noted what they were promised, in true time. The log has the end of each lease, and `applied_at` says
when a node first carried that out.

I14 and C5 are the numbers of these invariants: I14 for leases, and C5 for the lock. A *token* is the fencing token of a
lock holder, which is the revision that created its key.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import combinations

import msgspec

from zraft.machines.kv import commands as kv
from zraft.machines.kv.keyspace import KeySpace
from zraft.raft.types import Entry, EntryKind, Index
from zraft.simulation.lock_client import LOCK, Hold, Promise
from zraft.simulation.violation import Violation
from zraft.wire.requests import Batch

_decode_batch = msgspec.msgpack.Decoder(Batch).decode


def check_expiries(
    promises: Iterable[Promise], log: Sequence[Entry], applied_at: Mapping[Index, float], drift: float
) -> int:
    """Check that no lease was ended by the cluster while a client relied on it; return how many were ended.

    `applied_at` says when each committed entry was first applied, and `drift` how wrong the rate of a clock may be.
    """
    newest_promises: dict[int, Promise] = {}
    for each in promises:
        if each.lease not in newest_promises or each.sent_ms > newest_promises[each.lease].sent_ms:
            newest_promises[each.lease] = each
    ended: list[tuple[int, float]] = []
    for entry in log:
        ended += [(lease, applied_at[entry.index]) for lease in _expired(entry) if entry.index in applied_at]
    for lease, at_ms in ended:
        promise = newest_promises.get(lease)
        if promise is not None and at_ms < promise.sent_ms + promise.ttl_ms / (1 + drift):
            raise Violation(
                "I14",
                f"lease {lease:x} ended at {at_ms:.0f} ms;"
                f" it was kept alive at {promise.sent_ms:.0f} ms for {promise.ttl_ms:.0f} ms",
            )
    return len(ended)


def _expired(entry: Entry) -> list[int]:
    """Return the leases that an entry revokes because they have expired. Such an entry has no client session."""
    if entry.kind != EntryKind.COMMAND:
        return []
    batch = _decode_batch(entry.data)
    if batch.session or batch.machine != kv.MACHINE:
        return []
    commands = map(kv.decode_command, batch.commands)
    return [command.lease for command in commands if isinstance(command, kv.Revoke)]


def check_keys(space: KeySpace) -> None:
    """Check that no key of an ended lease is left, and that leases know their keys."""
    keys: dict[int, set[bytes]] = {lease: set() for lease in space.leases}
    for key, data in space.entries.items():
        entry = kv.decode_entry(data)
        assert entry is not None, "an entry is never nil"
        if entry.lease and entry.lease not in keys:
            raise Violation("I14", f"{key!r} has outlived its lease {entry.lease:x}")
        if entry.lease:
            keys[entry.lease].add(key)
    if keys != {lease: each.keys for lease, each in space.leases.items()}:
        raise Violation("I14", "the keys of a lease differ from the entries with it")


def check_queue(space: KeySpace) -> None:
    """Check that each key in the lock's queue is attached to the lease whose number is in its name."""
    for key, data in space.entries.items():
        entry = kv.decode_entry(data)
        assert entry is not None, "an entry is never nil"
        if key.startswith(LOCK) and key != b"%b/%x" % (LOCK, entry.lease):
            raise Violation("I14", f"{key!r} stays in the queue without the lease of its program")


def check_holders(holds: Iterable[Hold]) -> int:
    """Check that no two clients held the lock at once, and that tokens rise; return how often it was held."""
    ordered = sorted(holds, key=lambda hold: hold.token)
    for before, after in combinations(ordered, 2):
        if before.token == after.token:
            raise Violation("C5", f"token {after.token} was given twice")
        if after.from_ms < before.until_ms:
            raise Violation(
                "C5",
                f"token {after.token} holds the lock from {after.from_ms:.0f} ms;"
                f" token {before.token} until {before.until_ms:.0f} ms",
            )
    return len(ordered)


def check_removals(holds: Iterable[Hold], changes: Mapping[int, list[kv.Change]]) -> None:
    """Check that no lock holder kept the lock after its watch had passed the revision that deleted its key."""
    for hold in holds:
        for revision in range(hold.token, hold.revision + 1):
            if any(change.removed and change.entry.key == hold.key for change in changes.get(revision, ())):
                raise Violation(
                    "C5",
                    f"token {hold.token} holds the lock at revision {hold.revision};"
                    f" its key went in revision {revision}",
                )
