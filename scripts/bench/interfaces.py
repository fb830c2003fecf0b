#!/usr/bin/env python3
"""Times each call through each interface of zraft, beside etcd, on a small store and on one a hundred times as large.

    scripts/bench/interfaces.py                     # all calls and interfaces
    scripts/bench/interfaces.py --in-flight 1 get   # one get at a time
    scripts/bench/interfaces.py --only gRPC JSON

Each has three nodes, and zraft a gateway for its leader. The stores have the same random entries: keys of 15 to 120
bytes, in folders of 50, and values of 8 bytes to 4 KiB, most of them short. The calls are:

    get      reads a key; like all reads, it is linearizable
    put      writes a key
    list     reads the entries of a folder
    count    counts all keys
    txn      reads and writes a key, if it exists
    delete   writes a new key, and deletes it
    status   shows the state of all nodes

The commands are compared with etcdctl, and run one at a time. The Python client is compared with etcd's Go client, and
zraft's own HTTP API with etcd's JSON. The systems take turns, and each rate is the median of all rounds. This needs
what `bench.py --against etcd` needs.
"""

import argparse
import asyncio
import base64
import functools
import json
import os
import random
import statistics
import string
import subprocess
import sys
import time
import urllib.request
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import NamedTuple

from bench_clusters import etcd

from bench import built_loader, gateway, run_loader, zraft
from zraft import AsyncClient
from zraft.admin.load import Load
from zraft.client.transactions import Compare, Get, Put, end_of_prefix
from zraft.machines.kv.commands import Range

NODES = 3
GROWTH = 100
FOLDER_KEYS = 50
SAMPLE = 1_000
"""How many of the store's entries one measurement uses."""
FILL_PUTS = 100
"""How many puts a transaction has while a store is filled."""
ROOT = "store/"
API_CALLS = ("get", "put", "list", "count", "txn", "delete")
CALLS = (*API_CALLS, "status")
Entries = list[tuple[str, str]]


class Interface(NamedTuple):
    """A way to call zraft."""

    rival: str
    """The way to call etcd with which it is compared."""
    calls: tuple[str, ...]


INTERFACES = {
    "commands": Interface("etcdctl", ("get", "put", "list", "txn", "delete", "status")),
    "Python": Interface("etcd gRPC", API_CALLS),
    "HTTP": Interface("etcd JSON", ("get", "put", "delete")),
    "JSON": Interface("etcd JSON", API_CALLS),
    "gRPC": Interface("etcd gRPC", API_CALLS),
}
Measure = Callable[[Load, float, Entries], float]
"""Returns the calls per second."""
Rates = dict[tuple[str, str], float]
"""Calls per second, by call and interface."""


def main() -> None:
    """Fill both stores, measure, fill them further, measure again, and print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000, help="the size of the small store")
    parser.add_argument("--in-flight", type=int, default=64)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=0.5, help="how long each call is timed in a round")
    parser.add_argument("--seed", type=int, default=0, help="for other keys and values")
    parser.add_argument("--only", nargs="+", choices=INTERFACES, default=[*INTERFACES], help="these interfaces")
    parser.add_argument("calls", nargs="*", default=CALLS, metavar="CALL")
    args = parser.parse_args()
    chance = random.Random(args.seed)  # noqa: S311
    entries = [random_entry(chance, number) for number in range(args.keys * GROWTH)]
    rows = [(call, name) for call in args.calls for name in args.only if call in INTERFACES[name].calls]
    with ExitStack() as stack:
        loader = stack.enter_context(built_loader())
        config, _ = stack.enter_context(zraft(None, NODES, b""))
        ours, _ = stack.enter_context(gateway(config, []))
        theirs, members = stack.enter_context(etcd(NODES))
        measures: dict[str, Measure] = {
            "commands": functools.partial(commands_per_s, functools.partial(zraft_commands, config)),
            "etcdctl": functools.partial(commands_per_s, functools.partial(etcd_commands, theirs, [*members])),
            "Python": lambda *given: asyncio.run(python_per_s(config, *given)),
            **{name: functools.partial(api_per_s, loader, ours, name) for name in ("HTTP", "JSON", "gRPC")},
            **{f"etcd {name}": functools.partial(api_per_s, loader, theirs, name) for name in ("JSON", "gRPC")},
        }
        results = []
        for start, end in ((0, args.keys), (args.keys, len(entries))):
            for endpoint in (ours, theirs):
                fill(endpoint, entries[start:end])
            results.append(median_rates(measures, rows, chance.sample(entries[:end], min(SAMPLE, end)), args))
    print("\n".join(table(rows, args.keys, *results)))


def random_entry(chance: random.Random, number: int) -> tuple[str, str]:
    """Return the key and the value with this number."""
    name = "".join(chance.choices(string.ascii_lowercase, k=round(2 ** chance.uniform(0, 6.6))))
    value = chance.randbytes(round(2 ** chance.uniform(2, 11))).hex()
    return f"{ROOT}{number // FOLDER_KEYS:04d}/{name}-{number % FOLDER_KEYS}", value


def fill(endpoint: str, entries: Entries) -> None:
    """Write entries through etcd's API."""
    for at in range(0, len(entries), FILL_PUTS):
        encoded = [[base64.b64encode(text.encode()).decode() for text in each] for each in entries[at : at + FILL_PUTS]]
        body = json.dumps({"success": [{"request_put": {"key": key, "value": value}} for key, value in encoded]})
        urllib.request.urlopen(f"http://{endpoint}/v3/kv/txn", body.encode(), timeout=30).close()


