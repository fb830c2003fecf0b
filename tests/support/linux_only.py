"""Markers for tests of what only Linux has. Each tries the call, since sandboxes and builds of Python differ."""

import os
import socket
import time

import pytest

from zraft.system import libc, procfs
from zraft.system.timer import BootTimer
from zraft.wire.sockets import is_own


def needs(what, is_there):
    return pytest.mark.skipif(not is_there, reason=f"needs {what}, which only Linux has")


def _has_timerfd():
    if (descriptor := BootTimer().fileno()) >= 0:
        os.close(descriptor)
    return descriptor >= 0


needs_proc = needs("/proc", procfs.is_mounted())
needs_prctl = needs("prctl", libc.has_subreapers())
needs_timerfd = needs("timerfd", _has_timerfd())
needs_boot_clock = needs("CLOCK_BOOTTIME", hasattr(time, "CLOCK_BOOTTIME"))
needs_fdatasync = needs("fdatasync", hasattr(os, "fdatasync"))
needs_keep_idle = needs("TCP_KEEPIDLE", hasattr(socket, "TCP_KEEPIDLE"))
needs_loopback_addresses = needs("127.0.0.2 without configuration", is_own("127.0.0.2"))
