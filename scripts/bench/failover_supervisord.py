"""Measures the time without a running job, on three nodes of zraft and under supervisord.

Both run the same shell script, which notes the time when it starts to work and when it exits. supervisord has its
defaults, except that it restarts the job after any exit, and never gives up.

* A crash is ``kill -9`` of a job that has run for three seconds, under a new cluster or supervisord each time.
* A worker that recycles itself exits with 0 after 1.5 s.
* In an outage the job exits with 1, as if its database were away. The gap counts from the end of the outage.

The figure of an outage is the rest of the backoff during which the outage ends, so it is partly luck. zraft's backoff
is 10 s at most, and supervisord's grows by a second with each try. After single outages of 5, 34 and 70 s, zraft took
2.4, 2.1 and 6.6 s, and supervisord 0.1, 3.2 and 0.3 s.
"""

import os
import shutil
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from bench_clusters import run

from tests.support.awaiting import eventually

STEADY_S = 3
OUTAGES_S = (5, 34, 70)
PATIENCE_S = 400
JOB = """
[ -e outage ] && exit 1
echo "start $(date +%s.%N) $$" >> times
[ "$1" = recycles ] || exec sleep 1000
sleep 1.5
echo "exit $(date +%s.%N) $$" >> times
"""
SUPERVISORD = """
[supervisord]
nodaemon = true
childlogdir = {place}
[program:job]
command = sh job.sh {behaviour}
directory = {place}
autorestart = true
startretries = 1000
"""


class Mark(NamedTuple):
    """A line that the job has noted."""

    what: str
    at: float
    pid: int


class Job:
    """The job's directory."""

    def __init__(self, place: str) -> None:
        self.place = Path(place)
        (self.place / "job.sh").write_text(JOB)
        (self.place / "times").touch()

    def marks(self) -> list[Mark]:
        """Return what the job has noted so far."""
        lines = map(str.split, (self.place / "times").read_text().splitlines())
        return [Mark(what, float(at), int(pid)) for what, at, pid in lines]

    def start_after(self, moment: float) -> Mark:
        """Wait for the first start after that time."""
        return eventually(
            "the job starts",
            lambda: next((each for each in self.marks() if each.what == "start" and each.at > moment), None),
            PATIENCE_S,
        )


Manager = Callable[[str], AbstractContextManager[Job]]
"""Runs the job with a behaviour, which is ``stays`` or ``recycles``."""


@contextmanager
def under_zraft(behaviour: str) -> Iterator[Job]:
    """Run the job on three nodes."""
    with tempfile.TemporaryDirectory(prefix="zb-") as place:
        job, flags = Job(place), ("--on-success", "restart") if behaviour == "recycles" else ()
        run(place, "cluster", "up", "--nodes", "3", "--detach", *flags, "--", "sh", "job.sh", behaviour)
        try:
            yield job
        finally:
            run(place, "cluster", "down")


@contextmanager
def under_supervisord(behaviour: str) -> Iterator[Job]:
    """Run the job under a new supervisord."""
    with tempfile.TemporaryDirectory(prefix="zb-") as place:
        job = Job(place)
        (job.place / "job.conf").write_text(SUPERVISORD.format(place=place, behaviour=behaviour))
        with subprocess.Popen(["supervisord", "-c", "job.conf"], cwd=place, stdout=subprocess.DEVNULL) as process:  # noqa: S607
            try:
                yield job
            finally:
                process.terminate()


def crash_gap_s(manager: Manager) -> float:
    """Return the time from a crash to the next start."""
    with manager("stays") as job:
        pid = job.start_after(0).pid
        time.sleep(STEADY_S)
        crashed_at = time.time()
        os.kill(pid, signal.SIGKILL)
        return job.start_after(crashed_at).at - crashed_at


def recycling_gap_s(manager: Manager, count: int) -> float:
    """Return the mean time from an exit with 0 to the next start."""
    with manager("recycles") as job:
        eventually("all runs", lambda: len(job.marks()) > 2 * count, PATIENCE_S + 3 * count)
        return statistics.mean(after.at - end.at for end, after in pairwise(job.marks()) if end.what == "exit")


def outage_gap_s(manager: Manager, outage_s: float) -> float:
    """Return the time from the end of an outage to the next start."""
    with manager("stays") as job:
        pid = job.start_after(0).pid
        time.sleep(STEADY_S)
        (job.place / "outage").touch()
        os.kill(pid, signal.SIGKILL)
        time.sleep(outage_s)
        over_at = time.time()
        (job.place / "outage").unlink()
        return job.start_after(over_at).at - over_at


def table(count: int) -> Iterator[str]:
    """Yield a line for each case: the median of `count` crashes, the mean of 3 × `count` restarts, and the outages."""
    if shutil.which("supervisord") is None:
        raise SystemExit("supervisord is not on the PATH; on Debian: apt install supervisor")
    version = subprocess.check_output(["supervisord", "--version"], text=True).strip()  # noqa: S607
    managers = (under_zraft, under_supervisord)
    yield f"| no job runs, after | zraft | supervisord {version} | ratio |"
    yield "|---|---:|---:|---:|"
    yield _row("a crash", *(statistics.median(crash_gap_s(each) for _ in range(count)) for each in managers))
    yield _row("an exit with 0", *(recycling_gap_s(each, 3 * count) for each in managers))
    for outage_s in OUTAGES_S:
        with ThreadPoolExecutor() as threads:  # Both mostly wait.
            yield _row(f"the end of an outage of {outage_s} s", *threads.map(outage_gap_s, managers, [outage_s] * 2))


def _row(case: str, ours_s: float, theirs_s: float) -> str:
    return f"| {case} | {ours_s:.3f} s | {theirs_s:.3f} s | {ours_s / theirs_s:.2f} |"
