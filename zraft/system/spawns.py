"""Tells listeners before this process starts a child or another program. A fork inside a C library is not seen."""

import _posixsubprocess
import functools
import os
import posix
import subprocess
import sys
from collections.abc import Callable
from math import inf
from types import BuiltinFunctionType
from typing import Any

from zraft.system.clock import monotonic

_FUNCTIONS = [name for name in ("system", "posix_spawn", "posix_spawnp", "execv", "execve") if hasattr(os, name)]
_OWN_REFERENCES = 3
"""Those of `posix`, `os` and the call of `sys.getrefcount`."""
_EVENTS = frozenset({"os.system", "os.posix_spawn", "os.exec"})
_STARTING_S = 1.0
"""For so long after its announcement, a child may be yet to appear."""
_announced_at = [-inf]

listeners: set[Callable[[], None]] = set()
"""Called in the thread that starts the child."""


@functools.cache
def install() -> None:
    """Begin to announce children. Python cannot remove these hooks again."""
    if any(map(_has_alias, _FUNCTIONS)):
        sys.addaudithook(_audit)  # Only then: an audit hook doubles the time of code such as `copy.deepcopy`.
    else:
        for name in _FUNCTIONS:
            _wrap(posix, name)
            setattr(os, name, getattr(posix, name))
    _wrap(subprocess.Popen, "_execute_child")
    _wrap(_posixsubprocess, "fork_exec")  # For the spawn method of multiprocessing.
    os.register_at_fork(before=_announce, after_in_child=_forget)


def _has_alias(name: str) -> bool:
    """Return whether the program may hold a function of `os` itself, as after ``from os import system``."""
    if getattr(os, name) is not getattr(posix, name) or type(getattr(os, name)) is not BuiltinFunctionType:
        return True
    references = sys.getrefcount(getattr(os, name)) - (getattr(os, name) in os.supports_fd)
    return references > _OWN_REFERENCES


def _wrap(owner: object, name: str) -> None:
    @functools.wraps(function := getattr(owner, name))
    def announcing(*arguments: Any, **options: Any) -> Any:
        _announce()
        return function(*arguments, **options)

    setattr(owner, name, announcing)


def _audit(event: str, arguments: object, events: frozenset[str] = _EVENTS) -> None:
    if event in events:  # An argument, since the module's globals vanish at the exit.
        _announce()


def may_have_children() -> bool:
    """Return whether this process has a child, or is just starting a child. No child is reaped."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)  # type: ignore[attr-defined, unused-ignore]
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
