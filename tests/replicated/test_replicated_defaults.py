"""Defaults that vary are named with their fix, constant ones are not, and neither keeps a cluster down for good."""

import importlib
import re
import sys
from itertools import count

import pytest

import zraft
from tests.replicated.changing import Changing
from zraft.errors import InvalidRequest, UnfitMachine
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.offer import Offer

pytestmark = pytest.mark.medium

HEAD = """
import dataclasses, datetime as dt, os, random, secrets, time, uuid
from datetime import UTC, date, datetime, timedelta
from typing import Annotated, Any, NamedTuple
from uuid import UUID, uuid4 as new_id
import attrs, msgspec, zraft
from pydantic import BaseModel, Field, PrivateAttr, SecretStr, TypeAdapter
STARTED = time.time()
SETTINGS = {"started": STARTED, "limit": 5}
def stamp():
    moment = datetime.now(UTC)
    return moment.isoformat()
def now():
    began = time.time()
    return 5
"""
STYLES = {
    "dataclass": ("@dataclasses.dataclass\nclass Order:", "dataclasses.field(default_factory=new_id)"),
    "attrs": ("@attrs.define\nclass Order:", "attrs.Factory(new_id)"),
    "struct": ("class Order(msgspec.Struct):", "msgspec.field(default_factory=new_id)"),
    "array": ("class Order(msgspec.Struct, array_like=True):", "msgspec.field(default_factory=new_id)"),
    "model": ("class Order(BaseModel):", "Field(default_factory=new_id)"),
}
MODELS = """
{opening}
    title: str
    {field}
    @classmethod
    def of(cls, title):
        return cls(title=title)
class New(BaseModel):
    title: str
    def stored(self):
        return Order(title=self.title)
def build():
    return Order(title="a")
def completed(new):
    fields = new.model_dump()
    fields["mark"] = 1
    return Order(**fields)
KINDS = dict(order=Order)
"""
SHOP = """
class Shop(zraft.Replicated):
    orders: list[Order] = []
    {state}
    def helper(self):
        return build()
    @zraft.command
    def add(self, order: Order, new: New = None, tag: Any = {tag}) -> list[Order]:
        self.orders.append({made})
        return self.orders
    @zraft.query
    def draft(self) -> Order:
        return build()
"""
NUMBERS = count()


@pytest.fixture
def shop(tmp_path):
    """Give a function that writes and imports a package, with the records in one module and the class in another."""

    def load(default=None, style="model", *, made="order", state="", tag="None", more="", field=None):
        opening, factory = STYLES.get(style, (style, ""))
        (package := tmp_path / f"shop{next(NUMBERS)}").mkdir()
        models = MODELS.format(opening=opening, field=field or f"mark: Any = {default or factory}")
        (package / "base.py").write_text(HEAD)
        (package / "models.py").write_text("from . import base\nfrom .base import *" + models + more)
        (package / "__init__.py").write_text("from .models import *" + SHOP.format(made=made, state=state, tag=tag))
        importlib.invalidate_caches()
        return importlib.import_module(package.name).Shop

    sys.path.append(str(tmp_path))
    yield load
    sys.path.remove(str(tmp_path))


@pytest.fixture
def founded(monkeypatch):
    """Give a function that starts a cluster as zraft 0.21 did, which enabled a class whatever its defaults."""

    def found(*kinds):
        with monkeypatch.context() as patch:
            patch.setattr(Offer, "refused_defaults", lambda *_: [])
            cluster = Changing(*kinds)
            cluster.run(1_000)
        return cluster

    return found


def named(kind):
    return [re.sub(r".*varies: (.*?) gets it .*", r"\1", each) for each in Adapter(kind).offer.warnings]


@pytest.mark.parametrize("style", [*STYLES, "class Order(NamedTuple):"])
def test_default_from_the_import_is_named_with_its_fix(shop, style):
    with pytest.warns(UserWarning, match=r"Order.mark gets it from date.today\(\) at each .*write a default_factory"):
        zraft.testing.machine(shop("date.today()", style))


@pytest.mark.parametrize(
    "default",
    [
        "dt.datetime.now(UTC) + timedelta(days=1)",
        "str(uuid.uuid4().hex)",
        "int(time.time())",
        "f'{datetime.now():%Y%m%d}'",
        "date.today().year",
        "time.strftime('%Y')",
        "random.randint(0, 1)",
        "secrets.token_hex()",
        "os.getpid()",
        "[new_id()]",
        "STARTED",
        "base.STARTED",
        "stamp()",
        "Field(stamp())",
        "Field(default=stamp())",
        "Field(default_factory=lambda: STARTED)",
    ],
)
def test_varying_expression_is_found(shop, default):
    assert named(shop(default)) == ["Order.mark"]


