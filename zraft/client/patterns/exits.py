"""Runs a callback at interpreter exit, before Python joins its thread and process pools.

`atexit` comes after that join, so a pool's job that waits for `on_stop` would wait for ever. The pools use an earlier
hook of `threading`, which calls the newest function first.
"""

import atexit
import importlib
import sys
import threading
from collections.abc import Callable
from contextlib import suppress

from zraft.system.host import this_process
from zraft.system.threads import lives_in_threads

_hooked: set[int] = set()
"""The processes in which `call_at_end` has registered its callbacks."""
_without_main_thread: set[int] = set()
"""The processes whose main thread has ended. Both are sets and not flags, since a forked child inherits them."""


def call_at_end(close: Callable[[], None]) -> None:
    """Have `close` called at the end of this process, perhaps several times. Only a process's first call counts."""
    if (process := this_process()) in _hooked:
        return
    _hooked.add(process)

    def after_main_thread() -> None:
        _without_main_thread.add(this_process())
        if has_program_ended():
            close()

    atexit.register(close)
    with suppress(RuntimeError):  # The main thread has ended before, so no pool takes jobs any more.
        for pools in ("thread", "process"):
            importlib.import_module(f"concurrent.futures.{pools}")  # It registers its hook now, before this one.
        threading._register_atexit(after_main_thread)  # type: ignore[attr-defined]
    if (util := sys.modules.get("multiprocessing.util")) is not None:  # Its children may skip `atexit`.
        util.Finalize(None, close, exitpriority=100)  # This precedes the end of its pools, at priority 15.


def has_program_ended() -> bool:
    """Return whether only pools and daemon threads are left of the program."""
    return this_process() in _without_main_thread and not lives_in_threads()
