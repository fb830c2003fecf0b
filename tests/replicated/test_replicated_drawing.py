"""The simulator's values for type hints."""

import dataclasses
import enum
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from random import Random
from typing import Annotated, Any, Literal, NamedTuple, NewType, TypedDict
from uuid import UUID

import msgspec
import pytest
from msgspec import Meta
from msgspec.inspect import type_info

from zraft.simulation.own.values import SMALL_MAX, Values


class Colour(enum.IntEnum):
    RED = 1
    GREEN = 2


class Tree(msgspec.Struct, tag=True, rename="camel"):
    left_tree: Tree | None
    right_trees: list[Tree]


class Leaf(msgspec.Struct, tag=True, kw_only=True):
    colour: Colour


class Box[Item](msgspec.Struct, array_like=True):
    item: Item


@dataclasses.dataclass(frozen=True)
class Point:
    x: float
    y: float = 0.0
    z: float = dataclasses.field(default=0.0, init=False)


class Pair(NamedTuple):
    key: str
    value: bytes = b""


class Options(TypedDict, total=False):
    fast: bool


def drawn(hint, values=None, name="argument"):
    random, values = Random(1), values or Values()
    return [values.draw(type_info(hint), name, random) for _ in range(200)]


def matching(pattern, **lengths):
    return Annotated[str, Meta(pattern=pattern, **lengths)]


@pytest.mark.medium
@pytest.mark.parametrize(
    "hint",
    [
        *(bool, int, float, str, bytes, bytearray, Any, object, date, time, datetime, timedelta, UUID, Decimal),
        *(Colour, Literal["a", 1], int | str | None, NewType("Id", int), Tree | Leaf, Box[date], Point, Pair),
        *(Options, list[Point], tuple[int, str], tuple[int, ...], dict[tuple[int, ...], list[str]], set[str], dict),
        Annotated[int, Meta(gt=1_000, le=1_002, description="near a bound")],
        Annotated[int, Meta(lt=-500, multiple_of=7)],
        Annotated[int, Meta(ge=2**62 + 1)],
        Annotated[float, Meta(gt=0.1, lt=0.2)],
        Annotated[float, Meta(ge=0, le=1, multiple_of=0.25)],
        Annotated[str, Meta(min_length=20, max_length=20)],
        Annotated[bytes, Meta(min_length=2, max_length=3)],
        Annotated[list[int], Meta(min_length=6, max_length=7)],
        Annotated[dict[str, int], Meta(min_length=1, max_length=2)],
        Annotated[datetime, Meta(tz=False)],
        Annotated[time, Meta(tz=True)],
        matching(r"^[^@\s]+@\w+\.(com|org)$"),
        matching(r"^(?:[A-F\d]{2}:){5}[^x].?$"),
        matching(r"^[a-z]+$", min_length=12),
    ],
    ids=str,
)
def test_values_fit_their_hint_and_vary(hint):
    encoded = set(map(msgspec.msgpack.encode, drawn(hint)))
    assert len(encoded) > 1
    for each in encoded:
        msgspec.msgpack.decode(each, type=hint)


def test_no_number_is_large_because_its_bound_is():
    assert max(drawn(Annotated[int, Meta(ge=0, le=10**9)])) <= SMALL_MAX


def test_earlier_values_come_again_where_they_fit():
    values = Values()
    values.learn({"job-7": [Box(77), Point(UUID(int=77))]})
    assert "job-7" in drawn(str, values)
    assert 77 in drawn(int, values)
    assert UUID(int=77) in drawn(UUID, values)
    assert 77 not in drawn(Annotated[int, Meta(lt=77)], values)


def test_large_values_come_again_only_as_identifiers():
    values = Values()
    values.learn([SMALL_MAX + 1, "x" * (SMALL_MAX + 1)])
    assert SMALL_MAX + 1 in drawn(int, values, "job_id")
    assert max(drawn(int, values, "amount")) <= SMALL_MAX
    assert max(map(len, drawn(str, values))) <= SMALL_MAX
