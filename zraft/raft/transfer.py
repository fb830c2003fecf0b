"""Leadership transfer (thesis §3.10): on request, by priority, or because the disk has stalled.

During a transfer the leader accepts no proposals. It waits until its successor has the whole log, and then tells it to
start an election at once. A transfer ends after an election timeout at the latest, whether it has succeeded or not.
"""

from operator import attrgetter

import msgspec

from zraft.raft.messages import TimeoutNow
from zraft.raft.reconfiguration import Reconfiguration
from zraft.raft.state import State
from zraft.raft.types import RELUCTANT, Cause, NodeId

DIFFERS = "its state differs"
"""Why a leader gives way to any other node although their priorities are equal; see `State.differs`."""
PREFERENCE_TIMEOUTS = 2
"""For how many election timeouts a node of higher priority must be up-to-date before it gets leadership."""
PREFERENCE_DOUBLINGS = 6
"""How often that time is doubled at most; it doubles with each failed attempt."""


class Transfer(msgspec.Struct):
    """A transfer in progress."""

    target: NodeId
    deadline: float
    """When to give up: an election timeout after the request."""
    why: str
    """Why this leader gives up leadership, as text."""
    told: bool = False
    """Whether `TimeoutNow` has been sent."""


class LeadershipTransfer:
    """Decides when the leader transfers leadership, and to which node."""

    def __init__(self, state: State, reconfiguration: Reconfiguration) -> None:
        self._state = state
        self._reconfiguration = reconfiguration
        self.current: Transfer | None = None
        """The transfer in progress; proposals are refused meanwhile."""
        self._for_disk = False
        """Whether a transfer has begun because the disk has stalled."""
        self._preferred_since = state.now
        """Since when a node of higher priority has been able to lead."""

    @property
    def deadline(self) -> float:
        """When to call `tick` next."""
        return self.current.deadline if self.current else self._stalled_at

    @property
    def successor(self) -> NodeId | None:
        """The node that has been told to stand for election."""
        return self.current.target if self.current and self.current.told else None

    @property
    def _stalled_at(self) -> float:
        return self._state.writing_since + self._state.settings.disk_stall_ms

    def begin(self, target: NodeId, why: str) -> bool:
        """Transfer leadership to `target` once it has the whole log; False if another node was already told to stand.

        A new target does not extend the deadline of a transfer in progress, so proposals are never refused for longer
        than an election timeout. A transfer whose target was told to stand cannot be replaced: that node may start its
        election at any moment, and only the end of its transfer prevents it from deposing this leader.
        """
        in_flight = self.current
        if in_flight is not None and (in_flight.told or in_flight.target == target):
            return in_flight.target == target
        timeout = self._state.settings.election_timeout_upper_ms
        self.current = Transfer(target, in_flight.deadline if in_flight else self._state.now + timeout, why)
        self.advanced(target)
        return True

    def advanced(self, peer: NodeId) -> None:
        """Tell the successor to stand for election, if it is `peer` and now has the whole log."""
        transfer = self.current
        if transfer is None or transfer.target != peer or transfer.told or not self._has_all(peer):
            return
        transfer.told = self._reconfiguration.is_frozen = True
        self._state.note("transfer", target=peer, done=True, why=transfer.why)
        self._state.send(peer, TimeoutNow(self._state.term, transfer.why))

    def successors(self) -> list[NodeId]:
        """Return the other voters that answer and may lead, the most up-to-date first."""
        progress = self._reconfiguration.progress
        able = [peer for peer in progress if not self.why_not(peer)]
        return sorted(able, key=lambda peer: progress[peer].match_index, reverse=True)

    def election_order(self) -> list[NodeId]:
        """Return the successors by match index, then priority: the order in which to stand if this leader ends."""
        progress = self._reconfiguration.progress
        return sorted(
            self.successors(), key=lambda peer: (progress[peer].match_index, progress[peer].priority), reverse=True
        )

    def why_not(self, target: NodeId) -> str:
        """Return why `target` can't become leader; empty if it can."""
        reconfiguration = self._reconfiguration
        if target == self._state.id:
            return f"{target} is already the leader"
        if target not in reconfiguration.current.voters:
            return f"{target} is not a voter; the voters are {', '.join(reconfiguration.current.voters)}"
        if not reconfiguration.counts(target):
            return f"{target} has lost its data, or is not registered yet"
        if not reconfiguration.progress[target].priority:
            return (
                f"{target} may not lead: it has priority 0, as a node has after its leader script has failed,"
                " or if its state differs; see zraft status"
            )
        if reconfiguration.progress[target].is_busy:
            return f"{target} is still cleaning up; wait until its script has ended"
        return "" if reconfiguration.answers(target) else f"{target} does not answer"

    def tick(self) -> bool:
        """Do what is due; False if this node no longer leads."""
        state = self._state
        if self.current and state.now >= self.current.deadline and not self._abort():
            return False
        if state.now < self._stalled_at:
            self._for_disk = False
        elif self.current is None and not self._leave_stalled_disk():
            return False
        self._transfer_by_priority()
        return True

    def step_down_removed(self) -> None:
        """Step down after this leader's removal is committed (paper §6); tell an up-to-date voter to stand at once."""
        # Prefer a node that was already told: if two nodes stand at the same time, neither may win.
        successor = self.successor or next((peer for peer in self.successors() if self._has_all(peer)), None)
        if successor is not None:
            self._state.send(successor, TimeoutNow(self._state.term, "removed"))
        self._state.become_follower(self._state.term, None, "removed")

    def _abort(self) -> bool:
        state, transfer = self._state, self.current
        assert transfer is not None, "nothing to abort"
        state.note("transfer", target=transfer.target, done=False, why=transfer.why)
        self.current = None
        if transfer.told:
            # The target may still get our order to stand, and depose us at any time. In the next term the order is
            # void. And if the target has won its election after all, that term is its own.
            state.become_candidate(Cause.TRANSFER, state.now)
        return not transfer.told

    def _leave_stalled_disk(self) -> bool:
        """Transfer leadership once because the disk has stalled; step down if that fails or there is no successor."""
        # Otherwise our heartbeats would continue forever, while nothing that needs our disk would finish.
        able = self.successors()
        if self._for_disk or not able:
            self._state.become_follower(self._state.term, None, "disk_stalled")
            return False
        self._for_disk = True
        self._state.note("disk_stalled", target=able[0])
        self.begin(able[0], "disk has stalled")
        return True

    def _transfer_by_priority(self) -> None:
        """Transfer leadership to a node of higher priority.

        The node must have been up-to-date for a while, so that leadership does not move back and forth.
        """
        state, best = self._state, self._preferred()
        if best is None or self.current is not None:
            self._preferred_since = state.now
            return
        failed = state.failed_transfers.get(best, 0)
        patience = PREFERENCE_TIMEOUTS << failed if state.priority or failed else 0
        if state.now - self._preferred_since >= patience * state.settings.election_timeout_upper_ms:
            # The node may be connected to us but to too few others to win. Each failed attempt leaves the cluster
            # without a leader for a moment. So the waiting time doubles until that node has led.
            state.failed_transfers[best] = min(failed + 1, PREFERENCE_DOUBLINGS)
            self._preferred_since = state.now
            why = RELUCTANT if state.reluctant else f"{best} has a higher priority"
            self.begin(best, DIFFERS if state.differs else why)

    def _preferred(self) -> NodeId | None:
        progress, committed = self._reconfiguration.progress, self._state.log.commit_index
        if max(map(attrgetter("priority"), progress.values()), default=0) <= self._state.priority:
            return None
        able = [peer for peer in self.successors() if progress[peer].match_index >= committed]
        best = max(able, key=lambda peer: progress[peer].priority, default=None)
        above = best is not None and progress[best].priority > self._state.priority
        return best if above else None

    def _has_all(self, peer: NodeId) -> bool:
        return self._reconfiguration.progress[peer].match_index == self._state.log.last_index
