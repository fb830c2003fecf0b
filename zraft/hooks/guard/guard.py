"""The guard: a small program beside each node that runs the hooks of the node and ends them.

It is started with ``python -S -E -s guard.py LOCKFILE``, reads orders from standard input and writes reports to
standard output (`protocol`). It is a separate process, so that a hung hook cannot block consensus, and a dead node
cannot leave a hook behind. It runs one hook at a time, through a `keeper`. One more keeper is always started in
advance.

- A newer order ends a running leader hook: SIGTERM, the grace period, SIGKILL. A cleanup hook (``follower`` or
  ``stop``) is never ended for a newer order; only its own timeout applies.
- The next hook starts only when no process of the previous one is left. Of several waiting runs, only the newest is
  carried out. The exception is a cleanup that blocks: it runs first if the leader hook has exited with 0, and what that
  hook has left is ended afterwards.
- Before the first hook, the guard takes the lock of the node. Another guard holds it while any process of
  its hooks is left. If that guard was killed with its keeper, this one ends what they have left (`strays`).
- A script lease (`script_lease`) ends when its deadline passes, and its hook is ended. A renewal that is read after
  the deadline is too late.
- When nothing is left of the hook of a lease, the guard sends the secret of the lease to the node and to its peers
  (`notices`). If the cleanup must succeed first, they get signs of life until then, and hear of its failure.
- When the node exits or its pipe closes, the guard ends a leader hook and then runs the cleanup that is due. A
  cleanup hook that runs already may finish. No other waiting run is started. Then the guard writes down what the
  hooks have printed meanwhile (`held_lines`), and exits.
- Under systemd, a node that has been silent for too long is killed (`watchdog`).
- When the guard dies first, its node starts another one for that cleanup alone: ``guard.py LOCKFILE BOOT_ID``. Its
  standard input then has only that order.
- When the guard fails after its node has died, it kills all hooks, and starts again for that cleanup alone.

The loop never blocks. Pipes are non-blocking, a fork does not wait for exec, and a timer that counts a suspend gives
the time. While there is a lease, the guard reads no files but those of ``/proc``, which are in memory.
"""

import gc
import json
import os
import sys
import types
from typing import cast

if __name__ == "__main__":
    # Registers `zraft` and its packages as empty modules. The imports below then load only a few files, not the
    # packages, which would take ten times as long as the rest of the start.
    _HERE = os.path.dirname(os.path.abspath(__file__))
    _ABOVE = (os.path.dirname(_HERE), os.path.dirname(os.path.dirname(_HERE)))
    for _name, _path in (("zraft", _ABOVE[1]), ("zraft.hooks", _ABOVE[0]), ("zraft.hooks.guard", _HERE)):
        sys.modules[_name] = types.ModuleType(_name)
        sys.modules[_name].__path__ = [_path]
    sys.path.remove(os.path.dirname(os.path.realpath(__file__)))
    gc.set_threshold(50_000)  # The imports make fewer objects, and they all stay.

from zraft.hooks.guard import children
from zraft.hooks.guard.guard_loop import Guard
from zraft.hooks.guard.lock import HookLock
from zraft.hooks.guard.protocol import RunOrder, upgraded
from zraft.system import call_record, family
from zraft.system.process_tree import kill_all_descendants


def main(arguments: list[str]) -> int:
    """Serve one node on standard input and output; return the exit code."""
    if os.isatty(0) or len(arguments) not in (1, 2) or not os.path.isabs(arguments[0]):
        print("the guard is started by a node; run: zraft node run", file=sys.stderr)
        return 2
    # With a boot id as its second argument, this guard only runs the cleanup that a dead guard has left.
    inherited = cast(RunOrder, upgraded(json.load(sys.stdin))) if arguments[1:] else None
    calls = call_record.inherited_descriptor()
    orders, reports = children.claim_pipes() if calls is None else children.claim_pipes(calls)
    children.ignore_signals()
    family.become_subreaper()
    os.chdir("/")
    try:
        lock = HookLock(arguments[0])
    except OSError as error:
        print(f"the guard cannot open its lock file {arguments[0]}: {error.strerror}", file=sys.stderr)
        return 2
    guard = Guard(orders=orders, reports=reports, lock=lock, node=os.getppid(), calls=calls)
    try:
        if inherited is not None:
            guard.inherit(inherited, arguments[1])
        guard.serve()
    except BaseException:
        kill_all_descendants()
        guard.clean_up_after_error()
        raise
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))  # noqa: TID251 - runs without site-packages, so without typer
