#!/usr/bin/env python3
"""Measures how a client's CPU time grows with ten times as many watches, or waiters for a lock.

    scripts/bench/growth.py [--runs N] [KIND...]

Each run uses a new client of a cluster with one node. A figure is the median of the runs. The script exits with 1 if
ten times the size costs more than 11 times as much.
"""

import argparse
import asyncio
import gc
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from bench_clusters import run

from zraft import AsyncClient, Client

GROWTH_MAX = 11
TIMEOUT_S = 120


def watches(config: str, size: int) -> None:
    """Open watches of single keys, and receive a change through the last one."""
    with Client(config, timeout_s=TIMEOUT_S) as client:
        opened = [client.kv.watch(f"watched/{number}") for number in range(size)]
        client.kv.put(f"watched/{size - 1}", b"")
        next(opened[-1])


def threads(config: str, size: int) -> None:
    """Have threads queue for a lock that is held, and then acquire it one by one."""

    def lock_once() -> None:
        with client.lock("job"):
            pass

    with Client(config, timeout_s=TIMEOUT_S) as client, ThreadPoolExecutor(size) as pool:
        with client.lock("job"), client.kv.watch(prefix="job/") as joined:
            waiters = [pool.submit(lock_once) for _ in range(size)]
            for _ in waiters:
                next(joined)
        for each in waiters:
            each.result()


def tasks(config: str, size: int) -> None:
    """Do the same with tasks of asyncio."""

    async def lock_once(client: AsyncClient) -> None:
        async with client.lock("job"):
            pass

    async def lock_all() -> None:
        async with AsyncClient(config, timeout_s=TIMEOUT_S) as client:
            async with client.lock("job"), client.kv.watch(prefix="job/") as joined:
                waiters = [asyncio.create_task(lock_once(client)) for _ in range(size)]
                for _ in waiters:
                    await anext(joined)
            await asyncio.gather(*waiters)

    asyncio.run(lock_all())


KINDS = {"watches": (watches, 1_000), "threads": (threads, 100), "tasks": (tasks, 100)}
"""Each kind of work, with its smaller size."""


def processor_s(work: Callable[[str, int], None], config: str, size: int) -> float:
    """Return the CPU time that this process needs for some work."""
    gc.collect()
    before = time.process_time()
    work(config, size)
    return time.process_time() - before


def growth(name: str, config: str, runs: int) -> float:
    """Print a line for one kind of work, and return the factor by which its cost grows."""
    work, size = KINDS[name]
    work(config, 10)  # The first use imports modules.
    times = [[processor_s(work, config, each) for each in (size, 10 * size)] for _ in range(runs)]
    small, large = map(statistics.median, zip(*times, strict=True))
    print(f"{name:8}{size:>7,}:{small:7.3f} s{10 * size:>9,}:{large:7.3f} s{large / small:7.1f}x", flush=True)
    return large / small


def main() -> None:
    """Start a cluster, and measure."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=", ".join(KINDS))
    args = parser.parse_args()
    if unknown := [name for name in args.kinds if name not in KINDS]:
        parser.error(f"no such kind: {', '.join(unknown)}")
    with tempfile.TemporaryDirectory(prefix="zg-") as place:
        run(place, "cluster", "up", "--nodes", "1", "--detach", "--timeout", "60")
        try:
            factors = [growth(name, f"{place}/.zraft/cluster.yaml", args.runs) for name in args.kinds or KINDS]
        finally:
            run(place, "cluster", "down")
    sys.exit(max(factors) > GROWTH_MAX)


if __name__ == "__main__":
    main()
