"""Ordered sets, models of pydantic, unions, paths and addresses; and what is refused or doubted."""

import dataclasses
import enum
import functools
import itertools
import json
import operator
import subprocess
import sys
from collections import deque
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from ipaddress import IPv4Address, IPv4Network, IPv6Address
from pathlib import Path
from random import Random
from typing import Any, Literal, TypeAliasType, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest

import zraft
from tests.replicated.changing import Changing
from tests.replicated.holders import AT, as_released, call, holder, holding, restarted
from tests.replicated.likeness import picture
from zraft import OrderedSet
from zraft.errors import ConfigError, InvalidRequest, MachineFailed, UnfitMachine, WrongArgument
from zraft.machines.replicated import shell
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.codec import scalars
from zraft.machines.user.versions import OwnMachines
from zraft.simulation.own.calls import AnnotatedCalls

T = TypeVar("T")


class Order(pydantic.BaseModel, validate_assignment=True):
    cents: pydantic.PositiveInt = pydantic.Field(alias="euros")
    price: Decimal = Decimal(0)
    due: pydantic.AwareDatetime | None = None
    tags: OrderedSet[str] = OrderedSet()
    _seen: int = 0

    @pydantic.field_validator("cents")
    @classmethod
    def in_cents(cls, euros):
        return euros * 100


@pydantic.dataclasses.dataclass
class Point:
    x: pydantic.PositiveInt
    y: int = pydantic.Field(default=2)


@attrs.define
class Account:
    name: str
    _balance: int = 0


Cat, Dog = (dataclasses.make_dataclass(name, [("name", str)]) for name in ("Cat", "Dog"))
Paid, Sent = (pydantic.create_model(name, kind=(Literal[name], name), number=(int, ...)) for name in ("Paid", "Sent"))
Size, Grade = (enum.Enum(name, {"A": "a"}) for name in ("Size", "Grade"))
Numbers = pydantic.RootModel[list[int]]


def seen(order):
    order._seen = 5
    return order


CONVERTED = [
    (OrderedSet[int], {16, 1, 8}, OrderedSet([1, 8, 16])),
    (OrderedSet[tuple[str, int]], [["b", 1], ["a", 2]], OrderedSet([("b", 1), ("a", 2)])),
    (Order, {"euros": 2, "tags": ["b", "a"]}, Order(euros=2, tags=["b", "a"])),
    (Order, seen(Order(euros=2)), seen(Order(euros=2))),
    (Point, {"x": "1"}, Point(1)),
    (Numbers, ["1"], Numbers([1])),
    (Account, Account("ada", 500), Account("ada", 500)),
    (Cat | Dog, Dog("a"), Dog("a")),
    (Cat | Point, {"x": 1}, Point(1)),
    (Paid | Sent, {"kind": "Sent", "number": 1}, Sent(kind="Sent", number=1)),
    (Size | Grade, Grade.A, Grade.A),
    (str | bytes, b"a", b"a"),
    (UUID | str, str(UUID(int=1)), str(UUID(int=1))),
    (date | datetime, "2030-01-01T09:00:00", datetime(2030, 1, 1, 9)),
    (Path | None, "a/b", Path("a/b")),
    (IPv4Address | IPv6Address, "::1", IPv6Address("::1")),
    (TypeAliasType("Queue", deque[T], type_params=(T,))[float], [1], deque([1.0])),
]


@pytest.mark.parametrize(("hint", "given", "expected"), CONVERTED)
def test_value_is_converted_once_and_then_kept(hint, given, expected):
    node = holding(hint, call(holding(hint), "echo", given))
    assert picture(restarted(node)) == picture(call(node, "look")) == picture(expected)
    drawn = [
        request for seed in range(9) for request in AnnotatedCalls(node).commands(Random(seed)) if b"echo" in request
    ]
    assert drawn and all(node.apply(each, AT) for each in drawn)


@pytest.mark.parametrize("hours", [0, 2])
def test_offset_that_pydantic_has_parsed_becomes_a_timezone(hours):
    order = Order(euros=1, due=f"2030-01-01T09:00+0{hours}:00")
    expected = picture(datetime(2030, 1, 1, 9, tzinfo=timezone(timedelta(hours=hours))))
    assert (
        picture(call(holding(datetime), "echo", order.due)) == picture(restarted(holding(Order, order)).due) == expected
    )


