"""What this process may use of the host, and what it uses: open files, memory and priority."""

import fcntl
import os
import resource
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from zraft.system import libc

_MCL_CURRENT = 1
_MCL_FUTURE = 2
_LOCKED_STACK_BYTES = 512 << 10
"""The stack size of threads once memory is locked. A locked stack is fully resident, and the usual one has 8 MiB."""
_OPEN_FILES_MAX = 1 << 20
_OPEN_MAX = 10_240
"""Old versions of macOS refuse a limit above `kern.maxfilesperproc`; their setrlimit(2) advises this one."""
_open_files_before: tuple[int, int] | None = None
"""The soft and the hard limit before `raise_file_limit`; None if it has not raised them."""


def raise_file_limit() -> int:
    """Let this process open as many files as it may, at most a million; return that number. Each client needs one."""
    limit = _raise_file_limit()
    usable = libc.call("getdtablesize")  # macOS accepts any limit, and caps it at `kern.maxfilesperproc`.
    return min(limit, usable) if usable > 0 else limit


def _raise_file_limit() -> int:
    global _open_files_before  # noqa: PLW0603 - limits belong to the process
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return _OPEN_FILES_MAX
    # Try the high limit first, and then the one that old versions of macOS accept.
    for most in (_OPEN_FILES_MAX, _OPEN_MAX):
        wanted = most if hard == resource.RLIM_INFINITY else min(hard, most)
        if soft < wanted:
            with suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
                _open_files_before = soft, hard
                return wanted
    return soft


def restore_file_limit(pid: int) -> None:
    """Give a new child the open-file limit from before `raise_file_limit`, if the system can.

    Some programs fail with a high limit.
    """
    prlimit = getattr(resource, "prlimit", None)
    if _open_files_before is not None and prlimit is not None:
        with suppress(OSError):  # It has ended already, or a sandbox refuses the call.
            prlimit(pid, resource.RLIMIT_NOFILE, _open_files_before)


def widen_pipe(descriptor: int, size: int) -> None:
    """Let a pipe hold `size` bytes, if the system can do that and the user's limit allows it."""
    command = getattr(fcntl, "F_SETPIPE_SZ", None)
    if command is not None:
        with suppress(OSError):
            fcntl.fcntl(descriptor, command, size)


def memory_bytes() -> tuple[int, int]:
    """Return the resident and the virtual memory of this process; zeros if the system does not tell."""
    try:
        with open("/proc/self/statm") as file:
            virtual, resident = (int(pages) * resource.getpagesize() for pages in file.read().split()[:2])
    except OSError:
        return 0, 0
    return resident, virtual


class MemoryLimit(NamedTuple):
    """How much memory this process may have."""

    bytes: int
    source: str
    """What sets the limit, for people."""


def memory_limit() -> MemoryLimit | None:
    """Return the lowest limit of this process's memory that is known."""
    found = [MemoryLimit(size, "the limit of its cgroup") for size in cgroup_memory_limits(Path("/"))]
    for kind, source in ((resource.RLIMIT_DATA, "ulimit -d"), (resource.RLIMIT_AS, "ulimit -v")):
        if (soft := resource.getrlimit(kind)[0]) != resource.RLIM_INFINITY:
            found.append(MemoryLimit(soft, source))
    with suppress(ValueError, OSError):  # The system does not tell.
        found.append(MemoryLimit(os.sysconf("SC_PHYS_PAGES") * resource.getpagesize(), "the memory of this host"))
    return min((each for each in found if each.bytes > 0), default=None)


def cgroup_memory_limits(root: Path) -> Iterator[int]:
    """Yield the limits of this process's cgroup and of those above it, of version 2 or 1 (cgroups(7))."""
    for line in _text_of(root / "proc/self/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        # The line of version 2 names no controllers. Of the lines of version 1, only that for memory matters.
        if controllers and "memory" not in controllers.split(","):
            continue
        mount = root / "sys/fs/cgroup" / ("memory" if controllers else "")
        group = Path(path.lstrip("/"))
        for each in (group, *group.parents):
            text = _text_of(mount / each / ("memory.limit_in_bytes" if controllers else "memory.max")).strip()
            if text.isdecimal():
                yield int(text)


def _text_of(path: Path) -> str:
    """Return the content of a file; empty if it cannot be read, as on a system without it."""
    try:
        return path.read_text(errors="surrogateescape")
    except OSError:
        return ""


def lock_memory() -> bool:
    """Lock all memory of this process, so that it never waits for a swapped page; return whether that was permitted.

    It does nothing if the process has a limit for locked memory, because later allocations could fail then.
    """
    if not _may_lock_anything():
        return False
    libc.set_stack_bytes(_LOCKED_STACK_BYTES)
    return libc.call("mlockall", _MCL_CURRENT | _MCL_FUTURE) == 0


def _may_lock_anything() -> bool:
    """Return whether this process may lock any amount of memory."""
    soft, hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    if soft == resource.RLIM_INFINITY:
        return True
    # With a limit of 0, only a privileged process can lock a page. A capability inside a container is not enough.
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (0, hard))
    try:
        return libc.lock_page()
    finally:
        resource.setrlimit(resource.RLIMIT_MEMLOCK, (soft, hard))


def raise_priority(nice: int) -> int:
    """Raise the scheduling priority of this process to `nice`, if that is permitted; return the present value."""
    before = os.getpriority(os.PRIO_PROCESS, 0)
    try:
        os.setpriority(os.PRIO_PROCESS, 0, min(nice, before))
    except PermissionError:
        return before
    return min(nice, before)
