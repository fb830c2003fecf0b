"""Finds and ends *strays*: the processes of a job whose node, guard and keeper were all killed at once.

Nothing is their parent any more, and a recorded pid may belong to another process by now. So each leader hook gets the
variable `MARK`, which names the lock of its node, and its processes inherit that. A keeper holds that lock as long as a
process of its hook is left. So for the guard that has the lock, each process with the mark is a stray.

A process that has lost the variable is found only as the descendant of one that has it. Without ``/proc``, none is.
"""

import os
import signal
from collections.abc import Callable

from zraft.hooks.guard.lock import HookLock
from zraft.system import family, procfs
from zraft.system.process_tree import SHELLS

MARK = "_ZRAFT_LOCK"


def mark_of(lock: HookLock) -> str:
    """Return the value of `MARK`. The path alone would also fit the nodes in other containers."""
    found = os.fstat(lock.fd)
    return f"{found.st_dev}:{found.st_ino}:{os.path.realpath(lock.path)}"


class Strays:
    """Ends the strays with `mark`: by `stop_signal`, and by SIGKILL after `grace_ms`. `tell` gets each step."""

    def __init__(self, mark: str, stop_signal: int, grace_ms: int, tell: Callable[[str], None]) -> None:
        self._variable = os.fsencode(f"{MARK}={mark}")
        self._stop_signal = stop_signal
        self._grace_ms = grace_ms
        self._tell = tell
        self._left: dict[int, procfs.Process] = {}
        self._signalled: set[int] = set()
        self._kill_at: float | None = None
        self._was_killed = False

    @property
    def may_run(self) -> bool:
        """Whether some were left at the last look, and have not got SIGKILL."""
        return bool(self._left) and not self._was_killed

    def end(self, now_ms: float) -> bool:
        """Take the next step; return whether none is left. The caller must have the lock."""
        self._left = self._find()
        if not self._left:
            return True
        if self._kill_at is None:
            self._kill_at = now_ms + self._grace_ms
            self._tell(f"ending what is left of the last job: {self._names()}")
        if now_ms >= self._kill_at and not self._was_killed:
            self._was_killed = True
            self._tell(f"SIGKILL was needed for what is left of the last job: {self._names()}")
        for pid in self._left if self._was_killed else self._due_for_stop_signal():
            self._signalled.add(pid)
            family.send(pid, signal.SIGKILL if self._was_killed else self._stop_signal)
        return False

    def _due_for_stop_signal(self) -> list[int]:
        """Return the strays whose parent has exited, and the children of those that are shells, as at any stop."""
        waiting = {pid: process.parent for pid, process in self._left.items() if pid not in self._signalled}
        due = [pid for pid, parent in waiting.items() if parent not in self._left]
        for pid in due:  # The list grows during the loop, since a shell may run another one.
            if procfs.executable_name(pid) in SHELLS:
                due += [child for child, parent in waiting.items() if parent == pid]
        return due

    def _find(self) -> dict[int, procfs.Process]:
        """Return the processes that have the mark, or were found before, and their descendants."""
        running = procfs.processes()
        found = {
            pid
            for pid, process in running.items()
            if (pid in self._left and self._left[pid].started == process.started)
            or self._variable in procfs.variables(pid)
        }
        while children := {pid for pid, process in running.items() if process.parent in found} - found:
            found |= children
        if os.getpid() in found:
            return {}  # A stray has started this node, so they cannot be told apart.
        return {pid: running[pid] for pid in sorted(found) if family.may_signal(pid)}

    def _names(self) -> str:
        return f"{'processes' if len(self._left) > 1 else 'process'} {', '.join(map(str, [*self._left][:20]))}"
