"""A real job that keeps working after its stop signal, until the test lets it finish."""

import sys
import time
from typing import NamedTuple

from tests.support.awaiting import alive, eventually

SOURCE = """
import fcntl, os, signal, time
from pathlib import Path

place = Path(__file__).parent

def say(word):
    with open(place / "worker.log", "a") as log:
        log.write(f"{word} {os.environ['ZRAFT_NODE']} {os.getpid()} {os.environ['ZRAFT_GRACE_MS']}\\n")

signal.signal(signal.SIGTERM, lambda *_: say("signal"))
lock = open(place / "worker.lock", "w")
try:
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
except BlockingIOError:
    say("overlap")
say("start")
while not (place / f"finish-{os.getpid()}").exists():
    time.sleep(0.05)
say("done")
"""
GRACE_S = 0.3
FLAGS = ("--grace", str(GRACE_S), "--stop-grace", "300")


class Run(NamedTuple):
    node: str
    pid: int
    grace_ms: int


class FinishingWorker:
    def __init__(self, place):
        self.place = place
        (place / "worker.py").write_text(SOURCE)
        (place / "worker.log").touch()
        self.command = (sys.executable, str(place / "worker.py"))

    def runs(self, word):
        """Return the runs that have logged `start`, `signal` or `done`; fail if two have overlapped."""
        lines = [line.split() for line in (self.place / "worker.log").read_text().splitlines()]
        assert not [line for line in lines if line[0] == "overlap"]
        return [Run(node, int(pid), int(grace_ms)) for said, node, pid, grace_ms in lines if said == word]

    def started(self, after=None):
        """Wait for the first run, or for the one that follows `after`."""
        index = 0 if after is None else self.runs("start").index(after) + 1
        return eventually("the job has started", lambda: self.runs("start")[index:])[0]

    def keeps_working(self, run, seconds=4 * GRACE_S):
        """Wait for the stop signal, and check that the run survives it for that long."""
        eventually("the job has got its stop signal", lambda: run in self.runs("signal"))
        until = time.monotonic() + seconds
        eventually("the time is over", lambda: not alive(run.pid) or time.monotonic() > until)
        assert alive(run.pid), "the job was killed"

    def finish(self, run):
        """Let a run finish its task, and check that it got only one signal."""
        (self.place / f"finish-{run.pid}").touch()
        eventually("the job has exited", lambda: not alive(run.pid))
        assert run in self.runs("done")
        assert self.runs("signal").count(run) == 1
