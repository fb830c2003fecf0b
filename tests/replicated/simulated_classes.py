"""Classes for the simulator: sound ones, and one for each mistake that it must find."""

import dataclasses
import enum
import gzip
import itertools
import json
import logging
import os
import pickle
import random
import time
import uuid
from datetime import UTC, date, datetime
from functools import cache
from typing import Annotated, ClassVar, Literal

import msgspec

import zraft

NUMBERS = itertools.count(1)
SQUARES: dict[int, int] = {}


class Empty(Exception):
    pass


class Kind(enum.Enum):
    FAST = "fast"
    SLOW = "slow"


@dataclasses.dataclass
class Job:
    name: Annotated[str, msgspec.Meta(pattern=r"^[a-z]{3}-\d+$")]
    kind: Kind
    retries: Annotated[int, msgspec.Meta(ge=0, le=3)] = 0


class Queue(zraft.Replicated):
    """Sound. Its ids are such that no guess meets one."""

    waiting: list[Job] = []
    running: dict[int, Job] = {}
    errors = (Empty,)

    @zraft.command
    def add(self, job: Job, place: Literal["first", "last"] = "last") -> None:
        self.waiting.insert(0 if place == "first" else len(self.waiting), job)

    @zraft.command
    def take(self) -> int:
        if not self.waiting:
            raise Empty
        id = 1_000_000 + self.at.index
        self.running[id] = self.waiting.pop(0)
        return id

    @zraft.command
    def done(self, id: int) -> None:
        del self.running[id]

    @zraft.query
    def count(self) -> int:
        return len(self.waiting)


class Names(zraft.Replicated):
    """Sound, and the base of most mistakes."""

    names: list[str] = []

    @zraft.command
    def add(self, name: str) -> object:
        self.names.append(name)
        return self.answer()

    def answer(self) -> object:
        return len(self.names)


class Innocent(Names):
    """Sound, although it has all the looks."""

    total: float = 0

    def answer(self) -> object:
        print("it took", time.perf_counter(), uuid.uuid4())
        logging.getLogger(__name__).debug("added")
        self.total += random.Random(self.at.index).randrange(9)
        return sorted(set(self.names)), SQUARES.setdefault(len(self.names), len(self.names) ** 2), square(3)

    @zraft.query
    def different(self) -> set[str]:
        return set(self.names)

    @zraft.query
    def now(self) -> int:
        return self.at.time_ms


DEFAULT_TAGS = ["new"]


class Tagged(Names):
    """Sound, although only a node that has not restarted holds the module's list."""

    tags: list[list[str]] = []

    def answer(self) -> object:
        self.tags.append(DEFAULT_TAGS)
        return len(self.tags)


@cache
def square(number: int) -> int:
    return number * number


def answering(answer):
    return type(Names)("Mistaken", (Names,), {"answer": answer, "__module__": __name__})


Seconds = answering(lambda self: int(time.time()))
Today = answering(lambda self: date.today())
Year = answering(lambda self: datetime.now(UTC).year)
Weekday = answering(lambda self: time.strftime("%A"))
Uuid = answering(lambda self: uuid.uuid4())
Dice = answering(lambda self: random.random() < 0.05)
Pid = answering(lambda self: os.getpid())
SetOrder = answering(lambda self: list(set(self.names)))
LateCounter = answering(lambda self: next(NUMBERS) if len(self.names) > 80 else 0)
ModuleCounter = answering(lambda self: next(NUMBERS))


class Stamped(Names):
    changed: datetime | None = None

    def answer(self) -> None:
        self.changed = datetime.now()


class ClassCounter(Names):
    count: ClassVar[int] = 0

    def answer(self) -> int:
        ClassCounter.count += 1
        return self.count


class NoRoom(Names):
    def answer(self) -> None:
        self.last = 1


class NoField(Names, dict=True):
    def answer(self) -> int:
        self.count = getattr(self, "count", 0) + 1
        return self.count


class Popping(Names):
    @zraft.query
    def last(self) -> str:
        return self.names.pop() if self.names else ""


class HalfRefused(Names):
    errors = (Empty,)

    def answer(self) -> None:
        if len(self.names) > 2:
            raise Empty


class HalfInvalid(Names):
    def answer(self) -> None:
        raise zraft.InvalidRequest("no")


class WrongType(Names):
    def answer(self) -> None:
        self.names.append(7)


class Exiting(Names):
    def answer(self) -> None:
        os._exit(7)


class Locked(zraft.Replicated):
    opened: int = 0

    @zraft.command
    def open(self, code: str) -> None:
        if code != "sesame":
            raise zraft.InvalidRequest("wrong code")
        self.opened += 1


class Opened(Locked):
    def simulated_calls(self, random):
        return [("open", {"code": "sesame"})]


class Misspelled(Locked):
    def simulated_calls(self, random):
        return [("opne", {"code": "sesame"})]


class Tickets:
    """Sound, with four methods, and the base of their mistakes."""

    def __init__(self):
        self.sold = {}
        self.next = 1

    def apply(self, command, at):
        self.sold[command.decode()] = self.ticket()
        self.next += 1
        return b"ok"

    def ticket(self):
        return self.next

    def query(self, query):
        return json.dumps(self.sold).encode()

    def snapshot(self):
        return iter([json.dumps([self.sold, self.next]).encode()])

    def restore(self, chunks):
        self.sold, self.next = json.loads(b"".join(chunks) or b"[{}, 1]")

    def simulated_commands(self, random):
        return [random.choice([b"Ada", b"Bob", b"Cy"])]


class PickledTickets(Tickets):
    """Sound: nodes compare a pickle by its values, and gzip by its content."""

    def snapshot(self):
        return iter([gzip.compress(pickle.dumps((self.sold, self.next, set(self.sold))), mtime=id(self) % 1000)])

    def restore(self, chunks):
        data = b"".join(chunks)
        self.sold, self.next, _ = pickle.loads(gzip.decompress(data)) if data else ({}, 1, None)


class TimedTickets(Tickets):
    def ticket(self):
        return int(time.time())


class RaffledTickets(Tickets):
    def ticket(self):
        return set(self.sold).pop() if self.sold else ""


class ForgetfulTickets(Tickets):
    def snapshot(self):
        return iter([json.dumps([self.sold, 1]).encode()])


class HalfRestoredTickets(Tickets):
    def restore(self, chunks):
        self.sold, _ = json.loads(b"".join(chunks) or b"[{}, 1]")


class CountedTickets(Tickets):
    def query(self, query):
        self.next += 1
        return b""


class SharedTickets(Tickets):
    sold: ClassVar[dict] = {}

    def __init__(self):
        self.next = 1

    def restore(self, chunks):
        sold, self.next = json.loads(b"".join(chunks) or b"[{}, 1]")
        self.sold.update(sold)


class UnguessedTickets(Tickets):
    simulated_commands = None

    def apply(self, command, at):
        return super().apply(json.loads(command)["name"].encode(), at)


class UnreadTickets(Tickets):
    def restore(self, chunks):
        super().restore(chunks)
        if len(self.sold) == 3:
            raise ValueError("too many")
