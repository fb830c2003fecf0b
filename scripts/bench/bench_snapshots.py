"""Measures the CPU time of snapshots of replicated classes, by kind of state; for ``bench_class.py --against``."""

import gc
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import msgspec

import zraft
from zraft.machines.replicated.adapter import Adapter

COUNT = 100_000


@dataclass
class Order:
    """An ordinary record."""

    number: int
    name: str
    tags: list[str]


@dataclass
class Payment:
    """A record with values that MessagePack has no type for."""

    when: datetime
    amount: Decimal


class Job(msgspec.Struct):
    """A record as small as those of the manual."""

    number: int
    task: str


class State(zraft.Replicated):
    """Has one of these filled."""

    texts: dict[str, str] = msgspec.field(default_factory=dict)
    orders: list[Order] = msgspec.field(default_factory=list)
    index: dict[int, Order] = msgspec.field(default_factory=dict)
    jobs: list[Job] = msgspec.field(default_factory=list)
    payments: list[Payment] = msgspec.field(default_factory=list)
    untyped: list[Any] = msgspec.field(default_factory=list)


def _orders() -> list[Order]:
    return [Order(number, f"order {number}", ["new"]) for number in range(COUNT)]


def _indexed(orders: list[Order]) -> State:
    return State(orders=orders, index={each.number: each for each in orders})


def _payment(number: int) -> Payment:
    return Payment(datetime(2027, 1, 1, tzinfo=UTC) + timedelta(seconds=number), Decimal(number))


STATES: dict[str, Callable[[], State]] = {
    "a dict of texts": lambda: State(texts={f"key{number}": f"{number:100}" for number in range(COUNT)}),
    "structs": lambda: State(jobs=[Job(number, f"task {number}") for number in range(COUNT)]),
    "dataclasses": lambda: State(orders=_orders()),
    "the same in a list and an index": lambda: _indexed(_orders()),
    "times and decimals": lambda: State(payments=list(map(_payment, range(COUNT)))),
    "tuples": lambda: State(untyped=[(number, (number, "a")) for number in range(COUNT)]),
    "dicts without annotations": lambda: State(untyped=[{"id": number, "tags": ["new"]} for number in range(COUNT)]),
}


def snapshot_ms(name: str) -> float:
    """Return the CPU time of a snapshot of a kind of state. The garbage collector is off, as in a node's child."""
    gc.disable()
    try:
        machine = Adapter(State)
        machine.state = STATES[name]()
        began = time.process_time()
        list(machine.snapshot())
        return (time.process_time() - began) * 1e3
    finally:
        gc.enable()
