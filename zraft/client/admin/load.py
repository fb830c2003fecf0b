"""Measures how fast a cluster answers: keeps a number of requests under way for a while, and times each of them."""

import threading
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import Future
from math import inf
from typing import NamedTuple

from zraft.client.client import Client
from zraft.errors import ConfigError

OPERATIONS = ("put", "get", "mixed")
"""Gets are linearizable; mixed means puts and gets in turn."""
PREFIX = "zraft-bench/"
"""All keys that are written begin with this."""
KEYS = 1_000
IN_FLIGHT_MAX = 10_000
DEFAULTS = ("put:1", "put:256", "get:1", "get:256")
_BATCH = 256


class Load(NamedTuple):
    """What is measured."""

    operation: str
    """One of `OPERATIONS`."""
    in_flight: int
    """How many requests are under way at any time."""
    total: int | None = None
    """End after so many requests, and not after a time."""

    def __str__(self) -> str:
        """Return operation and number, as in a table."""
        return f"{self.operation}, {self.in_flight:,} at a time"


class Speed(NamedTuple):
    """The result of one measurement."""

    per_second: float
    median_ms: float
    slow_ms: float
    """99 of 100 requests took less."""


def parse(text: str) -> Load:
    """Return the load that ``OPERATION:IN_FLIGHT[:TOTAL]`` describes; raise `ConfigError` if it is none."""
    operation, *numbers = text.split(":")
    counts = [int(number) if number.isascii() and number.isdecimal() else 0 for number in numbers]
    if operation not in OPERATIONS or len(counts) not in (1, 2) or 0 in counts or counts[0] > IN_FLIGHT_MAX:
        raise ConfigError(
            f"{text!r} is no load; write put, get or mixed, a colon, and how many requests are in flight at a time, up to "
            f"{IN_FLIGHT_MAX:,}: put:256"
        )
    return Load(operation, *counts)


def prepare(client: Client, value: bytes) -> None:
    """Write all keys once, so that each get finds a value."""
    for future in client.kv.submit_puts((_key(number), value) for number in range(KEYS)):
        future.result()


def clean_up(client: Client) -> None:
    """Remove all keys that `prepare` and `measure` have written."""
    keys = [entry.key for entry in client.kv.list(PREFIX)]
    for at in range(0, len(keys), _BATCH):
        for future in [client.kv.submit_delete(key) for key in keys[at : at + _BATCH]]:
            future.result()


def compare(client: Client, loads: Sequence[Load], rounds: int, seconds: float, value: bytes) -> dict[Load, Speed]:
    """Measure all loads in turn, so many times, and return the medians; leave no key behind."""
    speeds: dict[Load, list[Speed]] = {each: [] for each in loads}
    try:
        prepare(client, value)
        for each in [*speeds] * rounds:
            speeds[each].append(measure(client, each, seconds, value))
    finally:
        clean_up(client)
    return {each: median(measured) for each, measured in speeds.items()}


def measure(client: Client, load: Load, seconds: float, value: bytes) -> Speed:
    """Keep the cluster busy for so long, and return how fast it answered; raise the first failure."""
    return _Run(client, load, seconds, value).speed()


def median(speeds: Iterable[Speed]) -> Speed:
    """Return the median of each figure."""
    return Speed(*(sorted(figures)[len(figures) // 2] for figures in zip(*speeds, strict=True)))


class _Run:
    """One measurement. Each answer starts the next request, until the time is over or the total is reached."""

    def __init__(self, client: Client, load: Load, seconds: float, value: bytes) -> None:
        self._kv = client.kv
        self._load = load
        self._value = value
        self._until = time.perf_counter() + (seconds if load.total is None else inf)
        self._total = inf if load.total is None else load.total
        self._number = 0
        self._in_flight = load.in_flight
        self._took_s: list[float] = []
        self._failure: BaseException | None = None
        self._done = threading.Event()

    def speed(self) -> Speed:
        began = time.perf_counter()
        for _ in range(self._load.in_flight):
            self._ask()
        self._done.wait()  # Each request has a time limit of its own.
        if self._failure is not None:
            raise self._failure
        took = sorted(self._took_s)
        elapsed = time.perf_counter() - began
        return Speed(len(took) / elapsed, took[len(took) // 2] * 1e3, took[len(took) * 99 // 100] * 1e3)

    def _ask(self) -> None:
        self._number += 1
        key = _key(self._number % KEYS)
        began = time.perf_counter()
        future: Future[int] | Future[bytes | None]
        puts = self._load.operation == "put" or (self._load.operation == "mixed" and self._number % 2 == 0)
        future = self._kv.submit_put(key, self._value) if puts else self._kv.submit_get(key)
        future.add_done_callback(lambda future: self._answered(future, began))

    def _answered(self, future: "Future[int] | Future[bytes | None]", began: float) -> None:
        now = time.perf_counter()
        self._took_s.append(now - began)
        self._failure = self._failure or future.exception()
        if now < self._until and self._number < self._total and self._failure is None:
            self._ask()
            return
        self._in_flight -= 1
        if not self._in_flight:
            self._done.set()


def _key(number: int) -> str:
    return f"{PREFIX}{number:04d}"
