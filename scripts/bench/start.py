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
from contextlib import closing
from http.client import HTTPConnection

CLUSTER = (sys.executable, "-m", "zraft", "cluster")


def start_s(port: int = 0) -> tuple[float, float]:
    """Return the seconds until the command returns, and until all gateways have answered; none without a port."""
    with tempfile.TemporaryDirectory(prefix="zs") as place:
        began = time.monotonic()
        _run("up", "--dir", place, "--nodes", "5", "--detach", *(("--http", str(port)) if port else ()))
        seconds = time.monotonic() - began
        for each in range(port, port + 5) if port else ():
            with closing(HTTPConnection("127.0.0.1", each, timeout=60)) as gateway:
                gateway.request("GET", "/version")
                gateway.getresponse().read()
        loaded = time.monotonic() - began
        _run("down", "--dir", place)
    return seconds, loaded


def _run(*words: str) -> None:
    subprocess.run([*CLUSTER, *words], stdout=subprocess.DEVNULL, check=True)  # noqa: S603 - our own command


def main() -> None:
    """Print the medians, and their ratios."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--port", type=int, default=31379, help="the first of five free ports")
    options = parser.parse_args()
    rounds = [(start_s()[0], *start_s(options.port)) for _ in range(1 + options.rounds)]
    plain, with_http, loaded = map(statistics.median, zip(*rounds[1:], strict=True))
    print(f"without --http {plain:.2f} s, with it {with_http:.2f} s: {with_http / plain:.2f} times as long")
    print(f"until all gateways have answered {loaded:.2f} s: {loaded / plain:.2f} times as long")


if __name__ == "__main__":
    main()
