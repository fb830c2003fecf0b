"""The client library: everything that sends requests to nodes or subscribes to their events.

`Client` (`client`) and `DistDict` (`distdict`) are the public entry points. A call passes through these modules:

1. `kv`, `catalog`, `escort` or `history` describes it as a call with `operations`; `caller` does that work, or a
   task of `asynchronous`.
2. `session` collects calls in batches, numbers the batches so that a retry is not applied twice, and handles deadlines.
3. `route` chooses the node to ask, and `topology` knows the nodes and their endpoints.
4. `eventloop` has the sockets, and `connection` chooses the thread that serves them.

`leases`, `keepalive`, `watches` and `watcher` keep leases alive and follow changes, with threads for the whole client; `locks` builds on them,
and `patterns` on that.
`proxy` and `querywatch` make the calls for a user's own machine, and `arguments` checks them.

Other modules send requests of their own, outside the client's session:

* `leaderrequest` asks the leader, for `members`, `backup` and hook pauses.
* `status` asks many nodes at once, and finds the leader in their answers.
* `subscriptions`, `eventlog` and `leader` follow the events of nodes, for ``zraft monitor``, ``events`` and ``leader``.
* `fencing` checks fencing tokens, using the key-value store.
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
