"""Compares a value with a copy of it, in type and value.

``==`` would not do: it takes 1 for 1.0, a Counter for a dict, and 09:00 in Berlin for 08:00 in UTC. This module uses
neither the annotations nor the format, so it also finds what the writer has overlooked.

A `_Pair` has all originals at one path, such as one field of all records in a list, and their copies. A *record* is a
Struct, dataclass or model, and its `Layout` gives access to its fields. A record is *flattened* if it was stored as a
dict. A *doubt* is an iterator, function or cache, of which no comparison can tell whether it equals its copy.
"""

import re
from array import array
from collections import defaultdict, deque
from collections.abc import Callable, Container, Iterable, Sequence
from datetime import time, timezone
from decimal import Decimal
from itertools import compress, repeat
from operator import attrgetter, is_, is_not
from typing import Any

from zraft.machines.replicated.annotations import PLAIN, SEQUENCE
from zraft.machines.replicated.codec.doubts import CACHE, doubt_about, is_frozen
from zraft.machines.replicated.codec.records import Attribute, Layout, flattened, layout_of, values_of
from zraft.machines.replicated.codec.scalars import is_pydantic_zone
from zraft.machines.replicated.codec.table import MAPPINGS, Place, Refused, encode, joined
from zraft.machines.replicated.real_time import Real

_EQUAL_IS_SAME = PLAIN - {float}
_ADDRESS = re.compile(r" at 0x[0-9a-f]+")


def _zone_name(zone: Any) -> str:
    return getattr(zone, "key", None) or repr(timezone(zone.utcoffset(None)) if is_pydantic_zone(zone) else zone)


def _zones(values: Sequence[Any]) -> list[str]:
    """Return a comparable name for the time zone of each value."""
    zones = list(map(attrgetter("tzinfo"), values))
    distinct = dict(zip(map(id, zones), zones, strict=True))
    names = {number: _zone_name(each) for number, each in distinct.items()}
    return list(map(names.__getitem__, map(id, zones)))


_KEYS: dict[type, Callable[[Sequence[Any]], object]] = {
    float: lambda values: array("d", values).tobytes(),
    Decimal: lambda values: list(map(str, values)),
    time: lambda values: (list(map(str, values)), list(map(attrgetter("fold"), values)), _zones(values)),
    Real.datetime: lambda values: (
        list(map(Real.datetime.date, values)),
        list(map(Real.datetime.time, values)),
        list(map(attrgetter("fold"), values)),
        _zones(values),
    ),
}
"""For the types whose ``==`` overlooks something: what is compared instead."""


class _Pair(Place):
    """The original values at one path, and the copies to compare them with; whole lists at once, for speed."""

    __slots__ = ("copies", "kind", "values")

    def __init__(self, parent: _Pair | None, values: list[Any], copies: list[Any], step: str = "") -> None:
        self.parent = parent
        self.step = step
        self.values = values
        self.copies = copies
        self.kind: type | None = None
        """The type of all values and copies, if that is known already."""

    def where(self, chosen: Iterable[object], kind: type | None = None) -> _Pair:
        """Return a pair with only the values and copies for which the mask `chosen` is true."""
        marks = list(chosen)
        pair = _Pair(self, list(compress(self.values, marks)), list(compress(self.copies, marks)))
        pair.kind = kind
        return pair


