"""Recognises the state machines of `Replicated` classes, without importing `zraft.machines.replicated`.

Most nodes have no such class, and never load that package.
"""

import sys
from typing import TypeGuard

lazy from zraft.machines.replicated.adapter import Adapter

SHELL_MARK = b"\xc1zraft/shell"
"""The prefix of each query of ``zraft machine``. It differs from other queries, since msgpack never uses 0xC1."""


def is_adapter(machine: object) -> TypeGuard[Adapter]:
    """Return whether a state machine is that of a `Replicated` class."""
    # If the module is not loaded, no adapter exists, and nothing is an instance of the empty tuple.
    return isinstance(machine, getattr(sys.modules.get("zraft.machines.replicated.adapter"), "Adapter", ()))
