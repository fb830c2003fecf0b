"""Caches, `frozendict` and misread type parameters are refused in what is new to a cluster, and run as before there."""

import importlib
import re
import sys
from itertools import count

import pytest

import zraft
from tests.replicated.changing import Changing
from zraft.errors import InvalidRequest, StorageError, UnfitMachine
from zraft.machines.replicated.offer import Offer

pytestmark = pytest.mark.medium

HEAD = """
import attrs, msgspec, zraft
from collections import deque
from dataclasses import dataclass, field
from datetime import date
from functools import cached_property
from typing import *
from pydantic import BaseModel, PrivateAttr
@dataclass
class Item:
    price: int
@dataclass
class Box[T = Item]:
    content: T
@dataclass
class Plain[T]:
    content: T
type Table[V, K] = dict[K, V]
T = TypeVar("T")
"""
SHOP = """
class Shop(zraft.Replicated):
    calls: int = 0
    {state}
    @zraft.command
    def count(self) -> int:
        self.calls += 1
        return self.calls
    @zraft.{mark}
    def show(self, {argument}) -> {result}:
        {body}
        return repr(locals().get("value"))
"""
BILL = """
{opening}
    {fields}
    @cached_property
    def total(self):
        return 3
"""
FROZEN = "@dataclass(frozen=True)\nclass Bill:"
MODEL = "class Model[T = Item](BaseModel):\n    content: list[T]\n"
OLD_STYLE = "@dataclass\nclass Old(Generic[T]):\n    content: T\n"
NUMBERS = count()


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """Give a function that writes and imports a class, with a field and an argument of these types, if given."""
    monkeypatch.syspath_prepend(tmp_path)
    names = []

    def load(more="", *, held="", value="", result="str", mark="command", body=""):
        state = held and f"held: dict[str, {held}] = {{}}"
        argument = value and f"value: {value} = None"
        source = SHOP.format(state=state, argument=argument, result=result, mark=mark, body=body)
        names.append(f"flawed{next(NUMBERS)}")
        (tmp_path / f"{names[-1]}.py").write_text(HEAD + more + source)
        importlib.invalidate_caches()
        return importlib.import_module(names[-1]).Shop

    yield load
    for name in names:
        sys.modules.pop(name, None)


@pytest.fixture
def founded(monkeypatch):
    """Give a function that starts a cluster as zraft 0.22 did, which enabled a class whatever its flaws."""

    def found(*kinds):
        with monkeypatch.context() as patch:
            patch.setattr(Offer, "refusals", lambda *_: [])
            cluster = Changing(*kinds)
            cluster.run(1_000)
        return cluster

    return found


def bill(opening="@dataclass\nclass Bill:", fields="price: int"):
    return BILL.format(opening=opening, fields=fields)


def refusal(kind):
    with pytest.raises(UnfitMachine) as raised:
        zraft.testing.machine(kind)
    return re.sub(r"flawed\d+\.|typing\.|datetime\.", "", str(raised.value))


@pytest.mark.parametrize(
    "more",
    [
        bill(),
        bill(fields="pass"),
        bill("class Bill(msgspec.Struct, dict=True):"),
        bill("class Bill(msgspec.Struct, dict=True, array_like=True):"),
        bill("class Bill(BaseModel):"),
        bill("@attrs.define\nclass Bill:"),
        bill("class Bill(BaseModel, frozen=True):", "price: int\n    _seen: int = PrivateAttr(0)"),
        *(bill(FROZEN, f"prices: {each}") for each in ("list[int]", "deque[int]", "dict[str, int]", "Any")),
        bill(FROZEN, "items: tuple[Item, ...] | None"),
        "@dataclass(frozen=True)\nclass Part: pass\n@dataclass(frozen=True)\nclass Many(Part):\n    prices: list[int]"
        + bill(FROZEN, "part: Part"),
    ],
)
def test_cache_on_a_record_that_can_change_is_refused(shop, more):
    assert re.search("cached_property Bill.total .*write @property", refusal(shop(more, held="list[Bill]")))


def test_cache_on_a_subclass_is_refused(shop):
    assert "Bill.total" in refusal(shop(bill("@dataclass\nclass Bill(Item):"), held="Item"))


@pytest.mark.parametrize(
    "more",
    [
        bill(FROZEN, "prices: tuple[int, ...]\n    day: date\n    before: Bill | None"),
        bill("class Bill(BaseModel, frozen=True):"),
        bill("@attrs.frozen\nclass Bill:"),
    ],
)
def test_cache_on_a_record_that_cannot_change_is_accepted(shop, more):
    assert zraft.testing.machine(shop(more, held="Bill")).count() == 1


def test_cache_on_a_record_that_a_command_can_store_under_any_is_refused(shop):
    assert "Bill.total" in refusal(shop(bill(), held="Any", value="Bill"))


def test_cache_on_a_record_that_no_annotation_names_fails_a_test_once_it_is_filled(shop):
    kind = shop(bill(), held="Any", body="self.held.setdefault('a', Bill(1)).total")
    with pytest.raises(StorageError, match="cached_property"):
        zraft.testing.machine(kind).show()


