"""Tracks which of the users' machines this node has used since their states were last compared.

A command may change the state differently on each node, and a query may change it by mistake. Replaying the log and
enabling a new schema also count as a use. The node reports these machines, and the leader has them compared; see
`divergence.leader`.
"""

from collections.abc import Collection

from zraft.machines.state import Machines
from zraft.raft.types import EntryId
from zraft.wire.comparison import Inquiry


class Usage:
    """Tracks the users' machines that this node has called since their states were last compared."""

    def __init__(self, machines: Machines) -> None:
        self._machines = machines
        self._own = machines.own.offered
        self._used: set[str] = set()
        self._order: EntryId | None = None
        """The entry that has ordered the digests of the running comparison; None once a leader is done with them."""
        self._covered: set[str] = set()
        """The used machines in the running comparison. They count as used again if it is aborted."""

    def note(self, machine: str) -> None:
        """Note that a machine has been called."""
        if machine in self._own and self._machines.has_begun(machine):
            self._used.add(machine)

    def ordered(self, entry: EntryId, machines: Collection[str]) -> None:
        """Note that this node makes digests of these machines, or of all. That ends an earlier comparison."""
        used = self._used | self._covered
        self._order = entry
        self._covered = used.intersection(machines or used)
        self._used = used - self._covered

    def report(self, inquiry: Inquiry) -> tuple[str, ...]:
        """Return the machines that need a comparison, for the answer to an inquiry."""
        if self._order is not None and inquiry.term > self._order.term:
            # The comparison was aborted by a change of leader.
            self._order = None
            self._used = self._used | self._covered
            self._covered = set()
        elif self._order is not None and inquiry.digests_at < self._order.index:
            # The leader no longer asks for these digests, so the comparison is complete.
            self._order = None
            self._covered = set()
        return tuple(sorted(self._used))
