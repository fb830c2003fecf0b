"""Draws random values for type annotations.

Values come from small pools, or from earlier calls and their answers. So different calls often use the same key or id,
and affect each other. A `kind` is a type as `msgspec.inspect` describes it.
"""

import dataclasses
import re
from collections import defaultdict, deque
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from random import Random
from typing import Any
from uuid import UUID

import msgspec
from msgspec import inspect as types

from zraft.machines.replicated import models
from zraft.machines.replicated.codec.records import layout_of
from zraft.machines.replicated.codec.scalars import is_textual, scalar_of
from zraft.orderedset import OrderedSet
from zraft.simulation.own.patterns import matching
from zraft.simulation.timeline import chance

_INTEGERS = (0, 1, 1, 1, 2, 2, 3, 3, 4, 5, 10, 100, -1)
_FLOATS = (0.0, 0.5, 1.0, 1.0, 2.5, 10.0, 100.0, -1.0)
_WORDS = ("a", "a", "b", "b", "c", "d", "e", "f", "Ada", "Bob", "two words", "é", "")
_ANYTHING = (0, 1, 2, "a", "b", 0.5, True, None)
_MOMENTS = (datetime(2001, 2, 3, 4, 5, 6), datetime(2020, 2, 29), datetime(2050, 12, 31, 23, 59, 59, 500_000))
_POOLS: dict[type, tuple[Any, ...]] = {
    types.NoneType: (None,),
    types.BoolType: (False, True),
    types.AnyType: _ANYTHING,
    types.CustomType: _ANYTHING,
    types.DateType: tuple(each.date() for each in _MOMENTS),
    types.TimeDeltaType: (timedelta(0), timedelta(milliseconds=500), timedelta(seconds=5), timedelta(days=1)),
    types.UUIDType: tuple(UUID(int=number, version=4) for number in range(4)),
    types.DecimalType: tuple(map(Decimal, ("0", "1", "2.50", "10", "-1"))),
    types.RawType: (msgspec.Raw(b"\x01"), msgspec.Raw(b"\xa1a")),
    types.ExtType: (msgspec.msgpack.Ext(1, b"a"),),
}
_RECORDS = (types.StructType, types.DataclassType, types.TypedDictType, types.NamedTupleType)
_LEARNED: dict[type, type] = {types.IntType: int, types.StrType: str, types.BytesType: bytes, types.UUIDType: UUID}
"""The kinds whose earlier values are used again, each with its Python type."""
_IDENTIFIER = re.compile(r"(^|_)(id|key|token|ticket|handle|lease|receipt)s?$")
SMALL_MAX = 100
"""The largest number and the longest string that is used again. Otherwise a sum that is added to itself would soon
overflow. An argument with the name of an identifier takes any number."""
KEPT_MAX = 12
"""How many of the newest values of each type are used again."""
ITEMS_MAX = 4
DEPTH_MAX = 4
"""From this depth on, values are as small as their types allow."""
TRIES_MAX = 20
_LOOKED_AT_MAX = 2_000
"""The most parts of a value that `learn` visits. With shared objects, there could be countless paths to visit."""


class Values:
    """Draws values, and remembers those that it is shown."""

    def __init__(self) -> None:
        self._seen: defaultdict[type, deque[Any]] = defaultdict(lambda: deque(maxlen=KEPT_MAX))

    def learn(self, value: Any) -> None:
        """Remember the numbers, strings and ids in a value."""
        waiting = [value]
        for _ in range(_LOOKED_AT_MAX):
            if not waiting:
                return
            self._remember(part := waiting.pop())
            waiting += reversed(_parts(part)[-KEPT_MAX:])

    def _remember(self, value: Any) -> None:
        if type(value) in _LEARNED.values():
            seen = self._seen[type(value)]
            if value not in seen and (not isinstance(value, str | bytes) or len(value) <= SMALL_MAX):
                seen.append(value)

    def draw(self, kind: types.Type, name: str, random: Random, depth: int = 0) -> Any:
        """Return a value for the argument or field `name`. It may miss a constraint that is hard to meet.

        Raises
        ------
        Exception
            A class has refused the values of its fields.
        """
        seen = self._fitting(kind, name)
        if seen and chance(random, 0.5):
            return random.choice(seen)
        if isinstance(kind, types.Metadata):
            return self.draw(kind.type, name, random, depth)
        if isinstance(kind, types.UnionType):
            # Deep inside a value, avoid records if the union allows it, so that a recursive type ends.
            without_records = depth >= DEPTH_MAX and [each for each in kind.types if not isinstance(each, _RECORDS)]
            return self.draw(random.choice(without_records or kind.types), name, random, depth)
        if isinstance(kind, _RECORDS):
            return self._record(kind, random, depth + 1)
        if hasattr(kind, "key_type") or isinstance(kind, types.CollectionType | types.TupleType):
            return self._collection(kind, name, random, depth + 1)
        return _plain(kind, random)

    def _fitting(self, kind: types.Type, name: str) -> list[Any]:
        """Return the remembered values that are valid for an argument of this kind and name."""
        seen = self._seen.get(_LEARNED.get(type(kind), object), ())
        if isinstance(kind, types.IntType) and not _IDENTIFIER.search(name):
            return [each for each in seen if abs(each) <= SMALL_MAX and _fits(each, kind)]
        return [each for each in seen if _fits(each, kind)]

    def _record(self, kind: Any, random: Random, depth: int) -> Any:
        """Draw a struct, dataclass or similar record. Optional fields are sometimes left out."""
        fields = [each for each in kind.fields if each.required or (depth < DEPTH_MAX and chance(random, 0.7))]
        if dataclasses.is_dataclass(kind.cls):
            computed = {each.name for each in dataclasses.fields(kind.cls) if not each.init}
            fields = [each for each in fields if each.name not in computed]
        drawn = {each.name: self.draw(each.type, each.name, random, depth) for each in fields}
        if models.validates(kind.cls):
            return models.validated(
                kind.cls, drawn["root"] if getattr(kind.cls, "__pydantic_root_model__", False) else drawn
            )
        # The constructor of an attrs class takes private fields without their underscore.
        private_prefix = "_" if hasattr(kind.cls, "__attrs_attrs__") else ""
        return kind.cls(**{name.lstrip(private_prefix): value for name, value in drawn.items()})

    def _collection(self, kind: Any, name: str, random: Random, depth: int) -> Any:
        """Draw a tuple, dictionary, list or set. A set is returned as a tuple."""
        if isinstance(kind, types.TupleType):
            return tuple(self.draw(each, name, random, depth) for each in kind.item_types)
        least = kind.min_length or 0
        count = _length(least + (random.randint(0, ITEMS_MAX) if depth < DEPTH_MAX else 0), kind)
        if hasattr(kind, "key_type"):
            keys = [self.draw(kind.key_type, name, random, depth) for _ in range(count)]
            return {key: self.draw(kind.value_type, name, random, depth) for key in keys}
        items = [self.draw(kind.item_type, name, random, depth) for _ in range(count)]
        return items if isinstance(kind, types.ListType) else tuple(items)


