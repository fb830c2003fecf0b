"""Lock files, by flock(2). A lock belongs to the open file, and ends when its last descriptor is closed."""

import errno
import fcntl
import os
import time
from contextlib import suppress

_FLAGS = os.O_CLOEXEC | os.O_NOFOLLOW
_OBSERVER_S = 1.0
"""How long `acquire` waits for a process that only asks whether the lock is held."""
_Path = str | os.PathLike[str]


def open_file(path: _Path) -> int:
    """Open a lock file, and create it first if it is missing.

    On a bind mount of Docker Desktop, the descriptor that has created a file locks nothing (docker/for-mac#7004).
    """
    with suppress(FileNotFoundError):
        return os.open(path, os.O_RDWR | _FLAGS)
    os.close(os.open(path, os.O_RDWR | os.O_CREAT | _FLAGS, 0o600))
    return os.open(path, os.O_RDWR | _FLAGS)


def try_lock(descriptor: int, kind: int = fcntl.LOCK_EX) -> bool:
    """Lock a file of `open_file` without waiting; return False if another holder has the lock."""
    try:
        fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def is_held(path: _Path) -> bool:
    """Return whether a file has an exclusive lock; raise OSError if the file cannot be read."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | _FLAGS)
    try:
        return not try_lock(descriptor, fcntl.LOCK_SH)
    finally:
        os.close(descriptor)


def acquire(path: _Path) -> int:
    """Lock a file, and check that the lock keeps others out; return the descriptor that holds the lock.

    Raises
    ------
    OSError
        `BlockingIOError` if another holder has the lock; ENOLCK if locks have no effect on this file system.
    """
    descriptor = open_file(path)
    until = time.monotonic() + _OBSERVER_S
    try:
        while not try_lock(descriptor):
            if is_held(path) or time.monotonic() > until:
                raise OSError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK))
            time.sleep(0.002)  # The lock is shared, as by `is_held`. A blocking flock has no timeout.
        if not is_held(path):
            raise OSError(errno.ENOLCK, "file locks exclude nobody on its file system")
    except OSError as error:
        os.close(descriptor)
        raise OSError(error.errno, error.strerror, os.fspath(path)) from None
    return descriptor
