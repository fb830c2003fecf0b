"""`zraft.testing`: a class without a cluster."""

import dataclasses
import itertools
import subprocess
import sys
import threading
import time
from typing import Any
from uuid import UUID, uuid4

import msgspec
import pytest

import zraft
from zraft.errors import ConfigError, MachineFailed, StorageError, WrongArgument
from zraft.testing import StateChanged, advance, machine


class SoldOut(Exception):
    pass


@dataclasses.dataclass
class Item:
    name: str
    until_ms: int = 0


class Shop(zraft.Replicated):
    version = 2
    errors = (SoldOut,)
    items: list[Item] = []
    asked: int = 0
    anything: Any = None

    @zraft.command
    def add(self, item: Item, for_ms: int = 1_000) -> int:
        item.until_ms = self.at.time_ms + for_ms
        self.items.append(item)
        return len(self.items)

    @zraft.command
    def fail(self, how: str, after_a_change: bool = False) -> None:
        self.asked += after_a_change
        raise {"declared": SoldOut, "invalid": zraft.InvalidRequest, "bug": KeyError}[how](how)

    @zraft.command
    def keep(self, how: str) -> None:
        self.anything = {"set": {1}, "record": msgspec.defstruct("Local", [])()}[how]

    @zraft.query
    def fresh(self) -> list[str]:
        return [each.name for each in self.items if self.at.time_ms < each.until_ms]

    @zraft.query
    def count(self, changes: bool = False) -> tuple[int, int]:
        self.asked += changes
        return self.asked, self.at.version


@pytest.mark.medium
def test_it_is_reached_by_a_plain_import() -> None:
    subprocess.run([sys.executable, "-c", "import zraft; zraft.testing.machine"], check=True)


def test_calls_go_through_the_codec_and_a_restart() -> None:
    shop, item = machine(Shop), Item("tea")
    state = shop.__target__.caller._adapter.state
    assert (shop.add(item), shop.add.submit({"name": "cups"}).result()) == (1, 2)
    assert shop.__target__.caller._adapter.state is not state
    assert item.until_ms == 0 and shop.fresh() == ["tea", "cups"] and machine(Shop).fresh() == []
    with pytest.raises(WrongArgument):
        shop.add("tea")
    with pytest.raises(AttributeError, match="is on the nodes"):
        shop.items  # noqa: B018


def test_time_moves_only_by_advance() -> None:
    shop, before = machine(Shop), Shop().at
    advance(shop, seconds=5)
    shop.add(Item("tea"))
    advance(shop, seconds=0.999)
    assert shop.fresh() == ["tea"]
    advance(shop, seconds=0.001)
    assert shop.fresh() == [] and Shop().at == before
    for wrong, seconds in ((shop, -1), (shop, float("nan")), (Shop(), 1)):
        with pytest.raises(WrongArgument):
            advance(wrong, seconds=seconds)


@pytest.mark.parametrize(("how", "error"), [("declared", SoldOut), ("invalid", zraft.InvalidRequest)])
def test_refusal_that_changes_the_state_raises(how: str, error: type) -> None:
    shop = machine(Shop)
    with pytest.raises(error):
        shop.fail(how)
    assert isinstance(shop.fail.submit(how).exception(), error)
    for call in (shop.fail, shop.fail.submit):
        with pytest.raises(StateChanged, match="Shop.fail has refused, but has changed Shop.asked"):
            call(how, after_a_change=True)
    assert shop.count() == (0, 2)


def test_query_that_changes_the_state_raises() -> None:
    with pytest.raises(StateChanged, match="Shop.count is a query, but has changed Shop.asked"):
        machine(Shop).count(changes=True)


def test_undeclared_exception_is_as_in_a_cluster() -> None:
    shop = machine(Shop)
    with pytest.raises(MachineFailed) as raised:
        shop.fail("bug", after_a_change=True)
    assert type(raised.value.__cause__) is KeyError and shop.count() == (1, 2)


def test_state_without_a_snapshot_raises_and_a_record_under_any_warns() -> None:
    shop = machine(Shop)
    with pytest.raises(StorageError, match="Shop.anything holds a set"):
        shop.keep("set")
    with pytest.warns(UserWarning, match="the Local in Shop.anything"):
        shop.keep("record")
    assert shop.count() == (0, 2)


def test_watch_follows_the_commands_of_another_thread() -> None:
    shop = machine(Shop)
    answers = iter(shop.fresh.watch())
    assert next(answers) == []
    with pytest.raises(TimeoutError):
        shop.fresh.watch().until(bool, timeout_s=0.01)
    adding = threading.Thread(target=shop.add, args=(Item("tea"),))
    adding.start()
    assert shop.fresh.watch().until(bool, timeout_s=30) == next(answers) == ["tea"]
    adding.join()
    with pytest.raises(WrongArgument, match="is a command"):
        shop.add.watch(Item("a"))


def test_class_that_a_node_would_refuse_is_refused() -> None:
    class Random(zraft.Replicated):
        id: UUID = msgspec.field(default_factory=uuid4)

    with pytest.raises(ConfigError, match="the field id"):
        machine(Random)


class Unsteady(zraft.Replicated):
    errors = (SoldOut,)
    values: list[Any] = []

    @zraft.command
    def stamp(self) -> None:
        self.values.append(time.time_ns())

    @zraft.command
    def draw(self) -> UUID:
        return uuid4()

    @zraft.command
    def refuse(self) -> None:
        raise SoldOut(str(uuid4()))

    @zraft.command
    def fail_by_turns(self) -> None:
        if next(TURNS) % 2:
            raise RuntimeError

    @zraft.command
    def keep(self) -> int:
        self.values.append(Item("kept", self.at.time_ms))
        return len(self.values)


TURNS = itertools.count(1)


@pytest.mark.parametrize(
    ("name", "what"),
    [("stamp", "Unsteady.values"), ("draw", "its answer"), ("refuse", "its answer"), ("fail_by_turns", "its answer")],
)
def test_command_whose_second_run_differs_is_reported_and_undone(name, what):
    unsteady = machine(Unsteady)
    assert unsteady.keep() == 1
    with pytest.raises(StateChanged, match=f"Unsteady.{name} is not deterministic: a second run differs in {what}"):
        getattr(unsteady, name).submit()
    assert unsteady.keep() == 2
