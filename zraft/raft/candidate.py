"""The candidate, and the pre-candidate that first asks whether it would win (paper §5.2, thesis §9.6)."""

from math import inf
from typing import Any

import msgspec

from zraft.raft import quorum
from zraft.raft.messages import (
    AppendEntries,
    Heartbeat,
    InstallSnapshot,
    Message,
    PreVote,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
)
from zraft.raft.quorum import Tally
from zraft.raft.state import State
from zraft.raft.types import Ballot, Cause, NodeId, Role


class _Campaign:
    """The common part of both: votes to count, and an election timeout within which to win."""

    leader: NodeId | None = None
    """A candidate knows no leader."""

    def __init__(self, state: State, cause: Cause) -> None:
        self.state = state
        self.cause = cause
        """Why it stands."""
        self.votes: dict[NodeId, bool] = {}
        """The answers so far."""
        self.disk_ids: dict[NodeId, str] = {}
        """The data directory of each node that has granted its vote."""
        self.timer_from = state.now
        """When this attempt began."""
        self.timeout_ms = state.draw_election_timeout()

    @property
    def deadline(self) -> float:
        """When to start the next attempt."""
        return inf if self.state.is_storing_vote else self.timer_from + self.timeout_ms

    def flush(self) -> None:
        """Do nothing: all questions are sent when the attempt begins."""

    def tick(self) -> None:
        """Start a new attempt if no candidate has won within the timeout: a split vote (paper §5.2)."""
        if self.state.now >= self.deadline:
            self.state.become_pre_candidate(Cause.TIMEOUT)

    def _follow_if_led(self, source: NodeId, message: Message) -> bool:
        # Paper §5.2: another node has become leader of this term.
        if not isinstance(message, AppendEntries | Heartbeat | InstallSnapshot):
            return False
        self.state.become_follower(self.state.term, source, "election")
        self.state.role.step(source, message)
        return True


class PreCandidate(_Campaign):
    """Asks for votes without taking a new term, so that a returning node does not depose the leader."""

    name = Role.PRE_CANDIDATE
    is_removed = False
    """A leader has answered that this node is no longer a member."""

    def ask(self) -> None:
        """Ask all members; this node's own answer is yes.

        Learners are asked too: they may be voters in a newer membership that this node does not know. `quorum.tally`
        counts only voters.
        """
        state = self.state
        self.votes[state.id] = True
        state.note("pre_vote_requested", term=state.term + 1)
        disk_ids = state.memberships.current.disk_ids
        for peer in state.peers:
            known = disk_ids.get(peer)
            own = state.settings.disk_id
            question = PreVote(
                term=state.term + 1,
                last=state.log.last,
                disk_id=own,
                registered_as=known,
                notice=state.gone.notice,
                is_displaced=state.is_displaced,
                disk_ids=tuple(disk_ids.values()),
                is_founding=not state.log.commit_index,
                first_term=state.log.first_term,
            )
            state.send(peer, question)
        self._count()

    def step(self, source: NodeId, message: Message) -> None:
        """Count an answer, or follow a leader."""
        if self._follow_if_led(source, message) or not isinstance(message, PreVoteResponse):
            return
        self.is_removed |= message.says_removed
        if message.granted and message.term != self.state.term + 1:
            return  # It answers an earlier question, about the term that we have now.
        self.votes[source] = message.granted
        self._count()

    def _count(self) -> None:
        if quorum.tally(self.votes, self.state.memberships.current) is Tally.WON and not self._awaits_voters():
            self.state.become_candidate(self.cause, self.timer_from)

    def _awaits_voters(self) -> bool:
        """Return whether this node would found the cluster, while a voter that may have its data has not answered."""
        state = self.state
        if state.log.last_index or self.votes.keys() >= {*state.memberships.current.voters}:
            return False
        state.could_found_since = min(state.could_found_since, state.now)
        return state.now < state.could_found_since + state.settings.founding_wait_ms


class Candidate(_Campaign):
    """Has taken a new term, votes for itself, and asks the others for their votes (paper §5.2)."""

    name = Role.CANDIDATE

    def __init__(self, state: State, cause: Cause, began: float) -> None:
        super().__init__(state, cause)
        self.began = began
        """When the candidacy began, including its pre-vote."""

    def ask(self) -> None:
        """Ask all members; the requests are sent after this node's own vote is durable."""
        state = self.state
        transfer = self.cause is Cause.TRANSFER
        state.note("vote_requested", term=state.term, transfer=transfer)
        disk_ids = state.memberships.current.disk_ids
        for peer in state.peers:
            known = disk_ids.get(peer)
            own = state.settings.disk_id
            question = RequestVote(
                term=state.term,
                last=state.log.last,
                transfer=transfer,
                disk_id=own,
                registered_as=known,
                notice=state.gone.notice,
                is_displaced=state.is_displaced,
                disk_ids=tuple(disk_ids.values()),
                is_founding=not state.log.commit_index,
                first_term=state.log.first_term,
            )
            state.promise(peer, question)

    def own_vote_durable(self) -> None:
        """Count this node's own vote, which a crash can no longer undo."""
        self.votes[self.state.id] = True
        self.disk_ids[self.state.id] = self.state.settings.disk_id
        self._count()

    def step(self, source: NodeId, message: Message) -> None:
        """Count an answer, or follow a leader."""
        if not self._follow_if_led(source, message) and isinstance(message, RequestVoteResponse):
            self.votes[source] = message.granted
            if message.granted:  # A node that refuses may have the data of another founding.
                self.disk_ids[source] = message.disk_id
            self._count()

    def _count(self) -> None:
        state = self.state
        if state.id not in self.votes:
            return  # Our own vote counts only once it is durable, and no candidate wins without it.
        match quorum.tally(self.votes, state.memberships.current):
            case Tally.WON:
                ballot = self._ballot()
                state.note("majority_won", term=state.term, **_counted(ballot))
                state.become_leader(ballot, self.disk_ids)
            case Tally.LOST:
                state.become_follower(state.term, None, "election")
                state.begin_round()  # Otherwise two rivals with slow disks would refuse each other for ever.

    def lost(self, outcome: str) -> None:
        """Record that the candidacy ended without a win; called while the node is still in its term."""
        self.state.note("candidacy_lost", term=self.state.term, outcome=outcome, **_counted(self._ballot()))

    def _ballot(self) -> Ballot:
        state = self.state
        current = state.memberships.current
        expected = tuple(dict.fromkeys((*current.voters, *current.outgoing)))
        return Ballot(
            leader=state.id,
            votes_for=tuple(sorted(voter for voter in expected if self.votes.get(voter) is True)),
            votes_against=tuple(sorted(voter for voter in expected if self.votes.get(voter) is False)),
            expected=expected,
            cause=self.cause,
            duration_ms=int(state.now - self.began),
            wall_ms=int(state.settings.wall_ms_at_zero + state.now),
        )


def _counted(ballot: Ballot) -> dict[str, Any]:
    told = msgspec.structs.asdict(ballot)
    del told["leader"], told["wall_ms"]  # The event record contains both.
    return told
