"""Measures failovers with default settings, beside etcd. Each run of a fault of the leader has a new cluster.

* Writes: one client puts without a pause, and the longest time between two answers counts. etcd's client goes on to
  the next member after an error, or after 50 ms without an answer.
* Leader script and singleton: the time from the fault until the next one starts. The standby is on the same host.
* A lost host: the process and all its descendants stop, so that no connection closes and no guard reports. etcd and
  the singleton are one process each, so their figures for a freeze also count here.
* etcd runs with its own election timeouts, and with zraft's. Both send a heartbeat every 100 ms.
* Runs that wait for a timer overlap. The others have the host to themselves.
"""

import itertools
import json
import os
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from bench_clusters import etcd, newest_etcd, run
from processor_time import family_of

from zraft import Client
from zraft.config.schema import Election

NODES_MIN = 3
HOST_LOSS = "lost host"
FAULTS = {"crash": signal.SIGKILL, "clean stop": signal.SIGTERM, "freeze": signal.SIGSTOP, HOST_LOSS: signal.SIGSTOP}
PATIENCE_S, ETCD_RETRY_S, STEADY_S = 60, 0.05, 0.5
WARM_UP_S = 0.2
OVERLAPPING_RUNS, ZRAFT_STAGGER_S, ETCD_STAGGER_S = 5, 2.0, 0.7
"""Runs that overlap begin so far apart, so that their clusters do not start at once."""
ETCD_TIMEOUTS_MS = (1_000, Election().timeout_lower_ms)
"""The shortest election timeouts: etcd's default, and zraft's. The longest is twice that in both."""
SCRIPT = '#!/bin/sh\ndate +%s.%N >> "$(dirname "$0")/starts"\nexec sleep 600\n'
HOLDER = """
import signal, sys, zraft
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
zraft.Client(sys.argv[1]).singleton(sys.argv[2], lambda: print(flush=True), fast_handover=True)
sys.stdin.read()
"""


def table(count: int, nodes: int = NODES_MIN) -> Iterator[str]:
    """Yield a line for each fault, with the medians of `count` runs."""
    yield f"failover beside etcd {newest_etcd()[1]} with two election timeouts, median of {count}, in seconds"
    titles = ["writes", *(f"etcd, {each} ms" for each in ETCD_TIMEOUTS_MS), "leader script", "singleton"]
    yield f"  {'':11}" + "".join(f"{each:>15}" for each in titles)
    theirs: dict[int, list[list[float]]] = {}
    singletons: dict[int, list[float]] = {}
    for fault, number in FAULTS.items():
        runs = repeat(partial(zraft_gaps, nodes, fault), count, ZRAFT_STAGGER_S if number == signal.SIGSTOP else None)
        writes, script = zip(*runs, strict=True)
        if number not in theirs:
            stagger_s = None if number == signal.SIGTERM else ETCD_STAGGER_S
            theirs[number] = [repeat(partial(etcd_gap, nodes, fault, ms), count, stagger_s) for ms in ETCD_TIMEOUTS_MS]
            singletons[number] = singleton_gaps(nodes, fault, count)
        columns = [writes, *theirs[number], script, singletons[number]]
        yield f"  {fault:11}" + "".join(f"{statistics.median(each):15.3f}" for each in columns)


def repeat[Result](measure: Callable[[], Result], count: int, stagger_s: float | None) -> list[Result]:
    """Return the results of `count` runs, which overlap unless `stagger_s` is None."""
    if stagger_s is None:
        return [measure() for _ in range(count)]
    with ThreadPoolExecutor(OVERLAPPING_RUNS) as pool:
        runs = []
        for _ in range(count):
            runs.append(pool.submit(measure))
            time.sleep(stagger_s)
        return [each.result() for each in runs]


@contextmanager
def struck(pid: int, fault: str) -> Iterator[float]:
    """Let a process have a fault during a block; give the wall time of its beginning."""
    pids, began = family_of([pid]) if fault == HOST_LOSS else [pid], time.time()
    try:
        for each in pids:
            os.kill(each, FAULTS[fault])
        yield began
    finally:
        for each in pids if FAULTS[fault] == signal.SIGSTOP else ():
            with suppress(ProcessLookupError):
                os.kill(each, signal.SIGCONT)


