"""Detects two processes that run under one node id, as after the directory of a replica was copied. No I/O.

A process is known by its boot id, not by its address: one process may have several addresses. Two processes are *twins*
if each was seen after the other. That never holds for a restart, at whatever address.
"""

from collections.abc import Iterable
from itertools import combinations
from typing import NamedTuple

from zraft.raft.types import NodeId

OVERLAP_MS = 500.0
"""How long two processes with one node id must overlap to count as duplicates.

One lookup may have the last answer of a process and the first of its successor.
"""
GONE_MS = 5_000.0
"""A process that was not seen for so long is gone. One answer that is late must not end a conflict."""


class Process(NamedTuple):
    """Identifies one process of a node, from its start to its exit."""

    node: NodeId
    boot_id: int


class _Seen(NamedTuple):
    """When a process was first and last seen, and where."""

    first_at: float
    last_at: float
    place: str


class Twins:
    """Tracks the recently seen processes of one cluster, to detect duplicate node ids."""

    def __init__(self) -> None:
        self._seen: dict[Process, _Seen] = {}
        self.places: dict[NodeId, list[str]] = {}
        """For each node id that several processes use, where they run."""

    def see(self, processes: dict[Process, str], now_ms: float) -> None:
        """Record the processes that run now, each with its location, and update the duplicates in `places`."""
        for process, place in processes.items():
            first_at = self._seen[process].first_at if process in self._seen else now_ms
            self._seen[process] = _Seen(first_at, now_ms, place)
        self._seen = {process: seen for process, seen in self._seen.items() if now_ms < seen.last_at + GONE_MS}
        by_node: dict[NodeId, list[_Seen]] = {}
        for process, seen in self._seen.items():
            by_node.setdefault(process.node, []).append(seen)
        self.places = {node: places for node, seen in by_node.items() if (places := _places_of_twins(seen))}


def _places_of_twins(processes: Iterable[_Seen]) -> list[str]:
    """Return the places of those processes of one node id whose lifetimes overlap another's by `OVERLAP_MS`."""
    twins = {
        each
        for one, other in combinations(processes, 2)
        if min(one.last_at, other.last_at) >= max(one.first_at, other.first_at) + OVERLAP_MS
        for each in (one, other)
    }
    return sorted({each.place for each in twins})