def median_rates(
    measures: dict[str, Measure], rows: list[tuple[str, str]], entries: Entries, args: argparse.Namespace
) -> Rates:
    """Measure the call of each row, through its interface and that of etcd."""
    turns = dict.fromkeys((call, each) for call, name in rows for each in (name, INTERFACES[name].rival))
    found = defaultdict(list)
    for call, name in [*turns] * args.rounds:
        found[call, name].append(measures[name](Load(call, args.in_flight), args.seconds, entries))
    return {turn: statistics.median(rates) for turn, rates in found.items()}


def table(rows: list[tuple[str, str]], keys: int, small: Rates, large: Rates) -> Iterator[str]:
    """Yield a line for each row: the rates of zraft and etcd, and their ratio, for both stores."""
    yield f"{'calls per second':17}{f'{keys:,} keys':>27}{f'{keys * GROWTH:,} keys':>27}{'large':>9}"
    yield " " * 17 + f"{'zraft':>10}{'etcd':>10}{'ratio':>7}" * 2 + f"{'/ small':>9}"
    for call, name in rows:
        pairs = [(rates[call, name], rates[call, INTERFACES[name].rival]) for rates in (small, large)]
        figures = "".join(f"{ours:10,.1f}{theirs:10,.1f}{ours / theirs:7.2f}" for ours, theirs in pairs)
        yield f"{call:8}{name:9}{figures}{large[call, name] / small[call, name]:9.2f}"


def folder_of(key: str) -> str:
    """Return a key up to its last slash."""
    return key[: key.rindex("/") + 1]


# -- the interfaces ----------------------------------------------------------------------------------------------------


def api_per_s(loader: str, endpoint: str, encoding: str, load: Load, seconds: float, entries: Entries) -> float:  # noqa: PLR0917
    """Measure gRPC, JSON or HTTP, with the Go program."""
    return run_loader(loader, endpoint, encoding, load, seconds, entries).per_second


async def python_per_s(config: str, load: Load, seconds: float, entries: Entries) -> float:
    """Measure the Python client, with one task for each call in flight."""

    async def work(first: int) -> int:
        calls = 0
        while time.perf_counter() < began + seconds:
            await python_call(client, load.operation, *entries[(first + calls * load.in_flight) % len(entries)])
            calls += 1
        return calls

    async with AsyncClient(config, timeout_s=30) as client:
        await client.kv.put("ready", "")
        began = time.perf_counter()
        counts = await asyncio.gather(*map(work, range(load.in_flight)))
        return sum(counts) / (time.perf_counter() - began)


async def python_call(client: AsyncClient, call: str, key: str, value: str) -> None:
    """Make one call with the Python client."""
    match call:
        case "get":
            await client.kv.get(key)
        case "put":
            await client.kv.put(key, value)
        case "list":
            await client.kv.list(folder_of(key))
        case "count":
            await client.kv.read(Range(ROOT.encode(), end_of_prefix(ROOT.encode()), count_only=True))
        case "txn":
            await client.kv.transaction(when=[Compare(key, "version", ">", 0)], then=[Get(key), Put(key, value)])
        case "delete":
            await client.kv.put(f"spare-{key}", value)
            await client.kv.delete(f"spare-{key}")


def commands_per_s(
    commands_of: Callable[[str, str, str], list[list[str]]], load: Load, seconds: float, entries: Entries
) -> float:
    """Measure commands, one after the other. Only those of a transaction read their input."""
    environment = os.environ | {"ETCDCTL_API": "3"}
    began = time.perf_counter()
    calls = 0
    while time.perf_counter() < began + seconds:
        key, value = entries[calls % len(entries)]
        transaction = f'version("{key}") > "0"\n\nget {key}\nput {key} {value}\n\n\n'
        for words in commands_of(load.operation, key, value):
            subprocess.run(words, input=transaction, stdout=subprocess.DEVNULL, text=True, env=environment, check=True)  # noqa: S603
        calls += 1
    return calls / (time.perf_counter() - began)


def zraft_commands(config: str, call: str, key: str, value: str) -> list[list[str]]:
    """Return the commands of zraft for one call."""
    commands = {
        "get": [["kv", "get", key]],
        "put": [["kv", "put", key, value]],
        "list": [["kv", "list", folder_of(key), "--json"]],
        "txn": [["kv", "txn"]],
        "delete": [["kv", "put", f"spare-{key}", value], ["kv", "delete", f"spare-{key}"]],
        "status": [["status"]],
    }
    return [[sys.executable, "-m", "zraft", *words, "--config", config] for words in commands[call]]


def etcd_commands(leader: str, members: list[str], call: str, key: str, value: str) -> list[list[str]]:
    """Return the commands of etcdctl for one call."""
    commands = {
        "get": [["get", key]],
        "put": [["put", key, value]],
        "list": [["get", folder_of(key), "--prefix", "--write-out", "json"]],
        "txn": [["txn"]],
        "delete": [["put", f"spare-{key}", value], ["del", f"spare-{key}"]],
        "status": [["endpoint", "status"]],
    }
    endpoints = ",".join(members) if call == "status" else leader
    return [["etcdctl", "--endpoints", endpoints, *words] for words in commands[call]]


if __name__ == "__main__":
    main()
