"""The linearizability checker: searches for a sequential order that explains the operations on one key (C2).

The search is that of Wing and Gong (1993) with the improvements of Lowe (2017). The next operation in the order can be
any that was invoked before the earliest outstanding return. If no operation fits, the search goes back. It remembers
each pair of "operations done" and "state", as what can follow does not depend on the way there.

The problem is NP-complete, so the search has a limit. It is a number of steps and not a time, so that a history has the
same verdict on every host. Two million steps take about five seconds. Beyond them the verdict is `UNDECIDED`, which
is counted, and is not a success.

`Call.hint` says where an operation probably took effect. Hints decide only what the search tries first. With wrong
hints it takes longer, but the verdict is the same.

The models of the state machines are written from what the machines promise, and share only the encoding with them. Each
model has a single key: a history is linearizable if it is for each key (Herlihy and Wing 1990, theorem 1).

C2 is the number of the invariant. An operation is *ended* if it has returned, and *open* if it never did. Times are
numbers in the history's sequence of invocations and returns.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from itertools import takewhile
from typing import Any, Final, NamedTuple

import msgspec

from zraft.machines.kv import commands as kv
from zraft.simulation.history import Ending, Kind, Operation
from zraft.simulation.machines import (
    EMPTY_DIGEST,
    LISTS_MACHINE,
    decode_append,
    decode_end,
    decode_measure,
    extend_digest,
)
from zraft.wire.requests import Answer

STEPS_MAX = 2_000_000
CULPRIT_STEPS_MAX = 50_000
NEVER: Final = 1 << 62
"""Return of an operation that did not return."""
State = tuple[Any, ...]
"""The state of a key; the empty tuple at the start."""
Step = Callable[[State], State | None]
"""The effect of one operation: returns the next state, or None if its answer is impossible in the given state."""


class Verdict(Enum):
    """The result of a search."""

    LEGAL = "legal"
    """There is an order."""
    ILLEGAL = "illegal"
    """There is none."""
    UNDECIDED = "undecided"
    """The search gave up."""


class Call(msgspec.Struct, frozen=True):
    """One operation on one key."""

    operation: Operation
    invoked: int
    returned: int
    step: Step
    hint: tuple[int, int] = (NEVER, 0)
    """Where it probably took effect: an index of the log, and a position in that entry."""


def judge(calls: Sequence[Call], *, steps_max: int = STEPS_MAX) -> Verdict:
    """Search for an order of `calls`, which are all on one key.

    The calls may be given in any order. A call that did not return may take effect at any time after its invocation, or
    never. The search gives up after `steps_max` steps.
    """
    return _Search(calls).run(steps_max)


def culprit(calls: Sequence[Call]) -> Call:
    """Return the operation whose return makes an illegal history illegal: until then there was an order.

    A history that is illegal stays illegal when it grows, so this is a binary search. A step that takes too long counts
    as legal, and then the result is a later operation.
    """
    ended = sorted((call for call in calls if call.returned != NEVER), key=lambda call: call.returned)
    low = 0
    high = len(ended) - 1
    while low < high:
        middle = (low + high) // 2
        if judge(_until(calls, ended[middle].returned), steps_max=CULPRIT_STEPS_MAX) is Verdict.ILLEGAL:
            high = middle
        else:
            low = middle + 1
    return ended[low]


def _until(calls: Sequence[Call], time: int) -> list[Call]:
    """Return the history as it was right after `time`. Reads that had not returned are left out."""
    ended = [call for call in calls if call.returned <= time]
    return ended + [
        msgspec.structs.replace(call, returned=NEVER)
        for call in calls
        if call.invoked < time < call.returned and call.operation.writes
    ]


# -- search ------------------------------------------------------------------------------------------------------------

Mark = tuple[int, int, int, State]
"""The operations done so far, and the state after them: ``(first, ahead, open, state)``.

