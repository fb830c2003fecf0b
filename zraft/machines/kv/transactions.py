"""Transactions: several conditions and changes in one revision.

A transaction happens as a whole or not at all. So everything that could fail is checked before the first change. As in
etcd, the conditions of nested transactions are compared before anything runs, too.
"""

from collections import Counter
from collections.abc import Iterator
from operator import eq, gt, lt, ne
from typing import Any

import msgspec

from zraft.errors import InvalidRequest
from zraft.machines.featurelevel import WHOLE_TRANSACTIONS
from zraft.machines.kv import commands, ranges
from zraft.machines.kv.commands import (
    CHANGES_MAX,
    OPERATIONS_MAX,
    READ_BYTES_MAX,
    Condition,
    Field,
    KeyValue,
    Operation,
    Range,
    Relation,
    Remove,
    SetLimits,
    Transaction,
    Write,
)
from zraft.machines.kv.keyspace import NOW, KeySpace
from zraft.machines.kv.ranges import Page, end_of
from zraft.machines.kv.rehearsal import READS_TOO_MUCH, Rehearsal, check_changed
from zraft.machines.machine import Applied

_COMPARE = {Relation.EQUAL: eq, Relation.GREATER: gt, Relation.LESS: lt, Relation.NOT_EQUAL: ne}
_FIELDS = {
    Field.VERSION: "version",
    Field.CREATED: "create_revision",
    Field.CHANGED: "mod_revision",
    Field.LEASE: "lease",
    Field.VALUE: "value",
}


class Branch(msgspec.Struct, frozen=True):
    """The operations that a transaction carries out, once its conditions have been compared."""

    succeeded: bool
    steps: list["Range | Write | Remove | Branch"]


# What `commands` has, with entries that are already encoded.


class _Written(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0):
    previous: msgspec.Raw | None
    revision: int


