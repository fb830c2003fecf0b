"""Small cases of how calls are encoded and annotations are compared, without a cluster."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Annotated
from zoneinfo import ZoneInfo

import msgspec
import pytest
from pydantic import AnyUrl

import zraft
from zraft.machines.replicated import narrowing, shell
from zraft.machines.replicated.interface import decode_request, interface_of
from zraft.machines.replicated.type_info import type_info
from zraft.machines.schemas import EXACT, GRAPHS, URLS
from zraft.machines.user.tracebacks import definition_of
from zraft.testing import machine


class TooLow(Exception):
    def __init__(self, price: Decimal) -> None:
        super().__init__(price)
        self.price = price


class Tagged(msgspec.Struct, array_like=True, tag="tagged"):
    price: Decimal


class Untagged(msgspec.Struct, array_like=True):
    price: Decimal


@dataclass
class Cat:
    name: str


@dataclass
class Dog:
    name: str


class Shop(zraft.Replicated):
    errors = (TooLow,)

    @zraft.command
    def bid(self, price: Decimal) -> None:
        raise TooLow(price)

    @zraft.command
    def open_at(self, value: datetime) -> None: ...

    @zraft.command
    def store_in(self, value: PurePosixPath) -> None: ...

    @zraft.command
    def link_to(self, value: AnyUrl) -> None: ...

    @zraft.command
    def offer(self, tagged: Tagged, untagged: Untagged) -> None: ...


def test_declared_exception_keeps_its_annotated_values():
    with pytest.raises(TooLow) as caught:
        machine(Shop).bid(Decimal("1.50"))
    assert repr(caught.value.price) == "Decimal('1.50')"


@pytest.mark.parametrize(
    ("method", "value", "codec"),
    [
        ("open_at", datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Berlin")), EXACT),
        ("open_at", datetime(2030, 1, 1, tzinfo=UTC), EXACT),
        ("store_in", PurePosixPath("a/b"), GRAPHS),
        ("link_to", AnyUrl("https://example.com/"), URLS),
    ],
)
def test_exact_call_has_no_legacy_form_and_names_the_codec_that_it_needs(method, value, codec):
    request = interface_of(Shop).methods[method].encode((value,), {})
    assert decode_request(request).uses == (codec,)
    assert msgspec.msgpack.decode(decode_request(request).arguments) == {}


def test_json_array_fills_the_fields_of_a_struct_after_its_tag():
    """A float would lose the trailing zero."""
    interface = interface_of(Shop)
    arguments = '{"tagged": ["tagged", 1.50], "untagged": [2.50]}'
    _, request = msgspec.msgpack.decode(shell.answer(interface, shell.query_of(shell.Encode("offer", arguments))))
    decoded = interface.methods["offer"].decode_legacy(decode_request(request).arguments)
    assert [str(each.price) for each in decoded.values()] == ["1.50", "2.50"]


def facts(annotation):
    return set(narrowing.facts_of("x", type_info(annotation)))


def test_second_record_of_a_union_is_marked_as_later():
    kinds = {json.loads(each.limits)["class"]: each.kind for each in facts(Cat | Dog)}
    assert kinds == {"Cat": "a record", "Dog": "a record" + narrowing.LATER}


def test_new_constraint_narrows_an_annotation():
    positive = facts(Annotated[int, msgspec.Meta(gt=0)])
    assert narrowing.uncovered(positive, facts(int), ()) == []
    assert list(map(str, narrowing.uncovered(facts(int), positive, ()))) == ["x as int"]


def test_definition_of_a_function_has_its_file_and_line():
    assert definition_of(facts) == f"test_replicated_encoding.py, line {facts.__code__.co_firstlineno}"
    assert definition_of(len) == ""
