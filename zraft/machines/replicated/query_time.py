"""Notices when a query reads the cluster's time.

The time of the applied state stands still while nothing is written. The leader commits an entry with the current time
(a *tick*) for a query that reads the time, and only for such a query; see `zraft.replica.requests.pending`.
"""

from typing import Any, ClassVar

import msgspec

from zraft.machines.machine import Applied


class QueryPlace(Applied, frozen=True):
    """The ``self.at`` of a query: an `Applied` that counts the reads of `time_ms`."""

    time_reads: ClassVar[list[int]] = [0]
    """How often `time_ms` was read, on all instances together. A frozen Struct cannot hold a count of its own."""

    @classmethod
    def of(cls, at: Applied) -> QueryPlace:
        """Copy an `Applied` into a `QueryPlace`."""
        return cls(*msgspec.structs.astuple(at))

    def plain(self) -> Applied:
        """Return an ordinary `Applied` with the same fields. This counts as a read of the time."""
        return Applied(*(getattr(self, name) for name in self.__struct_fields__))

    def __getattribute__(self, name: str) -> Any:
        if name == "time_ms":
            QueryPlace.time_reads[0] += 1
        return super().__getattribute__(name)
