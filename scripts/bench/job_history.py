#!/usr/bin/env python3
"""Measures how `zraft job history` grows from 1,000 runs to 10,000: ``python -m scripts.bench.job_history``.

It writes the event files of three nodes, and runs the command with the nodes stopped and running. Each time is the
least of several. The exit code is 1 if ten times the runs take more than eleven times as long.

    moves        each run is transferred to the next node
    crash loops  a run that serves, then nine crashes
    power-offs   each host is lost, and the next leader powers it off
    0.22         the crash loops, with only the `hook` events that 0.22 writes
"""

import argparse
import json
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.sandbox import ZRAFT
from zraft.job.state.own_runs import OwnRuns
from zraft.node.reporting.event_file import FILE_BYTES
from zraft.wire.endings import Ending
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.events import Event, Publisher, as_json

NODES = ("n1", "n2", "n3")
SIZES = (1_000, 10_000)
RATIO_MAX = 11
RUN_MS = 90_000
LOOP = 10


class Night:
    """The events of three nodes, among which the job goes round. Each run has a term of its own."""

    def __init__(self, *, has_records: bool) -> None:
        self._has_records = has_records
        self._now_ms = time.time_ns() // 1_000_000 - 2 * max(SIZES) * RUN_MS
        self._seq = 0
        self.term = 0
        self.events: dict[str, list[Event]] = {node: [] for node in NODES}
        self._own = {node: OwnRuns(node, lambda _plan: (Ending.TRANSFER, "")) for node in NODES}
        self._publishers = {
            node: Publisher("zraft", node, 1, lambda: self._now_ms, lambda _event: None, record=events.append)
            for node, events in self.events.items()
        }

    @property
    def _node(self) -> str:
        return NODES[self.term % len(NODES)]

    def move(self) -> None:
        """Add a run that serves, and is transferred."""
        self.term += 1
        self._start()
        self._serve()
        self._end("leader", HookState.KILLED, signal=15, reason="finish", planned_stop="transfer")

    def crash_loop(self) -> None:
        """Add the next run of a crash loop."""
        if self.term % LOOP == 0:
            self.move()
            return
        self.term += 1
        self._start()
        self._end("leader", HookState.ENDED, exit_code=1, reason="exit", output="no such table: orders")

    def power_off(self) -> None:
        """Add a run that begins after a power-off of the last host, and whose own host is then lost."""
        target = self._node
        self.term += 1
        self._hook("power_off", HookState.STARTED, target=target)
        self._end("power_off", HookState.ENDED, exit_code=0, reason="exit", target=target)
        self._start()
        self._serve()
        self._own[self._node].change(ending=Ending.HOST_LOST.value)
        self._record()

    def _start(self) -> None:
        self._hook("leader", HookState.STARTED)

    def _serve(self) -> None:
        self._own[self._node].change(ready_ms=self._now_ms)
        self._record()
        self._now_ms += RUN_MS
        self._own[self._node].seen(self._now_ms, is_up=True)

    def _end(self, event: str, state: HookState, **fields: Any) -> None:
        self._hook(event, state, duration_ms=100, **fields)

    def _hook(self, event: str, state: HookState, **fields: Any) -> None:
        self._now_ms += 100
        self._seq += state is HookState.STARTED
        body = HookEvent(hook="/srv/app/job", seq=self._seq, event=event, term=self.term, state=state, **fields)
        for publisher in self._publishers.values():
            publisher.term = self.term
        self._publishers[self._node].publish(replace(body, at_ms=self._now_ms))
        if event == "leader":
            self._own[self._node].observe(body, self._now_ms)
            self._record()

    def _record(self) -> None:
        run = self._own[self._node].newest[-1]
        for node in NODES if self._has_records else ():
            self._publishers[node].publish(replace(run, skew_ms=None if node == run.node else 1))


def write(events: list[Event], directory: Path) -> None:
    """Replace the event file of a node."""
    for file in directory.glob("events-*.jsonl"):
        file.unlink()
    files = [bytearray()]
    for line in map(as_json, events):
        if len(files[-1]) + len(line) >= FILE_BYTES:
            files.append(bytearray())
        files[-1] += line + b"\n"
    for serial, data in enumerate(files, 1):
        (directory / f"events-{serial:010}.jsonl").write_bytes(data)


def seconds(cluster: Cluster, runs: int, rounds: int) -> float:
    """Return how long the table takes, after a check that the command finds all runs."""

    def history(*words: str) -> bytes:
        command = [*ZRAFT, "job", "history", "--dir", str(cluster.directory), *words]
        return subprocess.run(command, env=cluster.environment, capture_output=True, check=False).stdout  # noqa: S603 - our own

    if (found := len(json.loads(history("--json")))) != runs:
        sys.exit(f"the history has {found:,} of {runs:,} runs")
    times = []
    for _ in range(rounds):
        began = time.monotonic()
        history()
        times.append(time.monotonic() - began)
    return min(times)


def measure(add_run: Callable[[Night], None], runs: int, rounds: int, *, has_records: bool) -> tuple[float, float]:
    """Return the time with stopped nodes, and with running ones."""
    night = Night(has_records=has_records)
    for _ in range(runs):
        add_run(night)
    with temporary_cluster("zh") as cluster:
        cluster.up(nodes=len(NODES))
        cluster.control("down")
        for node, events in night.events.items():
            write(events, cluster.directory / "data" / node / "events")
        stopped_s = seconds(cluster, runs, rounds)
        cluster.up(nodes=len(NODES))
        return stopped_s, seconds(cluster, runs, rounds)


def main() -> int:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3, help="for each figure; default: 3")
    rounds = parser.parse_args().rounds
    if rounds < 1:
        parser.error("--rounds must be at least 1")
    cases = {
        "moves": Night.move,
        "crash loops": Night.crash_loop,
        "power-offs": Night.power_off,
        "0.22": Night.crash_loop,
    }
    print(f"{'runs':13}{'nodes':9}" + "".join(f"{size:10,}" for size in SIZES) + f"{'ratio':>8}")
    ratios = []
    for name, add_run in cases.items():
        small, large = (measure(add_run, size, rounds, has_records=name != "0.22") for size in SIZES)
        for nodes, small_s, large_s in zip(("stopped", "running"), small, large, strict=True):
            ratios.append(large_s / small_s)
            print(f"{name:13}{nodes:9}{small_s:8.2f} s{large_s:8.2f} s{ratios[-1]:8.1f}", flush=True)
    return int(max(ratios) > RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
