#!/usr/bin/env python3
"""Measures the CPU time of some kinds of work, against an earlier commit, a tenth of the size, or plain text.

    scripts/compare/costs.py --against 235df60            # all kinds
    scripts/compare/costs.py --against 235df60 put idle
    scripts/compare/costs.py --against 235df60 http grpc  # also: json, and each with -new
    scripts/compare/costs.py --growth                     # beside ten times as many keys, watches, leases or waiters
    scripts/compare/costs.py --encrypted                  # a put over CURVE, against plain tcp

Both sides run a cluster of their own, and take turns in each round. A figure is the mean of the rounds, since a median
would leave out the rare snapshots. It needs Linux.
"""

import argparse
import asyncio
import functools
import http.client
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import Future
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from zraft import AsyncClient, Client, DistDict
from zraft.machines.kv.commands import Grant, Range, encode

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))  # An earlier commit on the PYTHONPATH has its own scripts.
from bench.checkouts import ROOT, unpack
from bench.processor_time import family_of, processor_s
lazy import grpc  # Only the measurements of gRPC need the extras.

lazy from zraft.gateway.etcd import messages_pb2 as pb

VALUE = b"v" * 256
IN_FLIGHT = 256
FIRST_PORT = 31_100
WAIT_S = 4.0
"""How long a round looks at work that only waits."""
Figures = Generator[float]
"""Prepares the work, and then yields the figure of one round after the other."""


class Cluster:
    """A cluster in a directory, and a client of it."""

    def __init__(self, place: str, nodes: int, transport: str) -> None:
        self.place, self.config = place, f"{place}/.zraft/cluster.yaml"
        if transport != "ipc":
            self._configure_tcp(nodes, is_encrypted=transport == "curve")
        which = ["--nodes", str(nodes)] if transport == "ipc" else ["--config", self.config]
        self.run("cluster", "up", *which, "--detach", "--timeout", "60")
        self.nodes = [node["pid"] for node in json.loads(self.run("cluster", "status", "--json"))["nodes"]]
        self.supervisor = os.getsid(self.nodes[0])
        if transport == "curve":  # The nodes check each command of such a key.
            self.config = f"{place}/writer.yaml"
            self.run("key", "create", "writer", "--role", "write", "--output", self.config)
        self.client = self.connect()
        self.client.kv.put("ready", b"")
        self._lasting_processes = len(family_of([self.supervisor]))

    def _configure_tcp(self, nodes: int, *, is_encrypted: bool) -> None:
        ports = itertools.count(FIRST_PORT + 100 * is_encrypted)
        listed = [
            {"id": f"n{number}"} | {kind: f"tcp://127.0.0.1:{next(ports)}" for kind in ("peer", "client", "events")}
            for number in range(1, nodes + 1)
        ]
        Path(self.config).parent.mkdir(0o700)
        security = {"secret_file": "secret"} if is_encrypted else {"plain_text": True}
        Path(self.config).write_text(json.dumps({"nodes": listed, "security": security}))
        self.run("secret", "create", ".zraft/secret")

    def run(self, *words: str) -> str:
        """Run a command of zraft, and return what it prints."""
        command = [sys.executable, "-m", "zraft", *words]
        return subprocess.run(command, cwd=self.place, stdout=subprocess.PIPE, text=True, check=True).stdout  # noqa: S603

    def connect(self) -> Client:
        """Return a new client."""
        return Client(self.config, timeout_s=120)

    def node_s(self) -> float:
        """Return the processor time of the nodes."""
        return processor_s(self.nodes)

    def all_s(self) -> float:
        """Return the processor time of all processes of the cluster, and of this one."""
        return processor_s([self.supervisor]) + time.process_time()

    def await_snapshots(self) -> None:
        """Wait until no process writes a snapshot. Writers have a low priority, so they outlast the puts."""
        while len(family_of([self.supervisor])) > self._lasting_processes:
            time.sleep(0.05)

    def put(self, count: int, keys: int) -> int:
        """Put `count` values into `keys` keys, each once an earlier put is answered; return the store's revision."""
        numbers, ended = itertools.count(), threading.Semaphore(0)
        last: list[Future[int]] = []

        def ask(before: Future[int] | None = None) -> None:
            if (number := next(numbers)) < count and (before is None or before.exception() is None):
                self.client.kv.submit_put(b"key/%07d" % (number % keys), VALUE).add_done_callback(ask)
            else:
                last.extend(filter(None, [before]))
                ended.release()

        for _ in range(IN_FLIGHT):
            ask()
        for _ in range(IN_FLIGHT):
            ended.acquire()
        return max(future.result() for future in last)


