"""zraft: Raft consensus on ZeroMQ.

A program needs two names: `Client`, or `AsyncClient` for asyncio, and `DistDict`, which uses a client. All errors are
in `zraft.errors`, and derive from `ZraftError`.

To understand the code, read the packages in this order. Each has a docstring with its own reading order:

1. `raft`: the Raft protocol without any I/O. Its docstring is an essay on Raft.
2. `wire`: what travels between processes: messages, requests, events and ZeroMQ sockets.
3. `storage`: the data directory of a node: log, snapshots and recovery.
4. `machines`: the replicated state, and the interface `StateMachine`.
5. `hooks`: scripts that run on role changes; `hooks.guard` is the separate program that runs them.
6. `replica`: one node without I/O, which joins the packages above.
7. `node`: the node process: event loop, sockets and disk thread.
8. `client`: `Client`, `DistDict`, and everything else that talks to nodes.
9. `cluster`: runs all nodes of a cluster on one host.
10. `simulation`: runs whole clusters in virtual time, with injected faults.
11. `monitor`: what a person who watches a cluster sees, as a function of its events.
12. `gateway`: HTTP for a cluster: page, API, metrics and probes.
13. `cli`: the command ``zraft``.
14. `testing`: for the tests of users' programs, with `pytest_plugin`.
15. `contrib`: for Celery and other frameworks.

`discovery` finds nodes by a DNS name, and `floatingip` is a leader script that holds addresses.
`config` has all options and their defaults. The modules next to this one (`errors`, `text`, `files`,
`keys`, `logwriter`, `namedfiles`, `orderedset`, `signals`) are small tools for all packages. Only `system`
knows the operating system.
"""

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from zraft import testing as testing
    from zraft.client.asynchronous import AsyncClient
    from zraft.client.client import Client
    from zraft.client.distdict import DistDict
    from zraft.cluster.embedded import ChildNode, run_node
    from zraft.config import Config
    from zraft.errors import (
        AccessDenied,
        InvalidRequest,
        MachineFailed,
        OutcomeUnknown,
        SessionExpired,
        StoreFull,
        Unavailable,
        ZraftError,
    )
    from zraft.machines.machine import Applied, StateMachine
    from zraft.machines.replicated.base import Replicated, command, query
    from zraft.orderedset import OrderedSet

__version__ = "0.15.0"
__all__ = [
    "AccessDenied",
    "Applied",
    "AsyncClient",
    "ChildNode",
    "Client",
    "Config",
    "DistDict",
    "InvalidRequest",
    "MachineFailed",
    "OrderedSet",
    "OutcomeUnknown",
    "Replicated",
    "SessionExpired",
    "StateMachine",
    "StoreFull",
    "Unavailable",
    "ZraftError",
    "__version__",
    "command",
    "query",
    "run_node",
]

_HOMES = {
    "AsyncClient": "zraft.client.asynchronous",
    "Client": "zraft.client.client",
    "ChildNode": "zraft.cluster.embedded",
    "Config": "zraft.config",
    "DistDict": "zraft.client.distdict",
    "OrderedSet": "zraft.orderedset",
    "run_node": "zraft.cluster.embedded",
    **dict.fromkeys(
        (
            "AccessDenied",
            "InvalidRequest",
            "MachineFailed",
            "OutcomeUnknown",
            "SessionExpired",
            "StoreFull",
            "Unavailable",
            "ZraftError",
        ),
        "zraft.errors",
    ),
    **dict.fromkeys(("Applied", "StateMachine"), "zraft.machines.machine"),
    **dict.fromkeys(("Replicated", "command", "query"), "zraft.machines.replicated.base"),
}


def __getattr__(name: str) -> Any:
    """Import a public name when it is first used, so that `import zraft` alone is fast."""
    if name == "testing":
        return importlib.import_module("zraft.testing")
    if name not in _HOMES:
        raise AttributeError(f"module 'zraft' has no attribute {name!r}")
    value = getattr(importlib.import_module(_HOMES[name]), name)
    globals()[name] = value
    return value
