"""Shared memory in which a node tells its supervisor or guard that it is in a long call, and so is not hung.

The call is a method of a user's state machine. A message could not report it: the method may hold the GIL, so that no
other thread of the node runs.
"""

import os
from contextlib import suppress
from struct import Struct
from typing import NamedTuple
lazy import mmap

from zraft.system.descriptors import nameless_file

VARIABLE = "_ZRAFT_CALL_RECORD"
"""The environment variable with the inherited descriptor. The underscore sets it apart from zraft's options."""
_RECORD = Struct("ddd64s")
"""The fields of `CallState`: three times, and a name of up to 64 bytes."""


class CallState(NamedTuple):
    """What the record says. Times are those of `boot_ms`."""

    began_ms: float = 0.0
    """When the present call began."""
    until_ms: float = 0.0
    """Until when the present call may run; 0 if no call is running."""
    ended_ms: float = 0.0
    """When the last long call ended."""
    machine: str = ""
    """The name of the state machine whose method is called."""


def create() -> int:
    """Return the descriptor of a new, empty record; raises OSError."""
    fd = nameless_file("zraft-calls")
    try:
        os.write(fd, bytes(_RECORD.size))
    except OSError:
        os.close(fd)
        raise
    return fd


def read(fd: int) -> CallState:
    """Return what the node has written last."""
    began_ms, until_ms, ended_ms, machine = _RECORD.unpack(os.pread(fd, _RECORD.size, 0))
    return CallState(began_ms, until_ms, ended_ms, machine.rstrip(b"\0").decode(errors="replace"))


def inherited_descriptor() -> int | None:
    """Return the descriptor of the record that the parent has given to this process; None without one. Call it once."""
    with suppress(KeyError, ValueError, OSError):  # A program in between may have closed the descriptor.
        fd = int(os.environ.pop(VARIABLE))
        # Its number may belong to another file by now. A record has this size, and no name.
        if (found := os.fstat(fd)).st_size == _RECORD.size and not found.st_nlink:
            return fd
    return None


def mapped(fd: int | None) -> mmap.mmap:
    """Return the memory of a record, and close its descriptor; for None, memory that is never read."""
    if fd is None:
        return mmap.mmap(-1, _RECORD.size)
    record = mmap.mmap(fd, _RECORD.size)
    os.close(fd)
    return record


write = _RECORD.pack_into
"""Writes a record. Its arguments are the memory, the offset 0, and the fields of `CallState`, the last as bytes."""