def each_us(clock: Callable[[], float], count: int, work: Callable[[], object]) -> float:
    """Return the microseconds of a clock for each of the operations of some work."""
    before = clock()
    work()
    return (clock() - before) / count * 1e6


def percent(clock: Callable[[], float]) -> float:
    """Return the share of a core that a clock counts while this thread waits."""
    return each_us(clock, 1, lambda: time.sleep(WAIT_S)) / WAIT_S / 1e4


# -- kinds of work -----------------------------------------------------------------------------------------------------


def watchers(cluster: Cluster, size: int) -> Figures:
    """Node's µs for a put, beside clients with 25 watches of other keys each."""
    first = cluster.put(1_000, 1_000) + 1
    others = [cluster.connect() for _ in range(size)]
    held = [each.kv.watch(f"other/{n}/{m}", start_revision=first) for n, each in enumerate(others) for m in range(25)]
    for number in range(size):
        cluster.client.kv.put(f"other/{number}/0", b"")
        next(held[25 * number])
    while True:
        yield each_us(cluster.node_s, 10_000, lambda: cluster.put(10_000, 10_000))


def leases(cluster: Cluster, size: int) -> Figures:
    """Client's % of a core to keep leases of 20 s alive."""
    held = [cluster.client.lease(20) for _ in range(size)]
    while not any(lease.lost.is_set() for lease in held):
        yield percent(time.process_time)