@pytest.mark.parametrize(
    "default",
    [
        "datetime(2020, 1, 1).time()",
        "date.fromisoformat('2030-01-01')",
        "dt.time(9)",
        "uuid.uuid5(uuid.NAMESPACE_DNS, 'a')",
        "time.strftime('%Y', time.gmtime(0))",
        "random.Random(1).random()",
        "os.environ.get('LIMIT', '5')",
        "now()",
        "SETTINGS['limit']",
        "Field(1, examples=[new_id()])",
    ],
)
def test_constant_default_is_no_finding(shop, default):
    assert not named(shop(default, made="build()"))


def test_default_of_the_state_an_argument_and_a_subclass_is_found(shop):
    kind = shop(
        field="date: Annotated[dt.date, Field(default=date.today())]",
        state="began: float = STARTED",
        tag="new_id()",
        more="class Rush(Order): pass",
    )
    assert sorted(named(kind)) == ["Order.date", "Rush.date", "the argument tag of add", "the field began"]


def test_default_that_a_call_omits_is_used_by_the_nodes(shop):
    with pytest.raises(UnfitMachine, match="the command add may use it.*write a constant default"):
        zraft.testing.machine(shop("stamp()", "class Order(msgspec.Struct, omit_defaults=True):"))


def test_class_within_a_function_is_searched():
    from uuid import UUID, uuid4  # noqa: PLC0415

    import msgspec  # noqa: PLC0415

    class Note(msgspec.Struct):
        batch: UUID = uuid4()
        id: UUID = msgspec.field(default_factory=uuid4)

    class Notes(zraft.Replicated):
        @zraft.command
        def add(self) -> Note:
            return Note()

    assert named(Notes) == ["Note.batch", "Note.id"]


@pytest.mark.parametrize("style", STYLES)
def test_factory_is_named_only_if_a_command_leaves_the_field_to_it(shop, style):
    with pytest.raises(UnfitMachine, match="Order.mark .*the command add may use it.*as an argument"):
        zraft.testing.machine(shop(style=style, made="Order(title='a')"))
    assert not named(shop(style=style, made="order" if style == "model" else "Order('a', 1)"))


@pytest.mark.parametrize(
    "made",
    [
        "Order(**new.model_dump())",
        "Order(**order.model_dump())",
        "Order(**order.model_dump(exclude={'mark'}))",
        "Order(mark=1, **new.model_dump())",
        "Order(**new.model_dump() | {'mark': 1})",
        "Order.model_validate(new, from_attributes=True)",
        "Order.model_validate({**new.model_dump(), 'mark': 1})",
        "next(map(Order.model_validate, [{'title': 'a'}]))",
        "TypeAdapter(list[Order]).validate_python([{'title': 'a'}])[0]",
        "KINDS['order'](title='a')",
        "Order.of('a')",
        "completed(new)",
        "new.stored()",
        "self.helper()",
        "order.model_copy(update={'title': Order.__name__})",
        "order if isinstance(order, Order | New) and type(order) is Order else None",
        "Cart(orders=[{'title': 'a'}]).orders[0]",
        "Cart(orders=[new.model_dump()]).orders[0]",
        "Cart(orders=[order.model_dump()]).orders[0]",
        "Cart(orders=[order]).orders[0]",
        "Cart().orders[0]",
        "type(order)(title='a')",
        "type(order)(title='a', mark=1)",
        "type(new)(title='a') and order",
        "[order][0].__class__(title='a')",
        "(order := new) and Order(**order.model_dump())",
        "list[Order]([order])[0]",
    ],
)
def test_warning_and_refusal_agree_with_two_runs_of_the_command(shop, made):
    cart = "class Cart(BaseModel):\n    orders: list[Order] = Field(default_factory=lambda: [build()])"
    kind = shop(made=made, more=cart, state="carts: list[Cart] = []")
    module = sys.modules[kind.__module__]
    arguments = module.Order(title="a"), module.New(title="b")
    differs = kind().add(*arguments) != kind().add(*arguments)
    assert ("Order.mark" in named(kind)) == differs
    assert bool(Offer(kind).refused_defaults(None)) == differs


@pytest.mark.parametrize("made", ["build().model_copy(update={'mark': 1})", "marked(build())", "Order(**tag)"])
def test_default_that_a_command_may_use_is_refused(shop, made):
    kind = shop(made=made, more="def marked(order):\n    order.mark = 1\n    return order")
    assert [(each.name, each.commands) for each in Offer(kind).refused_defaults(None)] == [("Order.mark", {"add"})]


@pytest.mark.parametrize(
    ("result", "is_refused"), [("self.began", True), ("(lambda shop: shop.began)(self)", True), ("0", False)]
)
def test_varying_field_of_the_state_is_refused_if_a_command_names_it(shop, result, is_refused):
    state = f"""began: Any = stamp()
    @zraft.command
    def read(self) -> Any: return {result}"""
    refused = Offer(shop("None", state=state)).refused_defaults(None)
    assert [(each.name, each.commands) for each in refused] == [("the field began", {"read"})] * is_refused


