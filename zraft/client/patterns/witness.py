"""Witnesses: markers in shared memory that let a standby take over at once from a dead singleton on its host.

A witness is an empty object of POSIX shared memory, with a random name, for one key of a singleton. A standby that
finds the witness runs on the same host. The boot id cannot show that, since clones of a running virtual machine share
it. Before a holder starts a child, the holder marks its witness by a size of 1. That needs no cluster, so a fork never
waits. With a marked or missing witness, the TTL applies.
"""

import importlib
import os
import threading
import time
from contextlib import suppress
from typing import Any

from zraft.client.patterns.runs import log
from zraft.system import spawns
from zraft.system.host import this_process
from zraft.system.identity import own_identity

_PREFIX, _LISTED_IN = "zraft-singleton-", "/dev/shm"  # noqa: S108 - only listed
_ABANDONED_S = 86_400
"""A witness that has not been renewed for so long is left over from a crash."""


class Witness:
    """A marker in shared memory that tells standbys on this host whether this process has had child processes.

    `name` is empty, and `identity` None, where the system cannot prove that a process has ended.
    """

    def __init__(self) -> None:
        self.identity, self.name = own_identity(), ""
        self._process, self._lock = this_process(), threading.RLock()
        self._descriptor: int | None = None
        if self.identity is None:
            return
        try:
            name = os.urandom(16).hex()
            self._descriptor, self.name = _open(name, os.O_RDWR | os.O_CREAT | os.O_EXCL), name
        except (OSError, ImportError) as error:
            log.info("a singleton of this process fails over only after its TTL: no shared memory (%s)", error)
            self.identity = None
            return
        with suppress(OSError):  # Another process was faster.
            _remove_abandoned()

    def begin_work(self) -> None:
        """Start tracking child processes: mark the witness if there are any, and before any child starts later."""
        if self._descriptor is not None:
            spawns.listeners.add(self._mark)
            self.renew()

    def renew(self) -> None:
        """Touch the witness so that it does not look abandoned; mark it if a C library has started a child process."""
        if self._mark in spawns.listeners and spawns.may_have_children():
            self._mark()
        with self._lock, suppress(PermissionError):  # The process has changed its user.
            if self._descriptor is not None:
                os.utime(self._descriptor)

    def close(self) -> None:
        """Remove the witness; a second call does nothing."""
        self._mark()  # The removal may be refused.
        spawns.listeners.discard(self._mark)
        with self._lock:
            descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None and self._process == this_process():
            os.close(descriptor)
            remove(self.name)

    def _mark(self) -> None:
        if self._process == this_process():
            with self._lock:
                if self._descriptor is not None:
                    os.ftruncate(self._descriptor, 1)


def exists(name: str) -> bool:
    """Return whether the shared-memory witness `name` exists on this host."""
    return name.isalnum() and os.path.lexists(f"{_LISTED_IN}/{_PREFIX}{name}")


def is_unmarked(name: str) -> bool:
    """Return whether the witness `name` exists on this host, and shows that its process has had no child process."""
    try:
        return os.lstat(f"{_LISTED_IN}/{_PREFIX}{name}").st_size == 0
    except OSError:
        return False


def remove(name: str) -> None:
    """Remove a witness, unless it is gone or belongs to another user."""
    with suppress(FileNotFoundError, PermissionError):
        _shared_memory().shm_unlink(f"/{_PREFIX}{name}")


def _open(name: str, flags: int) -> int:
    return int(_shared_memory().shm_open(f"/{_PREFIX}{name}", flags, 0o600))


def _shared_memory() -> Any:
    """Return the module below `multiprocessing.shared_memory`, which itself would start a tracker process."""
    return importlib.import_module("_posixshmem")


def _remove_abandoned() -> None:
    oldest = time.clock_gettime(time.CLOCK_REALTIME) - _ABANDONED_S
    with os.scandir(_LISTED_IN) as entries:
        for each in entries:
            if each.name.startswith(_PREFIX) and each.stat().st_mtime < oldest:
                remove(each.name.removeprefix(_PREFIX))