class _Removed(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    count: int
    previous: list[msgspec.Raw]
    revision: int


class _Read(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    found: Page


class _Result(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    succeeded: bool
    results: list["_Written | _Removed | _Read | _Result"]
    revision: int
    term: int


def run(space: KeySpace, transaction: Transaction, limits: SetLimits, at: Applied) -> bytes:
    """Carry out a transaction and return its encoded `commands.TransactionResult`; raise `InvalidRequest` to refuse it."""
    rehearsal = Rehearsal(space) if at.feature_level >= WHOLE_TRANSACTIONS else None
    for branch in (transaction.then, transaction.otherwise):
        _check_size(transaction.conditions, branch)
        _check_duplicates(branch, at.feature_level)
    chosen = _choose(space, transaction, rehearsal)
    steps = list(_flat(chosen))
    for step in steps:
        _check(space, step, limits)
        if rehearsal is not None:
            rehearsal.carry_out(step)
    if rehearsal is None:
        _check_estimates(space, steps)
    else:
        _check_leases(space, steps)
    result = _carry_out(space, chosen, at.term)
    if space.present_revision > space.revision:
        space.finish()
    return commands.encode(result)


# -- what is refused ---------------------------------------------------------------------------------------------------


def _check_size(conditions: list[Condition], operations: list[Operation]) -> None:
    if max(len(conditions), _count(operations)) > OPERATIONS_MAX:
        raise InvalidRequest(
            f"a transaction has at most {OPERATIONS_MAX} conditions, and as many operations in a branch"
        )


def _count(operations: list[Operation]) -> int:
    """Return the number of operations in a branch; a nested transaction counts with its larger one."""
    return sum(
        max(len(each.conditions), _count(each.then), _count(each.otherwise)) + 1 if isinstance(each, Transaction) else 1
        for each in operations
    )


def _check_duplicates(operations: list[Operation], level: int) -> None:
    """Refuse a branch that writes a key twice, or writes and removes it. Removing it twice does no harm."""
    touched = list(enumerate(_touched([each]) for each in operations))
    written = [(key, writer) for writer, (keys, _) in touched for key in keys]
    removed = [(start, end, remover) for remover, (_, gone) in touched for start, end in gone]
    # Of a nested transaction only one branch runs, so it cannot clash with itself. Level 1 refuses that too.
    if len(dict(written)) < len(written) or any(
        start <= key and (key < end or not end) and (writer != remover or level < WHOLE_TRANSACTIONS)
        for key, writer in written
        for start, end, remover in removed
    ):
        raise InvalidRequest("a transaction cannot write a key twice, nor write and remove it")
    for each in operations:
        if isinstance(each, Transaction):
            _check_duplicates(each.then, level)
            _check_duplicates(each.otherwise, level)


def _touched(operations: list[Operation]) -> tuple[list[bytes], list[tuple[bytes, bytes]]]:
    """Return the keys that a branch may write, and the ranges that it may remove."""
    written: list[bytes] = []
    removed: list[tuple[bytes, bytes]] = []
    for each in operations:
        if isinstance(each, Write):
            written.append(each.key)
        elif isinstance(each, Remove):
            removed.append((each.key, end_of(each.key, each.end)))
        elif isinstance(each, Transaction):
            (then, gone), (otherwise, lost) = _touched(each.then), _touched(each.otherwise)
            written += {*then, *otherwise}  # Only one of the two branches runs.
            removed += [*gone, *lost]
    return written, removed


def _check(space: KeySpace, step: Range | Write | Remove, limits: SetLimits) -> None:
    """Refuse an operation that cannot be carried out."""
    if not step.key:
        raise InvalidRequest("the key is empty; give it at least one byte")
    if isinstance(step, Range):
        ranges.check(space, step)
    elif isinstance(step, Write):
        why = commands.why_invalid(step.key, step.value, limits.key_bytes_max, limits.value_bytes_max)
        if why is not None:
            raise InvalidRequest(why)
        if (step.keep_value and step.value) or (step.keep_lease and step.lease):
            raise InvalidRequest("a value or lease that is to be kept cannot be given too")
        if (step.keep_value or step.keep_lease) and step.key not in space.entries:
            raise InvalidRequest(f"{commands.printable(step.key)}: no such key, so it has no value or lease to keep")
        if step.lease and step.lease not in space.leases:
            raise InvalidRequest(no_lease(step.lease))


def no_lease(lease: int) -> str:
    """Return what is wrong with a lease that does not exist."""
    return f"there is no lease {lease:x}; it has run out, or was revoked"


def _check_leases(space: KeySpace, steps: list[Range | Write | Remove]) -> None:
    leased = (step for step in steps if isinstance(step, Write) and step.lease)
    added = Counter(step.lease for step in leased if step.key not in space.leases[step.lease].keys)
    for lease, more in added.items():
        if len(space.leases[lease].keys) + more > CHANGES_MAX:
            raise InvalidRequest(f"lease {lease:x} has {CHANGES_MAX:,} keys, and cannot have more")


def _check_estimates(space: KeySpace, steps: list[Range | Write | Remove]) -> None:
    """Check the limits as feature level 1 does: each operation against the state before the transaction."""
    removed = (space.at(NOW).count(step.key, end_of(step.key, step.end)) for step in steps if isinstance(step, Remove))
    check_changed(sum(removed) + sum(isinstance(step, Write) for step in steps))
    _check_leases(space, steps)
    size = 0
    for step in steps:
        if isinstance(step, Range):
            size += sum(map(len, ranges.read(space, step, 0).entries))
        elif isinstance(step, Write):
            size += len(step.value) if any(isinstance(each, Range) for each in steps) else 0
            size += len(space.entries.get(step.key, b"")) if step.previous else 0
        elif step.previous:
            end = end_of(step.key, step.end)
            size += sum(len(space.entries[key]) for key in space.at(NOW).keys(step.key, end))
        if size > READ_BYTES_MAX:
            raise InvalidRequest(READS_TOO_MUCH)


# -- carrying out ------------------------------------------------------------------------------------------------------


def _choose(space: KeySpace, transaction: Transaction, rehearsal: Rehearsal | None) -> Branch:
    """Compare all conditions, and return what is to be done."""
    if rehearsal is not None:
        for condition in transaction.conditions:
            rehearsal.compare(condition.key, condition.end)
    holds = all(_holds(space, condition) for condition in transaction.conditions)
    steps = transaction.then if holds else transaction.otherwise
    return Branch(holds, [_choose(space, step, rehearsal) if isinstance(step, Transaction) else step for step in steps])


def _flat(branch: Branch) -> Iterator[Range | Write | Remove]:
    for step in branch.steps:
        if isinstance(step, Branch):
            yield from _flat(step)
        else:
            yield step


def _holds(space: KeySpace, condition: Condition) -> bool:
    if not condition.key:
        raise InvalidRequest("the key of a condition is empty; give it at least one byte")
    if condition.field == Field.KEY or (condition.field == Field.VALUE) != isinstance(condition.operand, bytes):
        raise InvalidRequest("a condition compares a value with bytes, and version, revisions and lease with a number")
    end = end_of(condition.key, condition.end)
    present = space.at(NOW)
    found = present.count(condition.key, end)
    if found > CHANGES_MAX:
        raise InvalidRequest(f"a condition on {found:,} keys; {CHANGES_MAX:,} at most")
    compare: Any = _COMPARE[condition.relation]
    if not found:  # A key that does not exist has no value, and 0 in all other fields.
        return condition.field != Field.VALUE and bool(compare(0, condition.operand))
    name = _FIELDS[condition.field]
    return all(
        compare(getattr(_decode(space.entries[key]), name), condition.operand)
        for key in present.keys(condition.key, end)
    )


def _decode(entry: bytes) -> KeyValue:
    found: KeyValue = commands.decode_entry(entry)
    return found


def _carry_out(space: KeySpace, branch: Branch, term: int) -> _Result:
    results = [
        _carry_out(space, step, term) if isinstance(step, Branch) else _do(space, step, term) for step in branch.steps
    ]
    return _Result(branch.succeeded, results, space.present_revision, term)


def _do(space: KeySpace, step: Range | Write | Remove, term: int) -> _Written | _Removed | _Read:
    if isinstance(step, Range):
        return _Read(ranges.read(space, step, term))
    if isinstance(step, Remove):
        keys = list(space.at(NOW).keys(step.key, end_of(step.key, step.end)))
        gone = [entry for key in keys if (entry := space.remove(key)) is not None]
        return _Removed(
            len(gone), [msgspec.Raw(entry) for entry in gone] if step.previous else [], space.present_revision
        )
    old = space.entries.get(step.key)
    value, lease = step.value, step.lease
    if old is not None and (step.keep_value or step.keep_lease):
        before = _decode(old)
        value, lease = before.value if step.keep_value else value, before.lease if step.keep_lease else lease
    space.put(step.key, value, lease)
    return _Written(msgspec.Raw(old) if old is not None and step.previous else None, space.present_revision)