def test_cache_on_a_record_outside_the_state_is_accepted(shop):
    kind = shop(bill(fields="price: Any"), value="Bill")
    assert zraft.testing.machine(kind).show({"price": 1}) == "Bill(price=1)"


@pytest.mark.parametrize(
    ("options", "place"),
    [
        ({"held": "frozendict[str, int]"}, "Shop.held"),
        ({"value": "frozendict | None"}, "the argument value of show"),
        ({"value": "frozendict", "mark": "query"}, "the argument value of show"),
        ({"result": "list[frozendict]"}, "the result of show"),
        ({"more": "class Row(NamedTuple):\n    prices: frozendict", "held": "Row"}, "Row.prices"),
        ({"more": "@dataclass\nclass Rush(Item):\n    prices: frozendict", "value": "Item"}, "Rush.prices"),
    ],
)
def test_frozendict_is_refused(shop, options, place):
    assert f"frozendict in {place}, which no snapshot can hold; write dict" in refusal(shop(**options))


@pytest.mark.parametrize(
    ("more", "value", "place", "meant"),
    [
        ("", "Box", "show", "Box[Item]"),
        ("", "Plain[list[Box]]", "show", "Plain[list[Box[Item]]]"),
        ("", "Table[date, str]", "show", "dict[str, date]"),
        ("", "Annotated[Table[int, str], 'a']", "show", "Annotated[dict[str, int], 'a']"),
        ("", "Table[Literal['a'], Literal['b']]", "show", "dict[Literal['b'], Literal['a']]"),
        ("type Many[T = Item] = list[T]", "Many", "show", "list[Item]"),
        ("type Row[A, *Ts] = tuple[*Ts, A]", "Row[int, str, date]", "show", "tuple[str, date, int]"),
        ("type Row[B, A] = tuple[A | int, B | int | str]", "Row[int, str]", "show", "tuple[str | int, int | str]"),
        ("type Boxes = list[Box]", "NewType('New', Boxes)", "show", "list[Box[Item]]"),
        ("class Row[T = Item](NamedTuple):\n    content: T", "Row", "show", "Row[Item]"),
        ("class Row[T = Item](TypedDict):\n    content: T\nclass Sub(Row): pass", "Sub", "Sub.content", "Item"),
        ("@dataclass\nclass Two[A, B = A]:\n    a: A\n    b: B", "Two[Item]", "show", "Two[Item, Item]"),
        ("@dataclass\nclass Sub(Box): pass", "Sub", "Sub.content", "Item"),
        ("@dataclass\nclass Order:\n    box: Box", "Order", "Order.box", "Box[Item]"),
        ("class Order(BaseModel):\n    prices: Table[int, str]", "Order", "Order.prices", "dict[str, int]"),
        (OLD_STYLE + "@dataclass\nclass Outer(Generic[T]):\n    old: Old", "Outer[int]", "Outer.old", "Old"),
        (MODEL, "Model", "show", "Model[Item]"),
        (MODEL + "@dataclass\nclass Outer[U]:\n    model: Model[U]", "Outer[date]", "Outer.model", "Model[date]"),
    ],
)
def test_misread_type_parameters_are_refused(shop, more, value, place, meant):
    (line,) = refusal(shop(more, value=value)).splitlines()
    assert line.endswith(f"{place}; write {meant} there")


@pytest.mark.parametrize(
    ("more", "value"),
    [
        *(("", each) for each in ("Box[Item]", "Box[date]", "Plain", "Plain[Plain]", "Table", "Table[str, str]")),
        ("type Pairs[K, V = Item] = dict[K, V]", "Pairs[str]"),
        ("type Either[A, B] = B | A | int", "Either[int, str]"),
        ("type Row[*Ts] = tuple[int, *Ts]", "Row[str, date]"),
        ("type Short[T] = Annotated[deque[T], msgspec.Meta(max_length=2)]", "Short[Item]"),
        ("@dataclass\nclass Loose[T = Any]:\n    content: T", "Loose"),
        ("@dataclass\nclass Bound[T: Item = Item]:\n    content: T", "Bound"),
        ("@dataclass\nclass Unused[T = Item]:\n    price: int", "Unused"),
        ("@dataclass\nclass Two[A, B = Item]:\n    a: A\n    b: B", "Two[int]"),
        ("@dataclass\nclass Swap[V, K]:\n    prices: dict[K, V]", "Swap[date, str]"),
        ("@dataclass\nclass Sub[U](Box[list[U]]):\n    more: Final[U]", "Sub[date]"),
        ("@dataclass\nclass Tree[T = Item]:\n    content: T\n    below: list[Tree[T]]", "Tree[date]"),
        ("class Row[T](TypedDict):\n    a: NotRequired[T]\nclass Sub[U](Row[date]):\n    b: U", "Sub[int]"),
        (OLD_STYLE + "@dataclass\nclass Outer(Old[int], Generic[T]):\n    old: Old[T]", "Outer[date]"),
        (MODEL, "Model[date]"),
        (MODEL + "type Same[U] = Model[U]", "Same[date]"),
        (MODEL + "class Outer[U](BaseModel):\n    model: Model[U] = None", "Outer[date] | Outer"),
        ("class Unused[T = Item](BaseModel):\n    price: int", "Unused"),
    ],
)
def test_type_parameters_that_msgspec_fills_in_rightly_are_accepted(shop, more, value):
    assert zraft.testing.machine(shop(more, value=value)).count() == 1


