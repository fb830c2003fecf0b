"""A drawn class gets a change that the manual allows, node by node: no divergence. A changed default is refused."""

import dataclasses
import os
from collections import defaultdict
from datetime import date, timedelta
from pathlib import Path
from random import Random
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest

import zraft
from tests.replicated.changing import Changing
from tests.replicated.drawn import Drawer
from tests.replicated.holders import AT, as_released, call, holding
from tests.replicated.likeness import picture
from zraft import OrderedSet
from zraft.errors import InvalidRequest, UnfitMachine
from zraft.machines.digest import digest_of
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.user.versions import OwnMachines, check_additions

SEEDS = int(os.environ.get("ZRAFT_SEEDS", "150")) // 3
Cat, Dog = (dataclasses.make_dataclass(name, [("name", str)]) for name in ("Cat", "Dog"))
WIDER = [
    (Literal["a", "b"], str, "a"),
    (Literal[1, 2], int, 2),
    (Literal["a"], Any, "a"),
    (tuple[int, int], tuple[int, ...], (1, 2)),
    (tuple[Cat, Cat], tuple[Cat, ...], (Cat("a"), Cat("b"))),
    (TypedDict("Counts", {"a": int, "b": int}), dict[str, int], {"a": 1, "b": 2}),
    (TypedDict("Pets", {"a": Cat}), dict[str, Cat], {"a": Cat("a")}),
    (bytes, str | bytes, b"a"),
    (UUID, UUID | str, UUID(int=1)),
    (str, str | date | Path, "2030-01-01"),
    (Cat, Cat | Dog, Cat("a")),
    (int, int | None, 1),
]
ADDED = [(str, lambda: ""), (dict[str, int], lambda: {"a": 1}), (OrderedSet[int], OrderedSet), (str | bytes, bytes)]


def record(style, fields, name="Item", **options):
    """Return a class for fields with a name, a hint, and a factory or None."""
    field = {"dataclass": dataclasses.field, "struct": msgspec.field, "model": pydantic.Field}[style]
    declared = [(key, hint, field(default_factory=make) if make else field()) for key, hint, make in fields]
    if style == "model":
        return pydantic.create_model(
            name,
            **{
                key: (Annotated[hint, pydantic.PlainValidator(lambda value: value)], each)
                for key, hint, each in declared
            },
        )
    return (dataclasses.make_dataclass if style == "dataclass" else msgspec.defstruct)(
        name, declared, kw_only=True, **options
    )


def store(item, other):
    class Store(zraft.Replicated):
        items: list[item] = []
        others: list[other] = []

        @zraft.command
        def add(self, value: item) -> list[item]:
            self.items.append(value)
            self.others.append(other())
            return self.items

    return Store


def drawn_change(seed):
    """Return the fields before and after a change, and values for the old fields."""
    random, drawer = Random(seed), Drawer(seed)
    drawn = {name: drawer.draw(2, has_classes=False) for name in random.sample("abc", random.randrange(4))}
    old, values = (
        [(name, each.hint, None) for name, each in drawn.items()],
        {n: each.value() for n, each in drawn.items()},
    )
    new = [*old, ("added", *random.choice(ADDED))] if seed % 2 or random.random() < 0.3 else [*old]
    if not seed % 2:
        narrow, wide, values["w"] = WIDER[seed // 2 % len(WIDER)]
        old, new = [*old, ("w", narrow, None)], [*new, ("w", wide, None)]
    return old, random.sample(new, len(new)), values


@pytest.mark.long
@pytest.mark.parametrize("seed", range(SEEDS))
def test_allowed_change_is_no_divergence(seed):
    random, (old_fields, new_fields, values) = Random(seed), drawn_change(seed)
    style = random.choice(["dataclass", "struct", *["model"] * (seed % 2)])
    other = record("dataclass", [("added", int, int)], random.choice(["Item", "Other"]))
    item = record(style, old_fields)
    old, new = store(item, other), store(record(style, new_fields), other)
    cluster, given = Changing(old, old, old), getattr(item, "model_construct", item)(**values)
    for count, node in enumerate([*random.sample(cluster.ids, 3), "n1"], 1):
        assert picture(cluster.do(old, "add", given)) == picture([given] * count)
        cluster.change(new, node)
        cluster.settled()
        assert len({each.machines.digests(["own"]).machines["own"] for each in cluster.running}) == 1
        assert not any(each.replica.comparison.differences for each in cluster.running)
    assert not cluster.warnings()


@pytest.mark.parametrize(("old", "new", "value"), WIDER)
def test_wider_hint_reads_old_snapshots_and_requests_and_answers_alike(old, new, value):
    before, after = holding(old, value), holding(new)
    for schema in (msgspec.structs.replace(before.schema, extras=()), before.schema):
        OwnMachines({"own": after}).require({"own": schema})
    after.restore(as_released(holding(old, value)).snapshot())
    request = before.interface.methods["echo"].encode((value,), {})
    assert picture(after.state.held) == picture([value]) and before.apply(request, AT) == after.apply(request, AT)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (Cat, Dog | Cat),
        (Cat | Dog, Dog | Cat),
        (Cat | Dog, Dog),
        (str, UUID | str),
        (tuple[int, str], tuple[int, ...]),
        (WIDER[5][0], dict[int, int]),
    ],
)
def test_hint_that_would_read_old_data_as_another_type_is_refused(old, new):
    with pytest.raises(UnfitMachine):
        OwnMachines({"own": holding(new)}).require({"own": holding(old).schema})


