"""Detects on the leader which members do not help it to commit, and why.

A member may answer every heartbeat while its log does not grow: its disk has stalled, or the entries do not reach it.
That shows only over time. So the leader checks each member once per heartbeat interval, and adds up for how long it has
lacked entries without progress. A member that is far behind but makes progress is not stalled.
"""

from collections.abc import Callable

import msgspec

from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.messages import CHUNK_BYTES_MAX
from zraft.raft.progress import SLOW_BYTES_PER_MS, Progress
from zraft.raft.types import Index, NodeId
from zraft.text import one_line
from zraft.wire.requests import StallReason

STUCK_MS = 3_000.0
"""How long a lagging member may make no progress before it counts as stuck; at least two election timeouts apply."""


class _Mark(msgspec.Struct):
    """A member's replication progress at the last check."""

    progress: Progress | None
    """The core's replication state of the member; None for the leader itself."""
    index: Index = 0
    offset: int = 0
    """The byte offset in the snapshot that the member is receiving."""
    waited_ms: float = 0.0
    """How long the member has answered and lacked entries since its last progress."""
    is_refilled: bool = False
    """Whether the member has lost entries in this term, and has made no progress since."""
    is_stuck: bool = False
    is_shut_out: bool = False
    """Whether its release is too old, which the log has said."""


