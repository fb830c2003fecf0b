#!/usr/bin/env python3
"""Starts a cluster of its own, and measures how fast it answers. `zraft bench` does the same with a cluster that runs.

    scripts/bench/bench.py                               # three nodes, put:1 put:256 get:1 get:256
    scripts/bench/bench.py --against etcd --rounds 10    # and the same with etcd, in turn
    scripts/bench/bench.py --config config/cluster.yaml get:1:3000

A load is OPERATION:IN_FLIGHT or OPERATION:IN_FLIGHT:TOTAL; the operation is put, get (linearizable) or mixed. Figures
are medians of all rounds, but CPU is their mean. It is the processor time for one request: of the client, the nodes,
and the processes that write their snapshots. Short rounds see few snapshots, and so flatter zraft.

`--against etcd` first measures failovers, as `failover.py etcd` does, on clusters of its own. It also measures etcd's
API at a gateway of zraft's leader, over gRPC and as JSON, with the program that loads etcd; the gateway's processor
time then counts too. That needs the extra gateway, etcd, etcdctl, and Go with etcd's client library. On Debian: apt
install etcd-server etcd-client golang-go golang-etcd-server-dev
"""

import argparse
import functools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import failover_etcd
from bench_clusters import etcd, run
from processor_time import processor_s

from zraft import Client
from zraft.admin import load
from zraft.admin.load import Load, Speed

BAR_LENGTH = 40
LOADER = Path(__file__).resolve().with_name("etcd_load.go")
ENCODINGS = ("gRPC", "JSON")
COMPARED = (("zraft", "etcd gRPC"), ("zraft gRPC", "etcd gRPC"), ("zraft JSON", "etcd JSON"))


class System(NamedTuple):
    """A cluster that can be measured."""

    name: str
    pids: list[int]
    """Its nodes; none if they are not known."""
    measure: Callable[[Load, float, bytes], Speed]


