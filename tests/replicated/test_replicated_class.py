"""A replicated class and its adapter, without a cluster."""

import collections
import dataclasses
import datetime
import enum
import pathlib
import uuid
from decimal import Decimal
from typing import Annotated, Any, ClassVar, Literal, NamedTuple

import msgspec
import pytest

import zraft
from zraft.errors import ConfigError, InvalidRequest, WrongArgument
from zraft.machines.replicated.adapter import CHUNK_BYTES, Adapter
from zraft.machines.replicated.codec.table import encode

AT = zraft.Applied(7, 1, 1_000, 3, "n1", None)


class Colour(enum.Enum):
    RED = "red"


class Point(NamedTuple):
    x: int
    y: int


@dataclasses.dataclass
class Tree:
    label: str
    children: list[Tree] = dataclasses.field(default_factory=list)


class Overdrawn(Exception):
    def __init__(self, account: str, *, by: int) -> None:
        super().__init__(f"{account} is overdrawn")
        self.by, self.cause = by, object()


class Frozen(Overdrawn):
    pass


class Bank(zraft.Replicated):
    errors = (Overdrawn, KeyError)
    LIMIT = 100
    currency: ClassVar[str] = "EUR"

    balances: dict[str, float] = {}
    kept: list[Any] = []
    trees: dict[Point, Tree] = {}

    @zraft.command
    def pay(self, account: str, amount: Annotated[int, msgspec.Meta(ge=0)] = 1, *, note: str | None = None) -> float:
        self.balances[account] = self.balances.get(account, 0) + amount
        return self.balances[account]

    @zraft.command
    def pay_twice(self, account: str) -> float:
        self.pay(account)
        return self.pay(account)

    @zraft.command
    def plant(self, at: Point, tree: Tree) -> Tree:
        self.trees[at] = tree
        return tree

    @zraft.command
    def echo(  # noqa: PLR0917
        self, a: Colour, b: datetime.datetime, c: uuid.UUID, d: Decimal, e: Literal["x"], f: bytes, g: tuple[int, ...]
    ) -> tuple[Colour, datetime.datetime, uuid.UUID, Decimal, str, bytes, tuple[int, ...]]:
        return a, b, c, d, e, f, g

    @zraft.command
    def fail(self, how: str) -> int:
        errors = {
            "declared": Overdrawn("a", by=3),
            "child": Frozen("b", by=4),
            "key": KeyError("k"),
            "other": OSError(),
        }
        if how in errors:
            raise errors[how]
        if how == "attribute":
            self.cache = 1
        return {"text": "no number", "nothing": None}[how]

    @zraft.command
    def untyped(self, value):
        self.kept.append(value)
        return value

    @zraft.command
    def place(self) -> tuple[int, int]:
        return self.at.index, self.at.time_ms

    @zraft.query
    def accounts(self) -> set[str]:
        return set(self.balances)


def call(adapter: Adapter, name: str, /, *arguments: Any, **options: Any) -> Any:
    method = adapter.interface.methods[name]
    request = method.encode(arguments, options)
    return method.read(adapter.apply(request, AT) if method.is_command else adapter.query(request))


@pytest.fixture
def bank() -> Adapter:
    return Adapter(Bank)


def test_calls_with_defaults_and_keywords(bank: Adapter) -> None:
    assert [call(bank, "pay", "a"), call(bank, "pay", amount=5, account="a", note="n")] == [1, 6]
    assert call(bank, "pay_twice", "b") == 2
    assert call(bank, "accounts") == {"a", "b"}
    assert call(bank, "place") == (7, 1_000)
    assert call(bank, "untyped", {"a": (1, None)}) == {"a": (1, None)}


def test_values_keep_their_types(bank: Adapter) -> None:
    now = datetime.datetime(2026, 1, 2, 3, 4, 5, 6, datetime.UTC)
    values = (Colour.RED, now, uuid.UUID(int=5), Decimal("1.10"), "x", b"\xff", (1, 2))
    assert call(bank, "echo", *values) == values
    tree = Tree("a", [Tree("b", [Tree("c")])])
    assert call(bank, "plant", Point(1, 2), tree) == tree
    copy = Adapter(Bank)
    copy.restore(bank.snapshot())
    assert copy.state == bank.state and copy.state.trees[Point(1, 2)].children[0].children == [Tree("c")]
    copy.restore(())
    assert copy.state == Bank()


