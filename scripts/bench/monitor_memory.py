"""Measures the memory of the monitor's screen beside a job that prints steadily, on five nodes.

    .venv/bin/python -m scripts.bench.monitor_memory [--events N] [--every N]

Each line of the job makes two events: one of output, and one of the log. The job numbers its lines, and the count is
read from the monitor's pane. It prints a little less than the 200 lines a second that a guard passes on.

The monitor has 39 MiB at first, and 43 MiB after both 20,000 and 40,000 events.
"""

import argparse
import re
import sys
import time
from contextlib import closing

import psutil

from tests.cli.command_process import Terminal
from tests.support.cluster_rig import temporary_cluster

JOB = """import itertools, time
for number in itertools.count():
    print(f"tick {number} of a job that reports each piece of its work", flush=True)
    time.sleep(1 / 190)
"""
EVENTS_PER_LINE = 2


def events_so_far(monitor: Terminal) -> int:
    """Return how many events the job has made, by the newest line on the screen."""
    return EVENTS_PER_LINE * max(map(int, re.findall(r"tick (\d+) ", str(monitor.screen()))), default=0)


def main() -> None:
    """Print the resident memory after each step."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--events", type=int, default=40_000)
    parser.add_argument("--every", type=int, default=5_000)
    options = parser.parse_args()
    with temporary_cluster("zm") as cluster:
        job = cluster.place / "job.py"
        job.write_text(JOB)
        cluster.up("--", sys.executable, job)
        with closing(Terminal("--config", str(cluster.directory / "cluster.yaml"))) as monitor:
            monitor.shows("tick ")
            (process,) = (each for each in psutil.Process().children() if "monitor" in each.cmdline())
            first = events_so_far(monitor)
            for count in range(0, options.events + 1, options.every):
                while events_so_far(monitor) - first < count:
                    time.sleep(0.2)
                print(f"after {count:>6,} events: {process.memory_info().rss / 2**20:.1f} MiB", flush=True)


if __name__ == "__main__":
    main()
