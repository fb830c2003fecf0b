"""Finds an endless wait for a name that a singleton of the same process holds. All kinds of locks share a queue."""

import logging
from collections.abc import Callable

from zraft.client.calls.caller import Caller
from zraft.errors import InvalidRequest
from zraft.machines.kv.commands import printable
from zraft.system.host import this_process

held: dict[tuple[int, int, bytes], Callable[[], bool]] = {}
"""By `identity`: whether the calling thread or task is part of that singleton's work."""
_log = logging.getLogger("zraft.singleton")


def identity(caller: Caller, name: bytes) -> tuple[int, int, bytes]:
    """Return this process, the cluster and the name."""
    topology = caller.connection.topology
    return this_process(), 0 if topology is None else topology.cluster_id, name


def check_endless_wait(caller: Caller, name: bytes) -> None:
    """Raise `InvalidRequest` inside the work of the singleton `name`, and warn elsewhere in its process."""
    if (is_its_work := held.get(identity(caller, name))) is None:
        return
    if is_its_work():
        raise InvalidRequest(
            f"the work of singleton {printable(name)} would wait for its own name for ever; choose another name"
        )
    _log.warning("a call waits until this process gives up its singleton %s; choose another name", printable(name))
