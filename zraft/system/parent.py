"""Lets a process learn that its parent has ended, or end with it."""

import errno
import os
import signal
import time
lazy from threading import Thread

from zraft.system import libc

LOOK_EVERY_S = 0.1
"""How often a thread checks whether the parent has ended."""
_PR_SET_PDEATHSIG = 1


def signal_at_parent_exit(number: int) -> bool:
    """Ask the kernel for a signal when the parent ends, also after an exec; return whether it can do that."""
    return libc.prctl(_PR_SET_PDEATHSIG, number)


def die_with_parent(parent: int, *, execs: bool = False) -> None:
    """Have this process killed when `parent` ends; raises OSError if it has already ended.

    Where the kernel cannot do that, a thread does. It would not survive an exec, so a process that `execs`
    next gets none.
    """
    is_arranged = signal_at_parent_exit(signal.SIGKILL)
    if os.getppid() != parent:
        raise ProcessLookupError(errno.ESRCH, f"its parent {parent} is gone")
    if not is_arranged and not execs:
        die_with_process(parent)


def die_with_process(parent: int) -> None:
    """Have a thread kill this process when `parent` ends.

    The kernel's signal is no substitute where the parent has threads: it comes as soon as the thread that started this
    process ends.
    """
    Thread(target=_follow, args=(parent,), name="parent watch", daemon=True).start()


def _follow(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(LOOK_EVERY_S)  # POSIX has no notification for the end of a parent.
    os.kill(os.getpid(), signal.SIGKILL)
