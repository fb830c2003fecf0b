"""Transactions: several conditions and changes in one revision.

A transaction happens as a whole or not at all. So everything that could fail is checked before the first change. As in
etcd, the conditions of nested transactions are compared before anything runs, too.

A method that returns `Work` is a generator, and each bare ``yield`` in it lets the node pause. A *step* is an operation
other than a nested transaction. `WHOLE_TRANSACTIONS` and `QUOTA` are the feature levels 2 and 3. The limits of each
level stay, since a log is replayed at the levels at which it was written.
"""

from collections.abc import Iterator
from operator import eq, gt, lt, ne
from typing import Any

import msgspec

from zraft.errors import EmptyKey, InvalidRequest, KeyNotFound, LeaseNotFound, TooLarge
from zraft.machines.feature_level import QUOTA, WHOLE_TRANSACTIONS
from zraft.machines.kv import branches, commands, ranges
from zraft.machines.kv.commands import (
    CHANGES_MAX,
    EXAMINED_MAX,
    SORTED_MAX,
    Condition,
    Field,
    Range,
    Relation,
    Remove,
    SetLimits,
    Transaction,
    Write,
)
from zraft.machines.kv.cost_estimate import CostEstimate, kept_by
from zraft.machines.kv.keyspace import KeySpace, decode_kept
from zraft.machines.kv.range_index import merged
from zraft.machines.kv.ranges import RangePage, end_of
from zraft.machines.kv.views import View
from zraft.machines.machine import Applied
from zraft.machines.old_data import transaction_limits
from zraft.machines.quota import Quota
from zraft.machines.work import Work

_COMPARE = {Relation.EQUAL: eq, Relation.GREATER: gt, Relation.LESS: lt, Relation.NOT_EQUAL: ne}
OPERATION_EFFORT = 8
"""The effort of one operation. The unit of effort is the time that it takes to look at one key."""
BYTES_PER_EFFORT = 512
"""How many bytes a write with `keep_value` copies for one unit of effort."""
Step = Range | Write | Remove


class Branch(msgspec.Struct, frozen=True):
    """The operations that a transaction carries out, once its conditions have been compared."""

    succeeded: bool
    steps: list[Range | Write | Remove | Branch]


# The results of `commands`, in a form whose entries are already encoded.


class _Written(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0):
    previous: msgspec.Raw | None
    revision: int


