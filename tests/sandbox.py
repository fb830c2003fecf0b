"""What all rigs with real processes share: a directory, an environment, and the end of every process started there."""

import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.awaiting import alive, eventually

ROOT = Path(__file__).parents[1]
ZRAFT = [sys.executable, "-m", "zraft"]
MARK = "LC_SANDBOX"
"""The variable that names the directory of a process. Detached supervisors and scripts inherit ``LC_*`` too."""


def clean_environment(place: Path | None = None) -> dict[str, str]:
    """Return the variables for a process of this checkout, without the user's ``ZRAFT_*``; marked for `place`."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("ZRAFT_")}
    return kept | {"PYTHONPATH": str(ROOT)} | ({MARK: str(place)} if place else {})


@contextmanager
def sandbox(prefix: str) -> Iterator[Path]:
    """Yield a temporary directory with a path short enough for sockets; kill its processes before it is deleted."""
    place = Path(tempfile.mkdtemp(prefix=prefix, dir="/tmp"))
    try:
        yield place
    finally:
        kill_all(place)
        shutil.rmtree(place)


def processes_of(place: Path) -> list[int]:
    """Return the running processes that are marked for `place`, or for a directory within it."""
    own, inner = (os.fsencode(f"{MARK}={place}{end}") for end in "\0/")
    pids = map(int, filter(str.isdigit, os.listdir("/proc")))
    return [pid for pid in pids if own in (found := proc_file(pid, "environ")) or inner in found]


def children(pid: int) -> list[int]:
    """Return the child processes of a process."""
    with suppress(FileNotFoundError, ProcessLookupError):
        tasks = os.listdir(f"/proc/{pid}/task")
        return [int(child) for task in tasks for child in proc_file(pid, f"task/{task}/children").split()]
    return []


def kill_all(place: Path, others: Iterable[int] = ()) -> None:
    """Kill the processes of `place`, the `others`, and all their descendants; wait until they have ended."""
    found = {*filter(alive, others)}
    while found := found | {*processes_of(place)}:
        stopped: set[int] = set()
        while running := found - stopped:  # All stop first, since each would replace a child that is killed.
            stopped |= running
            _send(running, signal.SIGSTOP)
            found.update(*map(children, running))
        _send(stopped, signal.SIGKILL)
        eventually("all processes have ended", lambda pids=stopped: not any(map(_has_threads, pids)))
        found = set()


def proc_file(pid: int, name: str) -> bytes:
    """Return a file of ``/proc/PID``; empty if the process has ended or belongs to another user."""
    try:
        with open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:
            return file.read()
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return b""


def _has_threads(pid: int) -> bool:
    """Return whether any thread of a process runs. A disk thread can still create a file after the main thread's end."""
    with suppress(FileNotFoundError, ProcessLookupError):
        return alive(pid) or len(os.listdir(f"/proc/{pid}/task")) > 1
    return False


def _send(pids: Iterable[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
