"""Leadership transfer (thesis §3.10): on request, to a fitter node, by priority, or because the disk has stalled.

During a transfer the leader accepts no proposals. It waits until its successor has the whole log, and then tells it to
start an election at once. A transfer ends after an election timeout at the latest, whether it has succeeded or not.
Slow disks add their time to that.

If the caller has work to finish first, the leader only plans the transfer, and keeps accepting proposals. The work may
take minutes, so the leader checks the successor again afterwards.
"""

import msgspec

from zraft.raft.disk_stall import DiskStall
from zraft.raft.failback import PREFERENCE_DOUBLINGS, PREFERENCE_TIMEOUTS, Failback
from zraft.raft.messages import TimeoutNow
from zraft.raft.policy import Rank, Standing, can_replace, can_stand_in, can_take_over, goes_before, is_downgrade
from zraft.raft.reconfiguration import Reconfiguration
from zraft.raft.state import State
from zraft.raft.transfer_reason import UNSTATED, TransferReason, Why
from zraft.raft.types import Cause, NodeId

DISK_TIMEOUTS_MAX = 15
"""How many election timeouts slow disks add to a transfer at most."""
COLD_START_TIMEOUTS = 5
"""For how many election timeouts after its own start an unfit leader waits for silent voters, which may be fit."""
LAST_RESORT_TIMEOUTS = 60
"""For how many election timeouts an unfit leader waits for a better node that answers, but does not take over."""


class Transfer(msgspec.Struct):
    """A transfer in progress."""

    target: NodeId
    deadline: float
    """When to give up: an election timeout after the request."""
    why: Why
    """Why this leader gives up leadership."""
    told: bool = False
    """Whether `TimeoutNow` has been sent."""


class PlannedTransfer(msgspec.Struct, frozen=True):
    """A transfer that waits while `Policy.must_finish` holds."""

    target: NodeId | None = None
    """The node that a request has named; None for the best successor."""
    why: Why = UNSTATED
    is_requested: bool = False
    """False if the leader itself prefers another node. It reconsiders that at each tick."""