@pytest.mark.parametrize(
    ("arguments", "options", "words"),
    [
        ((1,), {}, "Expected `str`, got `int` - at `account`"),
        (("a", -1), {}, "Expected `int` >= 0 - at `amount`"),
        (("a", True), {}, "got `bool`"),
        ((), {}, "missing required argument `account`"),
        (("a", 1, "note"), {}, "too many arguments"),
        (("a",), {"account": "a"}, "given by name and position"),
        (("a",), {"amout": 1}, "Unexpected keyword argument 'amout'"),
        ((object(),), {}, "got `object` - at `account`"),
        (("a", -1 << 70), {}, ">= 0 - at `amount`"),
        (("\udcff",), {}, "account holds a str with a lone surrogate"),
    ],
)
def test_wrong_argument_is_refused_in_the_caller(bank: Adapter, arguments: tuple, options: dict, words: str) -> None:
    with pytest.raises(WrongArgument, match=f"^wrong call of pay\\(account, amount, note\\): .*{words}"):
        bank.interface.methods["pay"].encode(arguments, options)


@pytest.mark.parametrize(
    "request_", [encode(("pay", {"account": 1})), encode(("accounts", {})), encode(("LIMIT", {})), b"", b"pay"]
)
def test_wrong_command_is_refused_on_the_node(bank: Adapter, request_: bytes) -> None:
    with pytest.raises(InvalidRequest):
        bank.apply(request_, AT)
    assert bank.state == Bank()


def test_dict_in_place_of_a_record_loses_no_key(bank: Adapter) -> None:
    assert call(bank, "plant", (1, 2), {"label": "a", "children": [{"label": "b"}]}) == Tree("a", [Tree("b")])
    with pytest.raises(WrongArgument, match="Tree has no field 'childs'"):
        call(bank, "plant", (1, 2), {"label": "a", "children": [{"label": "b", "childs": []}]})


def test_command_cannot_be_sent_as_a_query(bank: Adapter) -> None:
    with pytest.raises(InvalidRequest, match="has no query pay"):
        bank.query(bank.interface.methods["pay"].encode(("a",), {}))


def test_declared_exceptions_arrive_as_themselves(bank: Adapter) -> None:
    with pytest.raises(Overdrawn, match="^a is overdrawn$") as raised:
        call(bank, "fail", "declared")
    assert (raised.value.by, raised.value.cause) == (3, "<object>")
    with pytest.raises(Overdrawn, match="b is overdrawn"):
        call(bank, "fail", "child")
    with pytest.raises(KeyError, match="'k'"):
        call(bank, "fail", "key")
    with pytest.raises(OSError):
        bank.apply(bank.interface.methods["fail"].encode(("other",), {}), AT)


def test_result_that_ignores_its_hint_is_taken(bank: Adapter) -> None:
    assert [call(bank, "fail", "text"), call(bank, "fail", "nothing")] == ["no number", None]


def test_attribute_that_is_no_field_cannot_be_set(bank: Adapter) -> None:
    with pytest.raises(AttributeError, match="cache"):
        call(bank, "fail", "attribute")


def test_whole_number_in_a_float_makes_no_difference_after_a_restore(bank: Adapter) -> None:
    call(bank, "pay", "a")
    restored = Adapter(Bank)
    restored.restore(bank.snapshot())
    request = bank.interface.methods["pay"].encode(("a",), {})
    assert bank.apply(request, AT) == restored.apply(request, AT)
    assert list(bank.snapshot()) == list(restored.snapshot())


@pytest.mark.parametrize("value", ["text", object()])
def test_snapshot_that_could_not_be_restored_is_not_written(bank: Adapter, value: object) -> None:
    bank.state.balances["a"] = value
    with pytest.raises(TypeError, match="^Bank.balances holds what its hint does not allow"):
        bank.snapshot()


