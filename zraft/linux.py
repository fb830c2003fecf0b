"""Linux system calls that Python 3.11 lacks; uses only the standard library.

The guard imports this module, so functions return at once unless they say otherwise. Reading from ``/proc`` does not wait for a disk.
"""

import ctypes
import errno
import os
import resource
import select
import signal
import struct
import time
from collections import defaultdict
from contextlib import suppress
from io import FileIO
from pathlib import Path

_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36
_TFD_TIMER_ABSTIME = 1
_CHILD_OF_INIT = 1
_MCL_CURRENT = 1
_MCL_FUTURE = 2
_STARTTIME = 19
"""Position of `starttime` in ``/proc/PID/stat`` after the name in parentheses (proc(5): field 22)."""

_libc = ctypes.CDLL(None, use_errno=True)


def boot_ms() -> float:
    """Return milliseconds of CLOCK_BOOTTIME.

    This clock never jumps, and includes the time during which the machine was suspended.
    """
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6


def process_start_ms() -> float:
    """Return when this process was started, on the clock of `boot_ms`; so durations can include the time of imports."""
    fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
    return int(fields[_STARTTIME]) * 1_000 / os.sysconf("SC_CLK_TCK")


def open_descriptors() -> list[int]:
    """Return the open descriptors of this process.

    To close all possible ones instead takes minutes where a billion are allowed, as in some containers.
    """
    return [int(name) for name in os.listdir("/proc/self/fd")]


def is_readable(descriptor: int, within_s: float | None) -> bool:
    """Wait until a descriptor is readable; return False if it is not in time. `select.select` refuses those from 1,024 on."""
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(None if within_s is None else max(0.0, within_s) * 1_000))


_OPEN_FILES_MAX = 1 << 20
_open_files_before: tuple[int, int] | None = None


def raise_file_limit() -> int:
    """Let this process open as many files as it may, at most a million; return that number. Each client needs one."""
    global _open_files_before  # noqa: PLW0603 - limits belong to the process
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _OPEN_FILES_MAX if hard == resource.RLIM_INFINITY else min(hard, _OPEN_FILES_MAX)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        _open_files_before = soft, hard
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        return wanted
    return soft if soft != resource.RLIM_INFINITY else _OPEN_FILES_MAX


def restore_file_limit(pid: int) -> None:
    """Give a new child the limit from before `raise_file_limit`: some programs fail with a high one."""
    if _open_files_before is not None:
        with suppress(ProcessLookupError):  # It has ended already.
            resource.prlimit(pid, resource.RLIMIT_NOFILE, _open_files_before)


_own_children: FileIO | None = None
"""The kernel's list of the children of this process, opened while files can be."""
_SEARCH_AGAIN_S = 0.01


def become_subreaper() -> None:
    """Make orphaned descendants children of this process instead of init, so that it can find and end them."""
    global _own_children  # noqa: PLW0603 - children belong to the process
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)
    with suppress(OSError):  # A kernel can be built without these lists; `own_descendants` can do without.
        _own_children = _own_children or FileIO(
            os.open(f"/proc/self/task/{os.getpid()}/children", os.O_RDONLY), closefd=False
        )


def die_with_parent(parent: int) -> None:
    """Let the kernel kill this process when `parent` ends; raises OSError if it has already ended."""
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:
        raise ProcessLookupError(errno.ESRCH, f"its parent {parent} is gone")


def _prctl(option: int, argument: int) -> None:
    if _libc.prctl(option, ctypes.c_ulong(argument), ctypes.c_ulong(0), ctypes.c_ulong(0), ctypes.c_ulong(0)) != 0:
        raise OSError(ctypes.get_errno(), f"prctl {option}")


def lock_memory() -> bool:
    """Lock all memory of this process, so that it never waits for a swapped page; return whether that was permitted.

    It does nothing if the process has a limit for locked memory, because later allocations could fail then.
    """
    return _may_lock_anything() and _libc.mlockall(_MCL_CURRENT | _MCL_FUTURE) == 0


