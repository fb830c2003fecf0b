"""Checks what ``zraft job stop`` promises, against what really runs (I35).

A stop is *proved* once a leader knows that the job runs nowhere. The command then reports success. From that moment
until the next start, no leader hook may run, and the last lease holder must have cleaned up.

To *clean up* is to run the follower hook with success. I35 is the number of the invariant.
"""

from zraft.raft.types import EntryKind, Index, NodeId
from zraft.simulation.invariants import InvariantChecker
from zraft.simulation.violation import Violation
from zraft.wire.job_stop import Start, Stop
from zraft.wire.script_lease import ScriptLease, read_entry


class StopChecker:
    """Follows stops and starts in the committed log. It does not use `LeaseState`, so as not to share its mistakes."""

    def __init__(self, checker: InvariantChecker) -> None:
        self._checker = checker
        self._read: Index = 0
        """The index of the last committed entry that was read."""
        self._stopped_at: Index = 0
        """The index of the stop that is in effect; 0 if there is none."""
        self._is_promised = False
        self._holder: NodeId | None = None
        self.uncleaned: set[NodeId] = set()
        """The nodes with a follower hook that has not succeeded since their last leader hook has started."""

    @property
    def holder(self) -> NodeId | None:
        """The node of the last lease; during a stop, of the last one before it."""
        self._read_log()
        return self._holder

    def is_stopped(self) -> bool:
        """Return whether a stop is committed, and no start after it."""
        self._read_log()
        return self._stopped_at > 0

    def is_promised(self) -> bool:
        """Return whether the command may have reported success for the stop that is in effect."""
        return self.is_stopped() and self._is_promised

    def called_proved(self, node: NodeId, applied: Index) -> None:
        """Check a node's claim that the stop is proved. Like the command, ignore a node that has not applied it."""
        if not self.is_stopped() or applied < self._stopped_at or self._is_promised:
            return
        self._is_promised = True
        self._checker.checked["I35"] += 1
        if running := self._checker.scripts.in_effect():
            raise Violation("I35", f"{node} calls the stop proved during the script of {running[0]}")
        if self.holder in self.uncleaned:
            raise Violation("I35", f"{node} calls the stop proved before a cleanup has succeeded on {self.holder}")

    def leader_started(self, node: NodeId, *, needs_cleanup: bool) -> None:
        """Check that a leader hook may start."""
        if self.is_promised():
            raise Violation("I35", f"{node} starts a script after the proof of the stop at {self._stopped_at}")
        if needs_cleanup:
            self.uncleaned.add(node)

    def _read_log(self) -> None:
        for entry in self._checker.committed[self._read :]:
            self._read += 1
            if entry.kind != EntryKind.SCRIPT_LEASE:
                continue
            match read_entry(entry.data):
                case Start():
                    self._stopped_at = 0
                    self._is_promised = False
                case Stop() if not self._stopped_at:
                    self._stopped_at = self._read
                case ScriptLease(node=node) if not self._stopped_at:
                    self._holder = node