def test_shell_takes_and_shows_the_new_types():
    node = holding(tuple[Order, dict[IPv4Network, Path]])

    def ask(asked):
        return msgspec.msgpack.decode(shell.answer(node.interface, shell.query_of(asked)))

    _, request = ask(
        shell.Encode("echo", '{"value": [{"euros": 1, "price": 0.10, "tags": ["a"]}, {"10.0.0.0/8": "/a"}]}')
    )
    shown = json.loads(ask(shell.Decode("echo", node.apply(request, AT)))["text"])
    assert shown == [{"cents": 100, "price": "0.10", "due": None, "tags": ["a"]}, {"10.0.0.0/8": "/a"}]


class Upload(pydantic.BaseModel):
    name: str
    body: bytes | None
    parts: dict[bytes, list[bytes]]
    signature: pydantic.Base64Bytes


def test_shell_takes_the_bytes_of_a_model_as_it_shows_them():
    node = holding(Upload)

    def ask(asked):
        return msgspec.msgpack.decode(shell.answer(node.interface, shell.query_of(asked)))

    given = {"name": "/wA=", "body": "/wA=", "parts": {"YQ==": ["Yg=="]}, "signature": "/wA="}
    _, request = ask(shell.Encode("echo", json.dumps({"value": given})))
    assert json.loads(ask(shell.Decode("echo", node.apply(request, AT)))["text"]) == given
    with pytest.raises(WrongArgument, match="^bytes are written as base64"):
        ask(shell.Encode("echo", json.dumps({"value": given | {"body": "no base64"}})))


@pytest.mark.parametrize("seed", range(10))
def test_ordered_set_agrees_with_a_set_and_keeps_its_order(seed):
    random, ordered, plain = Random(seed), OrderedSet(), set()
    for name in random.choices([each for each in dir(set) if each[0] != "_" and each != "pop"], k=200):
        other = set(random.sample(range(0, 90, 8), 4))
        arguments = (
            []
            if name in ("clear", "copy")
            else [min(plain or other)]
            if name in ("add", "discard", "remove")
            else [other]
        )
        before = list(ordered)
        if name != "remove" or plain:
            assert getattr(ordered, name)(*arguments) == getattr(plain, name)(*arguments)
        assert list(ordered) == [each for each in before if each in plain] + sorted(plain.difference(before))
        for sign in (operator.or_, operator.and_, operator.sub, operator.xor, operator.le):
            assert (sign(ordered, other), sign(other, ordered)) == (sign(plain, other), sign(other, plain))


class Odd(ValueError):
    def __new__(cls, *, code):
        return super().__new__(cls)

    def __init__(self, *, code):
        super().__init__(f"code {code}")


def test_exceptions_without_a_plain_constructor_can_be_caught():
    class Shop(zraft.Replicated):
        errors = (ValueError,)

        @zraft.command
        def buy(self, euros: int) -> None:
            raise Odd(code=Order(euros=euros).cents)

    with pytest.raises(pydantic.ValidationError, match="euros\n.*greater than 0"):
        call(Adapter(Shop), "buy", -1)
    with pytest.raises(ValueError, match="validation error"):
        call(as_released(Adapter(Shop)), "buy", -1)
    with pytest.raises(Odd, match="code 100"):
        call(Adapter(Shop), "buy", 1)


@pytest.mark.parametrize(
    ("hint", "given", "words"),
    [
        (Point, {"x": -5}, "greater than 0"),
        (Cat | Dog, {"name": "a"}, "fits several of `Cat . Dog`"),
        (bool, type("bool", (), {"__module__": "numpy"})(), r"convert numpy's bool with \.item\(\)"),
        (Any, type("float64", (float,), {"__module__": "numpy"})(), r"\.item\(\)"),
        (Any, {1}, "zraft.OrderedSet"),
        (IPv4Address, "nowhere", "Expected `IPv4Address`"),
    ],
)
def test_refused_argument_is_named_with_the_fix(hint, given, words):
    with pytest.raises(WrongArgument, match=words):
        call(holding(hint), "echo", given)


type Tree = list[Tree]