def _may_lock_anything() -> bool:
    soft, hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    if soft == resource.RLIM_INFINITY:
        return True
    # With a limit of 0, only a privileged process can lock a page. A capability inside a container is not enough.
    page = ctypes.create_string_buffer(1)
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (0, hard))
    try:
        return bool(_libc.mlock(page, ctypes.c_size_t(1)) == 0)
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


def parent_pidfd() -> int | None:
    """Return a descriptor that becomes readable when the parent ends; None if it has already ended."""
    parent = os.getppid()
    try:
        descriptor = os.pidfd_open(parent)
    except ProcessLookupError:
        return None
    if os.getppid() == parent:
        return descriptor
    os.close(descriptor)
    return None


class BootTimer:
    """A timer for `poll` that includes the time during which the machine is suspended.

    The timeout of `poll` itself does not.
    """

    def __init__(self) -> None:
        self._fd: int = _libc.timerfd_create(time.CLOCK_BOOTTIME, os.O_CLOEXEC | os.O_NONBLOCK)
        if self._fd < 0:
            raise OSError(ctypes.get_errno(), "timerfd_create")

    def fileno(self) -> int:
        """Return the descriptor that becomes readable when the timer fires."""
        return self._fd

    def set(self, at_ms: float | None) -> None:
        """Fire at `at_ms` of `boot_ms`, at once if that is past, or never if None; replaces the previous setting."""
        # Zero would mean "never", so the earliest time is one nanosecond after boot.
        at_ns = 0 if at_ms is None else max(1, int(at_ms * 1e6))
        setting = struct.pack("@llll", 0, 0, *divmod(at_ns, 1_000_000_000))
        if _libc.timerfd_settime(self._fd, _TFD_TIMER_ABSTIME, setting, None) != 0:
            raise OSError(ctypes.get_errno(), "timerfd_settime")


def descendants(root: int) -> list[int]:
    """Return all running descendants of process `root`, in any process group or session; parents come first."""
    children: dict[int, list[int]] = defaultdict(list)
    for name in os.listdir("/proc"):
        if name.isdigit():
            children[_parent(int(name))].append(int(name))
    # With the mount option hidepid, /proc hides processes of other users, such as init and those started with sudo.
    hides = not os.access("/proc/1/stat", os.R_OK)
    found = [root]
    for pid in found:  # The list grows during the loop, so that each generation follows the previous one.
        found += children[pid]
        if hides:
            found += {*listed_children(pid)} - {*found}
    return found[1:]


def own_descendants() -> list[int]:
    """Return the descendants of this process, which is a subreaper. This never fails, since scripts must be ended in any case.

    While no file can be opened, only children are found. That is enough: once they are killed, their children take their place.
    If not even that works, it waits until it does.
    """
    while True:
        with suppress(OSError, MemoryError):
            return descendants(os.getpid())
        if _own_children is not None:
            with suppress(OSError, MemoryError):
                _own_children.seek(0)
                return [int(pid) for pid in _own_children.readall().split()]
        time.sleep(_SEARCH_AGAIN_S)  # Nothing tells when a shortage is over.


def listed_children(pid: int, threads_max: int | None = None) -> list[int]:
    """Return the children of a process from the lists of the kernel, which contain hidden processes too.

    There is a list for each thread. `threads_max` limits how many are read, since a thousand take 50 ms. The result is empty
    if the kernel was built without them.
    """
    found: list[int] = []
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return found  # It has ended, or is hidden itself.
    for thread in threads[:threads_max]:
        with (
            suppress(FileNotFoundError, ProcessLookupError),
            open(f"/proc/{pid}/task/{thread}/children", "rb") as file,
        ):
            found += map(int, file.read().split())
    return found


def _parent(pid: int) -> int:
    """Return the parent of `pid`, or init if the process has ended or is hidden."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            line = file.read()
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return _CHILD_OF_INIT
    # The command name in parentheses may contain spaces and parentheses. State and parent follow the last one.
    return int(line[line.rindex(b")") + 2 :].split()[1])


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
    except (ProcessLookupError, PermissionError):
        return False
    return True
