#!/usr/bin/env python3
"""Measures failovers, on clusters of its own. Run it on a quiet host, with the Python of the tests.

    etcd         writes, leader script and singleton, beside the newest etcd on the PATH
    supervisord  the time without a running job, beside supervisord
    keepalived   the floating IP, beside keepalived
    tuning       the settings that `zraft help failover` shows
    jobs         a job and a pair of hooks, with the defaults and tuned: after a crash, a freeze and a power cut
    managed      only the rows of `jobs` for --managed, under supervisord
    power-off    a pair of hooks with and without a power-off hook: after a power cut, and with a frozen host

The last five need root, for network namespaces. failover_PART.py has the method of a part.
On Debian: apt install etcd-server etcd-client supervisor keepalived iproute2 nftables
"""

import argparse
import os
import platform
from collections.abc import Callable, Iterator
from functools import partial

import failover_etcd
import failover_jobs
import failover_keepalived
import failover_power_off
import failover_supervisord
import failover_tuning

import zraft

PARTS: dict[str, Callable[[int], Iterator[str]]] = {
    "etcd": failover_etcd.table,
    "supervisord": failover_supervisord.table,
    "keepalived": failover_keepalived.table,
    "tuning": failover_tuning.table,
    "jobs": failover_jobs.table,
    "managed": partial(failover_jobs.table, only=failover_jobs.MANAGED),
    "power-off": failover_power_off.table,
}


def main() -> None:
    """Print the table of each part."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="+", choices=PARTS)
    parser.add_argument("--runs", type=int, default=9, help="for each figure; default: 9")
    args = parser.parse_args()
    if args.runs < 1:
        parser.error("--runs must be at least 1")
    if os.geteuid() and {*args.parts} & {"keepalived", "tuning", "jobs", "managed", "power-off"}:
        parser.error("network namespaces need root")
    host = f"{platform.system()} {platform.release()}, {os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}"
    print(f"zraft {zraft.__version__}, Python {platform.python_version()}, {host}")
    for part in args.parts:
        for line in PARTS[part](args.runs):
            print(line, flush=True)


if __name__ == "__main__":
    main()
