"""The quota: how much the key-value store and the catalog may hold together; from feature level 3 on.

A size is what the data takes in the memory of a node, by a fixed formula, so that all nodes refuse the same commands.
The quota in effect comes from the log, as all limits do.

Data that was larger than its first quota when the cluster was upgraded must not stop a program that has worked so far.
For it, the quota is waived until the data fits, or until another quota is set.
"""

from collections.abc import Callable

from zraft.errors import StoreFull
from zraft.wire.requests import STORE_WARNED_FROM


class Quota:
    """The quota of one node's replicated state. The key-value store keeps it in its snapshots."""

    def __init__(self) -> None:
        self.bytes_max = 0
        """The quota in effect; 0 while there is none."""
        self.inherited_bytes = 0
        """Old data: while the quota is waived, the size of the data when feature level 3 began. Otherwise 0."""
        self._refused_bytes = 0
        """The room that the last refused command needed; 0 once the data has grown again. Only `is_full` reads it."""
        self._sizes: list[Callable[[], int]] = []

    def include(self, size: Callable[[], int]) -> None:
        """Count the data of a state machine; `size` returns its present size."""
        self._sizes.append(size)

    @property
    def used_bytes(self) -> int:
        """The size of all data."""
        return sum([size() for size in self._sizes])

    @property
    def is_full(self) -> bool:
        """Whether there is no room at all, or still none for what was refused last."""
        if self.bytes_max <= 0:  # There is no quota.
            return False
        needed_bytes = self.used_bytes + max(1, self._refused_bytes)
        return needed_bytes > self.bytes_max and not self.inherited_bytes

    def limit_to(self, bytes_max: int) -> None:
        """Set the quota."""
        # A waiver ends if this replaces another quota, or if the inherited data fits.
        if self.bytes_max not in (0, bytes_max) or self.inherited_bytes <= bytes_max:
            self.inherited_bytes = 0
        self.bytes_max = bytes_max

    def has_room(self, growth: int) -> bool:
        """Return whether the data may grow by so many bytes. Only commands may ask, since this can end a waiver."""
        if not self.bytes_max:
            return True
        used = self.used_bytes
        if used <= self.bytes_max:
            self.inherited_bytes = 0
        if growth > 0 and used + growth <= self.bytes_max:
            self._refused_bytes = 0
        return growth <= 0 or used + growth <= self.bytes_max or bool(self.inherited_bytes)

    def check(self, growth: int) -> None:
        """Raise `StoreFull` unless the data may grow by so many bytes."""
        if not self.has_room(growth):
            self._refused_bytes = growth
            raise StoreFull(
                f"the store is full: it has {self.used_bytes:,} of {self.bytes_max:,} bytes, and this needs {growth:,}"
                " more; nothing was changed; delete keys, revoke leases, or raise limits.store_bytes_max on all nodes"
            )

    def warning(self) -> str:
        """Return what an operator should know of the size; empty if there is enough room."""
        used = self.used_bytes
        if not self.bytes_max or used < STORE_WARNED_FROM * self.bytes_max:
            return ""
        effect = "writes beyond it are refused"
        if self.inherited_bytes and used > self.bytes_max:
            effect = "it was larger at the upgrade, so writes are taken until it fits or the quota changes"
        return (
            f"the store has {100 * used // self.bytes_max} % of its quota of {self.bytes_max:,} bytes; {effect};"
            " delete keys, or raise limits.store_bytes_max on all nodes"
        )
