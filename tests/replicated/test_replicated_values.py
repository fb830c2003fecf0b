"""A value comes back the same, or is refused with its path: the cases that the property test does not draw."""

import dataclasses
import enum
import functools
import random
import re
import sys
import threading
from collections import Counter, defaultdict, deque
from datetime import UTC, datetime, timedelta, tzinfo
from decimal import Decimal
from typing import Annotated, Any, Generic, NamedTuple, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest

import zraft
from tests.replicated.holders import AT, call, holding, restarted
from tests.replicated.likeness import picture
from zraft.errors import ConfigError, MachineFailed, OutcomeUnknown, Unavailable, WrongArgument
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.codec import checked, scalars
from zraft.machines.replicated.codec.compare import Comparer
from zraft.machines.replicated.codec.reader import read
from zraft.machines.replicated.codec.shapes import BUILT_IN
from zraft.machines.replicated.codec.table import Refused, Unreadable, encode
from zraft.machines.replicated.interface import decode_request

BERLIN = ZoneInfo("Europe/Berlin")
T = TypeVar("T")


@dataclasses.dataclass
class Job:
    task: str


@dataclasses.dataclass
class Mail(Job):
    to: str = ""


@dataclasses.dataclass
class Other:
    task: str


@dataclasses.dataclass
class Invoice:
    net: int

    def __post_init__(self) -> None:
        self.net *= 100


@dataclasses.dataclass
class Account:
    balance: int = dataclasses.field(init=False)

    def __post_init__(self) -> None:
        self.balance = 0


@dataclasses.dataclass
class Board:
    """Derives what cannot be stored, and what leads back to itself."""

    pattern: str
    jobs: list[Job]

    def __post_init__(self) -> None:
        self.matcher, self.lock = re.compile(self.pattern), threading.Lock()
        self.by_task = {each.task: each for each in self.jobs}
        self.visits, self.dice = 0, random.Random(1)
        for each in self.jobs:
            each.board = self

    @functools.cached_property
    def size(self) -> int:
        return len(self.jobs)


@dataclasses.dataclass
class Link:
    next: Link | None = None
    queue: deque[Link] = dataclasses.field(default_factory=deque)


@dataclasses.dataclass
class Box(Generic[T]):  # noqa: UP046 - as users may still write it
    items: deque[T]


@dataclasses.dataclass
class LabelledBox(Box[T]):
    label: str = ""


class Colour(enum.StrEnum):
    RED = "red"


class Point(NamedTuple):
    x: int
    y: int


class Elsewhere(tzinfo):
    def utcoffset(self, moment: Any) -> timedelta:
        return timedelta(0)


def with_balance(balance: int) -> Account:
    account = Account()
    account.balance = balance
    return account


KEPT = {
    "subclass": (Job, lambda: Mail("greet", "ada")),
    "field that __post_init__ sets": (Account, lambda: with_balance(100)),
    "field that __post_init__ multiplies": (Invoice, lambda: Invoice(5)),
    "Counter with arguments": (Counter[str], lambda: Counter[str]("aa")),
    "Counter under dict": (dict[str, int], lambda: Counter(a=2)),
    "midnight in Berlin": (datetime, lambda: datetime(2027, 3, 27, 0, 30, tzinfo=BERLIN)),
    "built-in types under Any": (Any, lambda: [(1, 1.0, True), Decimal("1.0"), UUID(int=1), 1 << 70, {(1,): b""}]),
    "generic subclass": (Box[Job], lambda: LabelledBox(deque([Mail("a")], 3), "b")),
    "record in its own deque": (Link, lambda: Link(queue=deque([Link(Link())], 2))),
    "large int with a constraint": (Annotated[int, msgspec.Meta(ge=0)], lambda: 1 << 70),
}


@pytest.mark.parametrize("case", KEPT)
def test_value_is_kept_as_argument_result_and_state(case: str) -> None:
    hint, make = KEPT[case]
    node = holding(hint, make())
    assert picture(call(node, "echo", make())) == picture(restarted(node)) == picture(make())


