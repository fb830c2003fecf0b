#!/usr/bin/env python3
"""Measures the CPU time of short commands, beside an earlier commit.

    scripts/bench/commands.py --against e55372c7

Both sides talk to one cluster of three nodes. They take turns, and the figures are medians. The ratio is the median of
the rounds' ratios, since the speed of a host drifts.
"""

import argparse
import os
import resource
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from checkouts import ROOT, unpack

LINES = ("kv put a b", "kv get a", "status", "health --id n1", "leader", "--help", "lock a -- true")
_AS_INSTALLED = "from zraft.cli.main import run; run()"


def cpu_ms(code: Path, place: str, line: str) -> float:
    """Run a command with the zraft of a checkout; return its CPU time."""
    before = _children_s()
    command = [sys.executable, "-c", _AS_INSTALLED, *line.split()]
    environment = os.environ | {"PYTHONPATH": str(code)}
    subprocess.run(command, cwd=place, env=environment, stdout=subprocess.DEVNULL, check=True)  # noqa: S603
    return (_children_s() - before) * 1_000


def _children_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def main() -> None:
    """Print a row for each command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--against", metavar="COMMIT", required=True)
    parser.add_argument("--rounds", type=int, default=21)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="zs") as earlier, tempfile.TemporaryDirectory(prefix="zs") as place:
        unpack(options.against, earlier)
        cpu_ms(ROOT, place, "cluster up --nodes 3 --detach")
        try:
            print(f"{'CPU, ms':16}{options.against:>10}{'now':>10}{'ratio':>10}")
            for line in LINES:
                rounds = [[cpu_ms(code, place, line) for code in (Path(earlier), ROOT)] for _ in range(options.rounds)]
                before, after = map(statistics.median, zip(*rounds, strict=True))
                ratio = statistics.median(new / old for old, new in rounds)
                print(f"{line:16}{before:10.0f}{after:10.0f}{ratio:10.2f}", flush=True)
        finally:
            cpu_ms(ROOT, place, "cluster down")


if __name__ == "__main__":
    main()
