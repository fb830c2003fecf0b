"""What all rigs with real processes share: a directory, an environment, and the end of every process started there."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Self

import psutil

from tests.support.awaiting import alive, eventually
from tests.support.node_logs import shown_on_failure

ROOT = Path(__file__).parents[2]
ZRAFT = [sys.executable, "-m", "zraft"]
MARK = "LC_SANDBOX"
"""The variable that names the directory of a process. Detached supervisors and scripts inherit ``LC_*`` too."""


class Sandbox:
    """A directory and an environment. It finds all processes that were started with them, and their descendants."""

    def __init__(self, path: Path, **environment: str) -> None:
        self.path = path
        self.environment = clean_environment(path) | environment

    @classmethod
    def with_tmp(cls, path: Path) -> Self:
        """Return a sandbox whose processes keep their temporary files in it, and buffer their output."""
        (path / "tmp").mkdir()
        made = cls(path, TMPDIR=str(path / "tmp"))
        made.environment.pop("PYTHONUNBUFFERED", None)  # It would hide a missing flush.
        return made

    @contextmanager
    def running(self, *words: str | Path) -> Iterator[subprocess.Popen[str]]:
        """Run `zraft WORDS`."""
        with self.running_command([*ZRAFT, *map(str, words)], self.path) as process:
            yield process

    @contextmanager
    def running_command(
        self, command: list[str], directory: Path, **environment: str
    ) -> Iterator[subprocess.Popen[str]]:
        """Run a command in a new session with its output in a pipe; kill it after the block if it is still running."""
        process = subprocess.Popen(
            command,
            cwd=directory,
            env=self.environment | environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        try:
            yield process
        except BaseException:
            self.clear()  # Remaining children hold the pipe open and would block its reader.
            raise
        finally:
            process.kill()
            process.wait()
            assert process.stdout is not None
            process.stdout.close()

    def remains(self) -> dict[int, str]:
        """Return the running processes that were started here, directly or not, with their command lines."""
        return {pid: _command(pid) for pid in processes_of(self.path)}

    def gone(self, within_s: float) -> float:
        """Wait until no process is left; return how many seconds it took."""
        began = time.monotonic()
        eventually(lambda: f"no process is left of {self.remains()}", lambda: not self.remains(), within_s)
        return time.monotonic() - began

    def log_lines(self) -> list[str]:
        """Return the log lines of all nodes by time."""
        lines = [line for file in self.path.rglob("n?.log") for line in file.read_text().splitlines()]
        return sorted(lines)

    def clear(self) -> dict[int, str]:
        """Kill all remaining processes, and those that they start in the meantime; return them."""
        found = self.remains()
        kill_all(self.path)
        return found


def clean_environment(place: Path | None = None) -> dict[str, str]:
    """Return the variables for a process of this checkout, without the user's ``ZRAFT_*``; marked for `place`."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("ZRAFT_")}
    return kept | {"PYTHONPATH": str(ROOT)} | ({MARK: str(place)} if place else {})


@contextmanager
def sandbox(prefix: str) -> Iterator[Path]:
    """Yield a temporary directory with a path short enough for sockets; kill its processes before it is deleted."""
    place = Path(tempfile.mkdtemp(prefix=prefix, dir="/tmp")).resolve()
    try:
        with shown_on_failure(place):
            yield place
    finally:
        kill_all(place)
        shutil.rmtree(place)


def processes_of(place: Path) -> list[int]:
    """Return the running processes that are marked for `place`, or for a directory within it.

    A listed process may start another and exit before it is read. So an empty result needs a list without new pids.
    """
    read: set[int] = set()
    while new := {*psutil.pids()} - read:
        if found := [pid for pid in sorted(new) if f"{_mark(pid)}/".startswith(f"{place}/")]:
            return found
        read |= new
    return []


def children(pid: int, *, recursive: bool = False) -> list[int]:
    """Return the child processes of a process."""
    with suppress(psutil.NoSuchProcess):
        return [child.pid for child in psutil.Process(pid).children(recursive)]
    return []


def is_exiting(pid: int) -> bool:
    """Return whether a process has ended, or has given up its memory on the way to that."""
    return _command(pid) == "(ended)"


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


def path_of(descriptor: int, place: Path) -> str:
    """Return the path of an open file or directory within `place`."""
    return next(str(each) for each in (place, *place.rglob("*")) if os.path.samestat(each.stat(), os.fstat(descriptor)))


def proc_file(pid: int, name: str) -> bytes:
    """Return a file of ``/proc/PID``; empty if the process has ended or belongs to another user."""
    try:
        with open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:
            return file.read()
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return b""


def _mark(pid: int) -> str:
    with suppress(psutil.NoSuchProcess, psutil.AccessDenied):
        return psutil.Process(pid).environ().get(MARK, "")
    return ""


def _command(pid: int) -> str:
    with suppress(psutil.NoSuchProcess, psutil.AccessDenied):
        return "".join(f"{word} " for word in psutil.Process(pid).cmdline()) or "(ended)"
    return "(ended)"


def _has_threads(pid: int) -> bool:
    """Return whether any thread of a process runs. A disk thread can still create a file after the main thread's end."""
    with suppress(psutil.NoSuchProcess):
        return alive(pid) or psutil.Process(pid).num_threads() > 1
    return False


def _send(pids: Iterable[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