def _parts(value: Any) -> list[Any]:
    """Return the keys, items or fields that a value contains directly."""
    if isinstance(value, dict):
        return [each for pair in value.items() for each in pair]
    if isinstance(value, list | tuple | OrderedSet):
        return list(value)
    layout = layout_of(type(value))
    return [] if layout is None else [getattr(value, name, None) for name in layout.fields.values()]


def _plain(kind: Any, random: Random) -> Any:
    """Draw a value of a kind that has no parts."""
    if isinstance(kind, types.IntType | types.FloatType):
        return _number(kind, random)
    if isinstance(kind, types.StrType):
        return _text(kind, random)
    if isinstance(kind, types.BytesType | types.ByteArrayType | types.MemoryViewType):
        word = random.choice(_WORDS).encode()
        return word.ljust(kind.min_length or 0, b"x")[: kind.max_length]
    if isinstance(kind, types.DateTimeType | types.TimeType):
        moment = random.choice(_MOMENTS).replace(tzinfo=None if kind.tz is False else UTC)
        return moment if isinstance(kind, types.DateTimeType) else moment.timetz()
    # A textual class is stored as a string, and has examples to choose from. For an enum, choose a member.
    if isinstance(kind, types.EnumType) or is_textual(getattr(kind, "cls", None)):
        return random.choice(list(map(kind.cls, scalar_of(kind.cls).examples) if is_textual(kind.cls) else kind.cls))
    return random.choice(kind.values if isinstance(kind, types.LiteralType) else _POOLS[type(kind)])


def _number(kind: types.IntType | types.FloatType, random: Random) -> float:
    """Draw a small number; if the bounds allow none, one near a bound. An upper bound may be too large to work with."""
    is_int = isinstance(kind, types.IntType)
    pool: list[float] = list(_INTEGERS if is_int else _FLOATS)
    bounds = [each for each in (kind.gt, kind.ge, kind.lt, kind.le) if each is not None]
    step = kind.multiple_of or 1
    # The multiples of `step` right around each bound.
    edges = [(bound // step + by) * step for bound in bounds for by in range(-2, 3)]
    if bounds and not is_int:
        edges += [min(bounds) + (max(bounds) - min(bounds)) * share for share in (0, 0.25, 0.5, 1)]
    pool = [each * step for each in pool] + [each for each in edges if abs(each) <= SMALL_MAX]
    fitting = [each for each in pool if _fits(each, kind)] or [each for each in edges if _fits(each, kind)]
    return (int if is_int else float)(random.choice(fitting or pool))


def _text(kind: types.StrType, random: Random) -> str:
    for _ in range(TRIES_MAX):
        text = random.choice(_WORDS) if kind.pattern is None else matching(kind.pattern, random)
        text = text.ljust(kind.min_length or 0, text[-1:] or "x")[: kind.max_length]
        if _fits(text, kind):
            break
    return text


def _length(wanted: int, kind: Any) -> int:
    """Return `wanted`, limited to the lengths that the kind allows."""
    return min(max(wanted, kind.min_length or 0), wanted if kind.max_length is None else kind.max_length)


def _fits(value: Any, kind: Any) -> bool:
    """Return whether a number, a string or an id meets the constraints of its type."""
    if isinstance(value, str | bytes):
        pattern = getattr(kind, "pattern", None)
        return _length(len(value), kind) == len(value) and (pattern is None or re.search(pattern, value) is not None)
    return isinstance(value, UUID) or (
        (kind.gt is None or value > kind.gt)
        and (kind.ge is None or value >= kind.ge)
        and (kind.lt is None or value < kind.lt)
        and (kind.le is None or value <= kind.le)
        and (kind.multiple_of is None or value % kind.multiple_of == 0)
    )