def longest_gap(put: Callable[[], object], steady_s: float = STEADY_S) -> float:
    """Put until the answers have come steadily for a moment, of random length; return the longest wait."""
    longest, last, left_s = 0.0, time.monotonic(), steady_s + random.uniform(0, 0.1)  # noqa: S311
    while left_s > 0:
        put()
        gap, last = time.monotonic() - last, time.monotonic()
        longest, left_s = max(longest, gap), left_s - min(gap, ETCD_RETRY_S)
    return longest


def wait_until(holds: Callable[[], object]) -> None:
    """Wait for a condition whose moment is not measured."""
    until = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > until:
            raise TimeoutError("no failover")
        time.sleep(0.02)


@contextmanager
def own_cluster(nodes: int) -> Iterator[tuple[str, Client]]:
    """Give the directory and a client of a new cluster, whose leader script records its starts."""
    with tempfile.TemporaryDirectory(prefix="zb-") as place, ExitStack() as stack:
        Path(place, "starts").touch()
        Path(place, "job.sh").touch(0o700)
        Path(place, "job.sh").write_text(SCRIPT)
        run(place, "cluster", "up", "--nodes", str(nodes), "--detach", "--leader-script", "./job.sh")
        stack.callback(run, place, "cluster", "down")
        yield place, stack.enter_context(Client(f"{place}/.zraft/cluster.yaml", timeout_s=PATIENCE_S))


def zraft_gaps(nodes: int, fault: str) -> tuple[float, float]:
    """Return the gap in writes, and that of the leader script."""
    with own_cluster(nodes) as (place, client):

        def starts_after(moment: float) -> list[float]:
            return [each for each in map(float, Path(place, "starts").read_text().split()) if each > moment]

        wait_until(lambda: starts_after(0))
        rows = json.loads(run(place, "cluster", "status", "--json"))["nodes"]
        longest_gap(put := lambda: client.kv.put("key", b"v"), WARM_UP_S)
        with struck(next(each["pid"] for each in rows if each["role"] == "leader"), fault) as began:
            gap = longest_gap(put)
            wait_until(lambda: starts_after(began))
            return gap, starts_after(began)[0] - began


def etcd_gap(nodes: int, fault: str, election_ms: int) -> float:
    """Return the gap in etcd's writes."""
    with etcd(nodes, f"--election-timeout={election_ms}") as (leader, pids), ExitStack() as stack:
        endpoints = sorted(pids, key=lambda each: each != leader)
        others = itertools.cycle(HTTPConnection(each, timeout=ETCD_RETRY_S) for each in endpoints)
        connection, until = next(others), time.monotonic() + PATIENCE_S
        stack.callback(lambda: connection.close())  # noqa: PLW0108 - the connection changes

        def put() -> None:
            nonlocal connection
            while time.monotonic() < until:
                with suppress(OSError, HTTPException):  # The next member is asked.
                    connection.request("POST", "/v3/kv/put", b'{"key": "a2V5", "value": "dg=="}')
                    if (answer := connection.getresponse()).read() and answer.status == HTTPStatus.OK:
                        return
                connection.close()
                connection = next(others)
            raise TimeoutError("etcd takes no writes")

        longest_gap(put, WARM_UP_S)
        with struck(pids[leader], fault):
            return longest_gap(put)


def singleton_gaps(nodes: int, fault: str, count: int) -> list[float]:
    """Return the gaps of some singletons. Those that wait for their TTL are measured side by side."""

    def gap(name: str) -> float:
        command, started = [sys.executable, "-c", HOLDER, f"{place}/.zraft/cluster.yaml", name], threading.Event()
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:  # noqa: S603
            if holder.stdout is None or not holder.stdout.readline():
                raise SystemExit("the holder has not started")
            with client.singleton(name, started.set, fast_handover=True) as standby:
                wait_until(lambda: standby.was_standby)
                with struck(holder.pid, fault) as began:
                    if not started.wait(PATIENCE_S):
                        raise TimeoutError("no failover")
                    holder.kill()
                    return time.time() - began

    at_once = count if FAULTS[fault] == signal.SIGSTOP else 1
    with own_cluster(nodes) as (place, client), ThreadPoolExecutor(at_once) as pool:
        return list(pool.map(gap, map(str, range(count))))
