"""A record under `Any` in the state keeps its class, if the module of the machine has that."""

import dataclasses
import enum
import sys
import threading
from typing import Any, NamedTuple

import attrs
import msgspec
import pydantic
import pytest

import zraft
from tests.replicated.holders import call
from zraft.machines.digest import digest_of
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.schemas import AS_KEPT, missing_from


class Colour(enum.Enum):
    RED = "red"


class Point(NamedTuple):
    x: int


@dataclasses.dataclass
class Order:
    price: int
    note: Any = None


@dataclasses.dataclass
class Drawing:
    colours: list[Colour]
    point: Point | None


@attrs.frozen
class Key:
    name: str


class Model(pydantic.BaseModel):
    name: str
    size: int = 1

    class Inner(msgspec.Struct, tag=True):
        """A class that the module has only within another."""

        name: str


def unknown_record():
    return dataclasses.make_dataclass("Local", ["a"])(1)


class Shop(zraft.Replicated):
    things: dict[str, Any] = {}
    typed: list[Order] = []

    @zraft.command
    def add(self, price: int) -> None:
        self.things["a"] = Order(price)

    @zraft.query
    def price(self) -> int:
        return self.things["a"].price


def shop(value=None, *, is_enabled=True):
    node = Adapter(Shop)
    if not is_enabled:
        extras = tuple(each for each in node.schema.extras if not each.endswith(AS_KEPT))
        node.follow(msgspec.structs.replace(node.schema, extras=extras))
    node.state.things["a"] = value
    return node


def restored(node):
    (other := Adapter(Shop)).restore(list(node.snapshot()))
    return other


def digest(node):
    return digest_of(node.as_compared().snapshot())


@pytest.mark.parametrize(
    "value",
    [
        Order(3, Order(4)),
        Order("no int", (1, 2)),
        Drawing([Colour.RED], Point(1)),
        Drawing([None], None),
        {Key("a"): [Model(name="a"), Model.Inner("b"), 1]},
        [Order(1, list(range(100)))] * 1_000,
    ],
)
def test_record_keeps_its_class_without_a_warning(value):
    other = restored(node := shop(value))
    assert other.state.things["a"] == value and digest(node) == digest(other)
    assert not node.flat_warning.text and not other.flat_warning.text


def test_record_survives_the_restarts_of_a_test():
    (machine := zraft.testing.machine(Shop)).add(3)
    assert machine.price() == 3


def test_record_stays_one_object_with_its_annotated_place():
    node = shop(order := Order(1))
    node.state.typed.append(order)
    state = restored(node).state
    assert state.things["a"] is state.typed[0]


def test_other_record_becomes_a_dict_with_a_warning():
    node = shop([unknown_record(), Order(1)])
    assert restored(node).state.things["a"] == [{"a": 1}, Order(1)]
    assert digest(node) and "the Local in Shop.things" in node.flat_warning.text


def test_record_that_cannot_be_kept_is_saved_as_a_dict():
    (order := Order(1)).lock = threading.Lock()
    assert restored(node := shop(order)).state.things["a"] == {"price": 1, "note": None}
    assert "the Order in Shop.things" in node.flat_warning.text


def test_record_is_a_dict_until_its_class_is_enabled():
    """A node that has restored such a dict still agrees with one that has the record."""
    other = restored(node := shop(Order(1), is_enabled=False))
    assert other.state.things["a"] == {"price": 1, "note": None} and node.flat_warning.text
    node.follow(node.schema)
    assert digest(node) == digest(other) != digest(shop(Order(2))) and not node.flat_warning.text
    assert call(restored(node), "price") == 1 and not node.flat_warning.text


@pytest.mark.parametrize("changed", [None, dataclasses.make_dataclass("Drawing", ["colours", "point", "size"])])
def test_snapshot_opens_after_the_module_has_lost_the_class(monkeypatch, changed):
    saved = list((node := shop(Drawing([Colour.RED], Point(1)))).snapshot())
    monkeypatch.setattr(sys.modules[__name__], "Drawing", changed)
    (other := Adapter(Shop)).restore(saved)
    assert other.state.things["a"] == {"colours": ["red"], "point": (1,)}
    assert "the Drawing in Shop.things" in other.flat_warning.text and not missing_from(other.schema, node.schema)


def test_record_in_a_field_of_a_kept_record_needs_no_import(monkeypatch):
    line = dataclasses.make_dataclass("Line", [("amount", int)])
    bill = dataclasses.make_dataclass("Bill", [("lines", list[line])])
    monkeypatch.setitem(globals(), "Bill", bill)
    assert restored(shop(bill([line(1)]))).state.things["a"] == bill([line(1)])
