"""Finds the objects that a value holds in several places, while it is written."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any

from zraft.machines.replicated.codec.records import layout_of
from zraft.machines.replicated.codec.table import MAPPINGS, Links
from zraft.machines.replicated.hints import PLAIN, SEQUENCE


class SharedObjects:
    """The objects in the columns of one table."""

    def __init__(self) -> None:
        self._columns: dict[int, Sequence[Any]] = {}
        """By number. They keep the objects alive, so that no id is given out twice."""
        self._ids: set[int] = set()
        self._count = 0

    def add(self, number: int, values: Sequence[Any]) -> bool:
        """Note the values of a column; return whether any of them was seen before."""
        self._columns[number] = values
        before = len(self._ids)
        self._ids.update(map(id, values))
        self._count += len(values)
        return len(self._ids) - before < len(values)

    def links(self, with_flattened: set[int]) -> Links:
        """Return the links. In the columns `with_flattened` records, an object that has one is no copy of the original."""
        if len(self._ids) == self._count:
            return {}
        keys = {
            number: [-id(each) if _has_record(each) else id(each) for each in values]
            if number in with_flattened
            else list(map(id, values))
            for number, values in self._columns.items()
        }
        counts = Counter(chain.from_iterable(keys.values()))
        groups = {key: group for group, key in enumerate(key for key, count in counts.items() if count > 1)}
        return {
            number: list(map(groups.get, column))
            for number, column in keys.items()
            if not groups.keys().isdisjoint(column)
        }


def contains_itself(values: Iterable[Any]) -> bool:
    """Return whether any object within some values is also within itself."""
    entered: dict[int, bool] = {}  # By id: whether the search is still within the object.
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
        else:
            entered[stack.pop()[0]] = False
    return False


def _has_record(value: Any) -> bool:
    waiting = [value]
    while waiting and layout_of(type(waiting[-1])) is None:
        waiting += _parts(waiting.pop())
    return bool(waiting)


def _parts(value: Any) -> Iterable[Any]:
    if type(value) in MAPPINGS:
        return chain(value, value.values())
    if isinstance(value, SEQUENCE):
        return value
    layout = layout_of(type(value))
    return () if layout is None else [getattr(value, name, None) for name in layout.fields.values()]
