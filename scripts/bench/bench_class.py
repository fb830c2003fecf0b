#!/usr/bin/env python3
"""Measures calls of a replicated class: the same class in zraft and in PySyncObj, on three nodes each, in turn.

    pip install pysyncobj
    scripts/bench/bench_class.py                  # one blocking caller; 256 and 5,000 calls in flight
    scripts/bench/bench_class.py --rounds 5 256
    scripts/bench/bench_class.py --against e55372c7 256   # beside an earlier commit, with the CPU time of snapshots

zraft has its default settings: it syncs each call to the disks of a majority, and the caller is a process of its own.
PySyncObj ticks and sends every 2 ms (by default every 50 and 100 ms), and is called inside its leader. It is measured
with its journal, which it writes but does not sync, and in memory only, where a restart loses the state.
Its cluster is started for each measurement, so that its ticks take no time from zraft.

Figures are medians of all rounds. After each measurement the class must have counted exactly the calls that were made.

PySyncObj's batching is off with one call in flight. Runs differ by up to a quarter, and by more with one call in
flight, since each call waits for the disk. On two cores of an AMD EPYC, a snapshot of 100,000 records takes 0.08 s of
CPU time for structs, 0.23 s for dataclasses, and 0.7 s with shared objects.
"""

import argparse
import logging
import multiprocessing
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from multiprocessing.connection import Connection, wait
from pathlib import Path
from typing import NamedTuple

from bench_clusters import free_ports, run
from bench_snapshots import STATES, snapshot_ms

import zraft
from zraft.admin.load import Speed, median

NODES = 3
KEYS = [f"key{number}" for number in range(1_000)]
VALUE = "v" * 100
TICK_S = 0.002
BUFFER_BYTES = 1 << 20
"""For PySyncObj's sockets; a little faster than its default of 64 KiB."""
PATIENCE_S = 60
TURNS = 8
"""How often two commits alternate within a round."""
ROOT = Path(__file__).resolve().parents[2]


class Methods(NamedTuple):
    """How one of the two is called."""

    put: Callable[[str, str], int]
    """Waits for its answer."""
    submit: Callable[[str, Callable[..., None]], object]
    """Does not wait, and takes a callback."""
    error_in: Callable[..., object]
    """Returns the error in the arguments of that callback; something false if there is none."""


class Table(zraft.Replicated):
    """The class for zraft."""

    values: dict[str, str] = {}  # noqa: RUF012 - a Struct copies it
    calls: int = 0

    @zraft.command
    def put(self, key: str, value: str) -> int:
        """Store a value, and return the number of calls so far."""
        self.values[key] = value
        self.calls += 1
        return self.calls


def their_table(address: str, others: list[str], in_flight: int, place: str | None):
    """Return a node of PySyncObj with the same class, and its files in `place`; without files for None."""
    from pysyncobj import SyncObj, SyncObjConf, replicated  # noqa: PLC0415 - our nodes import this file too

    class TheirTable(SyncObj):
        def __init__(self, settings: SyncObjConf) -> None:
            super().__init__(address, others, settings)
            self.values: dict[str, str] = {}
            self.calls = 0

        @replicated
        def put(self, key: str, value: str) -> int:
            self.values[key] = value
            self.calls += 1
            return self.calls

    files = (
        {}
        if place is None
        else {"journalFile": f"{place}/{address}.journal", "fullDumpFile": f"{place}/{address}.dump"}
    )
    return TheirTable(
        SyncObjConf(
            autoTickPeriod=TICK_S,
            appendEntriesPeriod=TICK_S,
            appendEntriesUseBatch=in_flight > 1,  # Whichever is faster.
            sendBufferSize=BUFFER_BYTES,
            recvBufferSize=BUFFER_BYTES,
            connectionRetryTime=0.2,
            **files,
        )
    )


