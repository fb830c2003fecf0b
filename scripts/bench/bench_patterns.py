#!/usr/bin/env python3
"""Measures increments, cached reads, expiry and the failover of a singleton, on three nodes with default settings.

scripts/bench/bench_patterns.py

An increment takes about 1.25 times as long as a put, and 100,000 keys expire in under a second.
"""

import asyncio
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import timeit
from collections.abc import Awaitable, Callable
from pathlib import Path

import zraft

CALLERS, CALLS, ROUNDS = 64, 200, 5
KEYS, TTL_S = 100_000, 20
HOLDER = """import sys, zraft
zraft.Client(sys.argv[1]).singleton("job", lambda: print(flush=True), fast_handover=True)
sys.stdin.read()"""


async def _rate(call: Callable[[], Awaitable[object]]) -> float:
    async def caller() -> None:
        for _ in range(CALLS):
            await call()

    began = time.monotonic()
    await asyncio.gather(*(caller() for _ in range(CALLERS)))
    return CALLERS * CALLS / (time.monotonic() - began)


async def increments(config: Path) -> None:
    """Print the rate of increments of one key, beside that of puts."""
    async with zraft.AsyncClient(config) as client:
        rates = [
            (await _rate(lambda: client.kv.put("put", b"1")), await _rate(lambda: client.kv.increment("sum")))
            for _ in range(ROUNDS)
        ]
        assert await client.kv.get("sum") == b"%d" % (CALLERS * CALLS * ROUNDS)
    puts, sums = map(statistics.median, zip(*rates, strict=True))
    print(f"{CALLERS} callers: {sums:,.0f} increments a second, {sums / puts:.2f} times their {puts:,.0f} puts")


def cached_reads(client: zraft.Client) -> None:
    """Print the time of a cached read."""
    for encoding in ("msgpack", "json"):
        with zraft.DistDict(client, f"{encoding}/", encoding=encoding, cached=True) as data:
            for value in (True, {"percent": 25, "users": ["ann", "bob"]}):
                data["flag"] = value
                seconds = min(timeit.repeat("data['flag']", globals={"data": data}, number=100_000))
                print(f"a cached read of a {type(value).__name__} in {encoding}: {seconds * 10:.1f} µs")


def expiry(client: zraft.Client) -> None:
    """Print how late the last of many keys goes, which all have the same deadline."""
    due = time.monotonic() + TTL_S
    for start in range(0, KEYS, 1_000):
        keys = (f"ttl/{number:06}" for number in range(start, start + 1_000))
        for future in [client.kv.submit_put(key, b"v" * 100, ttl_s=due - time.monotonic()) for key in keys]:
            future.result()
    term = client.header.term
    while client.kv.list("ttl/", limit=1):
        time.sleep(0.05)
    print(
        f"{KEYS:,} keys had expired {time.monotonic() - due:.1f} s after their time; elections:"
        f" {client.header.term - term}"
    )


def failover(client: zraft.Client, config: Path) -> None:
    """Print how long a singleton stands still when its process ends."""
    for how in ("a clean exit", "kill -9"):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen([sys.executable, "-c", HOLDER, config], **pipes) as holder:  # noqa: S603
            holder.stdout.readline()
            with client.singleton("job", (started := threading.Event()).set, fast_handover=True):
                while all(each.holds for each in client.locks("job")):
                    time.sleep(0.01)
                began = time.monotonic()
                holder.send_signal(signal.SIGKILL) if how == "kill -9" else holder.stdin.close()
                started.wait()
                print(f"failover of a singleton after {how}: {time.monotonic() - began:.2f} s")


def main() -> None:
    """Start a cluster, and measure."""
    with tempfile.TemporaryDirectory(prefix="zraft-bench-") as place:
        cluster, config = [sys.executable, "-m", "zraft", "cluster"], Path(place, "cluster.yaml")
        subprocess.run([*cluster, "up", "--nodes", "3", "--detach", "--dir", place], check=True, capture_output=True)  # noqa: S603
        try:
            asyncio.run(increments(config))
            with zraft.Client(config) as client:
                cached_reads(client)
                expiry(client)
                failover(client, config)
        finally:
            subprocess.run([*cluster, "down", "--dir", place], check=True, capture_output=True)  # noqa: S603


if __name__ == "__main__":
    main()