@pytest.mark.parametrize(
    ("hint", "given", "converted"),
    [
        (float, 1, 1.0),
        (list[float], (1, 2.5), [1.0, 2.5]),
        (Invoice, {"net": 5}, Invoice(5)),
        (Job, Other("a"), Job("a")),
        (Point, [1, 2], Point(1, 2)),
        (str, Colour.RED, "red"),
        (Colour, "red", Colour.RED),
        (dict[UUID, Decimal], {str(UUID(int=1)): "1.10"}, {UUID(int=1): Decimal("1.10")}),
        (deque[float], deque([1, 2], 2), deque([1.0, 2.0], 2)),
        (deque[Job], [{"task": "a"}], deque([Job("a")])),
        (dict[str, int], defaultdict(lambda: 1, a=1), {"a": 1}),
        (tuple[datetime], [datetime(2027, 1, 1, tzinfo=BERLIN)], (datetime(2027, 1, 1, tzinfo=BERLIN),)),
    ],
)
def test_argument_is_converted_to_its_hint_once(hint: Any, given: Any, converted: Any) -> None:
    assert picture(call(holding(hint), "echo", given)) == picture(converted)


@pytest.mark.parametrize(("hint", "value"), [(float, 3), (Decimal, 0), (tuple[int, ...], [1]), (str, Decimal(1))])
def test_state_and_result_are_not_converted(hint: Any, value: Any) -> None:
    node = holding(hint, value)
    assert picture(call(node, "first")) == picture(restarted(node)) == picture(value)


def endless() -> Link:
    link = Link()
    link.queue.extend(Link(link) for _ in range(1_000))
    return link


REFUSED = {
    "set under Any": (Any, lambda: {"a": {1}}, "holds a set"),
    "enum under Any": (Any, lambda: [Colour.RED], "holds a Colour, which is kept only under a hint"),
    "NamedTuple under a bare list": (list, lambda: [Point(1, 2)], "holds a Point"),
    "object under Any": (Any, object, "holds an object of the type object"),
    "foreign zone": (datetime, lambda: datetime(2027, 1, 1, tzinfo=Elsewhere()), "holds a time in the zone"),
    "own factory": (defaultdict[str, int], lambda: defaultdict(lambda: 1), "factory is no built-in type"),
    "factory of sets": (Any, lambda: defaultdict(set), "holds a defaultdict of sets"),
}


@pytest.mark.parametrize("case", REFUSED)
def test_value_is_refused_as_argument_result_and_state(case: str) -> None:
    hint, make, words = REFUSED[case]
    node = holding(hint, make())
    with pytest.raises(WrongArgument, match=f"value .*{words}"):
        call(node, "echo", make())
    with pytest.raises(MachineFailed, match=f"^the command first was carried out, but the result of first .*{words}"):
        call(node, "first")
    with pytest.raises(TypeError, match=f"^Holder.held .*{words}"):
        node.snapshot()


@pytest.mark.parametrize(
    ("hint", "value", "words"),
    [
        (Job, Other("a"), "Holder.held holds what its hint does not allow: Expected `Job`, got `Other`"),
        (Job, Mail("a", 5), "Holder.held.to holds what its hint does not allow: Expected `str`, got `int`"),
        (str, Colour.RED, "holds a Colour, .* or use its .value"),
        (float, Decimal(1), "Expected `float`, got `Decimal`"),
        (Annotated[list[int], msgspec.Meta(max_length=1)], [1, 2], "a length of 2"),
        (Link, endless(), "holds an object that contains itself"),
    ],
    ids=["another record", "field", "enum", "Decimal", "length", "cycle"],
)
def test_snapshot_fails_with_the_path(hint: Any, value: Any, words: str) -> None:
    with pytest.raises(TypeError, match=words):
        holding(hint, value).snapshot()


def test_query_may_return_a_set() -> None:
    assert picture(call(holding(Any, (frozenset({1}),)), "look")) == picture((frozenset({1}),))


@pytest.mark.long
def test_long_chain_is_kept() -> None:
    chain = functools.reduce(lambda link, _: Link(link), range(5_000), None)
    link, length = restarted(holding(Link, chain)), 0
    while link is not None:
        link, length = link.next, length + 1
    assert length == 5_000


def test_derived_attributes_are_there_again_and_changed_ones_are_stored() -> None:
    board = Board("a+", [Job("a"), Mail("b")])
    board.visits, _ = 7, board.size
    again = restarted(holding(Board, board))
    assert again.matcher.match("aa") and not again.lock.locked() and again.visits == 7
    assert again.by_task["b"] is again.jobs[1] and again.jobs[0].board is again and "size" not in vars(again)


@pytest.mark.parametrize(
    ("change", "name"), [(lambda board: board.jobs.append(Job("c")), "by_task"), (lambda b: b.dice.random(), "dice")]
)
def test_attribute_that_is_neither_derived_nor_storable_fails_the_snapshot(change: Any, name: str) -> None:
    board = Board("a", [Job("a")])
    change(board)
    with pytest.raises(TypeError, match=rf"^Holder\.held\.({name}|jobs\.board) holds a .*declare it as a field"):
        holding(Board, board).snapshot()