class _Removed(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    count: int
    previous: list[msgspec.Raw]
    revision: int


class _Read(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    found: RangePage


class _Result(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    succeeded: bool
    results: list[_Written | _Removed | _Read | _Result]
    revision: int
    term: int


class Run:
    """One transaction, from its checks to its result.

    `deadline_ms` is the deadline of the keys that it sets; 0 for none.
    """

    def __init__(self, space: KeySpace, limits: SetLimits, quota: Quota, at: Applied, deadline_ms: int = 0) -> None:
        self._space = space
        self._limits = limits
        self._quota = quota
        self._deadline_ms = deadline_ms
        self._level = at.feature_level
        self._term = at.term
        self._cost_estimate = CostEstimate(space, self._level, deadline_ms)
        self._operations = 0
        self._removed = 0

    @property
    def effort(self) -> int:
        """Its work so far in keys looked at, also if it was refused; the same on all nodes."""
        copying = self._cost_estimate.kept_bytes // BYTES_PER_EFFORT
        return OPERATION_EFFORT * self._operations + self._cost_estimate.looked_at + self._removed + copying

    def carry_out(self, transaction: Transaction) -> Work[bytes]:
        """Return the encoded `commands.TransactionResult`; raise `InvalidRequest` or `StoreFull` to refuse it."""
        space = self._space
        self._operations = yield from branches.check(transaction, self._level)
        chosen = yield from self._choose(transaction)
        yield from self._check_all(list(_flat(chosen)))
        result = yield from self._do_all(chosen)
        if space.present_revision > space.revision:
            space.finish()
        return commands.encode(result)

    # -- conditions ----------------------------------------------------------------------------------------------------

    def _choose(self, transaction: Transaction) -> Work[Branch]:
        """Compare all conditions, and return what is to be done."""
        if self._level >= WHOLE_TRANSACTIONS:  # Old data: level 1 does not count the cost of conditions.
            for condition in transaction.conditions:
                yield from self._cost_estimate.compare(condition.key, condition.end)
        holds = True
        for condition in transaction.conditions:
            holds = holds and (yield from self._holds(condition))
        steps: list[Step | Branch] = []
        operations = transaction.then if holds else transaction.otherwise
        for step in operations:
            if isinstance(step, Transaction):
                steps.append((yield from self._choose(step)))
            else:
                steps.append(step)
        return Branch(holds, steps)

    def _holds(self, condition: Condition) -> Work[bool]:
        """Return whether all entries in the range of a condition satisfy it."""
        if not condition.key:
            raise EmptyKey("the key of a condition is empty; give it at least one byte")
        if condition.field == Field.KEY or (condition.field == Field.VALUE) != isinstance(condition.operand, bytes):
            raise InvalidRequest(
                "a condition compares a value with bytes, and version, revisions and lease with a number"
            )
        end = end_of(condition.key, condition.end)
        found = self._space.keys.count(condition.key, end)
        # Old data: below level 3, a condition has a limit of its own.
        if found > CHANGES_MAX and self._level < QUOTA:
            raise TooLarge(f"a condition on {found:,} keys; {CHANGES_MAX:,} at most")
        compare: Any = _COMPARE[condition.relation]
        if not found:  # A key that does not exist has no value, and 0 in all other fields.
            return condition.field != Field.VALUE and bool(compare(0, condition.operand))
        field = ranges.field_of(condition.field)
        for part in View(self._space).slices(condition.key, end):
            for kept in [decode_kept(entry) for _, entry in part if entry is not None]:
                if not compare(field(kept), condition.operand):
                    return False
                if len(kept.value) > ranges.LONG_BYTES:
                    yield
            yield
        return True

    # -- what is refused -----------------------------------------------------------------------------------------------

    def _check_all(self, steps: list[Step]) -> Work[None]:
        """Refuse the transaction if one of its operations cannot be carried out, or if together they exceed a limit."""
        # Old data: level 1 has no estimate of the whole, and levels 1 and 2 have other limits than the quota.
        for step in steps:
            yield from self._check(step)
            if self._level >= WHOLE_TRANSACTIONS:
                yield from self._cost_estimate.carry_out(step)
        if self._level >= QUOTA:
            yield from self._cost_estimate.check_room(self._quota)
        elif self._level >= WHOLE_TRANSACTIONS:
            transaction_limits.check_leases(self._space, steps)
        else:
            yield from transaction_limits.check_estimates(self._space, steps)
        self._cost_estimate.end()

    def _check(self, step: Step) -> Work[None]:
        """Refuse an operation that cannot be carried out."""
        space = self._space
        if isinstance(step, Write):
            commands.check_entry(step.key, step.value, self._limits.key_bytes_max, self._limits.value_bytes_max)
        branches.check_step(step)
        if isinstance(step, Range):
            # Old data: below level 3, a range may sort fewer keys.
            yield from ranges.check(space, step, EXAMINED_MAX if self._level >= QUOTA else SORTED_MAX)
        elif isinstance(step, Write):
            if (step.keep_value or step.keep_lease) and step.key not in space.entries:
                raise KeyNotFound(f"{commands.printable(step.key)}: no such key, so it has no value or lease to keep")
            if step.lease and step.lease not in space.leases:
                raise no_lease(step.lease)

    # -- carrying out --------------------------------------------------------------------------------------------------

    def _do_all(self, branch: Branch) -> Work[_Result]:
        results: list[_Written | _Removed | _Read | _Result] = []
        for step in branch.steps:
            if isinstance(step, Branch):
                results.append((yield from self._do_all(step)))
            elif isinstance(step, Range):
                results.append((yield from self._read(step)))
            elif isinstance(step, Remove):
                results.append((yield from self._remove(step)))
            else:
                results.append(self._write(step))
            yield
        return _Result(branch.succeeded, results, self._space.present_revision, self._term)

    def _read(self, query: Range) -> Work[_Read]:
        page = self._cost_estimate.page_of(query) or (yield from ranges.read(self._space, query, self._term))
        return _Read(msgspec.structs.replace(page, revision=self._space.present_revision, term=self._term))

    def _remove(self, step: Remove) -> Work[_Removed]:
        space = self._space
        end = end_of(step.key, step.end)
        count = 0
        previous: list[msgspec.Raw] = []
        while part := View(space).first_keys(step.key, end):
            gone = [entry for key in part if (entry := space.remove(key)) is not None]
            count += len(gone)
            if step.previous:
                previous += map(msgspec.Raw, gone)
            yield
        self._removed += count
        return _Removed(count, previous, space.present_revision)

    def _write(self, step: Write) -> _Written:
        old = self._space.entries.get(step.key)
        self._space.put(step.key, *kept_by(step, old, self._deadline_ms))
        previous = msgspec.Raw(old) if old is not None and step.previous else None
        return _Written(previous, self._space.present_revision)


def spans_of(transaction: Transaction) -> Work[list[tuple[bytes, bytes]]]:
    """Return the ranges of keys that a transaction may use in any branch, in order and without an overlap."""
    spans: list[tuple[bytes, bytes]] = []
    waiting: list[Condition | Step | Transaction] = [transaction]
    while waiting:
        if isinstance(part := waiting.pop(), Transaction):
            waiting += *part.conditions, *part.then, *part.otherwise
        else:
            spans.append((part.key, end_of(part.key, None if isinstance(part, Write) else part.end)))
        yield
    return merged([(start, end) for start, end in spans if start < end or not end])


def no_lease(lease: int) -> LeaseNotFound:
    """Return the error for a lease that does not exist."""
    return LeaseNotFound(f"there is no lease {lease:x}; it has run out, or was revoked")


def _flat(branch: Branch) -> Iterator[Step]:
    """Yield the operations of a branch in order, with those of nested transactions in their place."""
    for step in branch.steps:
        if isinstance(step, Branch):
            yield from _flat(step)
        else:
            yield step