Of the operations that returned, all with a number below `first` are done, and the bit set `ahead` says which are done
from `first` on. The bit set `open` says which of the operations that never returned are done.
"""


class _Point:
    """A point of the search: operations done, and candidates for the next one."""

    __slots__ = ("ahead", "candidates", "first", "hinted", "open", "returned", "state")

    def __init__(self, mark: Mark, hinted: int, returned: int) -> None:
        self.first, self.ahead, self.open, self.state = mark
        self.hinted = hinted
        """All operations before this position of `_Search.by_hint` are done."""
        self.returned = returned
        """All operations before this position of `_Search.by_return` are done."""
        self.candidates: Iterator[int] = iter(())

    def has(self, number: int) -> bool:
        """Return whether an operation is done."""
        if number < 0:
            return bool((self.open >> ~number) & 1)
        return number < self.first or bool((self.ahead >> (number - self.first)) & 1)


class _Search:
    """One search for a linearization of the calls on one key.

    Operations are numbered in the order of their invocation: those with a return from 0 up, and the others from -1
    down. So for a negative number, ``~number`` is the position in `_open`: 0 for -1, 1 for -2, and so on.
    """

    def __init__(self, calls: Sequence[Call]) -> None:
        self._ended = sorted((call for call in calls if call.returned != NEVER), key=lambda call: call.invoked)
        self._open = sorted((call for call in calls if call.returned == NEVER), key=lambda call: call.invoked)
        numbers = [*range(len(self._ended)), *(~place for place in range(len(self._open)))]
        self.by_hint = sorted(numbers, key=lambda number: self._call(number).hint)
        self.by_return = sorted(range(len(self._ended)), key=lambda number: self._ended[number].returned)

    def _call(self, number: int) -> Call:
        return self._ended[number] if number >= 0 else self._open[~number]

    def run(self, steps_max: int) -> Verdict:
        """Search until all operations with a return are done, no order is left, or the limit is reached.

        This is a depth-first search. `path` is its stack, and `seen` has the points that need no second visit.
        """
        count = len(self._ended)
        seen: set[Mark] = set()
        nothing_done: Mark = (0, 0, 0, ())
        path = [self._point(nothing_done, hinted=0, returned=0)]
        steps = 0
        while path[-1].first < count:
            here = path[-1]
            number = next(here.candidates, None)
            if number is None:
                path.pop()
                if not path:
                    return Verdict.ILLEGAL
                continue
            steps += 1
            if steps > steps_max:
                return Verdict.UNDECIDED
            state = self._call(number).step(here.state)
            if state is None:
                continue
            first = here.first
            ahead = here.ahead
            open_ = here.open
            if number >= 0:
                ahead |= 1 << (number - first)
                # Move `first` past the operations that are done, so that equal sets of operations have equal marks.
                while ahead & 1:
                    first = first + 1
                    ahead = ahead >> 1
            else:
                open_ |= 1 << ~number
            mark: Mark = (first, ahead, open_, state)
            if mark not in seen:
                seen.add(mark)
                path.append(self._point(mark, here.hinted, here.returned))
        return Verdict.LEGAL

    def _point(self, mark: Mark, hinted: int, returned: int) -> _Point:
        """Return a point of the search. `hinted` and `returned` may be those of an earlier point."""
        here = _Point(mark, hinted, returned)
        while here.hinted < len(self.by_hint) and here.has(self.by_hint[here.hinted]):
            here.hinted += 1
        while here.returned < len(self.by_return) and here.has(self.by_return[here.returned]):
            here.returned += 1
        here.candidates = self._candidates(here)
        return here

    def _candidates(self, here: _Point) -> Iterator[int]:
        """Yield the operations invoked before the earliest outstanding return, the one with the next hint first."""
        if here.returned == len(self.by_return):
            limit = NEVER
        else:
            limit = self._ended[self.by_return[here.returned]].returned
        favourite = self.by_hint[here.hinted] if here.hinted < len(self.by_hint) else None
        if favourite is not None and self._call(favourite).invoked < limit:
            yield favourite
        ended_numbers = range(here.first, len(self._ended))
        open_numbers = (~place for place in range(len(self._open)))
        others: list[int] = []
        for numbers in (ended_numbers, open_numbers):  # Each is in the order of invocation.
            in_time = takewhile(lambda number: self._call(number).invoked < limit, numbers)
            others += [number for number in in_time if number != favourite and not here.has(number)]
        yield from sorted(others, key=lambda number: self._call(number).hint)


# -- from a history to calls -------------------------------------------------------------------------------------------


def by_key(
    operations: Iterable[Operation], places: Mapping[int, tuple[int, int]] | None = None
) -> dict[tuple[str, bytes], list[Call]]:
    """Return the operations of machines that have a model, by machine and key, in the order of their invocation.

    Stale reads are left out. So are operations without an effect that say nothing about the state: reads without an
    answer, invalid commands, and commands that FAILED.

    `places` has the `Call.hint` of operations, by their numbers. The default is the index of the answer.
    """
    found: defaultdict[tuple[str, bytes], list[Call]] = defaultdict(list)
    known = [each for each in operations if each.machine in _MODELS and _has_model(each)]
    revisions = _revisions(known)
    for each in filter(_is_relevant, known):
        model = _MODELS[each.machine]
        try:
            step = model.step(each, revisions)
        except msgspec.MsgspecError:
            step = _impossible
        returned = each.returned if each.is_ok and each.returned is not None else NEVER
        hint = (places or {}).get(each.number) or (each.index if each.is_ok else NEVER, each.position)
        found[each.machine, model.key(each)].append(Call(each, each.invoked, returned, step, hint))
    return found


def _has_model(operation: Operation) -> bool:
    """Return whether an operation concerns one key. The others are on other keys, or change nothing."""
    if operation.machine != kv.MACHINE:
        return True
    if operation.kind is Kind.WRITE:
        return isinstance(kv.decode_command(operation.request), kv.Put | kv.Delete | kv.CompareAndSet)
    return isinstance(kv.decode_query(operation.request), kv.Get)


def _is_relevant(operation: Operation) -> bool:
    """Return whether an operation may have changed the state, or its answer says something about the state."""
    if operation.is_ok:
        # An invalid command has no effect, and its answer says nothing about the state.
        return operation.kind in (Kind.READ, Kind.WRITE) and operation.answer[0] == Answer.DONE
    return operation.kind is Kind.WRITE and operation.ending is not Ending.FAILED


def _impossible(state: State) -> None:
    """Reject every state: the answer of this operation is never valid."""


def _answer(operation: Operation) -> bytes | None:
    """Return the machine's answer; None if it is unknown."""
    return operation.answer[1:] if operation.is_ok else None  # The first byte is the kind of answer.


