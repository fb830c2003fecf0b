"""Tells listeners before this process starts a child or another program. A fork inside a C library is not seen."""

import _posixsubprocess
import functools
import os
import sys
from collections.abc import Callable
from math import inf
from typing import Any

from zraft.system.clock import monotonic

_EVENTS = frozenset({"subprocess.Popen", "os.system", "os.posix_spawn", "os.exec"})
_STARTING_S = 1.0
"""For so long after its announcement, a child may be yet to appear."""
_announced_at = [-inf]

listeners: set[Callable[[], None]] = set()
"""Called in the thread that starts the child."""


@functools.cache
def install() -> None:
    """Begin to announce children. Python cannot remove these hooks again."""
    fork_exec = _posixsubprocess.fork_exec

    def audit(event: str, arguments: object, events: frozenset[str] = _EVENTS) -> None:
        if event in events:  # An argument, since the module's globals vanish at the exit.
            _announce()

    def announcing_fork_exec(*arguments: Any) -> int:
        _announce()
        return fork_exec(*arguments)

    sys.addaudithook(audit)
    os.register_at_fork(before=_announce, after_in_child=_forget)
    _posixsubprocess.fork_exec = announcing_fork_exec  # The spawn method of multiprocessing raises no audit event.


def may_have_children() -> bool:
    """Return whether this process has a child, or is just starting a child. No child is reaped."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return monotonic() < _announced_at[0] + _STARTING_S
    return True


def _announce() -> None:
    _announced_at[0] = monotonic()
    for listener in listeners.copy():
        listener()


def _forget() -> None:
    listeners.clear()
    _announced_at[0] = -inf