class StallDetector:
    """Detects members whose replication has stalled, while this node leads."""

    def __init__(self, raft: Raft, log: Callable[[str, str], None]) -> None:
        self._raft = raft
        self._log = log
        self._term = 0
        """The term in which the members' progress was recorded."""
        self._marks: dict[NodeId, _Mark] = {}
        """Each member's *mark*: how far its replication had got at the last check."""
        self._looked_at = 0.0

    def look(self, now: float) -> None:
        """Record each member's replication progress. No deadline is needed: a leader wakes for every heartbeat."""
        leader = self._raft.role
        interval_ms = self._raft.settings.heartbeat_interval_ms
        if not isinstance(leader, Leader) or now < self._looked_at + interval_ms / 2:
            return
        passed_ms = min(now - self._looked_at, 2 * interval_ms)  # A pause of the leader is not the fault of a member.
        previous_marks = self._marks if self._term == self._raft.term else {}
        self._term = self._raft.term
        self._looked_at = now
        if previous_marks and _are_all_up_to_date(previous_marks, leader, self._raft.log.last_index):
            return
        self._marks = {}
        for node in self._raft.memberships.current.members:
            progress = leader.progress.get(node)
            mark = previous_marks.get(node)
            # The core starts a new `Progress` for a member that has lost entries.
            if mark is None or mark.progress is not progress:
                mark = _Mark(progress, is_refilled=mark is not None)
            self._marks[node] = mark
            is_behind = progress is None or progress.match_index < self._raft.log.last_index
            is_waiting = is_behind and self._gets_entries(node, leader)
            waited_ms = passed_ms if is_waiting else 0.0
            self._update(node, mark, waited_ms)
            is_shut_out = progress is not None and progress.is_old_release
            if is_shut_out and not mark.is_shut_out:
                self._log("WARNING", _shut_out_line(node, leader))
            mark.is_shut_out = is_shut_out

    def of(self, node: NodeId) -> StallReason | None:
        """Return why a member does not help this leader to commit; None if it helps, or if this node does not lead."""
        leader = self._raft.role
        if not isinstance(leader, Leader):
            return None
        progress = leader.progress.get(node)
        if progress is not None and (why := self._why_absent(node, leader) or self._why_unfit(progress)):
            return why
        mark = self._marks.get(node) if self._term == self._raft.term else None
        if mark is None:
            return None
        if mark.is_stuck:
            return StallReason.STUCK
        return StallReason.REFILLED if mark.is_refilled or mark.progress is not progress else None

    def all(self) -> dict[NodeId, str]:
        """Return the stall reason of each stalled member, for the status."""
        return {node: why.value for node in self._raft.memberships.current.members if (why := self.of(node))}

    def warnings(self) -> list[str]:
        """Return a line for each member that is stuck, or is shut out for its release."""
        leader = self._raft.role
        if not isinstance(leader, Leader):
            return []
        stuck = [_stuck_line(node, mark) for node, mark in self._marks.items() if self.of(node) is StallReason.STUCK]
        old = [node for node, each in leader.progress.items() if each.is_old_release]
        return stuck + [_shut_out_line(node, leader) for node in old if self.of(node) is StallReason.TOO_OLD]

    def _gets_entries(self, node: NodeId, leader: Leader) -> bool:
        """Return whether a member can be expected to make progress: it answers, and the leader sends it entries."""
        progress = leader.progress.get(node)
        return progress is None or (leader.reconfiguration.answers(node) and not self._why_unfit(progress))

    def _update(self, node: NodeId, mark: _Mark, passed_ms: float) -> None:
        """Reset a member's waiting time if it has made progress, or else add `passed_ms`; log if it gets stuck."""
        progress = mark.progress
        log = self._raft.log
        index = log.stable_index if progress is None else progress.match_index
        offset = 0 if progress is None or progress.snapshot is None else progress.offset
        if index > mark.index or offset > mark.offset or index >= log.last_index:
            if mark.is_stuck:
                self._log("INFO", f"{node} gets further again")
            mark.waited_ms = 0.0
            mark.is_refilled = False
            mark.is_stuck = False
        else:
            mark.waited_ms += passed_ms
        mark.index = index
        mark.offset = offset
        if mark.waited_ms and not mark.is_stuck and mark.waited_ms >= self._stuck_after_ms(progress):
            mark.is_stuck = True
            self._log("WARNING", _stuck_line(node, mark))

    def _stuck_after_ms(self, progress: Progress | None) -> float:
        """Return how long a member may make no progress. Slow disks and snapshot pieces add their time."""
        piece = 0 if progress is None or progress.snapshot is None else min(CHUNK_BYTES_MAX, progress.snapshot.size)
        slow_ms = 2 * self._raft.disk_allowance_ms + piece / SLOW_BYTES_PER_MS
        return max(STUCK_MS, 2 * self._raft.settings.election_timeout_upper_ms) + slow_ms

    def _why_absent(self, node: NodeId, leader: Leader) -> StallReason | None:
        """Return why a follower's answers are missing or ignored.

        A new leader first waits one election timeout, but not for an unregistered voter, which would refuse its vote.
        Before its first commit, a cluster promises nothing, so that voter is no cause for a warning yet.
        """
        members = leader.reconfiguration
        is_registered = node in members.current.disk_ids
        is_new = self._raft.now < leader.timer_from + leader.timeout_ms
        is_missing_vote = not is_registered and node not in members.current.learners and self._raft.log.commit_index > 0
        is_excused = is_new and not is_missing_vote
        if node in members.lost:
            return StallReason.LOST_DATA
        if is_registered and not members.counts(node):
            return StallReason.NOT_COUNTED
        return None if is_excused or members.answers(node) else StallReason.UNHEARD

    def _why_unfit(self, progress: Progress) -> StallReason | None:
        """Return why the leader sends no entries to a follower."""
        if progress.is_too_old(self._raft.policy.required_level):
            return StallReason.TOO_OLD
        return StallReason.LACKS_MACHINE if self._raft.is_unfit(progress.machines) else None


def _are_all_up_to_date(marks: dict[NodeId, _Mark], leader: Leader, last: Index) -> bool:
    """Return whether each member had the whole log at the last look, and has lost nothing since."""
    for node, mark in marks.items():  # A plain loop, since each heartbeat of an idle leader asks this.
        if mark.index != last or mark.progress is not leader.progress.get(node):
            return False
    return True


def _shut_out_line(node: NodeId, leader: Leader) -> str:
    version = one_line(leader.progress[node].version)
    return f"{node} is shut out, since zraft {version} is too old for this cluster; stop it, upgrade it, and start it"


def _stuck_line(node: NodeId, mark: _Mark) -> str:
    after = f" than entry {mark.index}" if mark.index else ""
    return f"{node} answers, but gets no further{after}; check its disk, its log and the network"
