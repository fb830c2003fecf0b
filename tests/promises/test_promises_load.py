"""No legal request stops a cluster: not the heaviest ones of every kind, and not writing without end."""

import itertools
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from random import Random

import msgspec
import pytest

from tests.support.awaiting import SOON_S, eventually
from tests.support.cluster_rig import Cluster
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.sandbox import ZRAFT
from tests.support.worker import Worker
from zraft import Client
from zraft.client.transactions import Compare, Delete, Get, Nested, Put, encoded
from zraft.client.transport.status import ask_nodes
from zraft.client.watches import Watch
from zraft.errors import Compacted, OutcomeUnknown, StoreFull, Unavailable
from zraft.machines.kv import commands as kv
from zraft.machines.kv.commands import Field, Range
from zraft.node.reporting import memory
from zraft.wire.counters import Counters
from zraft.wire.requests import CountersRequest

pytestmark = [pytest.mark.processes, pytest.mark.alone, pytest.mark.timeout(2 * LIMIT_S)]

SECONDS, WATCHERS = size((12, 12), (120, 60))
AT_A_TIME, JOBS, DOOMED, LARGE = 1_000, 10_000, size(20_000, 100_000), size(16, 64)
MIB = 1 << 20
OLDEST = Range(b"jobs/", b"jobs0", limit=1, order=Field.CREATED)


def nested(levels: int, key: str = "n") -> Nested:
    """Return a transaction with a transaction in both branches."""
    if not levels:
        return Nested(then=[Put(f"{key}/put"), Delete(f"{key}/gone")])
    return Nested(then=[nested(levels - 1, f"{key}0")], otherwise=[nested(levels - 1, f"{key}1")])


def heavy_requests(client: Client, random: Random) -> dict[str, Callable[[], Future]]:
    def transaction(*steps, when=()) -> Callable[[], Future]:
        return lambda: client.kv.submit_transaction(when=when, then=steps)

    def query(make: Callable[[], object]) -> Callable[[], Future]:
        return lambda: client.submit_query(kv.MACHINE, kv.encode(make()))

    def large() -> str:
        return f"large/{random.randrange(LARGE)}"

    def recent() -> int:
        return max(1, client.header.revision - random.randrange(2_000))

    tree = encoded([], [nested(9)], [])
    return {
        "sorts": transaction(Put("w"), OLDEST),
        "sorts often": transaction(*[OLDEST] * 20),
        "compares": transaction(Put("w"), when=[Compare("jobs/", "version", ">", 0, prefix=True)] * 20),
        "compares values": transaction(when=[Compare("large/", "value", "!=", b"", prefix=True)]),
        "reads twice": lambda: client.kv.submit_transaction(
            then=[Get(key := large()), Put(key, keep_value=True, previous=True)]
        ),
        "keeps values": transaction(*[Put(f"large/{n}", keep_value=True) for n in range(LARGE)]),
        "is nested": lambda: client.submit_command(kv.MACHINE, tree),
        "puts much": lambda: client.kv.submit_put(large(), bytes(MIB)),
        "puts many": transaction(*[Put(f"jobs/{n:05}", b"again") for n in range(128)]),
        "gets much": lambda: client.kv.submit_get(large()),
        "lists": lambda: client.kv.submit_list("jobs/"),
        "sorts values": query(lambda: Range(b"large/", b"large0", limit=1, order=Field.VALUE, keys_only=True)),
        "reads the past": query(lambda: Range(b"jobs/", b"jobs0", recent(), order=Field.CHANGED, limit=5)),
        "grants": lambda: client.submit_command(kv.MACHINE, kv.encode(kv.Grant(random.getrandbits(62) + 1, 2))),
    }


def await_all(futures: list[Future]) -> None:
    """Raise the first error only after reading all, since closing the client raises any that is unread."""
    errors = [error for future in futures if (error := future.exception())]
    if errors:
        raise errors[0]


def read_some(watches: list[Watch], clients: list[Client], seen: Counter[str]) -> None:
    for number, watch in enumerate(watches):
        try:
            seen["changes"] += sum(1 for _ in iter(lambda watch=watch: watch.take(0.005), None))
        except Compacted:
            seen["watches too late"] += 1
            with suppress(Unavailable):
                watches[number] = clients[number].kv.watch(prefix=watch.start)


def longest_turn_ms(cluster: Cluster) -> float:
    replies = ask_nodes(cluster.config, CountersRequest, timeout_s=20).values()
    return 1_000 * max(msgspec.convert(reply.result, Counters).longest_turn_s for reply in replies)


