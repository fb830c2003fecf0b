"""Keeps a query from changing a `defaultdict`, which adds each missing key that is read.

The key would exist on one node only. So the sizes of the defaultdicts are noted before a query, and the keys that it
has added are removed afterwards. That takes a step for each defaultdict, however many keys it has.

To stay fast, the search does not cover the whole state. It looks at each field of the state itself, and goes deeper
only where an annotation or a default has a defaultdict.
"""

from collections import defaultdict
from itertools import chain, compress
from math import inf
from operator import lt
from typing import Any, get_origin

from msgspec import inspect as types
from msgspec.structs import astuple

from zraft.machines.replicated import defaults
from zraft.machines.replicated.annotations import SEQUENCE, Records
from zraft.machines.replicated.codec.records import values_of
from zraft.machines.replicated.type_info import collection_of, inner_types

_NEVER = -inf
"""The depth of a type that has no defaultdict."""


class DefaultDicts:
    """Finds the defaultdicts in the states of a class, given all of its record classes."""

    def __init__(self, records: Records) -> None:
        self._records = records
        self._depths: dict[type, dict[str, float]] = {}
        """By record class, the fields that may lead to a defaultdict, each with how many containers lie in between."""
        known = {
            (record, field.name)
            for record, fields in records.items()
            for field in fields
            if defaults.is_defaultdict(field)
        }
        while (depths := self._next_depths(known)) != self._depths:  # Each pass adds the records around the last ones.
            self._depths = depths

    def _next_depths(self, known: set[tuple[type, str]]) -> dict[type, dict[str, float]]:
        found: dict[type, dict[str, float]] = {}
        for record, fields in self._records.items():
            for field in fields:
                depth = max(self._depth(field.type, ()), 0 if (record, field.name) in known else _NEVER)
                if depth >= 0:
                    found.setdefault(record, {})[field.name] = depth
        return found

    def _depth(self, info: types.Type, within: tuple[int, ...]) -> float:
        """Return how many containers of a type lie around its deepest defaultdict, or record that has one."""
        kind: Any = getattr(info, "cls", None)
        kind = get_origin(kind) or kind
        if kind in self._records:
            return 0 if any(issubclass(each, kind) for each in self._depths) else _NEVER
        if id(info) in within:
            return _NEVER
        inner = (*inner_types(info), *(each.type for each in getattr(info, "fields", ())))
        deepest = max((self._depth(each, (*within, id(info))) for each in inner), default=_NEVER)
        if collection_of(info) is defaultdict:
            return max(deepest, 0)
        return deepest if isinstance(info, types.Metadata | types.UnionType) else deepest + 1

    def of(self, state: Any) -> list[defaultdict[Any, Any]]:
        """Return the defaultdicts in a state; one may occur more than once."""
        found = [each for each in astuple(state) if type(each) is defaultdict]
        seen: dict[int, Any] = {}  # The records so far, which may form a cycle.
        waiting: list[tuple[list[Any], float]] = [([state], 0)] if self._depths else []
        while waiting:
            values, depth = waiting.pop()
            kinds = set(map(type, values))
            for kind in kinds:
                same: list[Any] = values if len(kinds) == 1 else [each for each in values if type(each) is kind]
                if kind is defaultdict:
                    found += same
                if kind in self._depths:
                    if new := [seen.setdefault(id(each), each) for each in same if id(each) not in seen]:
                        waiting += [(values_of(new, name), deep) for name, deep in self._depths[kind].items()]
                elif depth and issubclass(kind, (dict, *SEQUENCE)):
                    contents = map(dict.values, same) if issubclass(kind, dict) else same
                    waiting.append((list(chain.from_iterable(contents)), depth - 1))
        return found


def forget_read_keys(mappings: list[defaultdict[Any, Any]], sizes: list[int]) -> None:
    """Remove the keys that defaultdicts have gained by reads, since they had these sizes.

    New keys come last, and each factory that can be stored gives a false value. Any other change is a mistake of the
    query, and stays for the checks that report it.
    """
    for mapping, size in compress(zip(mappings, sizes, strict=True), map(lt, sizes, map(len, mappings), strict=False)):
        while len(mapping) > size and not next(reversed(mapping.values())):
            mapping.popitem()
