"""Lets system calls of a node, its guard, its keepers and its scripts fail, and then kills the node.

    scripts/faults/system-calls                          every call, error and place
    scripts/faults/system-calls --seconds 180            as many as fit, in an order that the seed decides
    scripts/faults/system-calls --only openat:ENFILE:13  this one

strace counts the calls of each process apart, so "openat:ENFILE:13" lets the 13th `openat` of each process fail. The node leads a cluster of
one, and its leader script holds a lock. After the failure the node is killed and started again. There must never be two leader scripts,
the new node must run its script, and when it has stopped, no process may be left. Exit code 1 if that was not so.
"""

import argparse
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from tests.support.awaiting import Overdue, eventually
from tests.support.executables import write_program
from tests.support.sandbox import ZRAFT, children, clean_environment, kill_all, processes_of

PLACES = (1, 2, 3, 5, 8, 13, 21, 34, 55, 89, 144, 233, 377)
LED_S = 4.0
"""How long the first node may take to run its script. With some failures it never does."""
PATIENCE_S = 25.0
CALLS = {
    "openat": "ENOENT EACCES EMFILE ENFILE ENOSPC EIO ENOMEM EINTR",
    "read": "EIO EINTR EAGAIN",
    "write": "ENOSPC EIO EPIPE EAGAIN EINTR",
    "pwritev": "ENOSPC EIO EDQUOT EINTR",
    "pread64": "EIO",
    "fdatasync": "EIO ENOSPC",
    "fsync": "EIO",
    "ftruncate": "ENOSPC EIO",
    "fallocate": "ENOSPC",
    "rename": "ENOSPC EIO EACCES",
    "unlink": "EIO EACCES",
    "mkdir": "ENOSPC EACCES",
    "getdents64": "EIO ENOMEM",
    "newfstatat": "EACCES ENOMEM",
    "pipe2": "EMFILE ENFILE",
    "dup": "EMFILE",
    "dup2": "EBUSY",
    "fcntl": "EMFILE EAGAIN",
    "flock": "EINTR ENOLCK",
    "eventfd2": "EMFILE ENFILE",
    "epoll_create1": "EMFILE",
    "epoll_ctl": "ENOMEM ENOSPC",
    "epoll_wait": "EINTR",
    "poll": "EINTR ENOMEM",
    "timerfd_create": "EMFILE",
    "timerfd_settime": "EINVAL",
    "socket": "EMFILE ENOBUFS",
    "bind": "EADDRINUSE EACCES",
    "listen": "EADDRINUSE",
    "accept4": "ECONNABORTED EINTR",
    "connect": "ECONNREFUSED EAGAIN",
    "recvfrom": "EINTR ECONNRESET",
    "sendto": "EPIPE ENOBUFS",
    "clone": "EAGAIN ENOMEM",
    "clone3": "EAGAIN ENOMEM",
    "vfork": "EAGAIN",
    "execve": "EAGAIN ENOMEM EACCES",
    "wait4": "EINTR",
    "kill": "EPERM ESRCH",
    "prctl": "EPERM",
    "setsid": "EPERM",
    "setpriority": "EACCES",
    "mlockall": "ENOMEM EPERM",
    "mmap": "ENOMEM",
    "brk": "ENOMEM",
    "getrandom": "EINTR",
}
"""The system calls that node, guard, keeper and script use, and the errors that each may have."""
STARTING = ("clone", "clone3", "vfork", "execve")
"""If the first of these fails, it does so in each new process. Then a guard can never run the script that it owes, and the next node rightly
waits for it until it is gone."""
# With another exit code for a lock that is taken, a failure of `flock` itself is no overlap.
# The script has a child, since the kernel itself ends a script whose keeper dies, but not its children.
LEADER = """#!/bin/sh
exec 9>>{place}/lock
flock -n -E 42 9
[ $? = 42 ] && echo overlap >>{place}/told && flock 9
sleep 1000 &
echo leader >>{place}/told
wait
"""
FOLLOWER = "#!/bin/sh\nexit 0\n"


class Injection(NamedTuple):
    """One failure: the call, its error, and how often the call succeeds before, plus one."""

    call: str
    error: str
    place: int

    def __str__(self) -> str:
        return ":".join(map(str, self))


def every() -> list[Injection]:
    """Return all failures."""
    return [
        Injection(call, error, place) for call, errors in CALLS.items() for error in errors.split() for place in PLACES
    ]


