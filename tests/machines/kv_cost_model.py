"""A plain model of what transactions cost and where they clash, and random transactions for it."""

from collections import Counter
from collections.abc import Iterator
from itertools import chain, product
from operator import attrgetter, eq, gt, lt, ne
from random import Random
from typing import Any

from msgspec.structs import replace

from tests.machines.kv_rig import KEYS, LEASES, History, inside, random_keys, random_range, size, written
from zraft.machines.kv.commands import (
    Condition,
    Field,
    Found,
    KeyValue,
    Operation,
    Range,
    Read,
    Relation,
    Remove,
    Removed,
    Transaction,
    TransactionResult,
    Write,
    Written,
)

BYTES_PER_KEY, CHANGES_PER_KEY = 13, 3
FIELDS = {
    Field.VERSION: "version",
    Field.CREATED: "create_revision",
    Field.CHANGED: "mod_revision",
    Field.LEASE: "lease",
    Field.VALUE: "value",
}
RELATIONS = {Relation.EQUAL: eq, Relation.NOT_EQUAL: ne, Relation.GREATER: gt, Relation.LESS: lt}


def random_transaction(random: Random, history: History, depth: int = 0) -> Transaction:
    def condition() -> Condition:
        (key, end), field = random_keys(random), random.choice([*FIELDS])
        operand = getattr(history.now.get(random.choice([key, *KEYS[:1]]), KeyValue(key, b"", 0, 0, 0)), FIELDS[field])
        return Condition(key, field, random.choice([*RELATIONS]), operand, random.choice([None, end]))

    def operation() -> Operation:
        kind, key, previous = random.random(), random.choice(KEYS), random.random() < 0.5
        if kind < 0.4:
            keeps_value, keeps_lease = (key in history.now and random.random() < 0.25 for _ in range(2))
            value = b"" if keeps_value else random.randbytes(random.randrange(7))
            return Write(
                key, value, 0 if keeps_lease else random.choice([0, *LEASES]), previous, keeps_value, keeps_lease
            )
        if kind < 0.55:
            return Remove(key, random.choice([None, b"", random.choice(KEYS)]), previous)
        return (
            random_range(random, history)
            if kind < 0.9 or depth == 2
            else random_transaction(random, history, depth + 1)
        )

    conditions = [condition() for _ in range(random.choice([0, 0, 1, 1, 2, 3]))]
    return Transaction(conditions, *([operation() for _ in range(random.randrange(5 - depth))] for _ in range(2)))


def paths(operations: list[Operation]) -> Iterator[list[Operation]]:
    """Yield each list of plain operations that can come of a branch."""
    choices = [
        [*paths(each.then), *paths(each.otherwise)] if type(each) is Transaction else [[each]] for each in operations
    ]
    return ([*chain(*chosen)] for chosen in product(*choices))


def clashes(transaction: Transaction) -> bool:
    """Return whether it could write a key twice, or write and remove it."""
    for path in paths([transaction]):
        keys = [step.key for step in path if type(step) is Write]
        if len({*keys}) < len(keys) or any(inside(keys, step) for step in path if type(step) is Remove):
            return True
    return False


def operations_of(transaction: Transaction) -> int:
    branches = (transaction.then, transaction.otherwise)
    counts = [sum(1 + operations_of(each) if type(each) is Transaction else 1 for each in steps) for steps in branches]
    return max(len(transaction.conditions), *counts)


