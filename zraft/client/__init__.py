"""The client library: everything that sends requests to nodes or subscribes to their events.

The modules at this level hold the classes that programs use. Begin with `client`, `asynchronous` and `distdict`.

* `patterns`: singleton, once and semaphore, built on `locks`.
* `calls`: turns a method into calls, and waits for their results in a thread or a task.
* `transport`: batches the calls, sends them to the right node, and retries them.
* `watching`: the threads and connections of `watches`.
* `observe` and `admin`: for the commands of operators, the monitor and the gateway.

A module whose docstring begins with "Alias" keeps a released import path, also for pickles.
"""

import importlib
import logging
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from zraft.raft.types import Endpoints
    from zraft.wire.events import Event
    from zraft.wire.requests import From, Status

__all__ = ["Endpoints", "Event", "From", "Status"]

logging.getLogger(__name__).addHandler(logging.NullHandler())  # Silent, unless the program sets up logging.

_HOMES = {
    "Endpoints": "zraft.raft.types",
    "Event": "zraft.wire.events",
    "From": "zraft.wire.requests",
    "Status": "zraft.wire.requests",
}


def __getattr__(name: str) -> Any:
    """Import a type when it is first used, so that importing a module of this package stays fast."""
    if name not in _HOMES:
        raise AttributeError(f"module 'zraft.client' has no attribute {name!r}")
    value = getattr(importlib.import_module(_HOMES[name]), name)
    globals()[name] = value
    return value
