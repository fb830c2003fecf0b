"""Measures throughput and latency: keeps a number of requests in flight for a while, and times each request."""

import threading
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import Future
from math import inf
from typing import NamedTuple

from zraft.client.client import Client
from zraft.errors import ConfigError

OPERATIONS = ("put", "get", "mixed")
"""The operations of a benchmark. Gets are linearizable; ``mixed`` alternates puts and gets."""
PREFIX = "zraft-bench/"
"""The prefix of all keys that a benchmark writes."""
KEYS = 1_000
IN_FLIGHT_MAX = 10_000
DEFAULTS = ("put:1", "put:256", "get:1", "get:256")
_BATCH = 256


class Load(NamedTuple):
    """The workload of one benchmark run."""

    operation: str
    """The kind of request: ``put``, ``get`` or ``mixed``."""
    in_flight: int
    """How many requests are in flight at any time."""
    total: int | None = None
    """The number of requests after which the run ends; None to end after a fixed time."""

    def __str__(self) -> str:
        """Return the operation and the number of requests in flight, as a label for a table."""
        return f"{self.operation}, {self.in_flight:,} at a time"


class Speed(NamedTuple):
    """The throughput and latency of one benchmark run."""

    per_second: float
    median_ms: float
    slow_ms: float
    """The 99th percentile of the latency."""


def parse(text: str) -> Load:
    """Parse a workload of the form ``OPERATION:IN_FLIGHT[:TOTAL]``; raise `ConfigError` if it is invalid."""
    operation, *numbers = text.split(":")
    # The requests in flight, and perhaps the total. Whatever is not a number becomes 0, which is refused below.
    counts = [int(number) if number.isascii() and number.isdecimal() else 0 for number in numbers]
    if operation not in OPERATIONS or len(counts) not in (1, 2) or 0 in counts or counts[0] > IN_FLIGHT_MAX:
        raise ConfigError(
            f"{text!r} is no load; write put, get or mixed, a colon, and how many requests are in flight at a time, "
            f"up to {IN_FLIGHT_MAX:,}: put:256"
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
    """Measure each workload `rounds` times, interleaved, and return the medians; delete the keys afterwards."""
    speeds: dict[Load, list[Speed]] = {each: [] for each in loads}
    try:
        prepare(client, value)
        for each in [*speeds] * rounds:
            speeds[each].append(measure(client, each, seconds, value))
    finally:
        clean_up(client)
    return {each: median(measured) for each, measured in speeds.items()}


def measure(client: Client, load: Load, seconds: float, value: bytes) -> Speed:
    """Run one workload for `seconds`, and return throughput and latency; raise the first error of a request."""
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
        """How many requests have been sent."""
        self._in_flight = load.in_flight
        self._took_s: list[float] = []
        self._failure: BaseException | None = None
        self._done = threading.Event()

    def speed(self) -> Speed:
        began = time.perf_counter()
        for _ in range(self._load.in_flight):
            self._ask()
        self._done.wait()  # Each request has its own timeout.
        if self._failure is not None:
            raise self._failure
        took = sorted(self._took_s)
        elapsed = time.perf_counter() - began
        median_s = took[len(took) // 2]
        slow_s = took[len(took) * 99 // 100]
        return Speed(len(took) / elapsed, median_s * 1e3, slow_s * 1e3)

    def _ask(self) -> None:
        """Send the next request."""
        self._number += 1
        key = _key(self._number % KEYS)
        began = time.perf_counter()
        future: Future[int] | Future[bytes | None]
        puts = self._load.operation == "put" or (self._load.operation == "mixed" and self._number % 2 == 0)
        future = self._kv.submit_put(key, self._value) if puts else self._kv.submit_get(key)
        future.add_done_callback(lambda future: self._answered(future, began))

    def _answered(self, future: Future[int] | Future[bytes | None], began: float) -> None:
        """Record the latency of a request, and send the next one in its place unless the run is over."""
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