class Model:
    """Carries out one transaction, and counts."""

    def __init__(self, history: History, transaction: Transaction) -> None:
        self.history, self.before, self.state = history, history.now, dict(history.now)
        self.changed: list[bytes] = []
        self.steps: list[Any] = []
        self.read = self.looked_at = self.compared = 0
        self.result = self.carry_out(transaction)
        given = {(step.lease, step.key) for step in self.steps if type(step) is Write and step.lease}
        had = {(entry.lease, key) for key, entry in self.before.items()}
        keys = Counter(lease for lease, _ in had | given)
        self.costs = {
            "operations": operations_of(transaction),
            "changed": len(self.changed),
            "read": self.read,
            "looked at": self.looked_at,
            "of a lease or condition": max([self.compared, *(keys[lease] for lease, _ in given - had)]),
        }

    @property
    def revision(self) -> int:
        return self.history.revision + bool(self.changed)

    def estimates(self) -> dict[str, int]:
        """Return the costs at feature level 1, which counts each operation against the state before."""
        changed = read = 0
        for step in self.steps:
            keys = inside(self.before, Range(step.key) if type(step) is Write else step)
            if type(step) is Range:
                read += size(self.found(self.history.at(step.revision), step)[: step.limit or None], step)
                continue
            changed += 1 if type(step) is Write else len(keys)
            read += size(self.before[key] for key in keys if step.previous)
            read += len(step.value) if type(step) is Write and Range in map(type, self.steps) else 0
        return self.costs | {"changed": changed, "read": read, "looked at": 0}

    def carry_out(self, transaction: Transaction) -> TransactionResult:
        holds = all(map(self.is_true, transaction.conditions))
        for at, condition in enumerate(transaction.conditions):
            self.count(condition, transaction.conditions[:at])
        does = {Transaction: self.carry_out, Range: self.range, Write: self.write, Remove: self.remove}
        results = [does[type(step)](step) for step in (transaction.then if holds else transaction.otherwise)]
        return TransactionResult(holds, results, self.revision, 3)

    def count(self, condition: Condition, earlier: list[Condition]) -> None:
        keys = inside(self.before, condition)
        self.looked_at += sum(1 + size([self.before[key]]) // BYTES_PER_KEY for key in keys)
        if all(map(self.is_true, earlier)):
            self.compared = max(self.compared, len(keys))

    def is_true(self, condition: Condition) -> bool:
        found = [getattr(self.before[key], FIELDS[condition.field]) for key in inside(self.before, condition)]
        if not found and condition.field is Field.VALUE:
            return False
        return all(RELATIONS[condition.relation](each, condition.operand) for each in found or [0])

    def write(self, step: Write) -> Written:
        previous = self.state.get(step.key) if step.previous else None
        self.state[step.key] = written(self.state, step, self.history.revision + 1)
        self.steps.append(step)
        self.changed.append(step.key)
        self.read += size([previous] if previous else [])
        return Written(previous, self.revision)

    def remove(self, step: Remove) -> Removed:
        gone = [self.state.pop(key) for key in sorted(inside(self.state, step))]
        self.steps.append(step)
        self.changed += [entry.key for entry in gone]
        self.looked_at += len(inside(self.before, step))
        self.read += size(gone) if step.previous else 0
        return Removed(len(gone), gone if step.previous else [], self.revision)

    def found(self, state: dict[bytes, KeyValue], query: Range) -> list[KeyValue]:
        if query.order is Field.KEY:
            return self.history.shown(state, query)
        found = self.history.shown(state, replace(query, descending=False))
        return sorted(found, key=attrgetter(FIELDS[query.order]), reverse=query.descending)

    def range(self, query: Range) -> Read:
        state = self.history.at(query.revision) if query.revision else self.state
        self.steps.append(query)
        if query.revision:
            later = sum(change.entry.mod_revision > query.revision for change in self.history.changes)
            self.looked_at += 1 + (later + len(self.changed)) // CHANGES_PER_KEY
        keys = [] if query.count_only else sorted(inside({*state, *self.before}, query), reverse=query.descending)
        present = [key for key in keys if key in state]
        is_plain = query.order is Field.KEY and query.changed == query.created == (0, 0)
        if is_plain and 0 < query.limit < len(present):  # One more shows that there are more.
            keys = keys[: keys.index(present[query.limit]) + 1]
        self.looked_at += len(keys) + sum(size([state[key]]) // BYTES_PER_KEY for key in keys if key in state)
        found = self.found(state, query)
        entries, rest = found[: query.limit or None], found[query.limit or len(found) :]
        self.read += size(entries, query)
        following = rest[0].key + b"\0" * query.descending if rest and query.order is Field.KEY else None
        count = 0 if query.uncounted else len(inside(state, query))
        return Read(Found(entries, count, bool(rest), following, self.revision, 3))
