"""Draws hints, with classes of their own, and values for them."""

import dataclasses
import enum
import itertools
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from ipaddress import IPv4Address, IPv4Network, IPv6Address
from pathlib import Path, PurePosixPath
from random import Random
from typing import Annotated, Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
from pydantic import ConfigDict, Field, PlainValidator, create_model
from typing_extensions import TypedDict

from zraft import OrderedSet

ZONES = [None, UTC, ZoneInfo("Europe/Berlin"), ZoneInfo("UTC"), timezone(timedelta(hours=-3, seconds=7), "home")]
ZONES += [timezone(timedelta(hours=1)), timezone(timedelta(0), "UTC")]
MOMENTS = [
    datetime(2027, 10, 31, 2, 30),
    datetime(2027, 3, 28, 2, 30, 1, 999_999),
    datetime(1, 1, 2),
    datetime(9999, 1, 1),
]


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


class Right(enum.IntFlag):
    READ = 1
    WRITE = 2


SCALARS: dict[Any, list[Any]] = {
    int: [0, -1, 7, 1 << 63, 1 << 64, -(1 << 200), 10**5000],
    str: ["", "a", "2027-01-01", "é\0\U0001f600", "long" * 300],
    bytes: [b"", b"\xff"],
    bool: [False, True],
    Decimal: [Decimal("1.10"), Decimal("-0"), Decimal("1E+30"), Decimal("Infinity")],
    UUID: [UUID(int=0), UUID(int=(1 << 128) - 1)],
    date: [date.min, date(2027, 2, 28)],
    timedelta: [timedelta(0), timedelta(days=-1, microseconds=1), timedelta.max, timedelta.min],
    datetime: [each.replace(tzinfo=zone, fold=fold) for each in MOMENTS for zone in ZONES for fold in (0, 1)],
    time: [time(2, 30, 0, 5, zone, fold=fold) for zone in ZONES for fold in (0, 1)],
    Path: [Path("/a/b"), Path(), Path("\udcff")],
    PurePosixPath: [PurePosixPath("a/../b")],
    IPv4Address: [IPv4Address("192.0.2.1")],
    IPv6Address: [IPv6Address("fe80::1%eth0"), IPv6Address("::ffff:192.0.2.1")],
    IPv4Network: [IPv4Network("0.0.0.0/0")],
    float: [0.0, -0.0, 1.0, 0.1, float("inf"), float("nan")],
}
OWN_SCALARS: dict[Any, list[Any]] = {Colour: list(Colour), Right: [Right(0), Right.READ, Right.READ | Right.WRITE]}
_numbers = itertools.count()


class Drawn(NamedTuple):
    """A hint, and a function that makes a value for it."""

    hint: Any
    value: Callable[[], Any]