def test_heaviest_requests_cause_no_election(cluster: Cluster) -> None:
    cluster.up(nodes=3)
    random, seen = Random(27), Counter[str]()
    with ExitStack() as stack:
        client, other = (stack.enter_context(cluster.client(timeout)) for timeout in (size(4, 10), 100))
        await_all(other.kv.submit_puts((f"jobs/{n:05}", bytes(20)) for n in range(JOBS)))
        await_all(other.kv.submit_puts((f"large/{n}", bytes(MIB)) for n in range(LARGE)))
        clients = [stack.enter_context(cluster.client()) for _ in range(WATCHERS)]
        watches = [each.kv.watch(prefix="doomed/" if n % 10 == 0 else "jobs/") for n, each in enumerate(clients)]
        lock, led, requests = client.lock("held"), cluster.await_leader(3), heavy_requests(client, random)
        lock.acquire()

        def delete_many() -> None:
            for first in range(0, DOOMED, 10_000):
                steps = [[Put(f"doomed/{n}") for n in range(at, at + 100)] for at in range(first, first + 10_000, 100)]
                await_all([other.kv.submit_transaction(then=each) for each in steps])
            assert other.kv.transaction(then=[Delete("doomed/", prefix=True)]).results[0].count == DOOMED
            seen["large deletes"] += 1

        with Worker(lambda: read_some(watches, clients, seen)), Worker(delete_many):
            until = time.monotonic() + SECONDS
            while time.monotonic() < until:
                names = random.choices([*requests], k=AT_A_TIME)
                for name, future in [(name, requests[name]()) for name in names]:
                    with suppress(
                        Unavailable, OutcomeUnknown, Compacted
                    ):  # The load is more than any cluster does in time.
                        future.result()
                        seen[name] += 1
        assert not lock.lost.is_set() and other.kv.list("held/")[0].create_revision == lock.token
        assert cluster.await_leader(3) == led and not any(row["restarts"] for row in cluster.status().values())
        figures("load", f"longest turn {longest_turn_ms(cluster):.0f} ms; done in {SECONDS} s: {dict(seen)}")
        assert seen["changes"] and seen["large deletes"] and len(seen.keys() & requests.keys()) > len(requests) / 2
        other.kv.put("last", b"before")
    cluster.control("down")
    cluster.up(nodes=3)
    with cluster.client(100) as client:
        assert client.kv.get("last") == b"before" and client.kv.put("last", b"after")
    assert not any(row["restarts"] for row in cluster.status().values())


def large_values(client: Client, numbers: Iterator[int]) -> list[Future]:
    return [client.kv.submit_put(f"k/{next(numbers)}", bytes(MIB)) for _ in range(4)]


def tiny_keys(client: Client, numbers: Iterator[int]) -> list[Future]:
    return client.kv.submit_puts((b"k/%x" % next(numbers), b"") for _ in range(4_000))


def leases(client: Client, numbers: Iterator[int]) -> list[Future]:
    return [client.submit_command(kv.MACHINE, kv.encode(kv.Grant(next(numbers), 3_600))) for _ in range(4_000)]


def peak_mib(pid: int) -> int:
    with open(f"/proc/{pid}/status") as file:
        return next(int(line.split()[1]) >> 10 for line in file if line.startswith("VmHWM"))


def test_writing_without_end_is_refused_in_time(cluster: Cluster) -> None:
    """The nodes have as much memory as the manual asks for."""
    quota, history = size((16 * MIB, 8 * MIB), (128 * MIB, 64 * MIB))
    limits = {"ZRAFT_LIMITS_STORE_BYTES_MAX": str(quota), "ZRAFT_LIMITS_HISTORY_BYTES_MAX": str(history)}
    cap_mib = (memory.BASE_BYTES + memory.COPIES * (quota + history) + memory.PERIODS * 16 * MIB) // MIB
    up = [*ZRAFT, *map(str, cluster.up_words("--detach", nodes=3))]
    capped = ["sh", "-c", f'ulimit -d {cap_mib << 10}; exec "$@"', "sh", *up]
    with cluster.sandbox.running_command(capped, cluster.place, **limits) as process:
        assert process.wait(90) == 0
    numbers, peaks = itertools.count(1), {}
    with cluster.client() as client:
        lock = client.lock("held", 30)
        lock.acquire()
        for write in (large_values, tiny_keys, leases):
            first = next(numbers) + 1
            with pytest.raises(StoreFull, match="delete keys.*limits.store_bytes_max"):
                while True:
                    await_all(write(client, numbers))
            if write is large_values:  # Writes that do not grow it go on, and fill the history and the log.
                for _ in range(size(2, 30)):
                    await_all([client.kv.submit_put(f"k/{first + n % 8}", bytes(MIB)) for n in range(50)])
            eventually(
                "a warning",
                lambda: all("% of its quota" in "".join(row["warnings"]) for row in cluster.reports().values()),
                SOON_S,
            )
            peaks[write.__name__] = max(peak_mib(row["pid"]) for row in cluster.status().values())
            client.kv.transaction(then=[Delete("k/", prefix=True)])
            if write is leases:
                await_all([client.submit_command(kv.MACHINE, kv.encode(kv.Revoke(first + n))) for n in range(3_000)])
            client.kv.put("again", bytes(MIB))
            client.kv.delete("again")
        assert not lock.lost.is_set()
    figures("quota", f"quota {quota // MIB} MiB, cap {cap_mib} MiB, peak of a node so far in MiB: {peaks}")
    assert not any(row["restarts"] for row in cluster.status().values())
    assert not [line for line in cluster.sandbox.log_lines() if "does not fit the memory" in line]