def old(cluster: Cluster, size: int) -> Figures:
    """Node's µs to read a key `size` revisions ago: alternately a changed, an unchanged and a missing key."""
    cluster.client.kv.put("still", VALUE)
    revisions = itertools.count(cluster.put(size + 1_000, size // 2) - size)
    cluster.await_snapshots()
    keys = [b"key/%07d" % 5, b"still", b"none"] * 4
    while True:
        yield each_us(
            cluster.node_s, 12, lambda: [cluster.client.kv.read(Range(key, None, next(revisions))) for key in keys]
        )


@contextmanager
def queued(cluster: Cluster, size: int) -> Iterator[None]:
    """Have `size` tasks wait for a lock during a block, and acquire it one by one afterwards."""

    async def lock_all() -> None:
        async def lock_once() -> None:
            async with client.lock("job", 60):
                pass

        async with AsyncClient(cluster.config, timeout_s=120) as client:
            await asyncio.gather(*[lock_once() for _ in range(size)])

    waiting = threading.Thread(target=lambda: asyncio.run(lock_all()), daemon=True)
    with cluster.client.lock("job", 60), cluster.client.kv.watch(prefix="job/") as joined:
        waiting.start()
        for _ in range(size):
            next(joined)
        joined.close()
        time.sleep(1)  # Nothing tells when the last waiter has read the queue.
        yield
    waiting.join()


def waiters(cluster: Cluster, size: int) -> Figures:
    """Node's % of a core while tasks wait for a lock."""
    while True:
        with queued(cluster, size):
            figure = percent(cluster.node_s)
        yield figure


def turns(cluster: Cluster, size: int) -> Figures:
    """All processes' µs to pass a lock to the next waiter."""
    while True:
        with queued(cluster, size):
            before = cluster.all_s()
        yield (cluster.all_s() - before) / size * 1e6


def put(cluster: Cluster, size: int) -> Figures:
    """All processes' µs for a put into one of so many keys, with 256 in flight and a full history."""

    def work(count: int) -> None:
        cluster.put(count, size)
        cluster.await_snapshots()

    work(size + 150_000)
    while True:
        yield each_us(cluster.all_s, 50_000, lambda: work(50_000))


def single(cluster: Cluster, size: int) -> Figures:
    """All processes' µs for a put, with one in flight."""
    while True:
        yield each_us(cluster.all_s, size, lambda: [cluster.client.kv.put(b"key/%07d" % n, VALUE) for n in range(size)])


def start(cluster: Cluster, size: int) -> Figures:
    """All processes' ms from zraft cluster up until so many new nodes are ready."""
    for number in itertools.count():
        before = sum(os.times()[2:4])
        cluster.run("cluster", "up", "--nodes", str(size), "--detach", place := f"--dir={number}")
        try:
            used_s = sum(os.times()[2:4]) - before
            node = json.loads(cluster.run("cluster", "status", "--json", place))["nodes"][0]["pid"]
            used_s += processor_s([os.getsid(node)])
        finally:
            cluster.run("cluster", "down", place)
        yield used_s * 1e3


def idle(cluster: Cluster, size: int) -> Figures:
    """All processes' % of a core for nodes without work."""
    while True:
        yield percent(cluster.all_s)


def watches(cluster: Cluster, size: int) -> Figures:
    """All processes' µs for a put and its change, beside so many watches of single keys in that client."""
    kv = cluster.client.kv
    first = kv.put("first", b"") + 1
    held = [kv.watch(f"watched/{number}", start_revision=first) for number in range(size)]

    def work() -> None:
        for number in range(0, size, size // 100):
            kv.put(f"watched/{number}", b"")
            next(held[number])

    work()
    while True:
        yield each_us(cluster.all_s, 100, work)


def grants(cluster: Cluster, size: int) -> Figures:
    """All processes' µs to grant and revoke a lease, beside `size` leases kept alive and ten times as many others."""
    client = cluster.client
    for future in [client.submit_command("kv", encode(Grant(number + 1, 3_600))) for number in range(10 * size)]:
        future.result()
    held = [client.lease(60) for _ in range(size)]
    while not any(lease.lost.is_set() for lease in held):
        yield each_us(cluster.all_s, 200, lambda: [client.lease(60).revoke() for _ in range(200)])


def dict_reads(how: str) -> Callable[[Cluster, int], Figures]:
    """Return the kind of work that reads a `DistDict` with values of so many bytes in this way."""

    def figures(cluster: Cluster, size: int) -> Figures:
        keys = [str(number) for number in range(min(1_000, (4 << 20) // size))]
        with DistDict(cluster.client, "app/", cached=how == "cached") as data:
            items = dict.fromkeys(keys, "v" * size)
            data.update(items)
            cluster.await_snapshots()

            def watch() -> None:
                with data.watch() as changes:
                    data.update(items)
                    for _ in keys:
                        next(changes)

            work, repeats = {
                "get": (lambda: [data[key] for key in keys], 1),
                "cached": (lambda: [data[key] for key in keys], 100),
                "copy": (data.copy, 10),
                "watch": (watch, 2),
            }[how]

            def repeat() -> None:
                for _ in range(repeats):
                    work()

            while True:
                yield each_us(cluster.all_s, repeats * len(keys), repeat)

    figures.__doc__ = f"All processes' µs for each item of a DistDict, by {how}; the size is that of a value."
    return figures


def valued(how: str) -> Callable[[Cluster, int], Figures]:
    """Return the kind of work that writes values of so many bytes in this way."""

    def figures(cluster: Cluster, size: int) -> Figures:
        client = cluster.client
        value = b"v" * size
        keys = [b"key/%d" % number for number in range(min(200, (4 << 20) // size))]

        def put_under_lock() -> None:
            for key in keys:
                with client.lock("job"):
                    client.kv.put(key, value)

        work = {
            "put": lambda: [client.kv.put(key, value) for key in keys],
            "submit": lambda: [each.result() for each in [client.kv.submit_put(key, value) for key in keys]],
            "lock": put_under_lock,
        }[how]
        while True:
            cluster.await_snapshots()
            yield each_us(cluster.all_s, len(keys), work)

    what = {"put": "a blocking put", "submit": "a submitted put", "lock": "a lock around a put"}[how]
    figures.__doc__ = f"All processes' µs for {what}; the size is that of the value."
    return figures


def lock(cluster: Cluster, size: int) -> Figures:
    """All processes' µs for an empty block of a lock that is free."""

    def work() -> None:
        for _ in range(size):
            with cluster.client.lock("job"):
                pass

    while True:
        yield each_us(cluster.all_s, size, work)


def _over_http(port: int, *, is_json: bool) -> tuple[Callable[[], None], ...]:
    """Return functions that put, get, and close the connection."""
    connection = http.client.HTTPConnection("127.0.0.1", port)

    def ask(method: str, path: str, body: bytes | None = None) -> None:
        connection.request(method, path, body)
        answer = connection.getresponse()
        text = answer.read()
        assert answer.status < http.HTTPStatus.MULTIPLE_CHOICES, text

    if is_json:  # In base64, the key is "key". The value is valid base64 as it is.
        put_body = b'{"key": "a2V5", "value": "%b"}' % VALUE
        get_body = b'{"key": "a2V5"}'
        return (
            lambda: ask("POST", "/v3/kv/put", put_body),
            lambda: ask("POST", "/v3/kv/range", get_body),
            connection.close,
        )
    return lambda: ask("PUT", "/kv/key", VALUE), lambda: ask("GET", "/kv/key"), connection.close


def _over_grpc(port: int) -> tuple[Callable[[], None], ...]:
    """Return the same for gRPC."""

    @functools.cache
    def channel() -> grpc.Channel:
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        return grpc.insecure_channel(f"127.0.0.1:{port}", options)

    def call(method: str, request: bytes) -> None:
        channel().unary_unary(f"/etcdserverpb.KV/{method}")(request)

    def close() -> None:
        channel().close()
        channel.cache_clear()

    put_request = pb.PutRequest(key=b"key", value=VALUE).SerializeToString()
    get_request = pb.RangeRequest(key=b"key").SerializeToString()
    return lambda: call("Put", put_request), lambda: call("Range", get_request), close


def through_gateway(name: str) -> Callable[[Cluster, int], Figures]:
    """Return the kind of work with this name, such as ``grpc`` or ``http-new``."""
    protocol, _, is_new = name.partition("-")

    def figures(cluster: Cluster, size: int) -> Figures:
        command = [sys.executable, "-m", "zraft", "gateway", "--listen", "127.0.0.1:0"]
        with subprocess.Popen(command, cwd=cluster.place, stdout=subprocess.PIPE, start_new_session=True) as gateway:  # noqa: S603
            try:
                port = int(gateway.stdout.readline().rpartition(b":")[2])
                *calls, close = _over_grpc(port) if protocol == "grpc" else _over_http(port, is_json=protocol == "json")

                def work() -> None:
                    for call in calls * (size // 2):
                        call()
                        if is_new:
                            close()

                while True:
                    yield each_us(lambda: processor_s([gateway.pid]), size, work)
            finally:
                gateway.terminate()

    figures.__doc__ = f"Gateway's µs for a put or get, over {'a new connection each' if is_new else 'one connection'}."
    return figures


class Kind(NamedTuple):
    """A kind of work, with its usual size."""

    figures: Callable[[Cluster, int], Figures]
    size: int
    nodes: int = 1
    parts: int = 1
    """How often the sides take turns within a round. The speed of a host drifts within seconds."""


THROUGH_GATEWAY = ("http", "json", "grpc", "http-new", "json-new", "grpc-new")
DICT_READS = {
    f"dict-{how}{ending}": Kind(dict_reads(how), size, parts=10)
    for how in ("get", "cached", "copy", "watch")
    for ending, size in (("", 16), ("-large", 100_000))
}
WRITES = {
    f"{how}-{ending}": Kind(valued(how), size, parts=20)
    for how in ("put", "submit", "lock")
    for ending, size in (("small", 16), ("large", 100_000))
} | {"lock": Kind(lock, 100, parts=20)}
KINDS = {
    **WRITES,
    **DICT_READS,
    "watchers": Kind(watchers, 200),
    "leases": Kind(leases, 3_000),
    "old": Kind(old, 90_000),
    "waiters": Kind(waiters, 400),
    "put": Kind(put, 10_000, 3, parts=5),
    "single": Kind(single, 100, 3, parts=20),
    "start": Kind(start, 5, parts=3),
    "idle": Kind(idle, 0, 5),
    "keys": Kind(put, 500_000),
    "watches": Kind(watches, 5_000),
    "grants": Kind(grants, 3_000),
    "turns": Kind(turns, 400),
    **{name: Kind(through_gateway(name), 200, parts=20) for name in THROUGH_GATEWAY},
}
COMPARED = (
    "watchers",
    "leases",
    "old",
    "waiters",
    "put",
    "single",
    "idle",
    "start",
    *THROUGH_GATEWAY,
    *DICT_READS,
    *WRITES,
)
GROWING = ("keys", "old", "watchers", "watches", "grants", "turns")


# -- two sides ---------------------------------------------------------------------------------------------------------


def serve(name: str, size: int, transport: str) -> None:
    """Be one side: print a figure for each line of input."""
    kind = KINDS[name]
    with tempfile.TemporaryDirectory(prefix="zc-") as place:
        cluster = Cluster(place, kind.nodes, transport)
        try:
            with closing(kind.figures(cluster, size)) as figures:
                for _, figure in zip(sys.stdin, figures, strict=False):
                    print(figure, flush=True)
        finally:
            cluster.run("cluster", "down")


def compare(name: str, sides: list[tuple[Path, int, str]], rounds: int) -> list[float]:
    """Return the figure of each side, not counting a warm-up round.

    A side is a directory with a package zraft, a size and a transport.
    """
    clean = {name: text for name, text in os.environ.items() if not name.startswith("ZRAFT_")}
    found: list[list[float]] = [[] for _ in sides]
    with ExitStack() as stack:
        running = []
        for code, size, transport in sides:
            command = [sys.executable, __file__, "--serve", str(size), "--transport", transport, name]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "env": clean | {"PYTHONPATH": str(code)}}
            running.append(stack.enter_context(subprocess.Popen(command, text=True, **pipes)))  # type: ignore[call-overload]  # noqa: S603
        for number in range(rounds + 1):
            for side, figures in list(zip(running, found, strict=True))[:: -1 if number % 2 else 1]:
                print(file=side.stdin, flush=True)
                figures.append(float(side.stdout.readline() or sys.exit(f"{name} has failed")))
    return [statistics.mean(figures[1:]) for figures in found]


def main() -> None:
    """Measure, and print a line for each kind of work."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    what = parser.add_mutually_exclusive_group(required=True)
    what.add_argument("--against", metavar="COMMIT")
    what.add_argument("--growth", action="store_true")
    what.add_argument("--encrypted", action="store_true")
    what.add_argument("--serve", type=int, help=argparse.SUPPRESS)
    parser.add_argument("--transport", help=argparse.SUPPRESS)
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=", ".join(KINDS))
    args = parser.parse_args()
    if unknown := [name for name in args.kinds if name not in KINDS]:
        parser.error(f"no such kind: {', '.join(unknown)}")
    if args.serve is not None:
        serve(args.kinds[0], args.serve, args.transport)
        return
    with tempfile.TemporaryDirectory(prefix="zc-") as place:
        if args.against:
            unpack(args.against, place)
        for name in args.kinds or (GROWING if args.growth else ["put"] if args.encrypted else COMPARED):
            size = KINDS[name].size
            first = (ROOT, size // 10, "ipc") if args.growth else (Path(place), size, "ipc")
            sides = [(ROOT, size, "tcp"), (ROOT, size, "curve")] if args.encrypted else [first, (ROOT, size, "ipc")]
            before, after = compare(name, sides, args.rounds * KINDS[name].parts)
            print(
                f"{name:18}{size:>8,}{before:>11,.2f} ->{after:>9,.2f}{after / before:>8.3f}x"
                f"  {KINDS[name].figures.__doc__}",
                flush=True,
            )


if __name__ == "__main__":
    main()