class Drawer:
    """Two drawers with the same seed make equal values that share nothing, if the second is `rewound`."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self._held: list[list[Any]] = []

    def rewound(self, seed: int) -> None:
        self.random.seed(seed)
        for each in self._held:
            each.clear()

    def draw(self, depth: int = 0, *, has_classes: bool = True) -> Drawn:
        makers = [self._scalar] if depth > 3 else [self._scalar, self._sequence, self._mapping, self._row, self._set]
        makers += (
            [self._any, self._optional, self._record, self._record, self._model, self._union, self._graph]
            if has_classes and depth <= 3
            else []
        )
        drawn = self.random.choice(makers)(depth + 1, has_classes)
        held: list[Any] = []
        self._held.append(held)

        def value() -> Any:
            if not held or self.random.random() < 0.8:
                held.append(drawn.value())
                return held[-1]
            return self.random.choice(held)

        return Drawn(drawn.hint, value)

    def _scalar(self, depth: int, has_classes: bool) -> Drawn:
        hint, values = self.random.choice(list((SCALARS | OWN_SCALARS if has_classes else SCALARS).items()))
        return Drawn(hint, lambda: self.random.choice(values))

    def _several(self, drawn: Drawn) -> list[Any]:
        return [drawn.value() for _ in range(self.random.randrange(4))]

    def _any(self, depth: int, has_classes: bool) -> Drawn:
        options = [self.draw(depth, has_classes=False) for _ in range(3)]
        mixed = Drawn(Any, lambda: self.random.choice(options).value())
        as_list = Drawn(list, lambda: self._several(mixed))
        return self.random.choice([mixed, as_list, Drawn(dict, lambda: dict(enumerate(self._several(mixed))))])

    def _set(self, depth: int, has_classes: bool) -> Drawn:
        item = self._scalar(depth, has_classes)
        return Drawn(OrderedSet[item.hint], lambda: OrderedSet(self._several(item)))

    def _union(self, depth: int, has_classes: bool) -> Drawn:
        a, b = (self.random.choice([self._scalar, self._record, self._model])(depth, has_classes) for _ in range(2))
        return Drawn(a.hint | b.hint, lambda: self.random.choice([a, b]).value())

    def _model(self, depth: int, has_classes: bool) -> Drawn:
        a, config = self.draw(depth), ConfigDict(extra="allow", defer_build=True, arbitrary_types_allowed=True)
        fields = {"z": (int, Field(0, alias="Z")), "a": (Annotated[a.hint, PlainValidator(lambda each: each)], ...)}
        base = create_model(f"Model{next(_numbers)}", __config__=config, __module__=__name__, **fields)
        child = create_model(f"{base.__name__}Child", __base__=base, __module__=__name__, b=(list[int], []))
        more = [{}, {"Z": 1}, {"unknown": Decimal(1)}]
        return Drawn(base, lambda: self.random.choice([base, child])(a=a.value(), **self.random.choice(more)))

    def _graph(self, depth: int, has_classes: bool) -> Drawn:
        """Draw records that hold earlier ones."""
        label = self.draw(depth + 1)
        kind = dataclasses.make_dataclass(f"Vertex{next(_numbers)}", [("label", label.hint), ("parents", Any)])
        holder = self.random.choice([list, tuple])
        kind.__annotations__["parents"] = kind.__dataclass_fields__["parents"].type = (
            list[kind] if holder is list else tuple[kind, ...]
        )

        def value() -> Any:
            made: list[Any] = []
            for count in range(4):
                made.append(kind(label.value(), holder(self.random.choices(made, k=min(count, 2)))))
            return made[-1]

        return Drawn(kind, value)

    def _optional(self, depth: int, has_classes: bool) -> Drawn:
        inner = self.draw(depth)
        return Drawn(inner.hint | None, lambda: None if self.random.random() < 0.3 else inner.value())

    def _sequence(self, depth: int, has_classes: bool) -> Drawn:
        item = self.draw(depth, has_classes=has_classes)
        return self.random.choice(
            [
                Drawn(list[item.hint], lambda: self._several(item)),
                Drawn(tuple[item.hint, ...], lambda: tuple(self._several(item))),
                Drawn(deque[item.hint], lambda: deque(self._several(item), self.random.choice([None, 0, 2, 9]))),
            ]
        )

    def _mapping(self, depth: int, has_classes: bool) -> Drawn:
        item, key = self.draw(depth, has_classes=has_classes), self._scalar(depth, has_classes)
        if self.random.random() < 0.2:
            first = key
            key = Drawn(tuple[first.hint, int], lambda: (first.value(), 1))

        def plain() -> dict[Any, Any]:
            return {key.value(): each for each in self._several(item)}

        def ordered() -> OrderedDict[Any, Any]:
            made = OrderedDict(plain())
            for first_key in list(made)[:1]:
                made.move_to_end(first_key)
            return made

        def with_factory() -> defaultdict[Any, Any]:
            return defaultdict(self.random.choice([list, int, dict, None]), plain())

        def any_kind() -> dict[Any, Any]:
            return self.random.choice([plain, plain, ordered, with_factory])()

        pair = key.hint, item.hint
        return self.random.choice(
            [
                Drawn(dict[pair], any_kind),
                Drawn(OrderedDict[pair], ordered),
                Drawn(defaultdict[pair], with_factory),
                Drawn(Counter[key.hint], lambda: Counter({each: self.random.randint(-1, 2) for each in plain()})),
            ]
        )

    def _row(self, depth: int, has_classes: bool) -> Drawn:
        a, b = (self.draw(depth, has_classes=has_classes) for _ in range(2))
        options = [Drawn(tuple[a.hint, b.hint], lambda: (a.value(), b.value()))]
        if has_classes:
            named = NamedTuple("Named", [("a", a.hint), ("b", b.hint)])  # noqa: UP014
            typed = TypedDict("Typed", {"a": a.hint, "b": b.hint})  # noqa: UP013
            options.append(Drawn(named, lambda: named(a.value(), b.value())))
            options.append(Drawn(typed, lambda: {"b": b.value(), "a": a.value()}))
        return self.random.choice(options)

    def _record(self, depth: int, has_classes: bool) -> Drawn:
        a, b = self.draw(depth), self.draw(depth)
        methods = self.random.choice([{}, {}, {"__post_init__": _multiplies}, {"__post_init__": _appends}])
        fields = [("n", int), ("log", list[int]), ("a", a.hint)]
        name, is_frozen = f"Record{next(_numbers)}", not methods and self.random.random() < 0.3
        if self.random.random() < 0.5:
            options = {"frozen": is_frozen, "slots": bool(methods) and self.random.random() < 0.3}
            methods = methods or ({} if is_frozen else self.random.choice([{}, {"__post_init__": _derives}]))
            base = dataclasses.make_dataclass(name, fields, namespace=dict(methods), **options)
            child = dataclasses.make_dataclass(f"{name}Child", [("b", b.hint)], bases=(base,), **options)
        else:
            options = {name: self.random.random() < 0.3 for name in ("kw_only", "array_like", "omit_defaults", "tag")}
            base = msgspec.defstruct(
                name, fields, namespace=dict(methods), frozen=is_frozen, module=__name__, **options
            )
            child = msgspec.defstruct(f"{name}Child", [("b", b.hint)], bases=(base,), module=__name__)

        def value() -> Any:
            given = {"n": self.random.randrange(3), "log": [], "a": a.value()}
            made = base(**given) if self.random.random() < 0.6 else child(**given, b=b.value())
            if not is_frozen and self.random.random() < 0.3:
                made.n -= 1_000  # After its __post_init__, which would refuse this.
            return made

        return Drawn(base, value)


def _multiplies(self: Any) -> None:
    if self.n < 0:
        raise ValueError("n is negative")
    self.n = self.n * 100 + 1


def _appends(self: Any) -> None:
    self.log.append(len(self.log))


def _derives(self: Any) -> None:
    self.twice = 2 * self.n