def test_snapshot_is_of_the_moment_of_its_call_and_in_chunks(bank: Adapter) -> None:
    call(bank, "untyped", bytes(2 * CHUNK_BYTES))
    chunks = bank.snapshot()
    call(bank, "pay", "later")
    chunks = list(chunks)
    bank.restore(chunks)
    assert len(chunks) == 4 and bank.state == Bank(kept=[bytes(2 * CHUNK_BYTES)])


def test_command_is_described_as_it_was_called(bank: Adapter) -> None:
    pay = bank.interface.methods["pay"]
    assert bank.describe(pay.encode(("a",), {"note": "n"})) == "pay(account='a', note='n')"
    assert len(bank.describe(pay.encode(("a" * 10_000,), {}))) < 100


def test_without_a_cluster_it_is_an_ordinary_object() -> None:
    assert Bank().pay_twice("a") == 2 and Bank().balances == {}


@dataclasses.dataclass
class Tagged:
    tags: frozenset[str]


MISTAKES = {
    "tags: set[str] = set()": "Bad.tags: a set has another order on each node; use a list",
    "all: dict[str, list[Tagged]] = {}": "Bad.all.tags: a set has",
    "line: collections.deque[set[int]] | None = None": "Bad.line: a set has",
    "place: pathlib.PurePath | None = None": "Bad.place: values of the type PurePath cannot be stored; use PurePosixPath",
    "name: str = None": "Bad.name: its default None does not fit its type annotation",
    "n: int = 0\n @zraft.query\n def n(self): ...": "Bad.n: a method has the name of this field",
    "by: dict = msgspec.field(default_factory=lambda: collections.defaultdict(lambda: 1))": "Bad.by: its default holds",
    "count: int": "Bad.count has no default",
    "waiting = []": "Bad.waiting has no type annotation, so it is no field",
    "count = 0": "write count: int = ...",
    "version: int = 2": "Bad.version: zraft uses this name; choose another, or write it without a type annotation: version = 2",
    "version = '1.0'": "must be a whole number",
    "errors = ('Empty',)": "must be a tuple of exception classes",
    "later: 'Missing | None' = None": "Missing",
    "either: list[int] | tuple[int, ...] = ()": "the type annotation cannot be used",
    "@zraft.command\n async def go(self): ...": "Bad.go: a node cannot await; write def",
    "@zraft.query\n def go(self): yield": "a generator cannot be sent",
    "@zraft.command\n def go(self, *jobs): ...": "replace *jobs",
    "@zraft.command\n def go(self, jobs: set[str]): ...": "Bad.go(jobs): a set has",
    "@zraft.command\n def go(self) -> set[str]: ...": "the result of Bad.go: a set has",
    "@zraft.command\n def go(self, job: 'Missing'): ...": "its type annotations cannot be read",
    "@zraft.command(since=2)\n def go(self): ...": "write version = 2 in the class",
    "@staticmethod\n @zraft.command\n def go(): ...": "must be a plain method",
    "@property\n @zraft.query\n def go(self): ...": "must be a plain method",
    "@zraft.query\n def version(self): ...": "zraft uses this name",
}


@pytest.mark.parametrize("body", MISTAKES)
def test_unfit_class_is_refused_with_the_cure(body: str) -> None:
    names = {"__name__": __name__, "zraft": zraft, "msgspec": msgspec, "collections": collections, "Tagged": Tagged}
    names["pathlib"] = pathlib
    exec(f"class Bad(zraft.Replicated):\n {body}", names)
    with pytest.raises(ConfigError) as raised:
        Adapter(names["Bad"])
    assert MISTAKES[body] in str(raised.value)


def test_unfit_class_is_refused_without_a_cluster_too() -> None:
    class Bad(zraft.Replicated):
        tags: set[str] = set()

    with pytest.raises(ConfigError, match="a set"):
        Bad()


def test_version_given_without_its_name_is_explained() -> None:
    with pytest.raises(TypeError, match=r"@zraft.command\(since=2\)"):
        zraft.command(2)
