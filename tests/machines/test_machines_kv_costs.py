"""Random transactions, compared with a plain model that carries them out and counts what they cost.

Each limit is then set to one less than the cost, which must be refused, and to the cost itself, which must pass.
"""

from itertools import chain
from random import Random

import pytest

from tests.machines.kv_cost_model import BYTES_PER_KEY, CHANGES_PER_KEY, Model, clashes, paths, random_transaction
from tests.machines.kv_rig import History, inside
from zraft.errors import InvalidRequest
from zraft.machines.kv import branches, commands, cost_estimate, ranges, transactions
from zraft.machines.kv.commands import (
    Compact,
    Condition,
    Field,
    Range,
    Relation,
    Remove,
    Transaction,
    Write,
)
from zraft.machines.old_data import transaction_limits

LIMITS = {
    "operations": ([branches], "OPERATIONS_MAX", "as many operations in a branch"),
    "changed": ([cost_estimate], "CHANGES_MAX", "this would change"),
    "read": ([cost_estimate, transaction_limits], "READ_BYTES_MAX", "reads at most"),
    "looked at": ([cost_estimate], "KEYS_MAX", "looks at"),
    "of a lease or condition": ([transactions, transaction_limits], "CHANGES_MAX", "cannot have more|a condition on"),
}
"""By cost: where its limit is, and how it is refused."""


def may_write_or_remove(transaction: Transaction) -> bool:
    """Return whether a branch could write a key that it could also remove, which feature level 1 refuses."""
    branches = [[*chain(*paths(branch))] for branch in (transaction.then, transaction.otherwise)]
    return any(
        inside([each.key for each in steps if type(each) is Write], step)
        for steps in branches
        for step in steps
        if type(step) is Remove
    )


def refused(history: History, transaction: Transaction, why: str) -> None:
    before = history.store.revision, dict(history.store.space.entries)
    with pytest.raises(InvalidRequest, match=why):
        history.apply(transaction)
    assert (history.store.space.present_revision, history.store.space.entries) == before


@pytest.mark.medium
@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize("seed", range(4))
def test_transaction_is_refused_just_beyond_each_limit(seed: int, level: int, monkeypatch: pytest.MonkeyPatch) -> None:
    def limit(name: str, value: int) -> None:
        modules, constant, _ = LIMITS[name]
        for module in modules:
            patch.setattr(module, constant, value)

    monkeypatch.setattr(cost_estimate, "BYTES_PER_KEY", BYTES_PER_KEY)
    monkeypatch.setattr(cost_estimate, "CHANGES_PER_KEY", CHANGES_PER_KEY)
    random = Random(seed)
    history = History(random, level)
    for _ in range(250):
        history.change(random)
        transaction = random_transaction(random, history)
        if clashes(transaction) or (level == 1 and may_write_or_remove(transaction)):
            refused(history, transaction, "cannot write a key twice")
            continue
        model = Model(history, transaction)
        costs = model.costs if level == 2 else model.estimates()
        with monkeypatch.context() as patch:
            for name, cost in costs.items():
                if cost:
                    limit(name, cost - 1)
                    refused(history, transaction, LIMITS[name][2])
                limit(name, cost)
            assert commands.decode_transaction(history.apply(transaction)) == model.result
        history.record(model.state, model.changed)
        assert history.store.revision == history.revision


@pytest.mark.parametrize("limit", range(6))
@pytest.mark.parametrize("keys_max", [3, 4, 5])
def test_transaction_has_no_second_page(limit: int, keys_max: int, monkeypatch: pytest.MonkeyPatch) -> None:
    history = History(Random(0))
    history.apply(Transaction([], [Write(b"k%d" % number) for number in range(4)], []))
    monkeypatch.setattr(ranges, "LOOKED_AT_MAX", keys_max)
    transaction, wanted = Transaction([], [Range(b"k", b"l", limit=limit)], []), min(limit or 4, 4)
    if wanted > keys_max:
        refused(history, transaction, "may also have more than 3 keys")
    else:
        assert len(commands.decode_transaction(history.apply(transaction)).results[0].found.entries) == wanted


INVALID = {
    "empty key to write": (Write(b""), "key is empty"),
    "empty key to read": (Range(b"", b"z"), "key is empty"),
    "empty key to remove": (Remove(b"", b""), "key is empty"),
    "long key": (Write(bytes(commands.KEY_BYTES_MAX + 1)), "the key has"),
    "long value": (Write(b"k", bytes(commands.VALUE_BYTES_MAX + 1)), "the value has"),
    "value given and kept": (Write(b"k", b"1", keep_value=True), "cannot be given too"),
    "lease given and kept": (Write(b"k", lease=1, keep_lease=True), "cannot be given too"),
    "no value to keep": (Write(b"none", keep_value=True), "no such key"),
    "no lease to keep": (Write(b"none", keep_lease=True), "no such key"),
    "unknown lease": (Write(b"k", lease=99), "no lease 63"),
    "future": (Range(b"k", revision=99), "in the future"),
    "compacted": (Range(b"k", revision=2), "has been compacted"),
    "condition on no key": (Transaction([Condition(b"", Field.VERSION, Relation.EQUAL, 0)], [], []), "is empty"),
    "condition on the key": (Transaction([Condition(b"k", Field.KEY, Relation.EQUAL, 0)], [], []), "compares"),
    "value and number": (Transaction([Condition(b"k", Field.VALUE, Relation.EQUAL, 0)], [], []), "compares"),
    "version and bytes": (Transaction([Condition(b"k", Field.VERSION, Relation.EQUAL, b"")], [], []), "compares"),
}


@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize("case", INVALID)
def test_invalid_operation_leaves_no_trace_of_the_others(case: str, level: int) -> None:
    history, (step, why) = History(Random(0), level), INVALID[case]
    history.apply(Transaction([], [Write(b"k")], []))
    history.apply(Compact(3))
    refused(history, Transaction([], [Range(b"k"), Transaction([], [step], [])], []), why)
    if step != Remove(b"", b""):
        refused(history, Transaction([], [Write(b"z"), step], []), why)


def test_limits_are_those_of_the_documentation() -> None:
    assert (branches.OPERATIONS_MAX, transactions.CHANGES_MAX, cost_estimate.CHANGES_MAX) == (128, 10_000, 10_000)
    assert (cost_estimate.READ_BYTES_MAX, ranges.LOOKED_AT_MAX, transactions.SORTED_MAX) == (1 << 20, 20_000, 10_000)
    assert (cost_estimate.KEYS_MAX, cost_estimate.BYTES_PER_KEY, cost_estimate.CHANGES_PER_KEY) == (50_000, 8 << 10, 8)
