"""A disk that fails on command, for nodes with this directory in PYTHONPATH: replaces their `os.fdatasync`.

If the directory FAULTY_DISK has a file ``n1.fail``, the next sync of n1's log fails once, and the file is removed.
While it has a file ``n1.stall``, syncs do not return. While it has ``n1.full``, the log takes no more data.
While it has a file ``slow``, each sync on every node takes the seconds in that file.
"""

import errno
import os
import sys
import time
from contextlib import suppress

_sync, _full_sync, _write = os.fdatasync, os.fsync, os.pwritev
_orders = os.environ.get("FAULTY_DISK", "")
_node = next((value for flag, value in zip(sys.orig_argv, sys.orig_argv[1:]) if flag == "--id"), "")  # noqa: B905


def _delay() -> None:
    with suppress(FileNotFoundError), open(f"{_orders}/slow") as file:
        time.sleep(float(file.read() or 0))


def _fsync(descriptor: int) -> None:
    _delay()
    _full_sync(descriptor)


def _fdatasync(descriptor: int) -> None:
    _delay()
    _sync(descriptor)
    if not os.readlink(f"/proc/self/fd/{descriptor}").endswith(".wal"):
        return
    while os.path.exists(f"{_orders}/{_node}.stall"):
        time.sleep(0.01)
    with suppress(FileNotFoundError):
        os.unlink(f"{_orders}/{_node}.fail")
        raise OSError(errno.EIO, os.strerror(errno.EIO))


def _pwritev(descriptor: int, buffers: list[bytes], offset: int) -> int:
    if os.path.exists(f"{_orders}/{_node}.full") and os.readlink(f"/proc/self/fd/{descriptor}").endswith(".wal"):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    return _write(descriptor, buffers, offset)


if _orders and _node:
    os.pwritev = _pwritev
    os.fdatasync, os.fsync = _fdatasync, _fsync
