"""Changes of a class that would alter acknowledged data are refused at the load; subclasses come into force."""

import dataclasses
import itertools
import random
from collections import deque
from datetime import datetime
from decimal import Decimal
from typing import Annotated, Any
from uuid import uuid4

import msgspec
import pytest
from msgspec import Meta

import zraft
from tests.replicated.changing import Changing
from zraft.errors import InvalidRequest, MachineFailed, UnfitMachine
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.user.versions import OwnMachines

pytestmark = pytest.mark.medium


def taking(hint: Any) -> Adapter:
    class Own(zraft.Replicated):
        @zraft.command
        def put(self, value: hint) -> None:
            pass

    return Adapter(Own)


def holding(hint: Any) -> Adapter:
    return Adapter(msgspec.defstruct("Own", [("value", list[hint], [])], bases=(zraft.Replicated,)))


@dataclasses.dataclass
class Job:
    task: str = ""


@dataclasses.dataclass
class Mail(Job):
    to: str = ""


NARROWER = [
    (Any, int),
    (list, list[str]),
    (str, Annotated[str, Meta(max_length=9)]),
    (Annotated[str, Meta(max_length=9)], Annotated[str, Meta(max_length=8)]),
    (list[int], Annotated[list[int], Meta(min_length=1)]),
    (Annotated[int, Meta(ge=0)], Annotated[int, Meta(gt=0)]),
    (Annotated[int, Meta(le=5)], Annotated[int, Meta(lt=5)]),
    (Annotated[int, Meta(multiple_of=2)], Annotated[int, Meta(multiple_of=4)]),
    (str, Annotated[str, Meta(pattern="a")]),
    (datetime, Annotated[datetime, Meta(tz=True)]),
    (dict[str, int], dict[int, str]),
    (tuple[int, str], tuple[str, int]),
    (int, float),
    (list[int], deque[int]),
    (deque[Job], deque[str]),
    (Mail, Job),
    (Decimal, Any),
    (Job, Any),
]
WIDER = [
    (int, Any),
    (list[str], list),
    (dict[str, list[int]], dict[str, Any]),
    (int, int | float),
    (str, str | None),
    (Annotated[str, Meta(max_length=8)], Annotated[str, Meta(max_length=9)]),
    (Annotated[int, Meta(gt=0, le=5)], Annotated[int, Meta(ge=0)]),
    (Annotated[int, Meta(multiple_of=4)], Annotated[int, Meta(multiple_of=2)]),
    (deque[Job], deque[Job | None]),
]


@pytest.mark.parametrize("make", [taking, holding])
@pytest.mark.parametrize(("old", "new"), NARROWER)
def test_narrower_hint_does_not_start(make: Any, old: Any, new: Any) -> None:
    with pytest.raises(UnfitMachine, match="lacks the (argument value|field value|subclass Mail)"):
        OwnMachines({"own": make(new)}).require({"own": make(old).schema})


@pytest.mark.parametrize("make", [taking, holding])
@pytest.mark.parametrize(("old", "new"), WIDER)
def test_wider_hint_starts_and_there_is_no_way_back(make: Any, old: Any, new: Any) -> None:
    own = OwnMachines({"own": make(new)})
    for each in (old, new):
        own.add({"own": make(each).schema}, 6, 6)
    with pytest.raises(UnfitMachine):
        OwnMachines({"own": make(old)}).require(own.enabled)


def orders(factory: Any = None) -> type:
    fields = [] if factory is None else [("id", Any, dataclasses.field(default_factory=factory))]
    order = dataclasses.make_dataclass("Order", [("item", str), *fields])
    return msgspec.defstruct("Orders", [("every", list[order], [])], bases=(zraft.Replicated,))


@pytest.mark.parametrize(
    "factory",
    [
        uuid4,
        datetime.now,
        lambda: random.randint(0, 1),
        itertools.count().__next__,
    ],
)
def test_new_field_with_a_varying_default_does_not_start(factory: Any) -> None:
    cluster = Changing(orders())
    cluster.run(1_000)
    with pytest.raises(UnfitMachine, match="differs from call to call.*Order.id"):
        cluster.restart("n1", orders(factory))
    cluster.change(orders(lambda: [Decimal(1)]), "n1")
    assert "Order.id" in cluster["n1"].machines.own.enabled["own"].names


def test_field_in_force_may_have_a_varying_default() -> None:
    """Its values come from callers. The log still has the edition in which it was new."""
    cluster = Changing(orders())
    cluster.run(1_000)
    for factory in (list, uuid4):
        cluster.change(orders(factory), "n1")
    assert cluster.led().id == "n1"


