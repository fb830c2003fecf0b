"""Detects a deadlock: waiting without a timeout for a lock that a singleton of the same process holds.

All kinds of locks with the same name share one queue.
"""

import logging
from collections.abc import Callable

from zraft.client.calls.caller import Caller
from zraft.errors import InvalidRequest
from zraft.machines.kv.commands import printable
from zraft.system.host import this_process

held: dict[tuple[int, int, bytes], Callable[[], bool]] = {}
"""The singletons that hold their lock, by `identity`. Each value tells whether the caller is part of that work."""
_log = logging.getLogger("zraft.singleton")


def identity(caller: Caller, name: bytes) -> tuple[int, int, bytes]:
    """Return the key of a lock in `held`: the current process, the cluster id and the lock's name."""
    topology = caller.connection.topology
    return this_process(), 0 if topology is None else topology.cluster_id, name


def check_endless_wait(caller: Caller, name: bytes) -> None:
    """Detect a deadlock before waiting for a lock that this process holds as a singleton.

    Raise `InvalidRequest` inside the singleton's own work, and log a warning elsewhere in the process.
    """
    if (is_its_work := held.get(identity(caller, name))) is None:
        return
    if is_its_work():
        raise InvalidRequest(
            f"the work of singleton {printable(name)} would wait for its own name for ever; choose another name"
        )
    _log.warning("a call waits until this process gives up its singleton %s; choose another name", printable(name))