def test_search_defines_no_subclass_of_a_model(shop):
    """That subclass would enter the schema, and the previous release would lack it."""
    kind = shop(MODEL, value="Model")
    assert Offer(kind).warnings and not sys.modules[kind.__module__].Model.__subclasses__()


FLAWS = pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"more": bill(), "held": "Bill"}, "cached_property"),
        ({"held": "frozendict"}, "frozendict"),
        ({"value": "Box"}, "type parameters"),
    ],
)


@FLAWS
def test_leader_enables_no_new_class_with_a_flaw(shop, options, words):
    cluster = Changing(kind := shop(**options))
    with pytest.raises(InvalidRequest, match=f"not enabled: its class has .*{words}"):
        cluster.do(kind, "count")
    cluster.change(fixed := shop(), "n1")
    assert cluster.do(fixed, "count") == 1


@FLAWS
def test_leader_enables_no_change_with_a_flaw_but_nodes_start_and_serve(shop, options, words):
    cluster = Changing(old := shop())
    cluster.do(old, "count")
    enabled = cluster.led().machines.own.enabled
    cluster.change(shop(**options), "n1")
    assert cluster.do(old, "count") == 2 and cluster.led().machines.own.enabled == enabled
    assert any("is not enabled" in each and words in each for each in cluster.warnings())
    cluster.change(old, "n1")
    assert cluster.do(old, "count") == 3 and not cluster.warnings()


@FLAWS
def test_flaw_that_the_cluster_has_only_warns(shop, founded, options, words):
    cluster = founded(shop(**options))
    cluster.change(kind := shop(**{"held": "int", "value": "int"} | options), "n1")
    assert {"the field held", "the argument value of show"} <= cluster.led().machines.own.enabled["own"].all_names
    assert cluster.do(kind, "count") == 1 and words in cluster.warnings()[-1]


def test_misread_type_that_the_cluster_has_decodes_as_before(shop, founded):
    cluster = founded(kind := shop(value="Box"))
    cluster.change(kind, "n1")
    assert cluster.do(kind, "show", {"content": {"price": 3}}) == "Box(content={'price': 3})"
    assert "its type cannot change, so add a field or argument" in cluster.warnings()[-1]


@pytest.mark.parametrize(
    ("before", "after", "is_refused"),
    [
        (bill(), bill(fields="price: int\n    tax: int = 0"), False),
        (bill(FROZEN), bill(FROZEN, "price: int\n    taxes: list[int] = field(default_factory=list)"), True),
    ],
)
def test_new_field_is_refused_if_it_lets_a_record_with_a_cache_change(shop, before, after, is_refused):
    assert bool(Offer(shop(after, held="Bill")).refusals(Offer(shop(before, held="Bill")).schema)) == is_refused


def test_new_record_without_fields_is_refused(shop):
    assert Offer(shop(bill(fields="pass"), held="Bill")).refusals(Offer(shop()).schema)


def test_new_argument_is_refused_although_an_old_field_has_the_same_row(shop):
    row = "class Row(NamedTuple):\n    prices: frozendict"
    assert Offer(shop(row, held="Row", value="Row")).refusals(Offer(shop(row, held="Row")).schema)


def test_flaw_in_a_query_does_not_hold_back_a_change(shop):
    """No schema has the queries, so a running cluster cannot tell whether one is new."""
    old = Offer(shop(value="Box", mark="query"))
    assert not Offer(shop(value="Box", mark="query", held="int")).refusals(old.schema)


def test_subclass_that_an_old_schema_could_not_name_is_not_new(shop):
    offer = Offer(shop(bill("@dataclass\nclass Bill(Item):"), held="Item"))
    assert not offer.refusals(type(offer.schema)(1, offer.schema.names))


def test_class_loads_although_the_search_for_flaws_fails(shop, monkeypatch):
    monkeypatch.setattr("zraft.machines.replicated.offer.flaws_of", lambda *_: 1 / 0)
    (warning,) = Offer(shop()).warnings
    assert "not searched for flaws" in warning and "ZeroDivisionError" in warning


@pytest.mark.parametrize("old_place", ["held", "value"])
def test_cluster_with_a_misread_type_takes_the_fix_of_the_warning(shop, founded, old_place):
    cluster = founded(shop(**{old_place: "Box"}))
    assert "add a field or argument that does without this generic class" in cluster.warnings()[-1]
    more = "@dataclass\nclass ItemBox:\n    content: Item"
    cluster.change(shop(more, **{"held": "ItemBox", "value": "ItemBox"} | {old_place: "Box"}), "n1")
    assert "ItemBox.content" in cluster.led().machines.own.enabled["own"].all_names
