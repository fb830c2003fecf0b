"""The elections of a cluster, merged from the log and from what the nodes have recorded.

The log has every election whose winner could commit an entry. The event file of a node has all its own candidacies, and
its votes for other nodes. Only these files have the candidacies that were lost, or whose winner could commit nothing.
The result depends only on the events found, not on their order.
"""

from collections.abc import Iterable

import msgspec

from zraft.machines.history import commands
from zraft.raft.types import Cause, NodeId, Term
from zraft.wire.event_reading import decoded
from zraft.wire.event_types import (
    CandidacyEvent,
    VoteEvent,
)
from zraft.wire.events import Event

ELECTION_KINDS = ["vote", "candidacy"]
"""The kinds of events that report candidacies."""
WON = "won"
"""The outcome of the candidacy that has won its term."""
UNKNOWN = "unknown"
"""The outcome of a candidacy whose end is not recorded. All other outcomes come from the node's event."""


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
    """Merge the elections in the log (`won`) with the nodes' unordered events; return one per term, oldest first.

    Each step may overrule or complete the one before: first the candidates' own reports, then the voters' reports, and
    last the log. Pre-votes are ignored.
    """
    terms: dict[Term, dict[NodeId, Candidacy]] = {}
    votes: list[tuple[NodeId, VoteEvent, Event]] = []  # Each with the candidate, and the voter's event.
    for event, body in decoded(events):
        match body:
            case CandidacyEvent() | VoteEvent(what="requested", pre=False):
                candidacy = _own_report(event, body)
                known = terms.setdefault(body.term, {})
                known[event.node] = max(known.get(event.node, candidacy), candidacy, key=_weight)
            case VoteEvent(what="granted" | "refused", pre=False, candidate=str(candidate)):
                votes.append((candidate, body, event))
    for candidate, vote, event in votes:
        known = terms.setdefault(vote.term, {})
        so_far = known.get(candidate, Candidacy(candidate, UNKNOWN, wall_ms=event.wall_ms))
        known[candidate] = _with_vote(so_far, vote, event)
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
    # The encoded candidacy only breaks ties, so that the order of the events does not matter.
    return candidacy.outcome != UNKNOWN, candidacy.wall_ms, msgspec.json.encode(candidacy)


def _with_vote(known: Candidacy, vote: VoteEvent, event: Event) -> Candidacy:
    """Add a voter's report to a candidacy, unless the candidate itself has reported how it ended."""
    if known.outcome != UNKNOWN:
        return known
    if known.node not in known.votes_for:
        # A candidate requests votes only after its vote for itself is durable.
        known = msgspec.structs.replace(known, votes_for=tuple(sorted({*known.votes_for, known.node})))
    side = "votes_for" if vote.what == "granted" else "votes_against"
    voters = tuple(sorted({*getattr(known, side), event.node}))
    return msgspec.structs.replace(known, wall_ms=min(known.wall_ms, event.wall_ms), **{side: voters})


def _own_report(event: Event, body: CandidacyEvent | VoteEvent) -> Candidacy:
    """Return a candidacy as the candidate reports its end, or its request for votes."""
    if isinstance(body, VoteEvent):
        cause = Cause.TRANSFER if body.transfer else Cause.TIMEOUT
        return Candidacy(event.node, UNKNOWN, cause=cause, wall_ms=event.wall_ms)
    return Candidacy(
        event.node,
        body.outcome,
        body.votes_for,
        body.votes_against,
        body.expected,
        body.cause,
        body.duration_ms,
        event.wall_ms,
    )
