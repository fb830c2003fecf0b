"""Measures the failover of a job and of a pair of hooks, with the defaults and tuned, each on three hosts of a bridge.

* A crash is SIGKILL of the leader's node, and a freeze is SIGSTOP. Its guard keeps working in both.
* A power cut takes the link of the leader's host down, and then kills all processes there.
* The gap of the job lasts from the fault to the next start. The job exits at once on SIGTERM, and the hooks do no work.
* The managed service is such a job under supervisord. Each host has its own supervisord, which a power cut kills too.
* The gap in writes is the longest time between two answers to a client on a standby's host, which puts without a pause.

The runs do not overlap. Each takes about four minutes, of which the power cut of the default hooks takes 83 s.
"""

import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import NamedTuple

from bench_hosts import RECORD, Starts, joined_hosts, start_supervisord

from tests.promises.promises_bridge import Machine
from tests.support.executables import write_script
from tests.support.sandbox import sandbox

DEFAULT = "job, defaults"
TUNED = "job, --grace 1"
MANAGED = "--managed, defaults"
POWER_CUT = "power cut"
WRITER = """
import select, sys, time, zraft
with zraft.Client(".zraft/cluster.yaml", timeout_s=60) as client:
    client.kv.put("key", b"v")
    print("ready", flush=True)
    longest = 0
    puts_after_fault = 0
    while puts_after_fault < 10:
        began = time.monotonic()
        client.kv.put("key", b"v")
        longest = max(longest, time.monotonic() - began)
        puts_after_fault += bool(select.select([sys.stdin], [], [], 0)[0])
print(longest)
"""
"""Prints its longest wait. The end of its input tells it that the fault has begun."""

Fault = Callable[[Machine, int], AbstractContextManager[None]]
"""Harms a host, or the node with this pid, during a block."""


class Gaps(NamedTuple):
    """What one fault has cost."""

    writes_s: float
    job_s: float


def table(count: int, *, only: str | None = None) -> Iterator[str]:
    """Yield a line for each setup and fault, from `count` runs. `only` chooses one setup."""
    yield f"failover on three hosts, median of {count}, in seconds"
    yield f"  {'':50}{'writes':>8}{'job':>8}{'least':>8}{'most':>8}"
    medians = {}
    for setup, flags in _setups():
        if only not in (None, setup):
            continue
        boot = start_supervisord if setup == MANAGED else lambda _: None
        faults: dict[str, Fault] = {"crash": _crashed, "freeze": _frozen, POWER_CUT: partial(_without_power, boot)}
        with joined_hosts(*flags, boot=boot) as (_, hosts):
            for name, fault in faults.items():
                writes, job = zip(*(_measure(hosts, fault) for _ in range(count)), strict=True)
                medians[setup, name] = statistics.median(job)
                figures = (statistics.median(writes), statistics.median(job), min(job), max(job))
                yield f"  {setup:39}{name:11}" + "".join(f"{each:8.2f}" for each in figures)
    if only is None:
        ratio = medians[TUNED, POWER_CUT] / medians[DEFAULT, POWER_CUT]
        yield f"after a power cut, the tuned job has {ratio:.0%} of the default gap"


def _setups() -> Iterator[tuple[str, tuple[str, ...]]]:
    with sandbox("zs") as place:
        job = ("--", str(write_script(place / "job", f"{RECORD}; exec sleep 3600")))
        start = ("--leader-script", str(write_script(place / "start", RECORD)))
        hooks = (*start, "--follower-script", str(write_script(place / "stop", "true")))
        yield DEFAULT, job
        yield MANAGED, ("--managed", "supervisord:app")
        yield "hooks, defaults", hooks
        yield TUNED, ("--grace", "1", *job)
        yield "hooks, --follower-timeout 5 --grace 1", (*hooks, "--follower-timeout", "5", "--grace", "1")
        yield "hooks, --on-follower-failure retry", (*hooks, "--on-follower-failure", "retry")


def _measure(hosts: list[Machine], fault: Fault) -> Gaps:
    starts = Starts(hosts)
    holder = starts.holder()
    pid = holder.statuses()[holder.name]["pid"]
    standby = next(each for each in hosts if each is not holder)
    writer = standby.start(sys.executable, "-c", WRITER, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=None)
    assert writer.stdout.readline() == "ready\n", "the client cannot write"
    began = time.time()
    with fault(holder, pid):
        writes_s = float(writer.communicate()[0])
        return Gaps(writes_s, starts.gap_since(began))


@contextmanager
def _crashed(host: Machine, pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGKILL)  # Its supervisor starts it again.
    yield


@contextmanager
def _frozen(host: Machine, pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    yield
    os.kill(pid, signal.SIGCONT)


@contextmanager
def _without_power(boot: Callable[[Machine], None], host: Machine, pid: int) -> Iterator[None]:
    host.power_off()
    yield
    host.power_on()
    boot(host)
    host.zraft("cluster", "up", "--detach")
