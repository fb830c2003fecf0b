"""Pipes that wake an event loop, and waiting for descriptors."""

import os
import select
from contextlib import suppress
lazy import tempfile

_READ_BYTES = 256
_GAP_MAX = 1_024
"""A search for open descriptors ends after so many closed ones. The system gives each file the lowest free number."""


def path_of_descriptor(fd: int) -> str:
    """Return the name by which this process can open one of its descriptors."""
    return f"/dev/fd/{fd}"


def pipe() -> tuple[int, int]:
    """Return the reading and the writing end of a new pipe that never blocks."""
    ends = os.pipe()
    for end in ends:
        os.set_blocking(end, False)
    return ends


class Bell:
    """Wakes a loop that polls it. Any thread may ring it.

    It is closed with its last reference, unless `close` comes first. So a late thread never writes to another file.
    It does without `os.read` and `os.write`, which eventlet replaces by functions that wait.
    """

    _reading = _writing = -1

    def __init__(self) -> None:
        self._reading, self._writing = pipe()

    def fileno(self) -> int:
        """Return the descriptor that is readable from `ring` until `clear`."""
        return self._reading

    def ring(self) -> None:
        """Wake the loop."""
        with suppress(BlockingIOError):  # A full pipe is readable.
            os.writev(self._writing, [b"."])

    def clear(self) -> None:
        """Consume all rings so far, so that the descriptor is no longer readable."""
        with suppress(BlockingIOError):
            while os.readv(self._reading, [bytearray(_READ_BYTES)]) == _READ_BYTES:
                continue

    def close(self) -> None:
        """Release the descriptors. No thread may ring any more."""
        ends = (self._reading, self._writing)
        self._reading = -1
        self._writing = -1
        for end in ends:
            if end >= 0:
                os.close(end)

    __del__ = close


def is_readable(descriptor: int, within_s: float | None) -> bool:
    """Wait until a descriptor is readable; return False on timeout.

    Unlike `select.select`, this takes descriptors from 1,024 on.
    """
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(None if within_s is None else max(0.0, within_s) * 1_000))


def open_descriptors() -> list[int]:
    """Return the open descriptors of this process; one of them may have been that of the listing, which is closed.

    To try all possible ones instead takes minutes where a billion are allowed, as in some containers.
    """
    for directory in ("/proc/self/fd", "/dev/fd"):
        with suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            return [int(name) for name in os.listdir(directory)]
    found: list[int] = []
    descriptor = 0
    end = _GAP_MAX
    while descriptor < end:
        with suppress(OSError):
            os.get_inheritable(descriptor)
            found.append(descriptor)
            end = descriptor + 1 + _GAP_MAX
        descriptor += 1
    return found


def nameless_file(label: str) -> int:
    """Return the descriptor of a new file without a name, in memory if the system can do that; raises OSError."""
    try:
        return int(getattr(os, "memfd_create")(label))  # noqa: B009 - not every system has it
    except AttributeError, OSError:
        with tempfile.TemporaryFile() as file:
            return os.dup(file.fileno())
