#!/usr/bin/env python3
"""Measures a change of the job on five idle nodes, beside a restart of the job, and what many reloads leave behind.

    scripts/bench/job_change.py                 the times of both commands
    scripts/bench/job_change.py --reloads 200   also the nodes' descriptors, threads and memory

``zraft job set --wait --watch 0`` and ``zraft job restart --watch 0`` take turns, and the figures are medians. The
reloads change a job with a health check. Their figures are sums over the nodes, after a tenth of them and after all.
The exit code is 1 if the pid of a node has changed. It needs Linux.
"""

import argparse
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path


def zraft(place: str, *words: str) -> str:
    """Run a command, and return its output."""
    command = [sys.executable, "-m", "zraft", *words]
    return subprocess.run(command, cwd=place, text=True, capture_output=True, check=True).stdout  # noqa: S603 - our own


def seconds(place: str, *words: str) -> float:
    """Return how long a command takes."""
    began = time.monotonic()
    zraft(place, *words)
    return time.monotonic() - began


def node_pids(place: str) -> list[int]:
    """Return the process of each node."""
    return [row["pid"] for row in json.loads(zraft(place, "cluster", "status", "--json"))["nodes"]]


def compare_commands(place: str, rounds: int) -> None:
    """Print the times of a change and of a restart, and their ratio."""
    changes, restarts = [], []
    for number in range(rounds):
        changes.append(seconds(place, "job", "set", "--wait", "--watch", "0", "--", "sleep", str(3_600 + number)))
        restarts.append(seconds(place, "job", "restart", "--watch", "0"))
    change_s, restart_s = statistics.median(changes), statistics.median(restarts)
    print(f"job set {change_s:.2f} s, job restart {restart_s:.2f} s, ratio {change_s / restart_s:.2f}")


def reload_often(place: str, count: int) -> None:
    """Edit the file and reload it `count` times; print what the nodes hold early on, and at the end."""
    zraft(place, "job", "set", "--check", "exit 0", "--", "sleep", "7200")
    file = Path(place, ".zraft", "cluster.yaml")
    text = file.read_text()
    for number in range(1, count + 1):
        file.write_text(text.replace("7200", str(7_200 + number)))
        zraft(place, "job", "reload")
        if number in (count // 10, count):
            zraft(place, "job", "start", "--watch", "0")  # It waits until the job is ready.
            print(f"after {number} reloads: {_holdings(node_pids(place))}")


def _holdings(pids: list[int]) -> str:
    descriptors = sum(len(os.listdir(f"/proc/{pid}/fd")) for pid in pids)
    threads = sum(len(os.listdir(f"/proc/{pid}/task")) for pid in pids)
    statuses = "".join(Path(f"/proc/{pid}/status").read_text() for pid in pids)
    memory_mib = sum(map(int, re.findall(r"^RssAnon:\s+(\d+) kB$", statuses, re.MULTILINE))) / 1024
    return f"{descriptors} descriptors, {threads} threads, {memory_mib:.1f} MiB"


def main() -> int:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--reloads", type=int, default=0)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="zc") as place:
        zraft(place, "cluster", "up", "--nodes", "5", "--detach", "--wait", "--", "sleep", "1800")
        try:
            before = node_pids(place)
            compare_commands(place, given.rounds)
            if given.reloads:
                reload_often(place, given.reloads)
            has_same_nodes = node_pids(place) == before
        finally:
            zraft(place, "cluster", "down")
    print("no node has restarted" if has_same_nodes else "a node has restarted")
    return 0 if has_same_nodes else 1


if __name__ == "__main__":
    sys.exit(main())
