"""The command line of this process as ``ps`` and ``pgrep -f`` see it."""

import os
import sys
from collections.abc import Collection
from contextlib import suppress
from itertools import takewhile

from zraft.system import procfs

_ARGUMENTS_START = 45
"""Which of `procfs.stat_fields` is the address of the arguments (proc_pid_stat(5))."""


def hide_from(options: Collection[str]) -> None:
    """Blank the words of this process from the first of these options on, or from ``--``. Python keeps its own copy.

    This needs ``/proc``. Where it is not possible, `visible_lines` still has those words.
    """
    words = procfs.arguments(os.getpid()) if procfs.is_mounted() else []
    kept = [*takewhile(lambda word: word.partition("=")[0] not in (*options, "--"), words)]
    if kept == words:
        return
    start = int(procfs.stat_fields(os.getpid())[_ARGUMENTS_START])
    with suppress(OSError), open("/proc/self/mem", "r+b", buffering=0) as memory:
        os.pwrite(memory.fileno(), bytes(_size(words) - _size(kept)), start + _size(kept))


def visible_lines() -> list[str]:
    """Return the command line of this process, and those of its ancestors, such as ``sudo`` or ``timeout``."""
    if not procfs.is_mounted():
        return [" ".join(sys.orig_argv)]  # noqa: TID251 - as ps shows it; it is not parsed
    pids = [os.getpid()]
    while (parent := procfs.parent_of(pids[-1])) not in (0, *pids):
        pids.append(parent)
    return [" ".join(words).rstrip() for words in map(procfs.arguments, pids) if words]


def _size(words: list[str]) -> int:
    """Return how many bytes these arguments take, each with its final zero."""
    return sum(len(os.fsencode(word)) + 1 for word in words)