def test_leader_refuses_each_command_that_may_use_a_new_default(shop):
    more = """@zraft.command
    def spread(self, new: New) -> None: self.orders.append(Order(**new.model_dump()))"""
    cluster = Changing(old := shop(field="pass", made="new.stored()", state=more))
    cluster.run(1_000)
    cluster.change(shop("stamp()", made="new.stored()", state=more), "n1")
    for name, *arguments in ("add", {"title": "a"}, {"title": "b"}), ("spread", {"title": "a"}):
        with pytest.raises(InvalidRequest, match="Order.mark .*may use it"):
            cluster.do(old, name, *arguments)


@pytest.mark.parametrize(
    "value",
    ["[dt.time(9)]", "datetime(2020, 1, 1).time()", "date.min.strftime('%d')", "dict(a=1).get('a', date.today)"],
)
def test_constant_factory_is_not_taken_for_a_clock_by_its_names(shop, value):
    default = f"Field(default_factory=lambda: {value})"
    assert zraft.testing.machine(shop(default, made="build()")).add({"title": "a"})


@pytest.mark.parametrize("factory", ["date.today", "lambda: time.time() > 0", "lambda: stamp()[:4]"])
def test_new_field_that_reads_a_clock_is_not_enabled(shop, factory):
    cluster = Changing(shop(field="pass"))
    cluster.run(1_000)
    cluster.change(shop(f"Field(default_factory={factory})"), "n1")
    assert "Order.mark" not in cluster.led().machines.own.enabled["own"].all_names
    assert re.search("Order.mark .*write a constant default", " ".join(cluster.warnings()))
    with pytest.raises(UnfitMachine, match="the field day .*write a constant default"):
        zraft.testing.machine(shop("None", state=f"day: Any = msgspec.field(default_factory={factory})"))


def test_new_field_that_reads_the_environment_is_enabled(shop):
    cluster = Changing(shop(field="pass"))
    cluster.run(1_000)
    cluster.change(shop("Field(default_factory=lambda: os.getenv('HOME'))"), "n1")
    assert "Order.mark" in cluster.led().machines.own.enabled["own"].all_names


@pytest.mark.parametrize("factory", ["lambda: os.getenv('HOME')", "lambda: stamp()[:4]"])
def test_node_without_data_starts_with_a_field_that_the_cluster_has_already(shop, founded, factory):
    kind = shop("None", state=f"day: Any = msgspec.field(default_factory={factory})")
    cluster = founded(kind, kind, kind)
    cluster.change(kind, *cluster.ids)
    assert cluster.do(kind, "add", {"title": "a"})


def test_varying_default_of_an_argument_is_refused(shop):
    with pytest.raises(UnfitMachine, match="the argument tag of add .*the command add may use it"):
        zraft.testing.machine(shop("None", tag="new_id()"))


def test_new_class_is_not_enabled_until_its_default_is_fixed(shop):
    cluster = Changing(*[kind := shop(made="build()")] * 3)
    with pytest.raises(InvalidRequest, match="Order.mark .*the command add may use it"):
        cluster.do(kind, "add", {"title": "a"})
    assert not cluster.led().machines.own.enabled and "is not enabled" in " ".join(cluster.warnings())
    cluster.change(fixed := shop(), *cluster.ids)
    assert cluster.do(fixed, "add", {"title": "a"})


def test_new_field_is_refused_but_nodes_start_and_other_commands_work(shop):
    other = "@zraft.command\n    def count(self) -> int: return len(self.orders)"
    cluster = Changing(old := shop(field="pass", made="build()", state=other))
    cluster.do(old, "add", {"title": "a"})
    cluster.change(new := shop("stamp()", made="build()", state=other), "n1")
    with pytest.raises(InvalidRequest, match="Order.mark .*the command add may use it"):
        cluster.do(old, "add", {"title": "b"})
    assert cluster.do(new, "count") == 1
    cluster.change(old, "n1")
    assert len(cluster.do(old, "add", {"title": "c"})) == 2


def test_class_that_the_cluster_has_already_only_warns(shop, founded):
    cluster = founded(*[kind := shop(made="build()")] * 3)
    cluster.change(shop(made="build()", state="more: int = 0"), *cluster.ids)
    assert "the field more" in cluster.led().machines.own.enabled["own"].names
    assert cluster.do(kind, "add", {"title": "a"}) and "Order.mark" in cluster.warnings()[-1]


