"""Failures in state machines: all exceptions but two become answers, with only the exception's type."""

import asyncio
import functools
import inspect
import json
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import Any

import msgspec
import pytest

from zraft.errors import InvalidRequest, ZraftError
from zraft.machines import failures
from zraft.machines.failures import describe_error
from zraft.machines.machine import Applied, ScheduledCommand
from zraft.machines.registry import describer
from zraft.machines.state import Machines, Result
from zraft.raft.types import Entry, EntryKind
from zraft.wire.requests import ANSWERS_BYTES_MAX, BATCH_BYTES_MAX, Answer, Batch, Outcome

encode = msgspec.msgpack.encode


class OwnBase(BaseException):
    """An exception that does not derive from Exception."""


class Mute(InvalidRequest):
    """A refusal whose text cannot be read."""

    def __str__(self) -> str:
        raise SystemExit(3)


class Sly(Exception):
    """An exception whose text recurses without end."""

    def __str__(self) -> str:
        return str(self)

    __repr__ = __str__


FAILURES: list[BaseException] = [
    OSError(28, "no space"),
    RecursionError("too deep"),
    SystemExit(0),
    GeneratorExit(),
    StopIteration(),
    asyncio.CancelledError(),
    BaseExceptionGroup("both", [SystemExit(1), ValueError()]),
    OwnBase(object()),
    Sly(),
]


class Failing:
    """Raises a given exception in every method, and records the depth of its recursion."""

    def __init__(self) -> None:
        self.wrong: BaseException | None = None
        self.wanted: Any = None
        self.reached: list[int] = []

    def apply(self, command: bytes, at: Applied) -> bytes:
        if command == b"dive":
            self.reached.append(0)
            self.dive(1)
        elif command == b"nest":
            return b"%d" % len(json.dumps(nested(400)))
        elif command == b"fail":
            self.fail()
        return command

    def dive(self, depth: int) -> None:
        self.reached[-1] = depth
        self.dive(depth + 1)

    def fail(self) -> None:
        if self.wrong is not None:
            raise self.wrong

    def query(self, query: bytes) -> bytes:
        self.fail()
        return query

    def errand(self, random: Random) -> ScheduledCommand | None:
        self.fail()
        return self.wanted

    def describe(self, command: bytes) -> str:
        self.fail()
        return "fine"

    def snapshot(self) -> Iterator[bytes]:
        return iter([encode(self.reached)])

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.reached = [each for chunk in chunks for each in msgspec.msgpack.decode(chunk)]


def nested(depth: int) -> list[Any]:
    found: list[Any] = []
    for _ in range(depth):
        found = [found]
    return found


class Node:
    """A node with a failing machine, and the failures that were reported."""

    def __init__(self) -> None:
        self.failing = Failing()
        self.told: list[str] = []
        self.machines = Machines(
            {"m": self.failing}, on_failure=lambda name, error: self.told.append(describe_error(error))
        )

    def apply(self, *commands: bytes) -> Result:
        data = encode(Batch(0, 0, "m", list(commands)))
        return self.machines.apply(Entry(1, self.machines.index + 1, EntryKind.COMMAND, 0, data))


def failed(error: BaseException) -> bytes:
    return bytes([Answer.INVALID]) + b"the machine m failed: " + type(error).__name__.encode()


def done(value: bytes) -> bytes:
    return bytes([Answer.DONE]) + value


@pytest.mark.parametrize("error", FAILURES, ids=lambda error: type(error).__name__)
def test_any_exception_becomes_an_answer_with_its_type(error: BaseException) -> None:
    node = Node()
    node.failing.wrong = error
    assert node.apply(b"a", b"fail", b"b") == Result(Outcome.DONE, [done(b"a"), failed(error), done(b"b")])
    assert node.machines.query("m", b"q") == failed(error)
    assert node.machines.next_scheduled("m", Random(1)) is None
    assert len(node.told) == 3
    assert node.told[0].startswith(type(error).__name__)
    describe = describer(node.failing)
    assert describe is not None
    assert describe(b"abc") == f"3 B, describe() failed: {type(error).__name__}"


def test_refusal_without_text_is_a_failure() -> None:
    node = Node()
    node.failing.wrong = Mute()
    assert node.apply(b"fail").value == [failed(SystemExit())]
    assert node.machines.query("m", b"q") == failed(SystemExit())


def test_memory_error_stops_node_except_in_query() -> None:
    node = Node()
    node.apply(b"a")
    node.failing.wrong = MemoryError("12 TiB")
    with pytest.raises(ZraftError) as raised:
        node.apply(b"a", b"fail", b"b")
    assert str(raised.value) == (
        "entry 2 of the log: the state machine 'm' had not the memory for command 2 of 3; this node stops rather than differ"
        " from the others: give it more, and start it again"
    )
    assert node.machines.query("m", b"q") == failed(MemoryError())
    assert node.machines.next_scheduled("m", Random(1)) is None


@pytest.fixture
def _as_in_a_terminal() -> Iterator[None]:
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell lets its background jobs ignore it.
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("_as_in_a_terminal")
def test_ctrl_c_passes_through() -> None:
    node = Node()
    node.failing.wrong = KeyboardInterrupt()
    describe = describer(node.failing)
    assert describe is not None
    asked: list[Callable[[], object]] = [
        lambda: node.apply(b"fail"),
        lambda: node.machines.query("m", b"q"),
        lambda: node.machines.next_scheduled("m", Random(1)),
        lambda: describe(b""),
    ]
    for ask in asked:
        with pytest.raises(KeyboardInterrupt):
            ask()


