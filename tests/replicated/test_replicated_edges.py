"""Rare paths of replicated classes and their schemas, each in a short example."""

import os
import time
import uuid
from dataclasses import dataclass, field
from datetime import datetime
from types import SimpleNamespace
from typing import NamedTuple

import msgspec
import pytest
from msgspec import inspect as types

import zraft
from zraft.errors import UnfitMachine, WrongArgument
from zraft.machines import feature_level
from zraft.machines.machine import Applied
from zraft.machines.old_data import migration
from zraft.machines.replicated import answers, defaults, narrowing, offer, shell
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.interface import decode_request
from zraft.machines.replicated.type_info import type_info
from zraft.machines.schemas import AS_DEFAULT, MASK, URLS, missing_from
from zraft.machines.state import Machines
from zraft.machines.user import load_check
from zraft.machines.user.versions import OwnMachines
from zraft.raft.types import FEATURE_LEVEL, Entry, EntryKind, Schema
from zraft.wire.requests import Batch

encode = msgspec.msgpack.encode


class Chain(NamedTuple):
    rest: Chain | None


@dataclass
class Animal:
    name: str = ""
    legs: int = 4


@dataclass
class Dog(Animal):
    pass


class Zoo(zraft.Replicated):
    animals: list[Animal] = []

    @zraft.command
    def add(self, animal: Animal) -> None:
        self.animals.append(animal)

    @zraft.query
    def now(self) -> int:
        return self.at.time_ms


@dataclass
class Ticket:
    title: str = ""
    number: uuid.UUID = field(default_factory=uuid.uuid4)
    opened: datetime = datetime.now()  # noqa: RUF009 - the mistake under test


class Desk(zraft.Replicated):
    tickets: list[Ticket] = []

    @zraft.command
    def open(self, title: str) -> None:
        self.tickets.append(Ticket(**{"title": title, **{"number": uuid.UUID(int=1)}}))  # noqa: PIE800
        self.tickets.sort(key=lambda each: each.title)
        repr(self)  # Passing the state on makes no new one.


def apply(machines, name, commands):
    data = encode(Batch(0, 0, name, commands))
    machines.apply(Entry(index=machines.index + 1, term=1, time_ms=0, kind=EntryKind.COMMAND, data=data))


@pytest.fixture
def machines():
    made = Machines({"zoo": Adapter(Zoo)})
    apply(made, feature_level.MACHINE, feature_level.commands(FEATURE_LEVEL, made.own.offered))
    return made


def test_migration_ends_without_a_difference_for_an_equal_state(machines):
    zoo = machines.own.classes["zoo"]
    zoo.awaits_migration = True
    steps = {migration.Step.BEGIN: b"", migration.Step.PIECE: b"".join(zoo.snapshot()), migration.Step.END: b""}
    for step, piece in steps.items():
        apply(machines, migration.MACHINE, [migration.encode(migration.Command(step, "zoo", piece))])
    assert (machines.migration, machines.last_migration) == (None, ("zoo", ""))


def test_query_that_reads_the_time_is_counted(machines):
    machines.query("zoo", machines.own.classes["zoo"].interface.methods["now"].encode((), {}))
    assert machines.time_queries == 1


def test_shell_lists_methods_only_for_a_class():
    query = shell.query_of(shell.ListMethods())
    listed = msgspec.msgpack.decode(shell.answer(Adapter(Zoo).interface, query))
    assert ([each["name"] for each in listed], shell.answer(None, query)) == (["add", "now"], encode(None))


def test_commands_without_times_miss_no_zone():
    assert Adapter(Zoo).missing_zone([b"anything"]) == ""


def test_unreadable_exact_arguments_are_refused():
    zoo = Adapter(Zoo)
    request = decode_request(zoo.interface.methods["add"].encode((Dog(),), {}))
    request.exact.names = ["plant"]
    for request.further_uses in ((), None):
        zoo._has_graphs = request.further_uses is not None
        with pytest.raises(WrongArgument, match="plant"):
            zoo.apply(encode(request), Applied(1, 1, 0, 1, "n1", None))


def test_declared_exception_is_no_subclass_in_the_schema():
    class Base(Exception):
        pass

    class Narrow(Base):
        pass

    assert answers.Errors(Zoo, [Base, Narrow]).own_subclasses() == []


