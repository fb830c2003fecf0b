"""What every node knows of `Replicated` classes. Their codec is imported only where such a class is configured."""

import sys
from typing import TYPE_CHECKING, TypeGuard

if TYPE_CHECKING:
    from zraft.machines.replicated.adapter import Adapter

EXACT = "the codec of zraft 0.11"
"""Is in the edition of each class from feature level 6 on. Until it is in force, the `legacy` codec is used."""
GRAPHS = "the codec of zraft 0.12"
"""The same from feature level 7 on; see `Rules.is_current`."""
SHELL_MARK = b"\xc1zraft/shell"
"""Begins each query of ``zraft machine``. No msgpack begins so."""


def is_adapter(machine: object) -> TypeGuard["Adapter"]:
    """Return whether a state machine is that of a `Replicated` class."""
    return isinstance(machine, getattr(sys.modules.get("zraft.machines.replicated.adapter"), "Adapter", ()))