# -- model of the key-value store: () without the key, otherwise its value and version ---------------------------------


def _revisions(operations: Iterable[Operation]) -> dict[int, bytes]:
    """Return the value that each revision has written, as far as clients were told. Values are unique."""
    answered = [
        each for each in operations if each.machine == kv.MACHINE and each.is_ok and each.answer[0] == Answer.DONE
    ]
    return {revision: value for each in answered for revision, value in _written_by(each)}


def _written_by(operation: Operation) -> list[tuple[int, bytes]]:
    """Return the revision in an answer with the value that it has written; an empty list if there is none."""
    try:
        revision, value = _revision_in(operation)
    except msgspec.MsgspecError:
        return []  # The answer is invalid; `by_key` makes the operation impossible.
    return [] if revision is None or value is None else [(revision, value)]


def _revision_in(operation: Operation) -> tuple[int | None, bytes | None]:
    """Return the revision and the value that an operation has read or written; None for what is unknown."""
    if operation.kind is not Kind.WRITE:
        entry = kv.decode_entry(operation.answer[1:])
        return (None, None) if entry is None else (entry.mod_revision, entry.value)
    command = kv.decode_command(operation.request)
    if isinstance(command, kv.Put | kv.CompareAndSet):
        return kv.decode_swapped(operation.answer[1:]), command.value
    return None, None


