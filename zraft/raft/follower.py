"""The follower: appends the leader's entries, and starts an election when it hears no leader (paper §5.2, §5.3)."""

from math import inf

from zraft.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    ReadIndex,
    ReadIndexResponse,
    TimeoutNow,
)
from zraft.raft.reads import ForwardedReads
from zraft.raft.ready import ReadReady
from zraft.raft.state import State
from zraft.raft.transfer_reason import Why
from zraft.raft.types import FEATURE_LEVEL, Cause, EntryId, Index, NodeId, Role, Snapshot


class Follower:
    """Follows `leader`, or waits for a leader.

    A learner is a follower that does not stand for election, unless the change that removed its vote may still be
    undone.
    """

    def __init__(self, state: State, leader: NodeId | None) -> None:
        self.state = state
        self.leader = leader
        """The leader of this term; None until it sends a message."""
        if leader is not None:
            state.found_leader(leader)
        self.heard_at = state.now if leader else -inf
        """When the leader was last heard from; used for leader stickiness."""
        self.timer_from = state.now
        """When the election timer was last reset: by a newer term, by the leader, or by granting a vote (paper
        §5.2)."""
        self.timeout_ms = state.draw_election_timeout()
        self._stand_at = inf
        """When to stand for election before the timeout, because the leader has ended."""
        self.reads = ForwardedReads(state.random)
        """Reads that this node will answer once its leader has confirmed them."""

    @property
    def name(self) -> Role:
        """Follower or learner."""
        return Role.FOLLOWER if self.state.is_voter else Role.LEARNER

    @property
    def deadline(self) -> float:
        """When to stand for election, or to repeat a question to the leader."""
        return min(self._election_at, self._ask_again_at)

    @property
    def _election_at(self) -> float:
        if not self.state.may_stand or (self.leader is None and self.state.is_storing_vote):
            return inf
        return min(self.timer_from + self.timeout_ms, self._stand_at)

    @property
    def _ask_again_at(self) -> float:
        asked_at = self.reads.asked_at
        return inf if asked_at is None else asked_at + self.state.settings.heartbeat_interval_ms

    def tick(self) -> None:
        """Start an election if the timeout has passed without a message from the leader (paper §5.2).

        Otherwise repeat an unanswered question to the leader.
        """
        if self.state.now >= self._election_at:
            self.state.become_pre_candidate(Cause.NOTICE if self.state.now >= self._stand_at else Cause.TIMEOUT)
        elif self.state.now >= self._ask_again_at:
            self._ask()  # The question or its answer may be lost or delayed.

    def read(self, context: int) -> None:
        """Accept a linearizable read that this node answers itself (thesis §6.4, last paragraph)."""
        self.reads.accept(context)

    def flush(self) -> None:
        """Ask the leader to confirm the reads that have arrived."""
        if self.reads.wanted:
            self._ask()

    def _ask(self) -> None:
        assert self.leader is not None, "only a follower that knows its leader accepts reads"
        self.state.send(self.leader, ReadIndex(self.state.term, self.reads.ask(self.state.now)))

    def step(self, source: NodeId, message: Message) -> None:
        """Handle a message from the leader of this term; `core.Raft` handles requests for votes."""
        match message:
            case AppendEntries() if self._hears(source):
                self._append(source, message)
            case Heartbeat() if self._hears(source):
                self._heartbeat(source, message)
            case InstallSnapshot() if self._hears(source):
                self._take_piece(source, message)
            case ReadIndexResponse() if source == self.leader:
                confirmed = self.reads.answered(message.attempt)
                self.state.reads.extend(ReadReady(context, message.index) for context in confirmed)
            case TimeoutNow() if self.state.may_stand and self.state.accepts_leadership:
                # Thesis §3.10: at once, without a pre-vote.
                self.state.note("told_to_stand", leader=source, why=Why(message.reason, message.why, message.failure))
                self.state.become_candidate(Cause.TRANSFER, self.state.now)

    def granted_vote(self) -> None:
        """Reset the timer, so that the candidate that got our vote has time to win (paper §5.2)."""
        self._reset_timer()
        self._stand_at = inf

    def leader_ended(self, wait_ms: float) -> None:
        """Stand for election in `wait_ms`, because this term's leader has ended and waiting for it is useless."""
        if self.state.accepts_leadership:
            self._stand_at = min(self._stand_at, self.state.now + wait_ms)

    def _hears(self, source: NodeId) -> bool:
        """Record a message from this term's leader; return False if another node leads this term (paper §5.2)."""
        if self.leader not in (None, source):
            self.state.note("strange", source=source, reason=f"{self.leader} leads term {self.state.term}")
            return False
        if self.leader is None:
            self.state.note("leader_reset", leader=source)
            self.state.found_leader(source)
        self.leader = source
        self.heard_at = self.state.now
        self._reset_timer()
        return True

    def _reset_timer(self) -> None:
        self.timer_from = self.state.now
        self.timeout_ms = self.state.draw_election_timeout()

    def _heartbeat(self, source: NodeId, message: Heartbeat) -> None:
        """Learn what is committed, and answer, so that the leader knows that it still leads (thesis §6.4)."""
        state = self.state
        if state.log.last_term == state.term:
            # The leader sends min(its commit index, our match index). But our disk may have lost these entries since,
            # and hold leftovers now. An entry of this term certainly came from this leader, and then all entries before
            # it match too (paper figure 3).
            state.commit(min(message.commit_index, state.log.last_index))
        # Raft needs no more than an answer with the term and the round.
        self._take_news_of_leader(message)
        state.send(source, self._answer_with_own_news(message))

    def _take_news_of_leader(self, message: Heartbeat) -> None:
        """Note what zraft adds to a heartbeat: the cluster time, and how the leader and its job are doing."""
        state = self.state
        state.heard_time_ms = max(state.heard_time_ms, message.time_ms)
        state.confirmed_term = 0 if message.is_interim else state.term
        state.setbacks = message.setbacks
        state.is_leader_unproven = message.is_unproven

    def _answer_with_own_news(self, message: Heartbeat) -> HeartbeatResponse:
        state = self.state
        settings = state.settings
        lost_from = self._find_lost_entries(message)
        return HeartbeatResponse(
            # Raft's own fields.
            term=state.term,
            round=message.round,
            # What zraft adds.
            disk_id=settings.disk_id,
            priority=state.priority,
            lost_from=lost_from,
            busy=state.policy.is_busy,
            version=settings.version,
            python=settings.python,
            feature_level=FEATURE_LEVEL,
            machines=state.policy.machines,
            report=state.policy.report,
        )

    def _find_lost_entries(self, message: Heartbeat) -> Index:
        """Return the first entry that this node may have acknowledged, and that its disk has lost; 0 for none.

        Raft assumes that a disk keeps what it has synced. A virtual machine that is reset to a snapshot does not.
        """
        state = self.state
        lost_from = state.log.last_index + 1 if state.lacks_entries else 0
        promised = message.promised
        if promised and message.promised_by == state.settings.disk_id and not state.log.holds(promised):
            state.rolled_back(promised)
            lost_from = min(state.log.last_index + 1, promised.index)  # Leftovers may stand in its place.
        return lost_from

    def _take_piece(self, source: NodeId, message: InstallSnapshot) -> None:
        """Accept a piece of a snapshot, or ask for the right one (paper figure 13)."""
        state = self.state
        snapshot = message.snapshot
        if snapshot.last.index <= state.log.commit_index:
            # Everything that it covers is already here and committed, so this counts as installed.
            acknowledged = AppendEntriesResponse(
                term=state.term,
                success=True,
                match_index=snapshot.last.index,
                hint=snapshot.last,
                disk_id=state.settings.disk_id,
            )
            state.promise(source, acknowledged)
        elif state.snapshots.take(message):
            state.pieces.append(message)
        elif not state.snapshots.is_writing:
            self._ask_for_piece(source, snapshot, state.snapshots.offset)

    def stored(self, snapshot: Snapshot, offset: int) -> None:
        """Record that the disk has `offset` bytes of the snapshot; install it if it is complete (paper figure 13)."""
        state = self.state
        if self.leader is None:
            return  # The next leader will send this snapshot or another one.
        if offset < snapshot.size:
            self._ask_for_piece(self.leader, snapshot, offset)
            return
        state.install(snapshot)
        state.note("snapshot_installed", index=snapshot.last.index, source=self.leader)
        disk_id = state.settings.disk_id
        state.promise(
            self.leader,
            AppendEntriesResponse(
                term=state.term, success=True, match_index=snapshot.last.index, hint=snapshot.last, disk_id=disk_id
            ),
        )

    def _ask_for_piece(self, leader: NodeId, snapshot: Snapshot, offset: int) -> None:
        state = self.state
        state.send(leader, InstallSnapshotResponse(state.term, snapshot.last, offset, state.settings.disk_id))

    def _append(self, source: NodeId, message: AppendEntries) -> None:
        state = self.state
        log = self.state.log
        if message.prev.index < log.base.index:
            message = _after_base(message, log.base)
        if log.term_at(message.prev.index) != message.prev.term:
            # Rule 2 of AppendEntries in figure 2: the entry before the new ones must match.
            hint = log.last_not_after(message.prev)
            disk_id = state.settings.disk_id
            state.send(
                source,
                AppendEntriesResponse(
                    term=state.term, success=False, match_index=message.prev.index, hint=hint, disk_id=disk_id
                ),
            )
            return
        new = log.conflict(message.entries)
        if new is not None:
            fresh = message.entries[new:]
            if fresh[0].index <= log.commit_index:
                state.note("contradicted", source=source, index=fresh[0].index)
                return
            if fresh[0].index <= log.last_index:
                state.truncate(fresh[0].index)  # Rule 3: remove the conflicting entry and all that follow it.
            state.append(fresh)
        # Rule 5: commit at most up to the last entry that *this* message has verified. Entries after it may be
        # leftovers of an older term.
        verified = message.prev.index + len(message.entries)
        state.commit(min(message.commit_index, verified))
        last = message.entries[-1].id if message.entries else message.prev
        state.promise(
            source,
            AppendEntriesResponse(
                term=state.term, success=True, match_index=verified, hint=last, disk_id=state.settings.disk_id
            ),
        )


def _after_base(message: AppendEntries, base: EntryId) -> AppendEntries:
    """Return the part of `message` after `base`, the last entry that a snapshot covers.

    Everything up to `base` is committed, so it is equal on every leader (paper §5.4.3).
    """
    entries = message.entries[base.index - message.prev.index :]
    return AppendEntries(message.term, base, message.commit_index, entries)