def test_exception_that_cannot_be_created_arrives_as_a_base():
    assert type(answers.rebuilt(ExceptionGroup, [], {})) is Exception


def test_default_with_int_keys_is_in_the_schema():
    described = types.Field("a", "a", types.AnyType(), False, default_factory=lambda: {1: 2, "b": 3})
    assert list(defaults.names_of("a", described)) == [f'a{AS_DEFAULT} the default {{"1":2,"b":3}}']


@pytest.mark.parametrize(
    ("read", "varies"), [(time.time, True), (lambda: os.getenv("HOME"), True), (lambda: len(""), False)]
)
def test_factory_that_reads_the_clock_or_the_environment_varies(read, varies):
    assert (
        defaults.is_varying(types.Field("a", "a", types.AnyType(), False, default_factory=lambda: read() and 0))
        is varies
    )


def test_recursive_named_tuple_has_finitely_many_facts():
    assert {each.place for each in narrowing.facts_of("a", type_info(Chain))} == {"", "[0]"}


def test_node_without_pydantic_offers_no_urls(monkeypatch):
    monkeypatch.setattr(offer, "find_spec", lambda name: None)
    assert URLS not in offer.Offer(Zoo).schema.all_names


def without(schema, word):
    groups = {name: getattr(schema, name) for name in ("names", "details", "extras")}
    kept = {name: tuple(each for each in group if word not in each) for name, group in groups.items()}
    return msgspec.structs.replace(schema, **kept)


def test_new_field_of_a_base_is_new_in_a_new_subclass():
    own = offer.Offer(Zoo)
    older = without(without(own.schema, ".legs"), "Dog")
    assert [(record, each.name) for record, each in own.new_fields(older)] == [(Animal, "legs"), (Dog, "legs")]


def test_missing_field_is_reported_without_its_kinds():
    schema = offer.Offer(Zoo).schema
    assert missing_from(without(schema, "Animal.legs"), schema) == ["Animal.legs"]


def test_varying_defaults_are_found_behind_a_spread_dict():
    (warning,) = Adapter(Desk).offer.warnings
    assert "Ticket.opened gets it from datetime.now()" in warning


def test_only_a_default_that_a_command_uses_is_lost():
    own = offer.Offer(Desk)
    lost = f"Ticket.opened{AS_DEFAULT} the default 1"
    enabled = msgspec.structs.replace(own.schema, names=(*own.schema.names, lost, "the command close"))
    assert own.lost_defaults(enabled, enabled) == [lost]


def test_only_a_class_gets_warnings_of_its_defaults():
    warnings = []
    load_check.check_defaults("plain", object(), warnings.append)
    load_check.check_defaults("desk", Adapter(Desk), warnings.append)
    assert [each.partition(" has ")[0] for each in warnings] == ["the state machine desk"]


@pytest.mark.parametrize(
    ("default", "advice"), [("1", "write this value as a constant"), (f'"{MASK} abcd"', "not shown in full")]
)
def test_refusal_of_a_changed_default_has_advice(default, advice):
    own = OwnMachines({"zoo": Adapter(Zoo)})
    with pytest.raises(UnfitMachine, match=advice):
        own.require({"zoo": Schema(1, (f"Animal.legs{AS_DEFAULT} the default {default}",))})


def test_class_that_is_no_exception_is_never_rebuilt_as_one():
    with pytest.raises(AssertionError):
        answers._without_new(int)


@pytest.mark.parametrize(
    ("module", "event", "function", "calls_clock"),
    [
        ("os", "call", None, True),
        ("shop", "c_call", time.time, True),
        ("shop", "c_call", len, False),
        ("shop", "return", time.time, False),
    ],
)
def test_profiler_of_a_factory_notes_clocks_and_the_environment(monkeypatch, module, event, function, calls_clock):
    """The factory calls the profiler itself, because coverage cannot trace a function that runs as a profiler."""
    profilers = []
    monkeypatch.setattr(defaults, "sys", SimpleNamespace(getprofile=lambda: None, setprofile=profilers.append))
    frame = SimpleNamespace(f_globals={"__name__": module})
    described = types.Field(
        "a", "a", types.AnyType(), False, default_factory=lambda: profilers[0](frame, event, function)
    )
    assert bool(defaults._readings(described)) is calls_clock
    assert profilers[1:] == [None]
