"""Measures the memory of a node and its guard beside a worker that exits every second, with --on-success restart.

    .venv/bin/python -m scripts.bench.restart_memory [--restarts N] [--every N] [--lines N]

The job has a follower script. The node keeps its newest 1,000 events, so it grows until it has that many.
With --lines 50, each run prints 50 lines, and that takes only 20 restarts.

Over 300 restarts, the guard stays at 13.7 MiB, and the node goes from 26.8 to 28.4 MiB.
"""

import argparse
import time

import psutil

from tests.support.cluster_rig import temporary_cluster


def own_kib(pid: int) -> int:
    """Return the resident memory of a process, without mapped files."""
    memory = psutil.Process(pid).memory_info()
    return int(memory.rss - memory.shared) // 1_024


def main() -> None:
    """Print the memory after each step."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--restarts", type=int, default=300)
    parser.add_argument("--every", type=int, default=25)
    parser.add_argument("--lines", type=int, default=0)
    options = parser.parse_args()
    with temporary_cluster("zr") as cluster:
        flags = ("--wait", "--on-success", "restart", "--follower-script", "true")
        cluster.up(*flags, "--", "sh", "-c", f"seq {options.lines}; echo >>runs; exec sleep 1.1", nodes=1)
        node = cluster.status()["n1"]
        for count in range(0, options.restarts + 1, options.every):
            while (cluster.place / "runs").stat().st_size <= count:
                time.sleep(0.2)
            sizes = f"guard {own_kib(node['guard_pid']):,} KiB, node {own_kib(node['pid']):,} KiB"
            print(f"after {count:>5,} restarts: {sizes}", flush=True)
        print(cluster.run("status", code=None).stdout)


if __name__ == "__main__":
    main()