class Trial:
    """A node in a directory of its own."""

    def __init__(self, injection: Injection) -> None:
        self.injection = injection
        self.place = Path(tempfile.mkdtemp(prefix="zi", dir="/tmp"))
        for name, text in (("leader.sh", LEADER), ("follower.sh", FOLLOWER)):
            write_program(self.place / name, text.format(place=self.place))
        ends = {end: f"ipc://n1.{end}" for end in ("peer", "client", "events")}
        hooks = {"leader": str(self.place / "leader.sh"), "follower": str(self.place / "follower.sh"), "grace_ms": 200}
        document = {"cluster": {"id": "00000000000000aa"}, "nodes": [{"id": "n1", **ends}], "hooks": hooks}
        (self.place / "c.yaml").write_text(json.dumps(document))
        self._started: list[subprocess.Popen[bytes]] = []

    def run(self) -> str:
        """Return what went wrong; empty if nothing did."""
        try:
            return self._run()
        finally:
            kill_all(self.place)
            for process in self._started:
                process.wait()

    def _run(self) -> str:
        call, error, place = self.injection
        inject = ["-e", f"trace={call}", "-e", f"inject={call}:error={error}:when={place}"]
        strace = self._start("strace", "-f", "--seccomp-bpf", "-qq", "-o", "/dev/null", *inject)
        _happens(lambda: "leader" in self._told() or strace.poll() is not None, LED_S)
        for pid in children(strace.pid):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        before = len(self._told())
        old, node = self._left(), self._start()
        runs = _happens(lambda: "leader" in self._told()[before:], PATIENCE_S)
        if not runs and place == 1 and call in STARTING:
            for pid in old:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            runs = _happens(lambda: "leader" in self._told()[before:], PATIENCE_S)
        if not runs:
            return f"the next node does not run its script (exit code {node.poll()}): {self._last_line()}"
        node.terminate()
        if not _happens(lambda: node.poll() is not None and not self._left(), PATIENCE_S):
            return f"left after the end: {self._left()}"
        return "two leader scripts at once" if "overlap" in self._told() else ""

    def _start(self, *prefix: str) -> subprocess.Popen[bytes]:
        command = [*prefix, *ZRAFT, "node", "run", "--id", "n1", "--config", str(self.place / "c.yaml")]
        with (self.place / "out").open("ab") as out:
            process = subprocess.Popen(
                command,
                cwd=self.place,
                env=clean_environment(self.place),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
            )
        self._started.append(process)
        return process

    def _told(self) -> list[str]:
        told = self.place / "told"
        return told.read_text().split() if told.exists() else []

    def _last_line(self) -> str:
        return (self.place / "out").read_text(errors="replace").strip().rpartition("\n")[2]

    def _left(self) -> list[int]:
        return processes_of(self.place)


def _happens(condition: Callable[[], bool], within_s: float) -> bool:
    try:
        eventually("the next step of the trial", condition, within_s)
    except Overdue:
        return False
    return True


def campaign(injections: list[Injection], seconds: float, jobs: int) -> Iterator[tuple[Injection, str, Path]]:
    """Try the failures one after the other, until the time is over; yield what went wrong, and where its files are."""
    until = time.monotonic() + seconds

    def attempt(injection: Injection) -> tuple[Injection, str, Path] | None:
        if time.monotonic() > until:
            return None
        trial = Trial(injection)
        wrong = trial.run()
        if not wrong:
            shutil.rmtree(trial.place, ignore_errors=True)
        return injection, wrong, trial.place

    with ThreadPoolExecutor(jobs) as pool:
        yield from filter(None, pool.map(attempt, injections))


def main(arguments: list[str]) -> int:
    """Run as a command; return the exit code."""
    parser = argparse.ArgumentParser(
        prog="scripts/faults/system-calls", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=float("inf"))
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--only", metavar="CALL:ERROR:PLACE")
    asked = parser.parse_args(arguments)
    if asked.only:
        call, error, place = asked.only.split(":")
        chosen = [Injection(call, error, int(place))]
    else:
        chosen = every()
        random.Random(asked.seed).shuffle(chosen)
    if shutil.which("strace") is None:
        print("STRACE IS MISSING, so no system call was made to fail: apt-get install strace")
        return 0
    tried, wrong = 0, 0
    for injection, what, place in campaign(chosen, asked.seconds, asked.jobs):
        tried += 1
        if what:
            wrong += 1
            print(f"{injection}: {what}; see {place}", flush=True)
    print(f"{tried} of {len(chosen)} failures tried, {wrong} went wrong (seed {asked.seed})")
    return 1 if wrong else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # The trials that run come to their end.
    sys.exit(main(sys.argv[1:]))
