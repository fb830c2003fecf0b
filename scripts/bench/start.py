#!/usr/bin/env python3
"""Measures the README's start, ``zraft cluster up --nodes 5 --http --detach``, and the same without ``--http``.

    scripts/bench/start.py                      without and with --http
    scripts/bench/start.py --against fb83b18f   the README's start at that commit, and now

It prints how long the command takes. Twenty seconds after the command began, it adds up the CPU time and the memory of
the command and all processes of the cluster. Memory is PSS, which divides a shared page among the processes that share
it. Each start makes a new cluster, the two sides take turns, and the figures are medians. It needs Linux.
"""

import argparse
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from checkouts import ROOT, unpack
from processor_time import family_of, processor_s

AFTER_S = 20


class Side(NamedTuple):
    """One way to start."""

    name: str
    code: Path
    """The checkout whose zraft runs."""
    flags: tuple[str, ...]


class Figures(NamedTuple):
    """What a start has cost."""

    start_s: float
    cpu_s: float
    pss_mib: float


def measure(side: Side) -> Figures:
    """Start a new cluster, leave it alone, and return its costs."""
    with tempfile.TemporaryDirectory(prefix="zs") as place:
        began, before_s = time.monotonic(), _children_s()
        _cluster(side, place, "up", "--nodes", "5", *side.flags, "--detach")
        try:
            start_s, command_s = time.monotonic() - began, _children_s() - before_s
            supervisor = int(re.findall(r"supervisor (\d+)\)", _cluster(side, place, "status"))[0])
            time.sleep(max(0.0, began + AFTER_S - time.monotonic()))
            cpu_s = command_s + processor_s([supervisor])
            return Figures(start_s, cpu_s, sum(map(_pss_mib, family_of([supervisor]))))
        finally:
            _cluster(side, place, "down")


def _cluster(side: Side, place: str, *words: str) -> str:
    command = [sys.executable, "-m", "zraft", "cluster", *words]
    environment = os.environ | {"PYTHONPATH": str(side.code)}
    return subprocess.check_output(command, cwd=place, env=environment, text=True)  # noqa: S603 - our own command


def _children_s() -> float:
    times = os.times()
    return times.children_user + times.children_system


def _pss_mib(pid: int) -> float:
    rollup = Path(f"/proc/{pid}/smaps_rollup").read_text()
    return int(re.findall(r"^Pss: +(\d+) kB$", rollup, re.MULTILINE)[0]) / 1024


def compare(first: Side, second: Side, rounds: int) -> None:
    """Measure both sides in turns; print their medians, and the ratios of the second to the first."""
    measured = [(measure(first), measure(second)) for _ in range(rounds)]
    before = _medians([pair[0] for pair in measured])
    after = _medians([pair[1] for pair in measured])
    ratios = Figures(*(new / old for old, new in zip(before, after, strict=True)))
    print(f"{'':16}{'start, s':>10}{'CPU, s':>10}{'PSS, MiB':>10}")
    for name, figures in ((first.name, before), (second.name, after), ("ratio", ratios)):
        print(f"{name:16}{figures.start_s:10.2f}{figures.cpu_s:10.2f}{figures.pss_mib:10.2f}")


def _medians(rounds: list[Figures]) -> Figures:
    return Figures(*map(statistics.median, zip(*rounds, strict=True)))


def main() -> None:
    """Measure what the options ask for."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--against", metavar="COMMIT")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, default=31379, help="the first of five free ports")
    options = parser.parse_args()
    http = ("--http", str(options.port))
    if options.against is None:
        compare(Side("without --http", ROOT, ()), Side("with --http", ROOT, http), options.rounds)
        return
    with tempfile.TemporaryDirectory(prefix="zs") as place:
        unpack(options.against, place)
        compare(Side(options.against, Path(place), http), Side("this checkout", ROOT, http), options.rounds)


if __name__ == "__main__":
    main()