def office(*, with_mail: bool, with_copy: bool = False) -> tuple[type, Any]:
    @dataclasses.dataclass
    class Task:
        name: str

    class Closed(Exception):
        pass

    fields = [("to", str, ""), *([("copy", str, "")] if with_copy else [])]
    mail = dataclasses.make_dataclass("Mail", fields, bases=(Task,)) if with_mail else None
    holiday = type("Holiday", (Closed,), {}) if with_mail else Closed

    class Office(zraft.Replicated):
        errors = (Closed,)
        tasks: list[Task] = []

        @zraft.command
        def add(self, task: Task) -> Task:
            self.tasks.append(task)
            return task

        @zraft.command
        def close(self) -> None:
            raise holiday

        @zraft.command
        def draft(self) -> Task:
            return mail("draft")

    return Office, mail


def test_subclass_is_refused_until_all_nodes_have_it() -> None:
    (old, _), (new, mail) = office(with_mail=False), office(with_mail=True)
    cluster = Changing(new, new, old)
    cluster.lead("n1")
    with pytest.raises(
        InvalidRequest, match="the subclass Mail of the state machine own is not enabled: .* missing on n3"
    ):
        cluster.do(new, "add", mail("greet"))
    with pytest.raises(Exception, match="^$") as raised:
        cluster.do(new, "close")
    assert type(raised.value).__name__ == "Closed" and "not enabled" in cluster.warnings()[0]
    cluster.agree()

    cluster.change(new, "n3")
    assert cluster.do(new, "add", mail("greet", "ada")) == mail("greet", "ada")
    with pytest.raises(Exception, match="^$") as raised:
        cluster.do(new, "close")
    assert type(raised.value).__name__ == "Holiday" and not cluster.warnings()
    with pytest.raises(UnfitMachine, match="lacks .*the subclass Mail"):
        cluster.restart("n3", old)


def test_new_field_of_a_subclass_is_refused_until_all_nodes_have_it() -> None:
    (old, _), (new, mail) = office(with_mail=True), office(with_mail=True, with_copy=True)
    cluster = Changing(new, old, old)
    assert cluster.do(new, "add", mail("greet", "ada")) == mail("greet", "ada")
    with pytest.raises(InvalidRequest, match="Mail.copy of the state machine own is not enabled"):
        cluster.do(new, "add", mail("greet", "ada", "bob"))
    cluster.agree()
    cluster.change(new, "n2", "n3")
    assert cluster.do(new, "add", mail("greet", "ada", "bob")).copy == "bob"
    cluster.agree()


def test_subclass_that_is_not_in_force_is_in_no_answer_or_snapshot() -> None:
    kind, mail = office(with_mail=True)
    node = Adapter(kind)
    node.follow(Adapter(office(with_mail=False)[0]).schema)
    draft = node.interface.methods["draft"]
    with pytest.raises(MachineFailed, match="the subclass Mail, which is not in force"):
        draft.read(node.apply(draft.encode((), {}), zraft.Applied(1, 1, 0, 1, None, None)))
    node.state.tasks.append(mail("a"))
    with pytest.raises(TypeError, match="Office.tasks holds the subclass Mail, which is not in force"):
        node.snapshot()


def stamped(default: float | None) -> type:
    order = dataclasses.make_dataclass("Order", [("item", str), *([] if default is None else [("at", float, default)])])
    return msgspec.defstruct("Orders", [("every", list[order], [])], bases=(zraft.Replicated,))


def test_new_field_waits_while_nodes_have_different_defaults_for_it() -> None:
    """As with ``at: float = time.time()``."""
    cluster = Changing(*[stamped(None)] * 3)
    for number, id in enumerate(cluster.ids):
        cluster.change(stamped(float(number)), id)
    assert "Order.at" not in cluster.led().machines.own.enabled["own"].names
    assert "make the default a constant" in cluster.warnings()[0]
    cluster.change(stamped(0.0), "n2", "n3")
    assert "Order.at" in cluster.led().machines.own.enabled["own"].names and not cluster.warnings()


def test_field_of_a_new_machine_is_stored_whatever_its_defaults() -> None:
    cluster = Changing(stamped(0.0), stamped(1.0), stamped(2.0))
    cluster.run(1_000)
    assert "Order.at" in cluster.led().machines.own.enabled["own"].names


@pytest.mark.parametrize("is_factory", [False, True])
def test_maxlen_of_a_default_stays(is_factory: bool) -> None:
    def recent(maxlen: int) -> Adapter:
        default = msgspec.field(default_factory=lambda: deque(maxlen=maxlen)) if is_factory else deque(maxlen=maxlen)
        return Adapter(msgspec.defstruct("Own", [("last", deque[int], default)], bases=(zraft.Replicated,)))

    OwnMachines({"own": recent(3)}).require({"own": recent(3).schema})
    with pytest.raises(UnfitMachine, match='lacks the field last with the default .*"maxlen":3'):
        OwnMachines({"own": recent(10)}).require({"own": recent(3).schema})