@pytest.mark.parametrize(
    ("hint", "words"),
    [
        (set[str], "Holder.held: .*zraft.OrderedSet"),
        (
            dataclasses.make_dataclass("A", [("b", "Missing")]),
            "Holder.held.b: .*Missing is not defined; .*TYPE_CHECKING",
        ),
        (
            attrs.make_class("A", {"b": attrs.field(default=attrs.Factory(id, takes_self=True))}),
            "Holder.held.b: .*takes_self",
        ),
        (dataclasses.make_dataclass("A", [("b", dataclasses.InitVar[int])]), "Holder.held.b: .*make it a field"),
        (pydantic.BaseModel, "Holder.held: .*name your model"),
        (Tree, "Holder.held: .*Tree contains itself"),
        (pydantic.create_model("A", b=(pydantic.ByteSize, ...)), "Holder.held.b: .*ByteSize cannot be stored"),
    ],
)
def test_refused_hint_is_named_with_its_field_and_the_fix(hint, words):
    with pytest.raises(ConfigError, match=words):
        holding(hint)


@pytest.mark.parametrize("value", [Path("a"), OrderedSet(), Paid(number=1), Order(euros=1, due=0).due])
def test_new_type_is_no_result_while_a_node_of_the_last_release_would_refuse_it(value):
    with pytest.raises(MachineFailed):
        call(as_released(holding(Any, value)), "first")


def closure(_):
    calls = []
    return lambda: calls.append(1)


@pytest.mark.parametrize(
    ("derive", "later", "words"),
    [
        (lambda _: itertools.cycle("ab"), None, "the iterator in Holder.held.extra"),
        (lambda _: {"a": (each for each in "ab")}, None, "the iterator in Holder.held.extra"),
        (lambda door: door.open, lambda door: door.close, "the function in Holder.held.extra"),
        (closure, None, "the function in Holder.held.extra"),
        (lambda door: (door.open, lambda: door, functools.partial(door.close, 1), itertools.count()), None, ""),
    ],
)
def test_what_a_restart_makes_anew_is_a_warning(derive, later, words):
    methods = {
        "__post_init__": lambda self: setattr(self, "extra", derive(self)),
        "open": lambda _: 1,
        "close": lambda _: 2,
    }
    door = (kind := dataclasses.make_dataclass("Door", [], namespace=methods))()
    door.extra = (later or derive)(door)
    node, again = holding(kind, door), holding(kind)
    again.restore(node.snapshot())
    assert [words in each for each in OwnMachines({"a": node, "b": again}).warnings()] == [True, True] * bool(words)


@pytest.mark.parametrize("is_frozen", [False, True])
def test_cache_that_may_become_stale_is_a_warning(is_frozen):
    kind = dataclasses.make_dataclass(
        "A", [("n", int)], frozen=is_frozen, namespace={"twice": functools.cached_property(lambda self: 2 * self.n)}
    )

    class Own(zraft.Replicated):
        held: list[kind] = []

        @zraft.command
        def add(self) -> int:
            self.held.append(kind(1))
            return self.held[0].twice

    call(node := Adapter(Own), "add")
    node.snapshot()
    assert ("the cached_property in Own.held.twice" in node.doubt_warning.text) != is_frozen


def test_leader_refuses_a_zone_that_it_lacks_and_another_node_stops(monkeypatch):
    cluster = Changing(kind := holder(datetime))
    request = Adapter(kind).interface.methods["echo"].encode((datetime(2030, 1, 1, tzinfo=ZoneInfo("Asia/Tokyo")),), {})
    cluster.raw(request)
    monkeypatch.setattr(scalars, "zone_keys", frozenset)
    with pytest.raises(InvalidRequest, match="the leader's host lacks the time zone 'Asia/Tokyo'"):
        cluster.raw(request)
    with pytest.raises(UnfitMachine, match="entry .* lacks the time zone 'Asia/Tokyo'; install tzdata"):
        cluster.change(kind, "n1")


@pytest.mark.long
@pytest.mark.parametrize("first", ["", "import tests.replicated.holders"])
def test_class_needs_no_pydantic_and_works_under_freezegun(first):
    program = f"""{first}
import datetime, sys, freezegun
with freezegun.freeze_time("2030-01-01"):
    from tests.replicated.holders import call, holding
    for now in (datetime.datetime.now(datetime.UTC), datetime.datetime.now(), datetime.date.today()):
        assert call(holding(type(now)), "echo", now) == now
assert "pydantic" not in sys.modules"""
    subprocess.run([sys.executable, "-c", program], check=True, cwd=Path(__file__).parents[2])