def test_post_init_of_the_class_itself_changes_no_field() -> None:
    class Bank(zraft.Replicated):
        balance: int = 0
        opened: list[str] = []

        def __post_init__(self) -> None:
            self.balance += 10
            self.opened.append("once")

    node = Adapter(Bank)
    for _ in range(2):
        node.restore(list(node.snapshot()))
        assert (node.state.balance, node.state.opened) == (10, ["once"])


def test_record_under_any_arrives_as_a_dict_with_a_warning() -> None:
    node = holding(Any, [Job("a")])
    assert not node.flat_warning.text
    assert restarted(node) == [{"task": "a"}] and "the Job in Holder.held" in node.flat_warning.text
    node.snapshot()
    assert not node.flat_warning.text, "the state has none any more"
    method = node.interface.methods["echo"]
    of_old_client = decode_request(method.encode(({"task": ("b",)},), {}))
    of_old_client.exact.flattened = ["value"]
    assert method.read(node.apply(msgspec.msgpack.encode(of_old_client), AT)) == {"task": ("b",)}
    assert "argument value of echo" in node.flat_warning.text


def test_backstop_finds_what_the_writer_loses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scalars, "zone_of", lambda zone: (timedelta(hours=1), None))
    with pytest.raises(TypeError, match="^Holder.held holds a value that would not come back the same"):
        holding(datetime, datetime(2027, 1, 1, tzinfo=BERLIN)).snapshot()


def test_backstop_finds_a_lost_link(monkeypatch: pytest.MonkeyPatch) -> None:
    read = checked.read
    monkeypatch.setattr(checked, "read", lambda table, *a, **o: read(type(table)(table.values), *a, **o))
    with pytest.raises(TypeError, match="would not stay one"):
        holding(Job, *[Job("a")] * 2).snapshot()


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (1, 1.0),
        ([1, None, 0.0], [True, None, 0.0]),
        ([None, 0.0], [None, -0.0]),
        (Decimal("1.0"), Decimal("1.00")),
        ({"a": 1, "b": 1}, {"b": 1, "a": 1}),
        (Counter(a=1), {"a": 1}),
        ([[1], []], [[], [1]]),
        (deque([1], 1), deque([1])),
        (defaultdict(list), defaultdict(int)),
        (datetime(2027, 1, 1, 1, tzinfo=BERLIN), datetime(2027, 1, 1, 0, tzinfo=UTC)),
        (datetime(2027, 1, 1, tzinfo=ZoneInfo("UTC")), datetime(2027, 1, 1, tzinfo=UTC)),
        (datetime(2027, 1, 1, fold=1), datetime(2027, 1, 1)),
        (Job("a"), Mail("a")),
    ],
)
def test_comparer_tells_apart(one: Any, other: Any) -> None:
    with pytest.raises(Refused):
        Comparer().compare([("it", one, other)])


def renamed(request: bytes, name: str) -> bytes:
    return request.replace(encode("Mail"), encode(name))


@pytest.mark.parametrize("name", ["Other", "Board", "this", "os.system"])
def test_received_data_picks_no_class_outside_the_family(name: str) -> None:
    node, modules = holding(Job), set(sys.modules)
    request = renamed(node.interface.methods["echo"].encode((Mail("a"),), {}), name)
    assert decode_request(request).exact is not None
    with pytest.raises(WrongArgument, match=f"lacks the subclass {name}"):
        node.apply(request, AT)
    assert set(sys.modules) == modules


def test_received_zone_is_only_one_that_this_host_lists() -> None:
    node = holding(datetime)
    request = node.interface.methods["echo"].encode((datetime(2027, 1, 1, tzinfo=BERLIN),), {})
    with pytest.raises(WrongArgument, match="lacks the time zone"):
        node.apply(request.replace(b"Europe/Berlin", b"Europe/../UTC"), AT)


@pytest.mark.parametrize(
    ("name", "error", "words"),
    [("first", OutcomeUnknown, "the command first was carried out"), ("look", Unavailable, "has changed nothing")],
)
def test_client_that_lacks_a_subclass_says_what_has_happened(name: str, error: type, words: str) -> None:
    client = holding(dataclasses.make_dataclass("Job", [("task", str)]))
    with pytest.raises(error, match=f"{words}, but its answer cannot be read: .*lacks the subclass Mail"):
        call(holding(Job, Mail("a")), name, client=client)


class ShopError(Exception):
    pass


class SoldOut(ShopError):
    def __init__(self, job: Job, price: Decimal) -> None:
        super().__init__(job, "sold out")
        self.job, self.price = job, price