def with_default(hint, factory):
    return Adapter(
        msgspec.defstruct("Own", [("value", hint, msgspec.field(default_factory=factory))], bases=(zraft.Replicated,))
    )


def named_tuple(default):
    class Pair(NamedTuple):
        y: int = default

    return holding(Pair)


def configured(limit, *more):
    kind = record("dataclass", [*more, ("limit", int, int)])
    return with_default(kind, lambda: kind(limit=limit))


@pytest.mark.parametrize(
    "make",
    [
        lambda n: with_default(dict[str, int], lambda: {"tea": n}),
        lambda n: with_default(list[int], lambda: [1] * n),
        lambda n: with_default(defaultdict[str, Any], lambda: defaultdict([int, list][n])),
        lambda n: with_default(OrderedSet[Path], lambda: OrderedSet([Path(str(n))])),
        named_tuple,
        configured,
    ],
)
def test_constant_default_of_any_kind_stays(make):
    OwnMachines({"own": make(0)}).require({"own": make(0).schema})
    with pytest.raises(UnfitMachine, match="it lacks the"):
        OwnMachines({"own": make(1)}).require({"own": make(0).schema})


def test_record_in_a_default_may_gain_a_field_and_a_clock_is_no_constant():
    OwnMachines({"own": configured(1, ("added", str, str))}).require({"own": configured(1).schema})
    kind = record("dataclass", [("day", date, date.today)])
    assert str(date.today().year) not in str(with_default(list[date], lambda: [kind().day]).schema)


def test_new_field_of_a_key_has_its_default_when_it_is_enabled():
    old, new = (record("dataclass", [("a", int, None), ("b", int, int)][:count], frozen=True) for count in (1, 2))
    node = holding(dict[new, OrderedSet[new]])
    node.follow(holding(dict[old, OrderedSet[old]]).schema)
    node.state.held.append({new(a=1, b=5): OrderedSet([new(a=2, b=5)])})
    node.follow(node.schema)
    assert new(a=2) in node.state.held[0][new(a=1)]


def test_new_field_is_refused_although_a_record_of_the_same_name_has_it():
    other, old, new = (record("dataclass", [("a", int, int), ("b", int, int)][:count]) for count in (2, 1, 2))
    (node := Adapter(store(new, other))).follow(Adapter(store(old, other)).schema)
    with pytest.raises(InvalidRequest, match=r"Item of .*\.b is not in force"):
        call(node, "add", new(b=1))


def test_field_that_is_not_enabled_does_not_count_as_set_in_a_model():
    old, new = (record("model", [("a", int, int), ("b", int, int)][:count]) for count in (1, 2))
    before, after = holding(old, old(a=1)), holding(new, new(a=1, b=2))
    after.follow(before.schema)
    assert digest_of(after.snapshot()) == digest_of(before.snapshot())
    after.follow(after.schema)
    assert after.state.held[0].model_fields_set == {"a"}


def test_int_that_was_given_for_a_float_replays_as_a_float_under_a_wider_hint():
    assert repr(call(holding(float | int), "echo", 1, client=holding(float))) == "1.0"


def test_order_of_a_converted_set_outlasts_reordered_fields():
    for names in ("xy", "yx"):
        point = dataclasses.make_dataclass("Point", names, frozen=True)
        assert [each.x for each in OrderedSet({point(x=2, y=1), point(x=1, y=2)})] == [1, 2]


def test_field_of_a_model_may_default_to_none_under_any_hint():
    model = pydantic.create_model("Item", note=(str, None))
    (node := holding(model, model())).restore(list(node.snapshot()))
    assert node.state.held == [model()]


def test_stored_model_gains_the_defaults_that_validation_gives_a_new_model():
    class Item(pydantic.BaseModel, validate_default=True, str_to_lower=True, frozen=True):
        name: str
        parent: Item | None = None
        ttl: timedelta = "PT5S"
        zone: str = "EU"
        label: str = pydantic.Field("RAW", validate_default=False)
        tags: list[str] = []
        _tagged = pydantic.field_validator("tags")(lambda tags: [*tags, "new"])
        _checked = pydantic.model_validator(mode="after")(lambda self: self)

    old = pydantic.create_model("Item", name=(str, ...))
    before, after = holding(old, old(name="a"), old(name="b")), holding(Item)
    OwnMachines({"own": after}).require({"own": before.schema})
    after.restore(list(before.snapshot()))
    first, second = after.state.held
    assert (first.ttl, first.zone, first.label, first.tags) == (timedelta(seconds=5), "eu", "RAW", ["new"])
    assert [first, second] == [Item(name="a"), Item(name="b")] and first.tags is not second.tags


@pytest.mark.parametrize("derive", [lambda _, info: info.data["name"], lambda _: os.urandom(8).hex()])
def test_new_field_whose_validated_default_is_not_constant_is_refused(derive):
    slug = Annotated[str, pydantic.AfterValidator(derive)], pydantic.Field("", validate_default=True)
    old, new = (pydantic.create_model("Item", name=(str, ...), **more) for more in ({}, {"slug": slug}))
    with pytest.raises(UnfitMachine, match="slug"):
        check_additions("own", holding(new), holding(old).schema)
        OwnMachines({"own": holding(new)}).require({"own": holding(old).schema})
    assert call(holding(new), "echo", {"name": "a"}).slug
