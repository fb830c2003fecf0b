"""An object that a class holds in several places is still one object after a snapshot."""

import dataclasses
from collections import defaultdict
from typing import Any, NamedTuple

import msgspec
import pytest

import zraft
from zraft.machines.digest import digest_of
from zraft.machines.old_data.legacy_sharing import Sharing
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.schemas import AS_KEPT
from zraft.raft.types import Schema


@dataclasses.dataclass
class Order:
    who: str
    tags: list[str] = dataclasses.field(default_factory=list)
    paid: bool = False


class Frozen(msgspec.Struct, frozen=True, array_like=True, gc=False):
    tags: list[str]


class Ranked(NamedTuple):
    rank: int
    order: Order


class Book(zraft.Replicated, rename="camel"):
    orders: list[Order] = []
    by_name: dict[str, Order] = {}
    last: Order | None = None
    heap: list[tuple[int, tuple[Ranked]]] = []
    frozen: list[Frozen] = []
    groups: dict[tuple[int, int], list[str]] = {}
    fixed: tuple[str, ...] = ()
    anything: Any = None
    tables: list[dict[str, bytearray]] = []


def in_codec(*, is_exact: bool) -> Adapter:
    machine = Adapter(Book)
    # Records under `Any` are not kept here, so that they come back as other types.
    extras = tuple(each for each in machine.schema.extras if not each.endswith(AS_KEPT))
    exact = msgspec.structs.replace(machine.schema, extras=extras)
    machine.follow(exact if is_exact else Schema(1, machine.schema.names), is_first=True)
    return machine


@pytest.fixture(params=[True, False], ids=["exact", "legacy"])
def holding(request: pytest.FixtureRequest) -> Any:
    def hold(**fields: Any) -> Adapter:
        machine = in_codec(is_exact=request.param)
        machine.state = Book(**fields)
        return machine

    return hold


def restarted(machine: Adapter) -> Any:
    again = in_codec(is_exact=machine.is_exact)
    again.restore(machine.snapshot())
    assert digest_of(again.snapshot()) == digest_of(machine.snapshot())
    return again.state


def test_list_and_index_keep_their_objects(holding) -> None:
    a, b, like_b = Order("a"), Order("b"), Order("b")
    machine = holding(orders=[a, b, like_b], by_name={"b": b, "a": a}, last=a)
    for _ in range(2):
        book = machine.state = restarted(machine)
        assert book.by_name["a"] is book.orders[0] is book.last
        assert book.by_name["b"] is book.orders[1] is not book.orders[2]


def test_objects_within_tuples_and_frozen_records(holding) -> None:
    a, b = Order("a"), Order("b")
    frozen = Frozen(a.tags)
    book = restarted(holding(orders=[a, b], heap=[(1, (Ranked(2, b),)), (3, (Ranked(4, a),))], frozen=[frozen, frozen]))
    assert book.heap == [(1, (Ranked(2, b),)), (3, (Ranked(4, a),))]
    assert book.heap[0][1][0].order is book.orders[1] and book.heap[1][1][0].order is book.orders[0]
    assert book.frozen[0].tags is book.frozen[1].tags is book.orders[0].tags


def test_shared_list_within_a_shared_record(holding) -> None:
    a = Order("a")
    groups = defaultdict(list, {(1, 2): [], (3, 4): a.tags})
    book = restarted(holding(orders=[a, a], last=Order("b", a.tags), groups=groups, anything={"x": [a.tags]}))
    assert book.orders[0] is book.orders[1]
    assert book.orders[0].tags is book.last.tags is book.groups[3, 4] is book.anything["x"][0] is not book.groups[1, 2]


def test_shared_dict_and_bytearray(holding) -> None:
    data = bytearray(b"x")
    table = {"a": data}
    book = restarted(holding(tables=[table, table, {"b": data}]))
    assert book.tables[0] is book.tables[1] and book.tables[0]["a"] is book.tables[2]["b"]


def test_links_name_each_place_once_as_the_snapshot_does(holding) -> None:
    """What is within a shared object is not listed again, nor is what cannot change."""
    a, frozen = Order("a"), Frozen([])
    machine = holding(orders=[Order("b"), a], by_name={"a": a}, last=a, frozen=[frozen, frozen])
    assert Sharing(machine.offer.annotated).find(machine.state) == [
        [("orders", 1), ("byName", 0), ("last",)],
        [("frozen", 0, "tags"), ("frozen", 1, "tags")],
    ]


def test_links_that_do_not_fit_the_state_change_nothing(holding) -> None:
    machine = holding(orders=[Order("a")])
    Sharing(machine.offer.annotated).restore(machine.state, [[("gone",), ("orders", 1), ("orders", 0, "gone")]])
    assert machine.state == Book(orders=[Order("a")])


def test_values_that_come_back_as_other_types_stay_apart(holding) -> None:
    a = Order("a", ["x"])
    orders = [a]
    machine = holding(orders=orders, fixed=a.tags, anything=[a, Order("b", a.tags)], last=a)
    book = restarted(machine)
    assert book.fixed == (["x"] if machine.is_exact else ("x",))
    assert [each["tags"] for each in book.anything] == [["x"], ["x"]] and book.orders == [a]


def test_list_under_a_hint_keeps_its_records_although_it_is_also_under_any() -> None:
    machine, orders = in_codec(is_exact=True), [Order("a")]
    machine.state = Book(orders=orders, anything=[[orders], [orders]])
    book = restarted(machine)
    assert book.orders == orders and book.anything[0][0] == [{"who": "a", "tags": [], "paid": False}]
    assert book.anything[0][0] is book.anything[1][0]


def test_nodes_agree_whether_or_not_a_constant_is_shared(holding) -> None:
    """After a restart, the list in the state is no longer that of the module."""
    tags = ["new"]
    shared, apart = (holding(orders=[Order("a", tags), Order("b", each)]) for each in (tags, ["new"]))
    assert digest_of(shared.snapshot()) == digest_of(apart.snapshot()) != digest_of(holding().snapshot())
    assert list(shared.snapshot()) != list(apart.snapshot())


def test_field_that_is_not_in_force_has_no_links(holding) -> None:
    a = Order("a")
    machine = holding(orders=[a], last=a, heap=[(1, (Ranked(1, a),))])
    names = tuple(name for name in machine.schema.names if not name.startswith("the field orders"))
    machine.follow(Schema(1, names, machine.schema.details if machine.is_exact else ()))
    machine.restore([b"".join(machine.snapshot())])
    book: Any = machine.state
    assert book.orders == [] and book.last is book.heap[0][1][0].order


def test_state_that_contains_itself_has_no_snapshot(holding) -> None:
    endless: list[Any] = []
    endless.append(endless)
    machine = holding(anything=endless)
    with pytest.raises(TypeError if machine.is_exact else RecursionError):
        machine.snapshot()