def test_class_loads_although_the_search_fails(shop):
    lazy = "class Lazy:\n    __class__ = property(lambda self: 1 / 0)\nlazy = Lazy()"
    (warning,) = named(shop(made="lazy", more=lazy))
    assert "not searched" in warning and "ZeroDivisionError" in warning


@pytest.mark.parametrize("nodes", [1, 3])
def test_cluster_warns_starts_again_and_takes_the_fix(shop, nodes):
    kinds = [shop("stamp()") for _ in range(nodes)]
    cluster = Changing(*kinds)
    first = cluster.do(kinds[0], "add", {"title": "a"})[0].mark
    cluster.change(shop("stamp()"), "n1")
    (warning,) = cluster.warnings()
    assert "Order.mark gets it from datetime.now()" in warning
    cluster.change(fixed := shop("None"), *cluster.ids)
    assert [each.mark for each in cluster.do(fixed, "add", {"title": "b"})] == [first, None]
    assert not cluster.warnings()


def test_new_field_from_the_import_waits_while_its_values_differ(shop):
    cluster = Changing(*[shop(field="pass")] * 3)
    cluster.run(1_000)
    for node in cluster.ids:
        cluster.change(kind := shop("stamp()"), node)
    with pytest.raises(InvalidRequest, match="Order.mark .*not enabled"):
        cluster.do(kind, "add", {"title": "a", "mark": 1})


def test_value_that_stored_records_got_for_a_new_field_must_stay(shop):
    cluster = Changing(old := shop(field="pass"))
    cluster.do(old, "add", {"title": "a"})
    cluster.change(new := shop("stamp()"), "n1")
    first = cluster.do(new, "add", {"title": "b"})[0].mark
    with pytest.raises(UnfitMachine, match=re.escape(first)):
        cluster.restart("n1", shop("stamp()"))
    cluster.change(fixed := shop(repr(first)), "n1")
    assert cluster.do(fixed, "add", {"title": "c"})[0].mark == first


@pytest.mark.parametrize("default", ["stamp()", None], ids=["import", "factory"])
def test_recorded_default_may_vary_unless_a_command_uses_it(shop, default):
    cluster = Changing(shop("'first'"))
    cluster.run(1_000)
    with pytest.raises(UnfitMachine, match='Order.mark with the default "first"; write this value'):
        cluster.restart("n1", shop(default, made="build()"))
    cluster.change(kind := shop(default), "n1")
    assert cluster.do(kind, "add", {"title": "a"})


def test_default_that_was_recorded_only_in_part_is_not_asked_for(shop):
    cluster = Changing(shop("'a' * 64", made="build()"))
    cluster.run(1_000)
    cluster.change(shop("secrets.token_hex()", made="build()"), "n1")
    assert "Order.mark" in cluster.warnings()[-1]


@pytest.mark.parametrize("was_unused", [False, True])
def test_default_from_the_import_that_a_command_has_used_must_stay(shop, founded, was_unused):
    kind = shop("stamp()", made="build()")
    cluster = founded(shop("stamp()") if was_unused else kind)
    cluster.change(kind, "n1")
    first = cluster.do(kind, "add", {"title": "a"})[0].mark
    with pytest.raises(UnfitMachine, match=re.escape(f'{first}"; write this value')):
        cluster.restart("n1", shop("stamp()", made="build()"))
    cluster.change(fixed := shop(repr(first), made="build()"), "n1")
    assert cluster.do(fixed, "add", {"title": "b"})[0].mark == first


@pytest.mark.parametrize(("default", "nodes"), [("secrets.token_hex()", 1), ("SecretStr(stamp())", 1), ("stamp()", 3)])
def test_default_that_cannot_be_put_back_is_not_recorded(shop, founded, default, nodes):
    cluster = founded(*(shop(default, made="build()") for _ in range(nodes)))
    cluster.change(fixed := shop("None", made="build()"), *cluster.ids)
    assert cluster.do(fixed, "add", {"title": "a"})[0].mark is None


def test_changed_secret_default_is_not_asked_for_by_its_mask(shop):
    cluster = Changing(shop("SecretStr('a')"))
    cluster.run(1_000)
    with pytest.raises(UnfitMachine, match="take it from the earlier class") as raised:
        cluster.restart("n1", shop("SecretStr('b')"))
    assert "write this value" not in str(raised.value)


@pytest.mark.parametrize("made", ["order", "Order(**order.model_dump())"])
@pytest.mark.parametrize("factory", ["new_id", "lambda: new_id().hex", "list"])
def test_warning_of_a_private_attribute_agrees_with_two_runs_of_the_command(shop, factory, made):
    kind = shop(field=f"_mark: Any = PrivateAttr(default_factory={factory})", made=made)
    order = sys.modules[kind.__module__].Order(title="a")
    assert named(kind) == ([] if kind().add(order) == kind().add(order) else ["Order._mark"])
