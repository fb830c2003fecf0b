"""Checks exactly-once semantics: each acknowledged append is in its list once, and no failed one is (C3).

This checker uses only the final lists of a node, and neither the log nor any index.

A *token* is a unique value that a client appends to the list of a key. C3 is the number of the invariant.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from zraft.simulation.history import Ending, Kind, Operation
from zraft.simulation.machines import LISTS_MACHINE, decode_append
from zraft.simulation.violation import Violation
from zraft.wire.requests import Answer


def check(operations: Iterable[Operation], lists: Mapping[bytes, Sequence[bytes]]) -> int:
    """Check the lists of one node. Return how many tokens clients have appended, or tried to.

    `lists` has the tokens of each key, in order; see `machines.AppendOnlyLists.lists`.

    Raises
    ------
    Violation
        A token occurs twice, is missing, or was never appended; or it is before a token whose append had returned
        earlier.
    """
    appends: defaultdict[bytes, dict[bytes, Operation]] = defaultdict(dict)
    for operation in operations:
        if operation.machine == LISTS_MACHINE and operation.kind is Kind.WRITE:
            append = decode_append(operation.request)
            appends[append.key][append.token] = operation
    for key in [*appends, *(key for key in lists if key not in appends)]:
        _check_list(key, appends[key], lists.get(key, ()))
    return sum(map(len, appends.values()))


def _check_list(key: bytes, appends: Mapping[bytes, Operation], tokens: Sequence[bytes]) -> None:
    positions: dict[bytes, int] = {}
    for position, token in enumerate(tokens):
        if token in positions:
            raise Violation("C3", f"{token!r} is in {key!r} twice, at {positions[token]} and {position}")
        positions[token] = position
        if token not in appends:
            raise Violation("C3", f"{token!r} is in {key!r}, but no client has appended it")
    for token, operation in appends.items():
        if token in positions and operation.ending is Ending.FAILED:
            raise Violation("C3", f"{token!r} is in {key!r}, but its client was told that the append failed")
        if token not in positions and _succeeded(operation):
            raise Violation("C3", f"{token!r} is not in {key!r}, but its client was told that the append succeeded")
    _check_order(key, [(operation, positions[token]) for token, operation in appends.items() if token in positions])


def _succeeded(operation: Operation) -> bool:
    return operation.is_ok and operation.answer[0] == Answer.DONE


def _check_order(key: bytes, placed: list[tuple[Operation, int]]) -> None:
    """Check that a token is behind all tokens whose appends had returned when its own was invoked."""
    # An event is an invocation or a return: its number in the history, the position of its token in the list, and
    # whether it is a return.
    events = [(operation.invoked, position, False) for operation, position in placed]
    events += [(each.returned, position, True) for each, position in placed if each.is_ok and each.returned is not None]
    highest_returned = -1  # The highest position of the appends that have returned so far; none yet.
    for _, position, is_return in sorted(events):
        if is_return:
            highest_returned = max(highest_returned, position)
        elif position < highest_returned:
            raise Violation(
                "C3",
                f"the append at {position} of {key!r} was invoked after the one at {highest_returned} had returned",
            )
