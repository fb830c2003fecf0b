"""The descendants of this process: finds them, sends them signals, and collects those that have exited.

On Linux a process can become a *subreaper*: it adopts its orphaned descendants, and finds all of them in ``/proc``.
Elsewhere it knows only the children and the process groups that it was told to `follow`. As in kill(2), a negative
number stands for a process group.
"""

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from io import FileIO

from zraft.system import libc, procfs

LOOK_EVERY_MS = 25.0
"""How often to check whether a process group is empty. POSIX has no notification for that."""
_PR_SET_CHILD_SUBREAPER = 36
_SEARCH_AGAIN_S = 0.01

_own_children: FileIO | None = None
"""The kernel's list of this process's children. It is opened early, since descriptors may run short later."""
_followed: set[int] | None = None
"""Children and process groups; None unless `become_subreaper` has failed."""


def has_children() -> bool:
    """Return whether this process has a child, without reaping any."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def can_find_descendants() -> bool:
    """Return whether `become_subreaper` would work here."""
    return procfs.is_mounted() and libc.has_subreapers()


def become_subreaper() -> bool:
    """Adopt orphaned descendants instead of init, so that this process can find and end them; return whether it can."""
    global _own_children, _followed  # noqa: PLW0603 - children belong to the process
    if not (procfs.is_mounted() and libc.prctl(_PR_SET_CHILD_SUBREAPER, 1)):
        _followed = _followed or set()
        return False
    with suppress(OSError):  # A kernel can be built without these lists; `own_descendants` can do without.
        _own_children = _own_children or FileIO(
            os.open(f"/proc/self/task/{os.getpid()}/children", os.O_RDONLY), closefd=False
        )
    return True


def knows_only_groups() -> bool:
    """Return whether `become_subreaper` has failed, so that a process which leaves its group is lost."""
    return _followed is not None


def follow(*pids: int) -> None:
    """Count children or groups as descendants, until they are collected or forgotten.

    A subreaper does not need this.
    """
    if _followed is not None:
        _followed.update(pids)


def forget_groups() -> None:
    """Stop following process groups. The number of an empty one may be given to another one."""
    if _followed is not None:
        _followed.difference_update([pid for pid in _followed if pid < 0])


def living_groups() -> list[int]:
    """Return the followed groups that have members, as negative numbers."""
    return [pid for pid in _followed or () if pid < 0 and exists(pid)]


def own_descendants() -> list[int]:
    """Return the descendants of this process. This never fails, since hooks must be ended in any case.

    While no file can be opened, only children are found. That is enough: once they are killed, their children take
    their place. If not even that works, it waits until it does.
    """
    if _followed is not None:
        # Without a subreaper: the followed groups, and the followed children that are in none of them.
        groups = living_groups()
        return groups + [pid for pid in _followed if pid > 0 and group_of(pid) not in groups]
    while True:
        with suppress(OSError, MemoryError):
            return procfs.descendants(os.getpid())
        if _own_children is not None:
            with suppress(OSError, MemoryError):
                _own_children.seek(0)
                return [int(pid) for pid in _own_children.readall().split()]
        time.sleep(_SEARCH_AGAIN_S)  # Nothing tells when a shortage is over.


def own_children() -> list[int]:
    """Return the children of a subreaper, with those that it has adopted. This is cheaper than `own_descendants`."""
    if _own_children is not None:
        with suppress(OSError, MemoryError):
            _own_children.seek(0)
            return [int(pid) for pid in _own_children.readall().split()]
    with suppress(OSError, MemoryError):  # The caller looks again, and a shortage passes.
        return procfs.children(os.getpid())
    return []


def ended_children(also: int = 0) -> Iterator[tuple[int | None, int]]:
    """Yield (process id, wait status) of each child that has exited; finally (None, 0) if other children are left.

    `also` has further options of `os.waitpid`, for children that were stopped or continued.
    """
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG | also)
        except ChildProcessError:
            return
        if pid == 0:
            yield None, 0
            return
        if os.WIFEXITED(status) or os.WIFSIGNALED(status):
            _forget(pid)
        yield pid, status


def wait_for_child(pid: int = -1) -> None:
    """Wait until this child has exited, or any child, and collect it; raise ChildProcessError if there is none."""
    _forget(os.waitpid(pid, 0)[0])


def _forget(pid: int) -> None:
    if _followed is not None:
        _followed.discard(pid)


def group_of(pid: int) -> int | None:
    """Return the group of a process as a negative number; None if the process has ended."""
    try:
        return pid if pid < 0 else -os.getpgid(pid)
    except ProcessLookupError:
        return None


def exists(pid: int) -> bool:
    """Return whether there is such a process or group, of any user."""
    return send(pid, 0) or not may_signal(pid)


def may_signal(pid: int) -> bool:
    """Return whether this process may send signals to `pid`; also True if that process has ended."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    except PermissionError:
        return False
    return True


def send(pid: int, number: int) -> bool:
    """Send a signal to a process, or to a group by its negative number; return whether it was delivered."""
    try:
        os.kill(pid, number)
    except ProcessLookupError, PermissionError:
        return False
    return True