def main() -> None:
    """Measure both in turn, several times, and print the medians."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5.0, help="how long each load lasts in a round")
    parser.add_argument("--against", metavar="COMMIT", help="compare with this commit in place of PySyncObj")
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("loads", nargs="*", type=int, default=[1, 256, 5_000], metavar="IN_FLIGHT")
    args = parser.parse_args()
    if args.against:
        print("\n".join(against(args.against, args.rounds, args.seconds, args.loads)))
        return
    if args.serve:
        serve(args.seconds)
        return
    with our_table() as table:
        systems = {
            "zraft": partial(ours, table),
            "PySyncObj with its journal": partial(theirs, has_files=True),
            "PySyncObj in memory only": partial(theirs, has_files=False),
        }
        for in_flight in args.loads:
            rounds = [[each(in_flight, args.seconds) for each in systems.values()] for _ in range(args.rounds)]
            print("\n".join(report(in_flight, dict(zip(systems, zip(*rounds, strict=True), strict=True)))), flush=True)


def report(in_flight: int, found: dict[str, tuple[Speed, ...]]) -> Iterator[str]:
    """Yield the figures of one load, and how zraft compares."""
    yield "one blocking caller" if in_flight == 1 else f"{in_flight:,} calls in flight"
    for name, rounds in found.items():
        speed = median(rounds)
        line = f"  {name:27}{speed.per_second:>8,.0f}/s  median {speed.median_ms:7.2f} ms  99 % {speed.slow_ms:7.2f} ms"
        ratios = [f"{our.per_second / their.per_second:.2f}" for our, their in zip(found["zraft"], rounds, strict=True)]
        ratio = median(found["zraft"]).per_second / speed.per_second
        yield line if name == "zraft" else f"{line}  zraft: {ratio:.2f}x (by round: {', '.join(ratios)})"


# -- the load, the same for both ---------------------------------------------------------------------------------------


def measure(methods: Methods, in_flight: int, seconds: float) -> Speed:
    """Make calls for so long, and check that each was applied once."""
    before, began = methods.put(KEYS[0], VALUE), time.perf_counter()
    took_s = one_by_one(methods, began + seconds) if in_flight == 1 else many(methods, in_flight, began + seconds)
    elapsed = time.perf_counter() - began
    applied = methods.put(KEYS[0], VALUE) - before - 1
    if applied != len(took_s):
        raise RuntimeError(f"{len(took_s):,} calls were answered, but {applied:,} were applied")
    took_s.sort()
    return Speed(applied / elapsed, took_s[applied // 2] * 1e3, took_s[applied * 99 // 100] * 1e3)


def one_by_one(methods: Methods, until: float) -> list[float]:
    """Return how long each call took."""
    took_s: list[float] = []
    while (began := time.perf_counter()) < until:
        methods.put(KEYS[len(took_s) % len(KEYS)], VALUE)
        took_s.append(time.perf_counter() - began)
    return took_s


def many(methods: Methods, in_flight: int, until: float) -> list[float]:
    """Start a new call with each answer, and return how long each call took."""
    took_s: list[float] = []
    errors: list[object] = []
    ended = threading.Semaphore(0)

    def answered(began: float, *outcome: object) -> None:
        now = time.perf_counter()
        took_s.append(now - began)
        if error := methods.error_in(*outcome):
            errors.append(error)
        if now < until and not errors:
            methods.submit(KEYS[len(took_s) % len(KEYS)], partial(answered, now))
        else:
            ended.release()

    for _ in range(in_flight):
        methods.submit(KEYS[0], partial(answered, time.perf_counter()))
    if not all(ended.acquire(timeout=until - time.perf_counter() + PATIENCE_S) for _ in range(in_flight)) or errors:
        raise RuntimeError(f"a call has failed: {errors[0] if errors else 'no answer'}")
    return took_s


# -- zraft -------------------------------------------------------------------------------------------------------------


@contextmanager
def our_table() -> Iterator[Table]:
    """Run a cluster in a temporary directory, and give its table."""
    os.environ["PYTHONPATH"] = os.pathsep.join([str(Path(zraft.__file__).parents[1]), str(ROOT / "scripts/bench")])
    with tempfile.TemporaryDirectory(prefix="zb-") as place, ExitStack() as stack:
        run(place, "cluster", "up", "--nodes", str(NODES), "--detach", "--machine", "bench_class:Table")
        stack.callback(run, place, "cluster", "down")
        client = stack.enter_context(zraft.Client(f"{place}/.zraft/cluster.yaml", timeout_s=PATIENCE_S))
        yield client.machine(Table)


def ours(table: Table, in_flight: int, seconds: float) -> Speed:
    """Measure zraft."""
    methods = Methods(
        table.put,
        lambda key, callback: table.put.submit(key, VALUE).add_done_callback(callback),
        lambda future: future.exception(),
    )
    return measure(methods, in_flight, seconds)


# -- an earlier commit -------------------------------------------------------------------------------------------------


def against(commit: str, rounds: int, seconds: float, loads: list[int]) -> Iterator[str]:
    """Yield the figures of a commit beside those of this checkout.

    The two take short turns, each with its own nodes and client: the speed of a host drifts within seconds.
    """
    titles = {str(each): f"calls a second, {each:,} in flight" for each in loads}
    titles |= {name: f"CPU ms of a snapshot, {name}" for name in STATES}
    words = [sys.executable, __file__, "--serve", f"--seconds={seconds / TURNS}"]
    start = partial(subprocess.Popen, words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    with tempfile.TemporaryDirectory(prefix="zb-") as place, ExitStack() as stack:
        archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)  # noqa: S603, S607
        subprocess.run(["tar", "-x", "--no-same-permissions"], input=archive, cwd=place, check=True)  # noqa: S607
        sides = [stack.enter_context(start(env=os.environ | {"PYTHONPATH": str(code)})) for code in (place, ROOT)]
        for work, title in titles.items():
            found: list[list[float]] = [[], []]
            for turn in range(rounds * TURNS):
                for side in (turn % 2, 1 - turn % 2):
                    print(work, file=sides[side].stdin, flush=True)
                    found[side].append(float(sides[side].stdout.readline() or sys.exit(f"{title}: failed")))
            before, after = map(statistics.median, found)
            ratio = statistics.median(new / old for old, new in zip(*found, strict=True))
            yield f"{title:54}{before:>9,.0f} ->{after:>9,.0f}  median ratio of the turns: {ratio:.2f}x"


def serve(seconds: float) -> None:
    """Be one side: print a figure for each line of input, which is a number of calls in flight or a kind of state."""
    with our_table() as table:
        for work in map(str.strip, sys.stdin):
            print(snapshot_ms(work) if work in STATES else ours(table, int(work), seconds).per_second, flush=True)


# -- PySyncObj ---------------------------------------------------------------------------------------------------------


def theirs(in_flight: int, seconds: float, *, has_files: bool) -> Speed:
    """Measure a new cluster of PySyncObj."""
    context = multiprocessing.get_context("spawn")
    addresses = [f"127.0.0.1:{port}" for port in free_ports(NODES)]
    results, result = context.Pipe(duplex=False)
    with ExitStack() as stack:
        ends = []
        place = stack.enter_context(tempfile.TemporaryDirectory(prefix="zb-")) if has_files else None
        for address in addresses:
            node = context.Process(target=their_node, args=(address, addresses, place, (in_flight, seconds), result))
            node.start()
            stack.callback(node.join)
            stack.callback(node.kill)
            ends.append(node.sentinel)
        if results not in wait([results, *ends], seconds + 2 * PATIENCE_S):
            raise RuntimeError("PySyncObj has not finished its measurement")
        return Speed(*results.recv())


def their_node(
    address: str, addresses: list[str], place: str | None, load: tuple[int, float], result: Connection
) -> None:
    """Run one node until it is killed. The node that leads, once it reaches all others, makes the calls."""
    logging.disable(logging.CRITICAL)  # Writing a line for each repeated message would slow it.
    in_flight, seconds = load
    table = their_table(address, [each for each in addresses if each != address], in_flight, place)
    while not (table._isLeader() and all(map(table.isNodeConnected, table.otherNodes))):
        time.sleep(0.5)

    methods = Methods(
        partial(table.put, sync=True, timeout=PATIENCE_S),
        lambda key, callback: table.put(key, VALUE, callback=callback),
        lambda _, error: error,
    )
    result.send(tuple(measure(methods, in_flight, seconds)))


if __name__ == "__main__":
    main()
