"""The keeper: a small program between the guard and one hook, which makes sure that no process of the hook is left.

It is started in advance with ``python -S -E -s keeper.py``. It reads the order for its only run from standard input,
and writes reports to standard output (`protocol`). All processes that the hook starts are descendants of the keeper,
in any group or session; `run` says what holds on a system that cannot find descendants.

- It ends the hook at its timeout or on an order of the guard: SIGTERM, the grace period, then SIGKILL until no
  process is left.
- It knows when the script lease ends, and then ends the hook even if the guard is stopped and the node dead.
- When the pipe from the guard closes, it kills the hook at once.
- If it reports the end of the run and exits, no process of the hook is left. If it exits without that report, the
  guard cleans up.
- It shares the locked file of the guard (`lock`). So the next guard waits for the keeper even if this guard has died.

The loop never blocks, as in the guard.
"""

import gc
import os
import sys
import types

if __name__ == "__main__":
    # Registers the packages as empty modules, as `guard` does. This makes the imports fast.
    _HERE = os.path.dirname(os.path.abspath(__file__))
    _ABOVE = (os.path.dirname(_HERE), os.path.dirname(os.path.dirname(_HERE)))
    for _name, _path in (("zraft", _ABOVE[1]), ("zraft.hooks", _ABOVE[0]), ("zraft.hooks.guard", _HERE)):
        sys.modules[_name] = types.ModuleType(_name)
        sys.modules[_name].__path__ = [_path]
    sys.path.remove(os.path.dirname(os.path.realpath(__file__)))
    gc.set_threshold(50_000)  # The imports make fewer objects, and they all stay.

from zraft.hooks.guard import children
from zraft.hooks.guard.keeper_loop import Keeper
from zraft.hooks.guard.spawn import LOCK_FD
from zraft.system import family
from zraft.system.process_tree import kill_all_descendants


def main() -> int:
    """Serve one run on standard input and output; return the exit code."""
    if os.isatty(0):
        print("a keeper is started by the guard of a node; run: zraft node run", file=sys.stderr)
        return 2
    orders, reports = children.claim_pipes(LOCK_FD)
    children.ignore_signals()
    family.become_subreaper()
    os.chdir("/")
    try:
        Keeper(orders, reports).serve()
    except BaseException:
        kill_all_descendants()
        raise
    return 0


if __name__ == "__main__":
    _code = main()
    sys.stderr.flush()
    # Exit without the clean-up of the interpreter, because the guard waits for this exit.
    os._exit(_code)
