"""Checks that a transaction is well formed: the rules for all its branches that do not depend on the store."""

from zraft.errors import DuplicateKey, EmptyKey, InvalidRequest, TooManyOperations
from zraft.machines.feature_level import QUOTA, WHOLE_TRANSACTIONS
from zraft.machines.kv.commands import EMPTY_KEY, OPERATIONS_MAX, Operation, Range, Remove, Transaction, Write
from zraft.machines.kv.ranges import end_of
from zraft.machines.kv.sorted_keys import within
from zraft.machines.work import Work

Touched = tuple[set[bytes], list[tuple[bytes, bytes]]]
"""The keys that some operations may write, and the ranges that they may remove."""


def check(transaction: Transaction, level: int) -> Work[int]:
    """Raise `InvalidRequest` unless a transaction is well formed; return the number of operations in all branches."""
    total = 0
    for branch in (transaction.then, transaction.otherwise):
        longest, count = yield from _measure(branch, 0)
        if max(len(transaction.conditions), longest) > OPERATIONS_MAX:
            raise _too_many()
        yield from _touched(branch, level)
        total += count
    return total


def check_step(step: Range | Write | Remove) -> None:
    """Raise `InvalidRequest` for an operation that no store could carry out."""
    if not step.key:
        raise EmptyKey(EMPTY_KEY)
    if isinstance(step, Write) and ((step.keep_value and step.value) or (step.keep_lease and step.lease)):
        raise InvalidRequest("a value or lease that is to be kept cannot be given too")


def _too_many() -> TooManyOperations:
    return TooManyOperations(
        f"a transaction has at most {OPERATIONS_MAX} conditions, and as many operations in a branch"
    )


def _measure(operations: list[Operation], depth: int) -> Work[tuple[int, int]]:
    """Count the operations of a branch in two ways.

    The first number includes only the larger branch of each nested transaction, and the second includes both.
    """
    if depth > OPERATIONS_MAX or len(operations) > OPERATIONS_MAX:
        raise _too_many()
    longest = total = len(operations)
    for each in operations:
        if isinstance(each, Transaction):
            then, all_then = yield from _measure(each.then, depth + 1)
            otherwise, all_otherwise = yield from _measure(each.otherwise, depth + 1)
            longest += max(len(each.conditions), then, otherwise)
            total += all_then + all_otherwise
            yield
    return longest, total


def _touched(operations: list[Operation], level: int) -> Work[Touched]:
    """Return what a branch may write and remove, after checking it and all branches in it."""
    parts: list[Touched] = []
    for each in operations:
        if isinstance(each, Transaction):
            then_written, then_removed = yield from _touched(each.then, level)
            otherwise_written, otherwise_removed = yield from _touched(each.otherwise, level)
            # Only one of the two branches runs, so both may touch the same key.
            parts.append((then_written | otherwise_written, then_removed + otherwise_removed))
            yield
            continue
        if level >= QUOTA:  # Old data: below that level, only the branch that runs is checked.
            check_step(each)
        if isinstance(each, Write):
            parts.append(({each.key}, []))
        elif isinstance(each, Remove):
            parts.append((set(), [(each.key, end_of(each.key, each.end))]))
    if not parts:
        return set(), []
    # Only one branch of a nested transaction runs, so it cannot conflict with itself.
    # Old data: level 1 refuses it all the same, here and in `own` below.
    if len(parts) == 1 and level >= WHOLE_TRANSACTIONS:
        return parts[0]
    return (yield from _joined(parts, level))


def _joined(parts: list[Touched], level: int) -> Work[Touched]:
    """Merge what the operations touch; raise `DuplicateKey` if two write a key, or one writes and one removes it.

    Removing a key twice does no harm.
    """
    written = set[bytes]().union(*(keys for keys, _ in parts))
    clashes = len(written) < sum(len(keys) for keys, _ in parts)
    ordered = sorted(written)
    for keys, removed in parts:
        own = sorted(keys) if removed and level >= WHOLE_TRANSACTIONS else []
        for start, end in removed:
            # A clash if the range has more written keys than this operation itself writes in another branch.
            clashes = clashes or len(within(ordered, start, end)) > len(within(own, start, end))
            yield
    if clashes:
        raise DuplicateKey("a transaction cannot write a key twice, nor write and remove it")
    return written, [each for _, removed in parts for each in removed]
