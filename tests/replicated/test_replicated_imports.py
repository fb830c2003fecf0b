"""The user's own modules behind a class: their lazy imports hide nothing, and their records keep their class."""

import importlib
import sys

import pytest

import zraft.testing
from tests.replicated.changing import Changing
from tests.replicated.holders import call
from zraft.errors import UnfitMachine
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.offer import Offer

ORDERS = """
import dataclasses, time, uuid
@dataclasses.dataclass
class Order:
    price: int
    mark: object = {mark}
"""
RUSH = "import dataclasses, zr_kinds\n@dataclasses.dataclass\nclass Rush(zr_kinds.Order):\n    fee: int = 5\n"
SHOP = """
import typing, zraft
{imports}
class Shop(zraft.Replicated):
    orders: list[{item}] = []
    @zraft.command
    def add(self) -> None:
        self.orders.append({made})
"""
FACTORY = "dataclasses.field(default_factory=uuid.uuid4)"
TYPED = "\nfrom zr_kinds import Order\n"
"""Follows the other imports, since Python does not put off an import from a module that it has loaded."""


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Give a function that writes some modules, and imports the class Shop as a new process would."""

    def forget():
        for name in [each for each in sys.modules if each.startswith("zr_")]:
            del sys.modules[name]

    def load(imports, made, *, item="Order", mark="None", place="own", shop="zr_shop", **more):
        forget()
        sources = {
            "zr_kinds/__init__": ORDERS.format(mark=mark),
            "zr_kinds/rush": RUSH,
            shop.replace(".", "/"): SHOP.format(imports=imports, item=item, made=made),
        }
        for name, source in (sources | {name.replace("__", "/"): each for name, each in more.items()}).items():
            file = tmp_path / ("site-packages" if name == "zr_library" else place) / f"{name}.py"
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(source)
        importlib.invalidate_caches()
        return importlib.import_module(shop).Shop

    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    monkeypatch.setattr("zraft.machines.replicated.deferred._put_off", set())
    for place in ("own", "site-packages"):
        (tmp_path / place).mkdir()
        monkeypatch.syspath_prepend(tmp_path / place)
    yield load
    forget()


MAKERS = [
    ("from zr_help import make", "make()", "lazy from zr_kinds import Order\ndef make(): return Order(1)"),
    ("lazy import zr_help", "zr_help.make()", "lazy import zr_kinds\ndef make(): return zr_kinds.Order(1)"),
    ("import zr_help", "zr_help.Order(1)", "__lazy_modules__ = ['zr_kinds']\nfrom zr_kinds import Order"),
    ("from zr_help import ALL", "ALL[0]()", "lazy from zr_kinds import Order\nALL = [lambda: Order(1)]"),
    ("lazy import zr_kinds.make", "zr_kinds.make.make()", ""),
]
MAKE = "from . import Order\ndef make(): return Order(1)"


@pytest.mark.parametrize(("imports", "made", "helper"), MAKERS)
def test_varying_default_is_refused_behind_a_lazy_import(load, imports, made, helper):
    with pytest.raises(UnfitMachine, match="Order.mark .*the command add may use it"):
        zraft.testing.machine(load(imports + TYPED, made, mark=FACTORY, zr_help=helper, zr_kinds__make=MAKE))


@pytest.mark.medium
@pytest.mark.parametrize(("imports", "made", "helper"), MAKERS)
def test_default_behind_a_lazy_import_stops_no_restart_of_an_existing_cluster(load, monkeypatch, imports, made, helper):
    def shop():
        return load(imports + TYPED, made, mark="time.time()", zr_help=helper, zr_kinds__make=MAKE)

    with monkeypatch.context() as patch:
        patch.setattr(Offer, "refused_defaults", lambda *_: [])
        cluster = Changing(kind := shop())
        cluster.do(kind, "add")
    cluster.change(kind := shop(), "n1")
    cluster.do(kind, "add")
    assert "the command add may use it" in cluster.warnings()[-1]


@pytest.mark.parametrize(
    ("imports", "made", "helper"),
    [
        ("lazy import zr_kinds.rush", "zr_kinds.rush.Rush(1)", ""),
        ("lazy import zr_kinds.rush, zr_kinds.absent", "zr_kinds.rush.Rush(1)", ""),
        ("import zr_help", "zr_help.Rush(1)", "lazy from zr_kinds.rush import Rush"),
        ("lazy from zr_help import make", "make()", "lazy import zr_kinds.rush\nmake = lambda: zr_kinds.rush.Rush(1)"),
        ("from zr_kinds import more", "more.rush.Rush(1)", ""),
    ],
)
def test_subclass_behind_a_lazy_import_is_in_a_snapshot(load, imports, made, helper):
    def node():
        return Adapter(load(imports + TYPED, made, zr_help=helper, zr_kinds__more="lazy from . import rush"))

    call(first := node(), "add")
    saved = list(first.snapshot())
    (restarted := node()).restore(saved)
    assert restarted.state.orders[0].fee == 5


def test_installed_package_of_the_class_is_followed(load):
    more = {"zr_kinds__more": "lazy from .rush import Rush"}
    kind = load("from . import Order, more", "more.Rush(1)", place="site-packages", shop="zr_kinds.shop", **more)
    assert "the subclass Rush" in Adapter(kind).schema.all_names


def test_lazy_import_within_a_library_or_another_program_stays_lazy(load):
    lazy = "lazy import zr_kinds.rush\nlazy from zr_kinds.rush import Rush"
    kind = load(TYPED + "import zr_library\nif False: import zr_kinds.more", "1", zr_library=lazy, zr_client=lazy)
    importlib.import_module("zr_client")
    Adapter(kind)
    assert "zr_kinds.rush" not in sys.modules


@pytest.mark.parametrize("broken", ["import zr_absent", "{}['DATABASE']", "raise SystemExit(1)", "def"])
def test_lazy_import_that_fails_on_a_node_stops_no_start(load, broken):
    helper = "lazy import zr_kinds.broken\nlazy from zr_kinds.broken import name\nlazy import zr_kinds.rush"
    kind = load(TYPED + "import zr_help", "Order(1)", zr_help=helper, zr_kinds__broken=broken)
    assert "the subclass Rush" in Adapter(kind).schema.all_names


def test_subclass_in_a_module_that_fails_is_not_offered(load):
    """Its class would be there only until the next garbage collection, so a later start could lack it."""
    kind = load("import zr_help" + TYPED, "Order(1)", zr_help="lazy import zr_broken", zr_broken=RUSH + "1 / 0")
    assert "the subclass Rush" not in Adapter(kind).schema.all_names


def restored(load, before, made, after=None, **more):
    """Return the class of a record under Any, after a restart with the imports `after`."""
    call(node := Adapter(load(before, made, item="typing.Any", **more)), "add")
    saved = list(node.snapshot())
    (restarted := Adapter(load(after or before, made, item="typing.Any", **more))).restore(saved)
    kind = type(restarted.state.orders[0])
    return f"{kind.__module__}.{kind.__qualname__}"


@pytest.mark.parametrize(
    ("imports", "made", "kind"),
    [
        ("import zr_kinds", "zr_kinds.Order(1)", "zr_kinds.Order"),
        ("lazy import zr_kinds as kinds", "kinds.Order(1)", "zr_kinds.Order"),
        ("import zr_kinds.rush", "zr_kinds.rush.Rush(1)", "zr_kinds.rush.Rush"),
        ("from zr_kinds import rush", "rush.Rush(1)", "zr_kinds.rush.Rush"),
        ("from zr_help import make", "make()", "zr_kinds.Order"),
        ("import zr_kinds, zr_help", "zr_help.Order()", "zr_help.Order"),
        ("from zr_kinds import Order\nimport zr_help", "zr_help.Order()", "zr_help.Order"),
    ],
)
def test_record_of_another_module_keeps_its_class_under_any(load, imports, made, kind):
    helper = "import msgspec, zr_kinds\nclass Order(msgspec.Struct): ...\ndef make(): return zr_kinds.Order(1)"
    assert restored(load, imports, made, zr_help=helper) == kind


@pytest.mark.parametrize("after", ["import zr_kinds as other", "from zr_kinds import Order"])
def test_record_keeps_its_class_if_its_module_is_imported_in_another_way(load, after):
    assert restored(load, "import zr_kinds, zr_more", "zr_kinds.Order(1)", after, zr_more=TYPED) == "zr_kinds.Order"


def test_record_is_written_by_its_name_in_the_module_of_the_class(load):
    """That is the name which zraft 0.22 reads."""
    call(node := Adapter(load(TYPED, "Order(1)", item="typing.Any")), "add")
    assert b"Order" in (saved := b"".join(node.snapshot())) and b"zr_kinds" not in saved
