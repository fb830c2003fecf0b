#!/usr/bin/env python3
"""Measures how long ``zraft cluster up --nodes 5 --detach`` takes, without and with ``--http``, in turns.

    scripts/bench/start.py [--rounds N] [--port PORT]

Each start makes a new cluster. The first round only fills the caches, and does not count.
"""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time

CLUSTER = (sys.executable, "-m", "zraft", "cluster")


def start_s(*flags: str) -> float:
    """Return the seconds until the command returns."""
    with tempfile.TemporaryDirectory(prefix="zs") as place:
        began = time.monotonic()
        _run("up", "--dir", place, "--nodes", "5", "--detach", *flags)
        seconds = time.monotonic() - began
        _run("down", "--dir", place)
    return seconds


def _run(*words: str) -> None:
    subprocess.run([*CLUSTER, *words], stdout=subprocess.DEVNULL, check=True)  # noqa: S603 - our own command


def main() -> None:
    """Print both medians, and their ratio."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--port", default="31379", help="the first of five free ports")
    options = parser.parse_args()
    rounds = [(start_s(), start_s("--http", options.port)) for _ in range(1 + options.rounds)]
    plain, with_http = map(statistics.median, zip(*rounds[1:], strict=True))
    print(f"without --http {plain:.2f} s, with it {with_http:.2f} s: {with_http / plain:.2f} times as long")


if __name__ == "__main__":
    main()