def _kv_key(operation: Operation) -> bytes:
    if operation.kind is Kind.READ:
        query = kv.decode_query(operation.request)
        assert isinstance(query, kv.Get), "simulated clients use no other query"
        return query.key
    command: kv.Command = kv.decode_command(operation.request)
    assert isinstance(command, kv.Put | kv.Delete | kv.CompareAndSet), "simulated clients use no other command"
    return command.key


def _kv_step(operation: Operation, revisions: dict[int, bytes]) -> Step:
    """Return the effect of an operation on one key of the store. `revisions` has the value of each revision."""
    answer = _answer(operation)
    if operation.kind is Kind.READ:
        assert answer is not None, "a read without an answer is not relevant"
        return _get(_kv_key(operation), kv.decode_entry(answer), revisions)
    command = kv.decode_command(operation.request)
    if isinstance(command, kv.Put):
        if answer is not None:
            kv.decode_revision(answer)  # Only to raise if the answer is invalid.
        value = command.value
        return lambda state: _put(state, value)
    if isinstance(command, kv.Delete):
        return _delete(None if answer is None else kv.decode_deleted(answer).existed)
    assert isinstance(command, kv.CompareAndSet), "simulated clients set no limits"
    swapped = None if answer is None else kv.decode_swapped(answer) is not None
    expected = command.expected
    if isinstance(expected, int):
        # If no client was told of this revision, no client has seen its value: it matches none.
        expected = revisions.get(expected, b"a value that no client has written")
    return _compare_and_set(expected, command.value, swapped)


def _get(key: bytes, entry: kv.KeyValue | None, revisions: dict[int, bytes]) -> Step:
    """Return the step of a read that has seen `entry`; None means that the key did not exist."""
    if entry is None:
        return lambda state: None if state else state
    if entry.key != key or revisions[entry.mod_revision] != entry.value:
        return _impossible
    seen = (entry.value, entry.version)
    return lambda state: state if state == seen else None


def _put(state: State, value: bytes | None) -> State:
    """Return the state after a put: the new value, and the next version of the key."""
    return (value, state[1] + 1) if state else (value, 1)


def _delete(existed: bool | None) -> Step:
    """Return the step of a delete. `existed` is what its answer says; None if there was no answer."""
    return lambda state: () if existed is None or existed == bool(state) else None


def _compare_and_set(expected: bytes | None, value: bytes | None, swapped: bool | None) -> Step:
    """Return the step of a compare-and-set. `swapped` is what its answer says; None if there was no answer."""

    def step(state: State) -> State | None:
        matches = (state[0] if state else None) == expected
        if swapped is not None and swapped != matches:
            return None
        if not matches:
            return state
        return () if value is None else _put(state, value)

    return step


# -- model of the append-only lists: () for the empty list, otherwise its length and digest ----------------------------


def _list_key(operation: Operation) -> bytes:
    if operation.kind is Kind.READ:
        return decode_measure(operation.request).key
    return decode_append(operation.request).key


def _list_step(operation: Operation, revisions: dict[int, bytes]) -> Step:
    """Return the effect of an operation on one append-only list."""
    answer = _answer(operation)
    end = None if answer is None else decode_end(answer)
    seen: State | None = None
    if end is not None:
        seen = (end.length, end.digest) if end.length else ()
    if operation.kind is Kind.READ:
        return lambda state: state if state == seen else None
    return _append(decode_append(operation.request).token, seen)


def _append(token: bytes, seen: State | None) -> Step:
    """Return the step of an append. `seen` is the state in its answer; None if there was no answer."""

    def step(state: State) -> State | None:
        length, digest = state or (0, EMPTY_DIGEST)
        after = (length + 1, extend_digest(digest, token))
        return after if seen is None or seen == after else None

    return step


class _Model(NamedTuple):
    """How to read the operations on one machine."""

    key: Callable[[Operation], bytes]
    step: Callable[[Operation, dict[int, bytes]], Step]
    """Raises MsgspecError if the answer is invalid."""


_MODELS = {kv.MACHINE: _Model(_kv_key, _kv_step), LISTS_MACHINE: _Model(_list_key, _list_step)}