class Comparer:
    """Deeply compares values with their decoded copies, in type and value, ignoring the fields in `left_out`.

    With `takes_flattened`, a record equals the dict of its fields. With `checks_sharing`, the copies of one object must
    be one object. `is_tree` says that the values repeat little, so a shared object may be compared at each occurrence.
    """

    def __init__(
        self,
        left_out: Container[Attribute] = (),
        *,
        takes_flattened: bool = False,
        checks_sharing: bool = False,
        is_tree: bool = False,
    ) -> None:
        self._compared: dict[tuple[int, int], object] | None = None if is_tree else {}
        """The pairs of original and copy that were compared already, by their ids; None with `is_tree`."""
        self._flat: dict[int, Any] = {}
        """The dict or list that each record was flattened to, by the record's id."""
        self._opaque: list[_Pair] = []
        """The pairs of objects that have no ``==``, to be checked for doubts at the end."""
        self.doubts: dict[str, str] = {}
        """The iterators, functions and caches whose equality with their copy cannot be decided, by path."""
        self._left_out = left_out
        self._takes_flattened = takes_flattened
        self._checks_sharing = checks_sharing
        self._waiting: deque[_Pair] = deque()
        self._objects: list[_Pair] = []
        """The pairs of objects that can be shared, until `_copy_of` needs them."""
        self._copy_of: dict[int, Any] = {}
        """The copy of each original object, by the original's id."""
        self._attributes: list[tuple[Attribute, _Pair]] = []
        """The pairs of attributes that are no fields, which are compared last."""
        self._is_in_fields = True
        """True while fields are compared; False afterwards, while the other attributes are."""

    def compare(self, roots: Iterable[tuple[str, Any, Any]]) -> dict[Attribute, Refused]:
        """Compare each named value with its copy; raise `Refused` if they differ.

        Attributes that are no fields are compared last. Those that differ are returned.

        The steps: compare the fields, check that each shared object has only one copy, compare the other attributes,
        and collect the `doubts`.
        """
        self._walk(*(_Pair(None, [value], [copy], name) for name, value, copy in roots))
        if self._checks_sharing or self._attributes:
            for pair in self._objects:
                # This fills `_copy_of`, which the attributes need too. So `list` consumes all of it in any case.
                first_copies = map(self._copy_of.setdefault, map(id, pair.values), pair.copies, strict=False)
                if any(list(map(is_not, first_copies, pair.copies, strict=False))) and self._checks_sharing:
                    raise Refused(pair.path, "holds an object that would not stay one with its other places")
        self._is_in_fields = False
        differing = {}
        for attribute, pair in self._attributes:
            try:
                self._compared = {}
                self._walk(pair)
            except Refused as refusal:
                differing[attribute] = refusal
        for pair in self._opaque:
            # The first doubt about any of the objects: "iterator" or "function".
            if what := next(filter(None, map(doubt_about, pair.values, pair.copies, repeat(self._copy_of))), ""):
                self.doubts[pair.path] = what
        return differing

    def _walk(self, *pairs: _Pair) -> None:
        """Compare pairs and everything within them, breadth first; raise `Refused` at the first difference."""
        self._waiting = deque(pairs)
        while self._waiting:
            pair = self._waiting.popleft()
            if self._compared is not None and len(pair.values) > 1:  # Drop repetitions of an object and its copy.
                distinct = dict(zip(_ids(pair), zip(pair.values, pair.copies, strict=True), strict=True))
                pair.values, pair.copies = map(list, zip(*distinct.values(), strict=True))
            value_types = [pair.kind] if pair.kind is not None else list(map(type, pair.values))
            if pair.kind is None and value_types != list(map(type, pair.copies)):
                self._flatten(pair)
                value_types = list(map(type, pair.values))
            kinds = set(value_types)
            if kinds <= _EQUAL_IS_SAME:
                _check(pair, pair.values == pair.copies)
            elif len(kinds) == 1:
                self._compare(pair, kinds.pop())
            elif not (kinds <= PLAIN and _has_same_bytes(pair)):
                # Split the pair into one for each type.
                kinds_in_order = sorted(kinds, key=value_types.index)
                self._waiting += (pair.where(map(is_, value_types, repeat(kind)), kind) for kind in kinds_in_order)

    def _flatten(self, pair: _Pair) -> None:
        """Convert records to dicts or lists where the other side has those; raise `Refused` if types still differ."""
        pair.values, pair.copies = list(pair.values), list(pair.copies)
        for position, (value, copy) in enumerate(zip(pair.values, pair.copies, strict=True)):
            for side, one, other in ((pair.values, value, copy), (pair.copies, copy, value)):
                if self._takes_flattened and type(other) in (dict, list) and layout_of(type(one)) is not None:
                    # A shared record is flattened only once, so that it stays one object.
                    side[position] = self._flat.get(id(one)) or self._flat.setdefault(
                        id(one), flattened(one, self._left_out)
                    )
            if type(pair.values[position]) is not type(pair.copies[position]):
                names = type(value).__name__, type(copy).__name__
                raise Refused(pair.path, "holds a {}, which would come back as a {}".format(*names))

    def _compare(self, pair: _Pair, kind: Any) -> None:
        """Compare a pair whose values and copies all have the type `kind`, and queue their parts."""
        if kind in _KEYS:
            _check(pair, _KEYS[kind](pair.values) == _KEYS[kind](pair.copies))
            return
        layout = layout_of(kind)
        is_container = issubclass(kind, (*SEQUENCE, *MAPPINGS))
        if not is_container and layout is None and kind.__eq__ is not object.__eq__ and not callable(pair.values[0]):
            _check(pair, pair.values == pair.copies)
            # Of the scalars, only a bytearray is mutable, so only its identity matters.
            self._objects += [pair] if kind is bytearray and self._is_in_fields else []
            return
        if not issubclass(kind, tuple):
            pair = self._note_objects(pair)
        if (compared := self._compared) is not None:  # Skip the objects that were compared before.
            before = len(compared)
            # For each object, the pair in which it first occurred. It is new if that is this pair.
            firsts = list(map(compared.setdefault, _ids(pair), repeat(pair)))
            if len(compared) == before:
                return
            if len(compared) - before < len(firsts):
                pair = pair.where(map(is_, firsts, repeat(pair)))
        if is_container:
            self._containers(pair, kind)
        elif layout is None:
            self._others(pair)
        else:
            self._records(pair, kind, layout)

    def _records(self, pair: _Pair, kind: type, layout: Layout) -> None:
        """Queue the fields and other attributes of records for comparison."""
        for name in layout.fields.values():
            if (kind, name) not in self._left_out:
                self._waiting.append(_attribute(pair, name))
        for name in layout.always_stored:
            values, copies = (layout.held(each, name, self._left_out) for each in (pair.values, pair.copies))
            self._waiting.append(_Pair(pair, values, copies, name))
        for name in sorted(layout.attributes_in(pair.values) | layout.attributes_in(pair.copies)):
            # A cache is compared only in the records that have filled it.
            if name in layout.caches:
                owners = pair.where(name in vars(each) for each in pair.values)
            else:
                owners = pair
            if name in layout.caches and not all(name in vars(each) or is_frozen(each) for each in owners.copies):
                self.doubts[Place(pair, name).path] = CACHE
            if self._is_in_fields:
                self._attributes.append(((kind, name), _attribute(owners, name)))
            else:
                self._waiting.append(_attribute(owners, name))

    def _note_objects(self, pair: _Pair) -> _Pair:
        """Record objects as visited, and return those still to compare. An attribute may form a cycle."""
        if self._is_in_fields:
            self._objects.append(pair)
            return pair
        is_new = []
        for value, copy in zip(pair.values, pair.copies, strict=True):
            is_new.append(id(value) not in self._copy_of and value is not copy)
            _check(pair, value is copy or self._copy_of.setdefault(id(value), copy) is copy)
        self._objects.append(pair)  # They must stay alive, for their ids.
        return pair.where(is_new)

    def _containers(self, pair: _Pair, kind: Any) -> None:
        """Compare the length, `maxlen` and factory of containers, and queue their items."""
        traits: list[Callable[[Any], Any]] = [len]
        traits += [attrgetter("maxlen")] if issubclass(kind, deque) else []
        traits += [attrgetter("default_factory")] if issubclass(kind, defaultdict) else []
        for trait in traits:
            _check(pair, list(map(trait, pair.values)) == list(map(trait, pair.copies)))
        self._waiting.append(_Pair(pair, joined(pair.values), joined(pair.copies)))
        if issubclass(kind, dict):
            self._waiting.append(_Pair(pair, joined(pair.values, kind.values), joined(pair.copies, kind.values)))

    def _others(self, pair: _Pair) -> None:
        """Compare objects that have no ``==``, such as a lock, by their `__getstate__` or `repr`."""
        pair = pair.where(map(is_not, pair.values, pair.copies, strict=False))
        self._opaque.append(pair)
        pair = pair.where(not callable(each) for each in pair.values)
        values, copies = ([_shown(each) for each in side] for side in (pair.values, pair.copies))
        self._waiting.append(_Pair(pair, values, copies))


def _ids(pair: _Pair) -> Iterable[tuple[int, int]]:
    return zip(map(id, pair.values), map(id, pair.copies), strict=True)


def _shown(value: object) -> tuple[str, object]:
    """Return what stands for an object without ``==``: its state, or else its `repr` without addresses."""
    try:
        state = value.__getstate__()
    except TypeError:  # Pickle would refuse it.
        state = None
    text = _ADDRESS.sub("", repr(value)) if state is None else ""
    return text, state


def _attribute(pair: _Pair, name: str) -> _Pair:
    return _Pair(pair, values_of(pair.values, name), values_of(pair.copies, name), name)


def _has_same_bytes(pair: _Pair) -> bool:
    """Return whether primitives of mixed types encode to the same bytes. That is faster than splitting them by type."""
    try:
        return encode(pair.values) == encode(pair.copies)
    except OverflowError, UnicodeEncodeError:
        return False


def _check(pair: _Pair, is_same: object) -> None:
    if not is_same:
        raise Refused(pair.path, "holds a value that would not come back the same")
