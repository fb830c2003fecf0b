"""What ``/proc`` of Linux says of processes, and one setting of an interface. No access waits for a disk."""

import os
from collections import defaultdict
from contextlib import suppress
from typing import NamedTuple

BOOT_ID = "/proc/sys/kernel/random/boot_id"
_CHILD_OF_INIT = 1
UNREADABLE = (FileNotFoundError, NotADirectoryError, ProcessLookupError, PermissionError)
"""The process has ended or is hidden, or there is no ``/proc``."""


class Process(NamedTuple):
    """A running process."""

    parent: int
    started: int
    """In clock ticks since the boot. With the pid, this names one process."""


def is_mounted() -> bool:
    """Return whether ``/proc`` shows this process under its own number. That of another namespace does not."""
    try:
        with open("/proc/self/stat", "rb") as file:
            return file.read().startswith(b"%d " % os.getpid())
    except OSError as error:
        return not isinstance(error, UNREADABLE)  # A shortage of files or memory passes.


def boot_id() -> str:
    """Return the random id that the kernel has drawn at its boot; empty on a system without one."""
    try:
        with open(BOOT_ID) as file:
            return file.read().strip()
    except OSError:
        return ""


def control_groups(pid: int) -> str:
    """Return the lines that name the cgroups of a process (cgroups(7)); empty if they cannot be read."""
    try:
        with open(f"/proc/{pid}/cgroup", "rb") as file:
            return os.fsdecode(file.read())
    except UNREADABLE:
        return ""


def executable_name(pid: int) -> str:
    """Return the name of the file that a process runs, after any link; empty if that cannot be read."""
    try:
        path = os.readlink(f"/proc/{pid}/exe")
    except PermissionError:  # A node without CAP_SYS_PTRACE may still read the words of another user's process.
        path = "".join(arguments(pid)[:1])
    except UNREADABLE:
        return ""
    return os.path.basename(path.removesuffix(" (deleted)"))  # An upgrade may have replaced the file.


def arguments(pid: int) -> list[str]:
    """Return the program and the arguments of a process; empty if they cannot be read."""
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            return os.fsdecode(file.read()).split("\0")[:-1]
    except UNREADABLE:
        return []


def open_descriptor_link(descriptor: int) -> int | None:
    """Open the link that has the present path of an open file, with a mark if that is deleted; None without ``/proc``.

    ``os.readlink("", dir_fd=link)`` reads it, in half the time that the lookup of its path would take.
    """
    try:
        return os.open(f"/proc/self/fd/{descriptor}", getattr(os, "O_PATH", 0) | os.O_NOFOLLOW)
    except OSError:
        return None


def descendants(root: int) -> list[int]:
    """Return all running descendants of process `root`, in any process group or session; parents come first."""
    by_parent: dict[int, list[int]] = defaultdict(list)
    for name in os.listdir("/proc"):
        if name.isdigit():
            by_parent[parent_of(int(name))].append(int(name))
    # With the mount option hidepid, /proc hides processes of other users, such as init and those started with sudo.
    hides = not os.access("/proc/1/stat", os.R_OK)
    found = [root]
    for pid in found:  # The list grows during the loop, so that each generation follows the previous one.
        found += by_parent[pid]
        if hides:
            found += {*listed_children(pid)} - {*found}
    return found[1:]  # Without the root.


def processes() -> dict[int, Process]:
    """Return the processes by their pids, without those that have exited and wait for their parent."""
    found = {}
    for name in os.listdir("/proc") if is_mounted() else ():
        with suppress(*UNREADABLE):
            # The fields are the state, the parent, the number of threads and the start; see proc_pid_stat(5).
            if name.isdigit() and ((fields := stat_fields(int(name)))[0], fields[17]) != (b"Z", b"1"):
                found[int(name)] = Process(int(fields[1]), int(fields[19]))
    return found


def variables(pid: int) -> list[bytes]:
    """Return the variables with which a process was started, as ``NAME=value``; none if they cannot be read."""
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            return file.read().split(b"\0")
    except UNREADABLE:
        return []


def children(parent: int) -> list[int]:
    """Return the children of a process, also on a kernel without the lists that `listed_children` reads."""
    pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]
    return [pid for pid in pids if parent_of(pid) == parent]


def listed_children(pid: int, threads_max: int | None = None) -> list[int]:
    """Return the children of a process from the lists of the kernel, which contain hidden processes too.

    There is a list for each thread. `threads_max` limits how many are read, since a thousand take 50 ms. The result is
    empty if the kernel was built without them.
    """
    found: list[int] = []
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except UNREADABLE:
        return found  # It has ended, or is hidden itself.
    for thread in threads[:threads_max]:
        with (
            suppress(FileNotFoundError, ProcessLookupError),
            open(f"/proc/{pid}/task/{thread}/children", "rb") as file,
        ):
            found += map(int, file.read().split())
    return found


def parent_of(pid: int) -> int:
    """Return the parent of `pid`, or init if the process has ended or is hidden."""
    try:
        # The parent's id comes second, after the state.
        return int(stat_fields(pid)[1])
    except UNREADABLE:
        return _CHILD_OF_INIT


def stat_fields(pid: int) -> list[bytes]:
    """Return the fields of ``/proc/PID/stat`` after the command's name, which may contain spaces and parentheses."""
    with open(f"/proc/{pid}/stat", "rb") as file:
        return file.read().rpartition(b")")[2].split()


def status_fields(pid: int) -> dict[str, str]:
    """Return the fields of ``/proc/PID/status``; none if the process has ended or is hidden."""
    try:
        with open(f"/proc/{pid}/status", errors="replace") as file:
            lines = file.read().splitlines()
    except UNREADABLE:
        return {}
    return dict(line.split(":\t", 1) for line in lines if ":\t" in line)


def holds_lock(pid: int, inode: int) -> bool | None:
    """Return whether a process has locked a file with `flock`; None if the system does not tell."""
    try:
        with open("/proc/locks") as file:
            # "1: FLOCK  ADVISORY  WRITE 4711 08:01:123456 0 EOF"; a waiting request has "->" after the number.
            locks = [line.split() for line in file]
    except UNREADABLE:
        return None
    # Compare the kind of the lock, its process, and the inode after the device's numbers.
    return any((each[1], each[4], each[5].rpartition(":")[2]) == ("FLOCK", str(pid), str(inode)) for each in locks)


def promote_secondaries(interface: str) -> None:
    """Let the other addresses of a subnet outlive its primary address on this interface, or raise OSError."""
    files = [f"/proc/sys/net/ipv4/conf/{name}/promote_secondaries" for name in ("all", interface)]
    for path in files:  # Either is enough: see IN_DEV_PROMOTE_SECONDARIES in linux/inetdevice.h.
        with open(path) as file:
            if int(file.read()):
                return
    with open(files[-1], "w") as file:
        file.write("1")
