"""Finds shared objects and cycles in a value that is being encoded, and measures its size."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from operator import length_hint
from typing import Any, NamedTuple

from zraft.machines.replicated.annotations import PLAIN, SEQUENCE
from zraft.machines.replicated.codec.records import layout_of
from zraft.machines.replicated.codec.table import LONG_TEXT, MAPPINGS, TEXT_PER_VALUE, Links, Refused

SIZE_MAX = 1 << 60
"""The cap on computed sizes, so that their sums stay cheap."""
_SAMPLED_FROM = 512
"""From this length on, `long_texts` first looks at a sample of a column."""


class SharedObjects:
    """Tracks which objects occur more than once in the columns of one table."""

    def __init__(self) -> None:
        self._columns: dict[int, Sequence[Any]] = {}
        """The values of each column, by its number. This keeps the objects alive, so that no id is reused."""
        self._ids: set[int] = set()
        self._count = 0

    def add(self, number: int, values: Sequence[Any], *, skips_empty: bool = False) -> int:
        """Note the values of a column; return how many of them were seen before."""
        self._columns[number] = values
        values = list(filter(None, values)) if skips_empty else values
        before = len(self._ids)
        self._ids.update(map(id, values))
        self._count += len(values)
        return len(values) - (len(self._ids) - before)

    def links(self, with_flattened: set[int]) -> Links:
        """Return which values of the columns are the same object.

        In the columns whose numbers are in `with_flattened`, an object that holds a record comes back changed. So it
        must not be linked to its unflattened copies, and gets its negated id as its key.
        """
        if len(self._ids) == self._count:  # No object has occurred twice.
            return {}
        keys = {
            number: [-id(each) if _has_record(each) else id(each) for each in values]
            if number in with_flattened
            else list(map(id, values))
            for number, values in self._columns.items()
        }
        counts = Counter(chain.from_iterable(keys.values()))
        # Number the objects that occur more than once. Only the columns with such an object get links.
        groups = {key: group for group, key in enumerate(key for key, count in counts.items() if count > 1)}
        return {
            number: list(map(groups.get, column))
            for number, column in keys.items()
            if not groups.keys().isdisjoint(column)
        }


def contains_itself(values: Iterable[Any]) -> bool:
    """Return whether the values contain a reference cycle."""
    entered: dict[int, bool] = {}  # By id: whether the search is still within the object.
    # A depth-first search. The stack has the id of each entered object, and its parts that are still to be visited.
    stack: list[tuple[int, Iterator[Any]]] = [(0, iter(values))]
    while stack:
        for each in stack[-1][1]:
            if type(each) in PLAIN:
                continue
            if entered.get(id(each)):
                return True
            if id(each) not in entered:
                entered[id(each)] = True
                stack.append((id(each), iter(_parts(each))))
                break
        else:  # All parts are visited, so leave this object.
            entered[stack.pop()[0]] = False
    return False


class Size(NamedTuple):
    """How large a value is as a tree, with a copy for each path to a shared object. Equal values have equal sizes."""

    values: int
    objects: int
    """How many of the values are containers or records."""
    nesting: int
    """How many containers lie directly within each other at most."""


def size_of(value: Any) -> Size:
    """Return the size of a value, in a time that is linear in its distinct objects. A cycle counts once."""
    sizes: dict[int, tuple[int, int, int]] = {}  # By id: the values, objects and depth of each object.
    # Each object is taken twice: first alone, and after its inner objects again, with them and its own count of values.
    waiting: list[tuple[Any, list[Any] | None, int]] = [(value, None, 0)]
    deepest = 0
    while waiting:
        each, inner, count = waiting.pop()
        if inner is not None:  # The second time: add up its own size and those of its inner objects.
            values, objects, depths = zip((count, 1, 0), *(sizes[id(part)] for part in inner), strict=True)
            depth = 1 + max(depths) if isinstance(each, (*SEQUENCE, dict)) else 0
            size = (min(sum(values), SIZE_MAX), min(sum(objects), SIZE_MAX), depth)
            sizes[id(each)], deepest = size, max(deepest, depth)
        elif id(each) not in sizes:  # The first time. The provisional size is what a cycle back to it counts.
            sizes[id(each)], parts = (1, 0, 0), list(_parts(each))
            inner = [part for part in parts if type(part) not in PLAIN]
            texts = (len(part) // TEXT_PER_VALUE for part in parts if type(part) in (str, bytes, bytearray))
            waiting += (each, inner, 1 + len(parts) - len(inner) + sum(texts)), *((part, None, 0) for part in inner)
    return Size(*sizes[id(value)][:2], deepest)


def require_size(name: str, value: Any, values_max: int, fix: str) -> None:
    """Raise `Refused` if a value expands to more than `values_max` values, counting shared objects each time."""
    if type(value) not in PLAIN and size_of(value).values > values_max:
        raise Refused(name, f"has more than {values_max:,} values with a copy for each path to a shared object; {fix}")


def long_texts(values: Sequence[Any]) -> list[Any]:
    """Return the long texts among plain values. A large column is searched only if a sample has such a text."""
    # The sample is every 17th and every 23rd value. `length_hint` is 0 for a number.
    sample = values if len(values) < _SAMPLED_FROM else [*values[::17], *values[::23]]
    if max(map(length_hint, sample), default=0) < LONG_TEXT:
        return []
    return [each for each in values if length_hint(each) >= LONG_TEXT]


def _has_record(value: Any) -> bool:
    """Return whether a value is a record, or contains one at any depth."""
    waiting = [value]
    seen = set[int]()
    while waiting and layout_of(type(waiting[-1])) is None:
        if id(last := waiting.pop()) not in seen:
            seen.add(id(last))
            waiting += _parts(last)
    return bool(waiting)  # The loop has stopped at a record, or has run out of values.


def _parts(value: Any) -> Iterable[Any]:
    """Return the keys and values, the items, or the field values that are directly within a value."""
    if type(value) in MAPPINGS:
        return chain(value, value.values())
    if isinstance(value, SEQUENCE):
        return value
    layout = layout_of(type(value))
    return () if layout is None else [getattr(value, name, None) for name in layout.fields.values()]