@pytest.fixture
def _as_in_a_node() -> Iterator[None]:
    before = signal.signal(signal.SIGINT, lambda number, frame: None)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("_as_in_a_node")
def test_keyboard_interrupt_in_a_node_is_an_answer() -> None:
    node = Node()
    node.failing.wrong = KeyboardInterrupt()
    assert node.apply(b"fail", b"a").value == [failed(KeyboardInterrupt()), done(b"a")]
    assert node.machines.query("m", b"q") == failed(KeyboardInterrupt())
    assert node.machines.next_scheduled("m", Random(1)) is None
    describe = describer(node.failing)
    assert describe is not None
    assert describe(b"abc") == "3 B, describe() failed: KeyboardInterrupt"


# -- size --------------------------------------------------------------------------------------------------------------


def too_long(size: int, done: str = "") -> bytes:
    text = (
        f"{done}the answers of the machine m to one request, in which a client sends all that waits, have {size:,} bytes"
        f" by now; {ANSWERS_BYTES_MAX:,} at most"
    )
    return bytes([Answer.INVALID]) + text.encode()


def test_only_oversized_answers_are_replaced() -> None:
    node = Node()
    half = bytes(ANSWERS_BYTES_MAX // 2)
    carried_out = "it was carried out, but "
    answers = [done(half), too_long(2 * len(half) + 2, carried_out), done(b"a")]
    assert node.apply(half, half, b"a").value == answers
    assert node.apply(b"dive").value == [failed(RecursionError())]
    assert node.machines.query("m", half + half) == too_long(len(half) * 2 + 1)
    assert node.machines.query("m", (half + half)[:-1]) == done((half + half)[:-1])
    assert [line.startswith("ValueError: the answers of the machine m") for line in node.told] == [True, False, True]


# -- depth -------------------------------------------------------------------------------------------------------------


def below(frames: int, act: Callable[[], Any]) -> Any:
    return act() if frames == 0 else below(frames - 1, act)


def below_c(frames: int, act: Callable[[], Any]) -> Any:
    """Call `act` through functions written in C, which the interpreter may count too."""
    return act() if frames == 0 else functools.reduce(lambda *_: below_c(frames - 1, act), (1, 2))


def in_a_thread(act: Callable[[], Any]) -> Any:
    got: list[Any] = []
    thread = threading.Thread(target=lambda: got.append(act()))
    thread.start()
    thread.join()
    return got[0]


PLACES: list[Callable[[Callable[[], Any]], Any]] = [
    lambda act: act(),
    lambda act: below(10, act),
    lambda act: below(10, act),
    lambda act: below(700, act),
    lambda act: below_c(50, act),
    lambda act: below(100, act),
    in_a_thread,
]


def test_recursion_limit_does_not_depend_on_caller() -> None:
    states = set()
    limit = sys.getrecursionlimit()
    one = Node()
    for place in PLACES:
        node = Node()
        result = place(lambda node=node: node.apply(b"a", b"dive", b"nest", b"dive"))
        assert result.value == [done(b"a"), failed(RecursionError()), done(b"802"), failed(RecursionError())]
        assert place(lambda: one.apply(b"dive")).value == [failed(RecursionError())]
        states.add(b"".join(node.machines.snapshot()))
        assert sys.getrecursionlimit() == limit
    assert len(states) == 1
    assert len(set(one.failing.reached)) == 1, "not from batch to batch of one node either"
    assert failures.FRAMES_MAX - 10 < one.failing.reached[0] <= failures.FRAMES_MAX


def test_stack_depth_is_that_of_the_caller() -> None:
    first = failures.stack_depth()
    assert below(0, failures.stack_depth) == first + 1
    assert below(7, failures.stack_depth) == below(7, failures.stack_depth) == first + 8
    assert failures.stack_depth() == first
    assert in_a_thread(failures.stack_depth) < first


@pytest.mark.parametrize("text", ["", "the limit 1 is too low", "at the recursion depth 1,024: the limit is too low"])
def test_reworded_recursion_error_gives_the_number_of_frames(text: str) -> None:
    assert failures.depth_in(text) == len(inspect.stack(0))


# -- errands -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "wanted",
    [
        b"command",
        (0, b"command"),
        ScheduledCommand("now", b""),  # type: ignore[arg-type]
        ScheduledCommand(0.5, b""),  # type: ignore[arg-type]
        ScheduledCommand(0, "command"),  # type: ignore[arg-type]
        ScheduledCommand(1 << 63, b""),
        ScheduledCommand(0, bytes(BATCH_BYTES_MAX + 1)),
    ],
    ids=lambda wanted: type(wanted).__name__,
)
def test_invalid_errand_is_reported_and_ignored(wanted: Any) -> None:
    node = Node()
    node.failing.wanted = wanted
    assert node.machines.next_scheduled("m", Random(1)) is None
    (line,) = node.told
    assert "errand() returned" in line


def test_valid_errand_is_returned() -> None:
    node = Node()
    for wanted in (None, ScheduledCommand(0, b""), ScheduledCommand((1 << 63) - 1, bytes(BATCH_BYTES_MAX))):
        node.failing.wanted = wanted
        assert node.machines.next_scheduled("m", Random(1)) is wanted
    assert node.told == []


def test_exception_text_is_one_short_line() -> None:
    assert describe_error(ValueError("a\nb\x1b[2J")) == "ValueError: a\\nb\\x1b[2J"
    assert describe_error(Sly()) == "Sly: its text is not available: RecursionError"
    assert len(describe_error(ValueError("x" * 10_000))) == 200
