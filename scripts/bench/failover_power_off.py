"""Measures the failover of a pair of hooks with and without a power-off hook, each on three hosts of a bridge.

* Each host has a stand-in for a service manager. Between the leader hook and the follower hook, its service reports to
  an observer every 20 ms. The observer is outside the hosts, and the reports bypass the cluster's network.
* A power cut takes the link of the leader's host down, and then kills all processes there.
* A freeze unplugs that host and stops all its processes, as with a suspended virtual machine.
* The power-off hook asks a switch, which cuts the target's power at once, and then confirms that.
* The gap lasts from the fault to the first report of another host. A frozen host then resumes, if it still has power.
  The copies are the hosts that report in the next two seconds.

The four cases have a cluster each, and run side by side. A run takes 100 s, since a case without the hook takes 83 s.
"""

import os
import select
import statistics
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from bench_hosts import PATIENCE_S, RECORD, Starts, joined_hosts

from tests.promises.promises_bridge import Bridge, Machine
from tests.support.awaiting import eventually
from tests.support.executables import write_script
from tests.support.sandbox import sandbox
from tests.support.worker import Worker

POWER_CUT = "power cut"
FREEZE = "freeze"
FAULTS = (POWER_CUT, FREEZE)
OBSERVATION_S = 2.0
SERVICE = """
import os, sys, time
name, switched_on, reports = sys.argv[1:]
with open(reports, "a", buffering=1) as observer:
    while True:
        if os.path.exists(switched_on):
            observer.write(f"{name} {time.monotonic()}\\n")
        time.sleep(0.02)
"""


class Case(NamedTuple):
    """One line of the table."""

    fault: str
    has_hook: bool


class Outcome(NamedTuple):
    """What the observer has seen of one fault."""

    gap_s: float
    copies: int
    load: float
    """The load average of the last minute, at the end of the gap."""


def table(count: int) -> Iterator[str]:
    """Yield a line for each case, from `count` runs."""
    cases = [Case(fault, has_hook) for fault in FAULTS for has_hook in (False, True)]
    with ExitStack() as ending, ThreadPoolExecutor(len(cases)) as pool:
        sites = [ending.enter_context(_site(case)) for case in cases]
        outcomes = dict(zip(cases, pool.map(lambda site: [site.measure() for _ in range(count)], sites), strict=True))
    yield f"a pair of hooks on three hosts, median of {count}, in seconds"
    yield f"  {'':28}{'gap':>8}{'least':>8}{'most':>8}{'copies':>8}{'load':>8}"
    medians = {}
    for case, runs in outcomes.items():
        gaps = [each.gap_s for each in runs]
        medians[case] = statistics.median(gaps)
        setup = "with the hook" if case.has_hook else "without the hook"
        figures = "".join(f"{each:8.2f}" for each in (medians[case], min(gaps), max(gaps)))
        copies = max(each.copies for each in runs)
        load = max(each.load for each in runs)
        yield f"  {case.fault:11}{setup:17}{figures}{copies:8}{load:8.1f}"
    for fault in FAULTS:
        ratio = medians[Case(fault, has_hook=False)] / medians[Case(fault, has_hook=True)]
        yield f"after a {fault}, the service is back {ratio:.0f} times sooner with the hook"


class Site:
    """The three hosts of a case, with their services and their observer."""

    def __init__(self, fault: str, place: Path, bridge: Bridge, hosts: list[Machine]) -> None:
        self._fault = fault
        self._place = place
        self._bridge = bridge
        self._hosts = hosts
        self._starts = Starts(hosts)
        self._reports = place / "reports"
        self._reports.touch()
        for host in hosts:
            self._start_service_manager(host)

    def measure(self) -> Outcome:
        """Inject the fault into the host that has the service, and bring that host back afterwards."""
        holder = self._starts.holder()
        self._reports.write_text("")
        eventually("the service reports", lambda: holder.name in self._seen_since(0))
        with self._harmed(holder) as began:
            gap_s = self._await_successor(holder, began) - began
            load = os.getloadavg()[0]
            resumed_at = time.monotonic()
        time.sleep(OBSERVATION_S)
        copies = len(self._seen_since(resumed_at))
        if not holder.processes():
            self._boot(holder)
        return Outcome(gap_s, copies, load)

    @contextmanager
    def _harmed(self, host: Machine) -> Iterator[float]:
        """Give the time of the fault. A freeze ends with the block."""
        began = time.monotonic()
        if self._fault == POWER_CUT:
            host.power_off()
            yield began
        else:
            with host.frozen(), self._bridge.unplugged(host):
                yield began

    def _await_successor(self, holder: Machine, began: float) -> float:
        """Return the time of the first report of another host."""

        def first_report() -> float | None:
            return min((at for name, at in self._seen_since(began).items() if name != holder.name), default=None)

        return float(eventually("another host has the service", first_report, PATIENCE_S))

    def _seen_since(self, moment: float) -> dict[str, float]:
        """Return the first report of each host after that time."""
        first: dict[str, float] = {}
        for name, at in map(str.split, self._reports.read_text().split("\n")[:-1]):
            if float(at) > moment:
                first.setdefault(name, float(at))
        return first

    def _boot(self, host: Machine) -> None:
        (self._place / f"{host.name}.up").unlink()
        host.power_on()
        self._start_service_manager(host)
        host.zraft("cluster", "up", "--detach")

    def _start_service_manager(self, host: Machine) -> None:
        host.start(sys.executable, "-Sc", SERVICE, host.name, self._place / f"{host.name}.up", self._reports)


@contextmanager
def _site(case: Case) -> Iterator[Site]:
    with sandbox("zs") as place:
        start = write_script(place / "start", f"touch {place}/$ZRAFT_NODE.up; {RECORD}")
        stop = write_script(place / "stop", f"rm -f {place}/$ZRAFT_NODE.up")
        off = write_script(place / "off", f'echo "$ZRAFT_TARGET" > {place}/requests; read _ < {place}/answers')
        flags = ["--leader-script", str(start), "--follower-script", str(stop)]
        if case.has_hook:
            flags += ["--power-off-script", str(off)]
        with joined_hosts(*flags) as (bridge, hosts), _switch(place, hosts):
            yield Site(case.fault, place, bridge, hosts)


@contextmanager
def _switch(place: Path, hosts: list[Machine]) -> Iterator[None]:
    """Power off each host that is named in the pipe ``requests``, and confirm that in the pipe ``answers``."""
    by_name = {host.name: host for host in hosts}
    os.mkfifo(place / "requests")
    os.mkfifo(place / "answers")
    with (place / "requests").open("r+b", 0) as requests, (place / "answers").open("r+b", 0) as answers:

        def serve() -> None:
            if select.select([requests], [], [], 0.2)[0]:
                by_name[requests.readline().decode().strip()].power_off()
                answers.write(b"off\n")

        with Worker(serve):
            yield