def raising(error: Exception, *declared: type) -> Adapter:
    class Shop(zraft.Replicated):
        errors = declared

        @zraft.command
        def buy(self) -> None:
            raise error

    return Adapter(Shop)


@pytest.mark.parametrize(
    ("error", "declared"),
    [
        (SoldOut(Mail("a", "b"), Decimal("1.50")), ShopError),
        (FileNotFoundError(2, "gone", "a.txt"), OSError),
        (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"), ValueError),
        (KeyError((1, UUID(int=2))), LookupError),
    ],
)
def test_subclass_of_a_declared_exception_arrives_as_itself(error: Exception, declared: type) -> None:
    with pytest.raises(declared) as raised:
        call(raising(error, declared), "buy")
    assert (picture(raised.value), str(raised.value)) == (picture(error), str(error))


def test_exception_says_what_it_has_lost() -> None:
    node = raising(ShopError(Colour.RED), ShopError)
    with pytest.raises(ShopError, match="ShopError.args holds a Colour.*plain types") as raised:
        call(node, "buy")
    assert picture(raised.value.args) == picture(("red",)) and "Colour in ShopError.args" in node.flat_warning.text


def test_exception_that_the_client_lacks_arrives_as_its_base_with_a_note() -> None:
    base = type("ShopError", (Exception,), {"__module__": __name__})
    with pytest.raises(base, match="has raised the subclass SoldOut"):
        call(raising(SoldOut("a", Decimal(1)), ShopError), "buy", client=raising(base(), base))


def test_log_shows_exact_arguments_and_their_sizes() -> None:
    node = holding(Job)
    request = node.interface.methods["echo"].encode((Mail("secret"),), {})
    assert node.describe(request) == "echo(value=Mail(task='secret', to=''))"
    assert re.fullmatch(r"echo\(value: \d+ B\)", node.describe_sizes(request))


@pytest.mark.parametrize("has_post_init", [False, True])
def test_collection_as_a_default_is_not_shared(has_post_init: bool) -> None:
    class Recent(zraft.Replicated):
        last: deque[int] = deque(maxlen=2)
        seen: Counter[str] = Counter()
        groups: defaultdict[str, list[int]] = defaultdict(list)

        if has_post_init:

            def __post_init__(self) -> None:
                pass

    node = Adapter(Recent)
    for snapshot in ([], [encode({})], []):
        node.restore(snapshot)
        assert picture(msgspec.structs.astuple(node.state)) == picture((deque([], 2), Counter(), defaultdict(list)))
        node.state.last.append(1), node.state.seen.update("a"), node.state.groups["a"].append(1)
    assert has_post_init or Recent().last is not Recent().last


def test_collection_as_a_default_within_a_record_is_refused() -> None:
    with pytest.raises(ConfigError, match="Holder.held.last: all objects would share this deque"):
        holding(msgspec.defstruct("Inner", [("last", deque[int], deque())]))


def test_stored_attribute_can_become_a_field() -> None:
    job = Job("a")
    job.tries = 3
    new = holding(dataclasses.make_dataclass("Job", [("task", str), ("tries", int, 0)]))
    new.restore(holding(Job, job).snapshot())
    assert new.state.held[0].tries == 3


def test_first_state_shares_nothing_with_the_class_or_its_module() -> None:
    constant = [Job("a")]

    class Configured(zraft.Replicated):
        job: Job = Job("a")
        jobs: list[Job] = msgspec.field(default_factory=lambda: constant)

    state = Adapter(Configured).state
    state.job.task = state.jobs[0].task = Configured().job.task = "changed"
    assert Adapter(Configured).state == Configured(Job("a"), [Job("a")])


def test_cached_property_is_stored_once_it_differs_from_a_new_read() -> None:
    @dataclasses.dataclass
    class Noted:
        @functools.cached_property
        def notes(self) -> list[str]:
            return []

    node = holding(Noted, Noted(), Noted())
    unread = list(node.snapshot())
    assert node.state.held[0].notes == [] and list(node.snapshot()) == unread
    node.state.held[0].notes.append("x")
    assert restarted(node).notes == ["x"] and not vars(node.state.held[1])


def test_link_between_a_list_and_a_dict_is_unreadable() -> None:
    written, _ = checked.write([("one", [], BUILT_IN), ("other", {}, BUILT_IN)])
    written.links = {0: [0], 2: [0]}
    with pytest.raises(Unreadable, match="a link joins objects of two types"):
        read(written, [("one", BUILT_IN), ("other", BUILT_IN)])