def main() -> None:
    """Measure all systems in turn, several times, and print the medians."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--config", help="load this cluster, instead of one of its own")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--val", type=int, default=256, help="bytes in a value")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5.0, help="how long each load lasts in a round")
    parser.add_argument("--against", choices=["etcd"])
    parser.add_argument("--failovers", type=int, default=9, help="with --against: runs for each fault; 0 for none")
    parser.add_argument("loads", nargs="*", default=load.DEFAULTS, metavar="LOAD")
    args = parser.parse_args()
    loads, value = [load.parse(each) for each in args.loads], b"v" * args.val
    if args.against and args.failovers > 0:
        for line in failover_etcd.table(args.failovers, max(args.nodes, failover_etcd.NODES_MIN)):
            print(line, flush=True)
    with ExitStack() as stack:
        config, own = stack.enter_context(zraft(args.config, args.nodes, value))
        systems = [own]
        if args.against:
            loader = stack.enter_context(built_loader())
            leader, members = stack.enter_context(etcd(args.nodes))
            servers = {"zraft": stack.enter_context(gateway(config, own.pids)), "etcd": (leader, [*members.values()])}
            for name, (endpoint, pids) in servers.items():
                for encoding in ENCODINGS:
                    measure = functools.partial(measure_api, loader, endpoint, encoding)
                    systems.append(System(f"{name} {encoding}", pids, measure))
        found: dict[tuple[Load, str], list[tuple[Speed, float]]] = {}
        for _ in range(args.rounds):
            for each in loads:
                for system in systems:
                    found.setdefault((each, system.name), []).append(measured(system, each, args.seconds, value))
        print("\n".join(report(found, loads, [system.name for system in systems])))


def measured(system: System, each: Load, seconds: float, value: bytes) -> tuple[Speed, float]:
    """Return the speed, and the processor time of a request in milliseconds."""
    before, began = used_s(system.pids), time.perf_counter()
    speed = system.measure(each, seconds, value)
    requests = speed.per_second * (time.perf_counter() - began)
    return speed, (used_s(system.pids) - before) / requests * 1e3


def used_s(pids: list[int]) -> float:
    """Return the processor time of these processes with their descendants, and of this one with its ended children."""
    return processor_s(pids) + sum(os.times()[:4])


def report(
    found: dict[tuple[Load, str], list[tuple[Speed, float]]], loads: list[Load], names: list[str]
) -> Iterator[str]:
    """Yield a table with a bar for each figure, and how zraft compares."""
    for each in loads:
        results = {name: found[each, name] for name in names}
        speeds = {name: load.median(speed for speed, _ in result) for name, result in results.items()}
        highest = max(speed.per_second for speed in speeds.values())
        yield str(each)
        for name, speed in speeds.items():
            cpu = statistics.mean(cost for _, cost in results[name])
            bar = "#" * max(1, round(speed.per_second / highest * BAR_LENGTH))
            yield (
                f"  {name:11}{speed.per_second:>9,.0f}/s  median {speed.median_ms:7.2f} ms  99 % {speed.slow_ms:7.2f}"
                f" ms  CPU {cpu:6.3f} ms  {bar}"
            )
        for name, other in COMPARED if len(names) > 1 else ():
            ours, theirs = speeds[name], speeds[other]
            faster, slower = ours.per_second / theirs.per_second, ours.median_ms / theirs.median_ms
            yield f"  {name} answers {faster:.2f} times as many as {other}, with {slower:.2f} times the median"


# -- zraft -------------------------------------------------------------------------------------------------------------


@contextmanager
def zraft(config: str | None, nodes: int, value: bytes) -> Iterator[tuple[str, System]]:
    """Give the cluster of a configuration, or one in a temporary directory; first the path of its configuration."""
    with tempfile.TemporaryDirectory(prefix="zb-") as place, ExitStack() as stack:
        pids: list[int] = []
        if config is None:
            run(place, "cluster", "up", "--nodes", str(nodes), "--detach")
            stack.callback(run, place, "cluster", "down")
            config = f"{place}/.zraft/cluster.yaml"
            pids = [node["pid"] for node in json.loads(run(place, "cluster", "status", "--json"))["nodes"]]
        with Client(config=config, timeout_s=30) as client:
            load.prepare(client, value)
            try:
                yield config, System("zraft", pids, functools.partial(load.measure, client))
            finally:
                load.clean_up(client)


@contextmanager
def gateway(config: str, pids: list[int]) -> Iterator[tuple[str, list[int]]]:
    """Run a gateway for the leader; give its endpoint, and its process with those of the nodes."""
    command = [sys.executable, "-m", "zraft", "gateway", "--config", config, "--listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:  # noqa: S603
        try:
            line = process.stdout.readline() if process.stdout else ""
            if not line:
                raise SystemExit("the gateway has not started")
            yield line.strip().rpartition("//")[2], [*pids, process.pid]
        finally:
            process.terminate()


# -- etcd --------------------------------------------------------------------------------------------------------------


@contextmanager
def built_loader() -> Iterator[str]:
    """Build the program that loads etcd's API, and give its path."""
    with tempfile.TemporaryDirectory(prefix="zb-") as place:
        environment = os.environ | {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
        subprocess.run(["go", "build", "-o", f"{place}/load", str(LOADER)], env=environment, check=True)  # noqa: S603, S607
        yield f"{place}/load"


def measure_api(loader: str, endpoint: str, encoding: str, each: Load, seconds: float, value: bytes) -> Speed:  # noqa: PLR0917
    """Measure etcd's API at an endpoint, with the keys of `zraft bench`."""
    entries = [(f"{load.PREFIX}{number:04d}", value.decode()) for number in range(load.KEYS)]
    return run_loader(loader, endpoint, encoding, each, seconds, entries)


def run_loader(  # noqa: PLR0917
    loader: str, endpoint: str, encoding: str, each: Load, seconds: float, entries: list[tuple[str, str]]
) -> Speed:
    """Load an endpoint with requests for these keys and values."""
    words = {"endpoint": endpoint, "operation": each.operation, "in-flight": each.in_flight, "seconds": seconds}
    options = [f"-{name}={text}" for name, text in (words | {"encoding": encoding}).items()]
    given = json.dumps([{"key": key, "value": value} for key, value in entries])
    done = subprocess.run([loader, *options], input=given, stdout=subprocess.PIPE, text=True, check=True)  # noqa: S603
    return Speed(*map(float, done.stdout.split()))


if __name__ == "__main__":
    main()
