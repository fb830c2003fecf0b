"""Acknowledged writes survive, and no command is applied twice, when leaders or all nodes are killed under load."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import ExitStack
from functools import partial

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import NODES, Cluster, Led
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.worker import Worker
from zraft import Client
from zraft.errors import OutcomeUnknown, Unavailable
from zraft.machines.kv.commands import KeyValue

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S)]

KEYS, KILLS = size((1_500, 2), (10_000, 3))
"""Minimum number of keys, and number of killed leaders."""
WRITERS, UNDER_WAY, PUTS_PER_S = 6, 2, 250
"""Number of clients, open puts of each, and their rate: every killed leader leaves unfinished commands."""
HASTE_S = 0.3
"""Timeout of the hasty writer: shorter than an election, so that some puts end without an answer."""
COUNTER = "counter"


class Record:
    """The outcome of each key, each written once; used by all threads."""

    def __init__(self) -> None:
        self.acknowledged: dict[str, int] = {}
        """Revision of each acknowledged key."""
        self.unknown: set[str] = set()
        self.refused: set[str] = set()
        """Keys whose put was reported as not applied."""

    def has(self, count: int) -> bool:
        """Return whether `count` keys are acknowledged."""
        return len(self.acknowledged) >= count

    def settle(self, key: str, future: Future[int]) -> None:
        """Record the outcome of the put of `key`."""
        error = future.exception()
        if error is None:
            self.acknowledged[key] = future.result()
        elif isinstance(error, OutcomeUnknown):
            self.unknown.add(key)
        else:
            assert isinstance(error, Unavailable), error
            self.refused.add(key)


def value_of(key: str) -> bytes:
    return f"what was written under {key}".encode()


class Async:
    """The puts of one client, with up to `UNDER_WAY` of them open."""

    def __init__(self, client: Client, name: str, record: Record) -> None:
        self._client, self._name, self._record = client, name, record
        self._slots = threading.BoundedSemaphore(UNDER_WAY)
        self._next_at = 0.0
        self.count = 0

    def step(self) -> None:
        """Put the next key at the given rate, once fewer than `UNDER_WAY` are open."""
        time.sleep(max(0.0, self._next_at - time.monotonic()))  # The pace of the load.
        self._next_at = time.monotonic() + 1 / PUTS_PER_S
        assert self._slots.acquire(timeout=60), "no answer for a minute"
        self.count += 1
        key = f"{self._name}/{self.count:06}"
        self._client.kv.submit_put(key, value_of(key)).add_done_callback(partial(self._settle, key))

    def _settle(self, key: str, future: Future[int]) -> None:
        self._record.settle(key, future)
        self._slots.release()

    def finish(self) -> None:
        """Wait until all are answered."""
        for _ in range(UNDER_WAY):
            assert self._slots.acquire(timeout=60), "no answer for a minute"


class Sync:
    """The puts of one thread, one after another: alternately a new key and the counter."""

    def __init__(self, client: Client, name: str, record: Record) -> None:
        self._client, self._name, self._record = client, name, record
        self._count = 0
        self.bumped = 0
        """Acknowledged puts of the counter."""
        self.maybe = 0
        """Puts of the counter whose outcome is unknown."""

    def step(self) -> None:
        """Put a new key, and then the counter."""
        self._count += 1
        key = f"{self._name}/{self._count:06}"
        future = self._client.kv.submit_put(key, value_of(key))
        future.exception()
        self._record.settle(key, future)
        try:
            self._client.kv.put(f"{self._name}/{COUNTER}", b"")
            self.bumped += 1
        except OutcomeUnknown:
            self.maybe += 1
        except Unavailable:
            return  # Not applied.


def kill_leaders(cluster: Cluster, record: Record) -> Iterator[float]:
    """Kill the leader after each part of the keys; yield the seconds until there was another one."""
    led = cluster.await_leader()
    for number in range(KILLS):
        goal = KEYS * (number + 1) // (KILLS + 1)
        eventually(f"{goal} keys are acknowledged", partial(record.has, goal), 60)
        rows = cluster.status()
        led = max(Led(node, row["term"]) for node, row in rows.items() if row["role"] == "leader")
        cluster.kill(led.node)
        began = time.monotonic()
        cluster.led(after=led)
        yield time.monotonic() - began
    cluster.await_leader()


def test_acknowledged_writes_survive_sigkill_of_all_nodes(cluster: Cluster):
    cluster.up()
    record = Record()
    with ExitStack() as clients:
        opened = [clients.enter_context(cluster.client()) for _ in range(WRITERS + 1)]
        hasty = clients.enter_context(cluster.client(HASTE_S))
        writers = [Async(client, f"async{number}", record) for number, client in enumerate(opened[1:])]
        syncs = [Sync(opened[0], "sync", record), Sync(hasty, "hasty", record)]
        with ExitStack() as workers:
            for step in [writer.step for writer in writers] + [sync.step for sync in syncs]:
                workers.enter_context(Worker(step))
            elections = list(kill_leaders(cluster, record))
            eventually(f"{KEYS} keys are acknowledged", partial(record.has, KEYS), 60)
        for writer in writers:
            writer.finish()
        entries = check(opened[0], record, syncs)
    patient = {key for key in record.refused | record.unknown if not key.startswith("hasty/")}
    assert not patient, "a client gave up long before its time"
    back = [*all_killed(cluster, entries)]
    figures(
        "3 writes",
        f"{len(record.acknowledged):,} keys acknowledged ({len(record.unknown)} unknown, {len(record.refused)} refused) over"
        f" {KILLS} SIGKILLs of the leader (another led after {', '.join(f'{s:.2f}' for s in elections)} s): each there with its"
        f" value, none twice; the same after all nodes were killed (served again after {', '.join(f'{s:.2f}' for s in back)} s)",
    )


def check(client: Client, record: Record, syncs: list[Sync]) -> list[KeyValue]:
    """Check that the store has all acknowledged keys, and none applied twice; return its entries."""
    last = client.kv.put("last", b"")
    entries = client.kv.list()
    held = {entry.key.decode(): entry for entry in entries}
    for key, revision in record.acknowledged.items():
        assert held[key] == KeyValue(key.encode(), value_of(key), revision, revision, 1), key
    assert not record.refused & held.keys(), "a refused put was applied"
    counters = [f"{name}/{COUNTER}" for name in ("sync", "hasty")]
    for name, sync in zip(counters, syncs, strict=True):
        assert sync.bumped <= held[name].version <= sync.bumped + sync.maybe, name
    fresh = held.keys() - set(counters) - {"last"}
    assert fresh <= record.acknowledged.keys() | record.unknown
    assert {held[key].version for key in fresh} == {1}
    # An empty store has revision 1, as in etcd.
    assert sum(entry.version for entry in entries) == last - 1, (
        "the revision differs from the number of applied commands"
    )
    return entries


def all_killed(cluster: Cluster, entries: list[KeyValue]) -> Iterator[float]:
    """Kill all nodes, and at full size all processes, and check that all entries are there; yield the seconds."""
    began = time.monotonic()
    cluster.kill()
    yield same(cluster, entries, began)
    assert cluster.await_leader().node in NODES
    if size(False, True):
        cluster.sandbox.clear()
        cluster.sandbox.gone(5)
        began = time.monotonic()
        cluster.up()
        yield same(cluster, entries, began)


def same(cluster: Cluster, entries: list[KeyValue], began: float) -> float:
    with cluster.client() as client:
        assert client.kv.list() == entries
    return time.monotonic() - began
