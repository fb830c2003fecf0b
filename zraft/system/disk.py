"""Writes files, and makes them durable."""

import errno
import fcntl
import os
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from typing import Protocol

_UNSUPPORTED = (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY)
"""What macOS answers to F_FULLFSYNC on a file system that lacks it, such as a share in the network."""


class SyncWatcher(Protocol):
    """Observes the syncs of one thread."""

    def began(self) -> None:
        """Record the start of a sync."""

    def ended(self) -> None:
        """Record that the sync has completed."""


sync_watcher: ContextVar[SyncWatcher | None] = ContextVar("sync_watcher", default=None)


def write_at(descriptor: int, buffers: Sequence[memoryview], offset: int) -> int:
    """Write buffers at an offset by one system call; return how many bytes it has written."""
    pwritev = getattr(os, "pwritev", None)
    if pwritev:
        return int(pwritev(descriptor, buffers, offset))
    return os.pwrite(descriptor, b"".join(buffers), offset)


def has_acl(path: str) -> bool:
    """Return whether a file has an access control list of Linux, which may permit more than its mode says."""
    listxattr = getattr(os, "listxattr", None)
    try:
        return listxattr is not None and "system.posix_acl_access" in listxattr(path)
    except OSError:  # The file system has no such attributes.
        return False


def sync(descriptor: int) -> None:
    """Return once a file or a directory would survive a power failure."""
    _sync(descriptor, os.fsync)


def sync_data(descriptor: int) -> None:
    """Return once the data and the size of a file would survive a power failure; its timestamps need not."""
    _sync(descriptor, getattr(os, "fdatasync", os.fsync))


def _sync(descriptor: int, call: Callable[[int], None]) -> None:
    if (watcher := sync_watcher.get()) is not None:
        watcher.began()
    if not _sync_drive(descriptor):
        call(descriptor)
    if watcher is not None:
        watcher.ended()


def _sync_drive(descriptor: int) -> bool:
    """Sync as macOS needs it, whose `fsync` leaves data in the cache of the drive (fsync(2)); return whether it did."""
    command = getattr(fcntl, "F_FULLFSYNC", None)
    if command is None:
        return False
    try:
        fcntl.fcntl(descriptor, command)
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise  # A second attempt could succeed although the data is lost.
        return False
    return True