class LeadershipTransfer:
    """Decides when the leader transfers leadership, and to which node."""

    def __init__(
        self, state: State, reconfiguration: Reconfiguration, disk: DiskStall, failed_leader: NodeId | None
    ) -> None:
        self._state = state
        self._reconfiguration = reconfiguration
        self._disk = disk
        self.current: Transfer | None = None
        """The transfer in progress; proposals are refused meanwhile."""
        self.planned: PlannedTransfer | None = None
        """The transfer that begins once this leader has finished its work."""
        self._for_disk = False
        """Whether a transfer has begun because the disk has stalled."""
        self._stays_with_disk = False
        """Whether the disk has stalled, but no other node could do this leader's work."""
        self._failback = Failback(state, failed_leader)
        self._elected_at = self._tried_at = state.now
        """When this leader was elected, and when it last had a transfer in progress."""

    @property
    def deadline(self) -> float:
        """When to call `tick` next."""
        if self.current:
            return self.current.deadline
        if self.planned and not self._state.policy.must_finish:
            return self._state.now
        return self._disk.hangs_at if self._stays_with_disk else self._disk.stalled_at

    @property
    def successor(self) -> NodeId | None:
        """The node that has been told to stand for election."""
        return self.current.target if self.current and self.current.told else None

    def request(self, target: NodeId | None, why: Why, *, is_leaving: bool = False) -> NodeId | None:
        """Begin or plan a transfer, as `Raft.transfer` describes; return the successor, or None if there is none."""
        if target is None and self.current is not None:
            return self.current.target
        able = [peer for peer in self.successors(named=target) if is_leaving or self.is_as_good(peer)]
        able = able or (self.heirs() if is_leaving else [])
        if target is None and self.planned is not None and self.planned.target in able:
            target = self.planned.target
        chosen = next(iter(able), None) if target is None else target
        if chosen not in able:
            return None
        if self._state.policy.must_finish and self.current is None and not is_leaving:
            self.planned = PlannedTransfer(target, why, is_requested=True)
            return chosen
        return chosen if self.begin(chosen, why) else None

    def begin(self, target: NodeId, why: Why) -> bool:
        """Transfer leadership to `target` once it has the whole log; False if another node was already told to stand.

        A new target does not extend the deadline of a transfer in progress, so proposals are never refused for longer
        than an election timeout. A transfer whose target was told to stand cannot be replaced: that node may start its
        election at any moment, and only the end of its transfer prevents it from deposing this leader.
        """
        in_flight = self.current
        if in_flight is not None and (in_flight.told or in_flight.target == target):
            return in_flight.target == target
        timeout: float = self._state.settings.election_timeout_upper_ms
        # The successor stores the last entries, and then its vote.
        timeout += min(2 * self._state.disk_allowance_ms, DISK_TIMEOUTS_MAX * timeout)
        self.current = Transfer(target, in_flight.deadline if in_flight else self._state.now + timeout, why)
        self.planned = None
        self.advanced(target)
        return True

    def advanced(self, peer: NodeId) -> None:
        """Tell the successor to stand for election, if it is `peer` and now has the whole log."""
        transfer = self.current
        if transfer is None or transfer.target != peer or transfer.told or not self._has_all(peer):
            return
        transfer.told = True
        self._reconfiguration.is_frozen = True
        self._state.note("transfer", target=peer, done=True, why=transfer.why)
        why = transfer.why
        self._state.send(peer, TimeoutNow(self._state.term, why.text, why.reason, why.failure))

    def standing_of(self, node: NodeId) -> Standing:
        """Return the standing of a member, by its last report and this leader's policy."""
        state = self._state
        if node == state.id:
            return state.standing
        return state.policy.applied_to(node, self._reconfiguration.progress[node].standing)

    def connected(self) -> dict[NodeId, Standing]:
        """Return the standing of this leader, and of each voter that answers its heartbeats."""
        return {node: self.standing_of(node) for node in (self._state.id, *self._answering())}

    def _answering(self) -> list[NodeId]:
        known = self._reconfiguration
        voters = known.current.voters
        return [peer for peer, each in known.progress.items() if peer in voters and each.round and known.answers(peer)]

    def successors(self, named: NodeId | None = None) -> list[NodeId]:
        """Return the other voters that answer and may lead, the best first: by merit, then log, then priority.

        Nodes on probation take turns, the one with the oldest failure first. Otherwise two broken nodes could pass
        leadership between them for ever, while a third one has long recovered.

        `named` is the node that a request for a transfer names.
        """
        progress = self._reconfiguration.progress
        merits = {}
        for peer in self._answering():
            standing = self.standing_of(peer).on_request if peer == named else self.standing_of(peer)
            if can_take_over(standing) and not progress[peer].is_busy:
                turn = -standing.failed_term if standing.is_on_probation else 0
                merits[peer] = _merit(standing), turn, progress[peer].match_index, standing.priority
        return sorted(merits, key=merits.__getitem__, reverse=True)

    def heirs(self) -> list[NodeId]:
        """Return who should lead if this leader goes anyway: the successors, or else voters that only keep the log."""
        if successors := self.successors():
            return successors
        progress = self._reconfiguration.progress
        others = [peer for peer in self._answering() if can_stand_in(self.standing_of(peer))]
        return sorted(others, key=lambda peer: -progress[peer].match_index)

    def better_successors(self) -> list[NodeId]:
        """Return the successors that go before this leader by their rank."""
        return [peer for peer in self.successors() if goes_before(self.standing_of(peer), self._state.standing)]

    def is_as_good(self, peer: NodeId) -> bool:
        """Return whether a successor may get leadership on request: it has its data, and no lower rank."""
        standing = self.standing_of(peer).on_request
        return self._reconfiguration.counts(peer) and not is_downgrade(standing, self._state.standing)

    @property
    def awaits_first_answers(self) -> bool:
        """Whether this leader is so new that a voter may be well although it has not answered yet."""
        return self._state.now < self._elected_at + self._state.settings.election_timeout_lower_ms

    def awaits_standing(self, target: NodeId | None) -> bool:
        """Return whether `target`, or any member for None, answers but has not reported its standing yet."""
        known = self._reconfiguration
        return any(
            target in (None, peer) and not each.round and known.answers(peer) for peer, each in known.progress.items()
        )

    def is_last_resort(self) -> bool:
        """Return whether this leader, if it is unfit, knows of no better node and has waited long enough for one."""
        state = self._state
        connected = self.connected()
        timeout_ms = state.settings.election_timeout_upper_ms
        own = connected[state.id]
        if state.now >= self._elected_at + LAST_RESORT_TIMEOUTS * timeout_ms:
            return True
        if any(goes_before(each, own) or (each.is_undecided and each.priority) for each in connected.values()):
            return False
        is_early = self.awaits_first_answers or state.now < state.started_at + COLD_START_TIMEOUTS * timeout_ms
        return not is_early or connected.keys() >= {*self._reconfiguration.current.voters}

    def tick(self) -> bool:
        """Do what is due; False if this node no longer leads."""
        state = self._state
        if self.current and state.now >= self.current.deadline and not self._abort():
            return False
        if self.current is None:
            self._disk.probe_if_late()
        if state.now < self._disk.stalled_at:
            self._for_disk = False
            self._stays_with_disk = False
        elif self.current is None and not self._leave_stalled_disk():
            return False
        planned = self.planned
        if planned is None or not planned.is_requested:
            self.planned = None
            self._transfer_to_preferred(was_planned=planned is not None)
        elif not state.policy.must_finish:
            self.planned = None
            if self.request(planned.target, planned.why) is None and planned.target is not None:
                state.note("transfer", target=planned.target, done=False, why=planned.why)
        return True

    def step_down_removed(self) -> None:
        """Step down after this leader's removal is committed (paper §6); tell an up-to-date voter to stand at once."""
        # Prefer a node that was already told: if two nodes stand at the same time, neither may win.
        successor = self.successor or next((peer for peer in self.heirs() if self._has_all(peer)), None)
        if successor is not None:
            self._state.send(successor, TimeoutNow(self._state.term, "removed", TransferReason.REMOVED))
        self._state.become_follower(self._state.term, None, "removed")

    def _abort(self) -> bool:
        """End a transfer that has timed out; return False if this node no longer leads."""
        state = self._state
        transfer = self.current
        assert transfer is not None, "nothing to abort"
        state.note("transfer", target=transfer.target, done=False, why=transfer.why)
        self.current = None
        if transfer.told:
            # The target may still get our order to stand, and depose us at any time. In the next term the order is
            # void. And if the target has won its election after all, that term is its own.
            state.become_candidate(Cause.TRANSFER, state.now)
        return not transfer.told

    def _leave_stalled_disk(self) -> bool:
        """Transfer leadership once because the disk has stalled, if another node can do this leader's work as well.

        A disk that hangs is left for any node, and without one. Otherwise our heartbeats would continue forever, while
        nothing that needs our disk would finish.
        """
        state = self._state
        able = self.heirs()
        if state.now < self._disk.hangs_at and not state.standing.declines:
            able = [
                peer
                for peer in self.successors()
                if can_replace(self.standing_of(peer), state.standing) and self.is_as_good(peer)
            ]
            self._stays_with_disk = not (able or self._for_disk)
            if self._stays_with_disk:
                return True
        if self._for_disk or not able:
            state.become_follower(state.term, None, "disk_stalled")
            return False
        self._for_disk = True
        state.note("disk_stalled", target=able[0])
        self.begin(able[0], Why(TransferReason.UNFIT, "disk has stalled"))
        return True

    def _transfer_to_preferred(self, *, was_planned: bool) -> None:
        """Transfer leadership at once to a node that goes before, or to a fit node of higher priority after a while."""
        state = self._state
        own = self._state.standing
        is_fit = bool(state.priority)
        if is_fit and not state.setbacks and not self._has_unequal_peer(own):
            return
        connected = self.connected()
        self._failback.observe(connected)
        if self.current is not None:
            self._tried_at = state.now
            return
        if self._failback.awaits_writes(connected):
            self._disk.write_now_and_then()
        if own.stays and own.rank is Rank.FIT:
            return
        better = self.better_successors()
        preferred = better or (self._due_for_failback() if is_fit else [])
        able = [peer for peer in preferred if self._may_try(peer, was_planned=was_planned)]
        if able and state.policy.must_finish:
            self.planned = PlannedTransfer()
        elif able:
            best = max(able, key=lambda peer: (_merit(each := connected[peer]), -each.failed_term, each.priority))
            state.failed_transfers[best] = min(state.failed_transfers.get(best, 0) + 1, PREFERENCE_DOUBLINGS)
            by_priority = Why(TransferReason.FAILBACK, f"{best} has a higher priority")
            self.begin(best, (state.policy.why if better else None) or by_priority)

    def _has_unequal_peer(self, own: Standing) -> bool:
        """Return whether a peer has another nonzero priority than this leader, or more equipment."""
        for each in self._reconfiguration.progress.values():  # A plain loop, since each heartbeat asks this.
            if each.standing.priority not in (0, own.priority) or each.standing.equipment > own.equipment:
                return True
        return False

    def _due_for_failback(self) -> list[NodeId]:
        """Return the fit nodes of the highest priority above this leader's, once they have waited long enough."""
        own = self._state.standing
        able = {peer: self.standing_of(peer) for peer in self.successors()}
        fit = {
            peer: each
            for peer, each in able.items()
            if each.rank is Rank.FIT and can_replace(each, own) and not each.is_on_probation
        }
        highest = max((each.priority for each in fit.values()), default=0)
        best = [peer for peer, each in fit.items() if each.priority == highest > own.priority]
        return [peer for peer in best if not fit[peer].is_pending and self._state.now >= self._failback.due_at(peer)]

    def _may_try(self, peer: NodeId, *, was_planned: bool) -> bool:
        """Return whether a transfer to a preferred node is likely enough to succeed."""
        state = self._state
        # The node may be connected to us but to too few others to win. Each failed attempt leaves the cluster without a
        # leader for a moment. So the waiting time doubles until that node has led.
        failed = state.failed_transfers.get(peer, 0)
        wait_ms = (PREFERENCE_TIMEOUTS << failed) * state.settings.election_timeout_upper_ms if failed else 0
        # Under load a slow node is always a little behind. Work that must move is worth a pause of the writes.
        is_urgent = was_planned or (state.standing.is_working and not state.priority)
        is_up_to_date = self._reconfiguration.progress[peer].match_index >= state.log.commit_index
        return state.now >= self._tried_at + wait_ms and (is_urgent or is_up_to_date)

    def _has_all(self, peer: NodeId) -> bool:
        return self._reconfiguration.progress[peer].match_index == self._state.log.last_index


def _merit(node: Standing) -> tuple[int, Rank, bool]:
    """Return the first sort key for successors; a greater one is better."""
    return node.equipment, node.rank, not node.is_on_probation
