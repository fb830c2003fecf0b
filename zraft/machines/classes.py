"""What every node knows of `Replicated` classes. Their codec is imported only where such a class is configured."""

import sys
from typing import TYPE_CHECKING, TypeGuard

if TYPE_CHECKING:
    from zraft.machines.replicated.adapter import Adapter

SHELL_MARK = b"\xc1zraft/shell"
"""Begins each query of ``zraft machine``. No msgpack begins so."""


def is_adapter(machine: object) -> TypeGuard["Adapter"]:
    """Return whether a state machine is that of a `Replicated` class."""
    return isinstance(machine, getattr(sys.modules.get("zraft.machines.replicated.adapter"), "Adapter", ()))
