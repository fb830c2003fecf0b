"""The limits of a transaction at feature levels 1 and 2, which the quota has replaced."""

from collections import Counter

from zraft.errors import TooLarge
from zraft.machines.kv import ranges
from zraft.machines.kv.commands import CHANGES_MAX, READ_BYTES_MAX, Range, Remove, Write
from zraft.machines.kv.cost_estimate import check_changed, reads_too_much
from zraft.machines.kv.keyspace import KeySpace
from zraft.machines.kv.ranges import end_of
from zraft.machines.kv.views import View
from zraft.machines.work import Work


def check_leases(space: KeySpace, steps: list[Range | Write | Remove]) -> None:
    """Raise `TooLarge` if the writes would attach more than `CHANGES_MAX` keys to a lease."""
    leased = (step for step in steps if isinstance(step, Write) and step.lease)
    added = Counter(step.lease for step in leased if step.key not in space.leases[step.lease].keys)
    for lease, more in added.items():
        if len(space.leases[lease].keys) + more > CHANGES_MAX:
            raise TooLarge(f"lease {lease:x} has {CHANGES_MAX:,} keys, and cannot have more")


def check_estimates(space: KeySpace, steps: list[Range | Write | Remove]) -> Work[None]:
    """Check the limits as feature level 1 does: each operation against the state before the transaction."""
    removed = (space.keys.count(step.key, end_of(step.key, step.end)) for step in steps if isinstance(step, Remove))
    check_changed(sum(removed) + sum(isinstance(step, Write) for step in steps))
    check_leases(space, steps)
    size = 0
    for step in steps:
        if isinstance(step, Range):
            size += sum(map(len, (yield from ranges.read(space, step, 0)).entries))
        elif isinstance(step, Write):
            # A `Range` of the same transaction may read the written value.
            size += len(step.value) if any(isinstance(each, Range) for each in steps) else 0
            size += len(space.entries.get(step.key, b"")) if step.previous else 0
        elif step.previous:
            size += yield from View(space).bytes_of(step.key, end_of(step.key, step.end))
        if size > READ_BYTES_MAX:
            raise reads_too_much(READ_BYTES_MAX)
