"""Names one process of a Linux host exactly, and asks the kernel whether that process has ended."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec

from zraft.system import procfs

# The positions of fields in proc_pid_stat(5), counted from the end of the command's name.
_STATE = 0
_THREADS = 17
_STARTED = 19


class Identity(msgspec.Struct, frozen=True, array_like=True):
    """A process. Only a process with the same `scope` can interpret `pid` and `started`."""

    scope: str
    """The boot id, the pid namespace, and the time namespace, which shifts start times."""
    pid: Annotated[int, msgspec.Meta(ge=1, lt=1 << 31)]
    started: int
    """In clock ticks since the boot."""

    def has_ended(self) -> bool:
        """Return whether the kernel proves the end of all threads. A hidden or stopped process has not ended."""
        try:
            with suppress(PermissionError):  # The process of another user exists.
                os.kill(self.pid, 0)
        except ProcessLookupError:
            return True
        try:
            fields = procfs.stat_fields(self.pid)
        except OSError:
            return False
        # Either another process has the pid by now, or this one is a zombie without any other thread.
        return int(fields[_STARTED]) != self.started or (fields[_STATE] == b"Z" and int(fields[_THREADS]) == 1)

    def open(self) -> int | None:
        """Return a descriptor that is readable once the pid's process has ended; None if the system gives none."""
        try:
            return int(os.pidfd_open(self.pid))  # type: ignore[attr-defined, unused-ignore]
        except AttributeError, OSError:
            return None


def own_identity() -> Identity | None:
    """Return the identity of this process; None without a ``/proc`` of its own pid namespace."""
    try:
        if f"\nNSpid:\t{os.getpid()}\n".encode() not in Path("/proc/self/status").read_bytes():
            return None
        scope = [Path(procfs.BOOT_ID).read_text().strip(), os.readlink("/proc/self/ns/pid")]
        with suppress(FileNotFoundError):  # This kernel has no time namespaces.
            scope.append(os.readlink("/proc/self/ns/time"))
        return Identity(" ".join(scope), os.getpid(), int(procfs.stat_fields(os.getpid())[_STARTED]))
    except OSError:
        return None
