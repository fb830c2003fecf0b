"""Checks a cluster that has several generations, and so no single log (I29 to I31).

Each disaster recovery begins a new generation, which is called a *side* here. The checker does not ask the nodes for
their generation. It knows at which term each recovery began, and identifies a side by that term; the original side is
0. A node *stays out* if it refuses to take part in its own side because it has met another one.

The invariants, which `checked` counts by these numbers:

* I29: no entry and no term passes from one side to another.
* I30: no fencing token is given twice.
* I31: a node stays out only for another side that has had a leader, and never after it has had a leader itself.
* I1, I5, I8 and I16 are as in a cluster with one log: one leader per term, the same entry at each index, no falling
  commit index, and equal snapshots.
"""

from collections.abc import Callable

from zraft.machines.state import Machines, Result
from zraft.raft.leader import Leader
from zraft.raft.messages import AppendEntriesResponse
from zraft.raft.ready import Write
from zraft.raft.types import Entry, Index, NodeId, Snapshot, Term
from zraft.simulation.invariants import InvariantChecker, LeaderScripts, Observed, StateDigests
from zraft.simulation.node import Process
from zraft.simulation.violation import Violation
from zraft.wire.script_lease import PeerMessage


class GenerationChecker(InvariantChecker):
    """Replaces the checks that need one committed log by checks for each side."""

    def __init__(self, digest_entries: int, empty_state: Callable[[], Machines]) -> None:
        super().__init__(digest_entries, empty_state)
        self.sides: list[Term] = [0]
        """The first term of each side."""
        self.served: set[Term] = set()
        """The sides that have had a leader."""
        self.led: set[Observed] = set()
        """The processes that have had a leader."""
        self.side_of_disk: dict[str, Term] = {}
        """The side of each data directory that has a log."""
        self._applied: dict[tuple[Term, Index], Entry] = {}
        self.scripts = _Tokens(self.leaders, self.committed, self.checked)
        self.states = _States(self.committed, self.checked, digest_entries, empty_state)

    def side_of(self, term: Term) -> Term:
        """Return the side to which a term belongs."""
        return max(side for side in self.sides if side <= term)

    def _check_term(self, process: Observed, term: Term, what: object) -> None:
        """Check that `what`, which is of `term`, belongs to the same side as the node's data directory (I29)."""
        self.checked["I29"] += 1
        own_side = self.side_of_disk.setdefault(process.durable.disk_id, self.side_of(term))
        if own_side != self.side_of(term):
            raise Violation("I29", f"{process.id} of side {own_side} has {what} of term {term}")

    def check_write(self, process: Observed, write: Write) -> None:
        """Check that a node stores only entries and snapshots of its side."""
        for entry in write.entries:
            self._check_term(process, entry.term, entry)
        if write.begins_after is not None:
            self._check_term(process, write.begins_after.last.term, "a snapshot")

    def check_message(self, process: Observed, target: NodeId, message: PeerMessage) -> None:
        """Check that a node that stays out acknowledges no entry."""
        if isinstance(message, AppendEntriesResponse) and _stays_out(process):
            raise Violation("I31", f"{process.id} stays out, and sends {message}")

    def check_commit(self, process: Observed) -> None:
        """Check that the commit index does not fall."""
        before = process.notes.commit_index
        process.notes.commit_index = process.raft.log.commit_index
        if process.notes.commit_index < before:
            raise Violation("I8", f"the commit index of {process.id} falls from {before}")

    def check_applied(self, process: Observed, entry: Entry, result: Result, batch: tuple[int, int] | None) -> None:
        """Check that the nodes of a side apply the same entries."""
        self._check_term(process, entry.term, entry)
        if (known := self._applied.setdefault((self.side_of(entry.term), entry.index), entry)) != entry:
            raise Violation("I5", f"{process.id} applies {entry}; another node of its side has applied {known}")

    def check_turn(self, process: Observed) -> None:
        """Check the term of a node, and its reason to stay out."""
        raft = process.raft
        if raft.log.last_index:
            self._check_term(process, raft.term, "its hard state")
        if isinstance(raft.role, Leader):
            self.served.add(self.side_of(raft.term))
            if self.leaders.setdefault(raft.term, raft.id) != raft.id:
                raise Violation("I1", f"{raft.id} and {self.leaders[raft.term]} both lead term {raft.term}")
        if raft.leader is not None:
            self.led.add(process)
        self.checked["I31"] += 1
        if process in self.led and (raft.policy.abstains or _stays_out(process)):
            raise Violation("I31", f"{process.id} has had a leader since its start, and stays out")
        own_side = self.side_of(raft.term)
        # A node may stay out for a newer side that has served, or for any that has served if its own never has.
        if _stays_out(process) and not any(side > own_side or own_side not in self.served for side in self.served):
            raise Violation("I31", f"{process.id} of side {own_side} stays out; only {sorted(self.served)} have served")


def _stays_out(process: Observed) -> bool:
    return isinstance(process, Process) and bool(process.replica.generations.mark.stays_out_for)


class _Tokens(LeaderScripts):
    """Checks the fencing tokens. The jobs of two sides may overlap."""

    def started(self, guard: object, node: NodeId, token: Term, *, lasting: bool) -> None:
        self._checked["I30"] += 1
        if self.tokens.setdefault(token, guard) is not guard:
            raise Violation("I30", f"{node} starts a script with the token {token}, which another script had")


class _States(StateDigests):
    """Compares snapshots without the committed log."""

    def check_saved(self, process: Observed, snapshot: Snapshot) -> None:
        if self._snapshots.setdefault(snapshot.last.index, snapshot.sha256) != snapshot.sha256:
            raise Violation("I16", f"the snapshot of {process.id} up to {snapshot.last} differs from another")
