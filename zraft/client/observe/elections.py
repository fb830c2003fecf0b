"""The elections of a cluster, merged from the log and from what the nodes have recorded.

The log has every election whose winner could commit an entry. The event file of a node has all its own candidacies, and
its votes for other nodes. Only these files have the candidacies that were lost, or whose winner could commit nothing.
The result depends only on the events found, not on their order.
"""

from collections.abc import Iterable
from typing import Literal

import msgspec

from zraft.machines.history import commands
from zraft.raft.types import Cause, NodeId, Term
from zraft.wire.decoding import convert
from zraft.wire.events import Event

ELECTION_KINDS = ["vote", "candidacy"]
"""The kinds of events that report candidacies."""
WON, UNKNOWN = "won", "unknown"
"""Outcomes of a candidacy. The others come from the node's event."""


class Candidacy(msgspec.Struct, frozen=True):
    """The candidacy of one node in one term."""

    node: NodeId
    outcome: str
    """How the candidacy ended: won, timeout, refused, another_leads, higher_term or unknown.

    ``timeout`` means that no majority answered in time, and ``unknown`` that the node did not report the end.
    """
    votes_for: tuple[NodeId, ...] = ()
    """The nodes that had granted their vote when the candidacy ended. If the end is unknown, as the voters report."""
    votes_against: tuple[NodeId, ...] = ()
    expected: tuple[NodeId, ...] = ()
    """All nodes that could vote."""
    cause: str | None = None
    """Why the node became a candidate: a `Cause`."""
    duration_ms: int | None = None
    """Time from the start of the candidacy, including the pre-vote, to its end."""
    wall_ms: int = 0
    """When the candidacy ended, or started if the end is unknown; in milliseconds since 1970, by that node's clock."""


class ElectionRecord(msgspec.Struct, frozen=True):
    """The election of one term."""

    term: Term
    leader: NodeId | None
    """The winner; None if no winner is known."""
    candidacies: tuple[Candidacy, ...]
    """The candidacies of the term, ordered by the names of the candidates."""


def merged_elections(won: Iterable[commands.Election], events: Iterable[Event]) -> list[ElectionRecord]:
    """Merge the elections in the log (`won`) with the nodes' unordered events; return one per term, oldest first."""
    terms: dict[Term, dict[NodeId, Candidacy]] = {}
    votes: list[tuple[_VoteAnswered, Event]] = []
    for event in events:
        report = _read_report(event)
        if isinstance(report, _VoteAnswered):
            votes.append((report, event))
        elif report is not None:
            term, candidacy = report
            known = terms.setdefault(term, {})
            known[event.node] = max(known.get(event.node, candidacy), candidacy, key=_weight)
    for vote, event in votes:
        known = terms.setdefault(vote.term, {})
        known[vote.candidate] = _with_vote(known.get(vote.candidate), vote, event)
    for election in won:
        ballot = election.ballot
        terms.setdefault(election.term, {})[ballot.leader] = Candidacy(
            ballot.leader,
            WON,
            ballot.votes_for,
            ballot.votes_against,
            ballot.expected,
            ballot.cause,
            ballot.duration_ms,
            ballot.wall_ms,
        )
    return [_election(term, terms[term]) for term in sorted(terms)]


def _election(term: Term, candidacies: dict[NodeId, Candidacy]) -> ElectionRecord:
    winner = next((node for node, each in sorted(candidacies.items()) if each.outcome == WON), None)
    return ElectionRecord(term, winner, tuple(candidacies[node] for node in sorted(candidacies)))


def _weight(candidacy: Candidacy) -> tuple[bool, int, bytes]:
    """Return a sort key for reports about one candidacy. A report of its end outweighs one of its start."""
    return candidacy.outcome != UNKNOWN, candidacy.wall_ms, msgspec.json.encode(candidacy)


def _with_vote(known: Candidacy | None, vote: "_VoteAnswered", event: Event) -> Candidacy:
    """Add a voter's report to a candidacy, unless the candidate itself has reported how it ended."""
    known = known or Candidacy(vote.candidate, UNKNOWN, wall_ms=event.wall_ms)
    if known.outcome != UNKNOWN:
        return known
    if vote.candidate not in known.votes_for:
        # A candidate requests votes only after its vote for itself is durable.
        known = msgspec.structs.replace(known, votes_for=tuple(sorted({*known.votes_for, vote.candidate})))
    side = "votes_for" if vote.what == "granted" else "votes_against"
    voters = tuple(sorted({*getattr(known, side), event.node}))
    return msgspec.structs.replace(known, wall_ms=min(known.wall_ms, event.wall_ms), **{side: voters})


class _VotesRequested(msgspec.Struct):
    """The data of a `vote` event of a candidate."""

    what: str
    term: Term
    pre: bool
    transfer: bool = False


class _VoteAnswered(msgspec.Struct):
    """The data of a `vote` event of a voter."""

    what: Literal["granted", "refused"]
    term: Term
    pre: bool
    candidate: NodeId


class _CandidacyEnded(msgspec.Struct):
    """The data of a `candidacy` event."""

    term: Term
    outcome: str
    votes_for: tuple[NodeId, ...]
    votes_against: tuple[NodeId, ...]
    expected: tuple[NodeId, ...]
    cause: str
    duration_ms: int


def _read_report(event: Event) -> tuple[Term, Candidacy] | _VoteAnswered | None:
    """Return the candidacy or the vote that an event reports; None for other events and for pre-votes."""
    try:
        if event.kind == "candidacy":
            ended = convert(event.data, _CandidacyEnded)
            fields = (ended.votes_for, ended.votes_against, ended.expected, ended.cause, ended.duration_ms)
            return ended.term, Candidacy(event.node, ended.outcome, *fields, wall_ms=event.wall_ms)
        if event.kind == "vote" and event.data.get("what") == "requested":
            requested = convert(event.data, _VotesRequested)
            cause = Cause.TRANSFER if requested.transfer else Cause.TIMEOUT
            if not requested.pre:
                return requested.term, Candidacy(event.node, UNKNOWN, cause=cause, wall_ms=event.wall_ms)
        elif event.kind == "vote":
            vote = convert(event.data, _VoteAnswered)
            return None if vote.pre else vote
    except msgspec.ValidationError:
        return None  # Recorded by another version of zraft.
    return None
