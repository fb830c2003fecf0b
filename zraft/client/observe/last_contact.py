"""Until when each leader was in contact with its followers, from the events of the nodes.

A leader that loses power records no end. But its followers record when they last heard it. If they lose power too,
their last events only show that the leadership has lasted at least until then.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from enum import Enum, auto
from itertools import pairwise
from typing import NamedTuple

from zraft.raft.types import NodeId, Role, Term
from zraft.wire.event_reading import Decoded
from zraft.wire.event_types import CandidacyEvent, ProcessEvent, RoleEvent, StoppingEvent

TOGETHER_MS = 2_000
"""The followers of a lost leader all notice that within this time."""


class Link(Enum):
    """What has become of a node's contact with the leader."""

    KEPT = auto()
    """The node has recorded no end."""
    LOST = auto()
    """The node has recorded when the contact ended."""
    INTERRUPTED = auto()
    """The node's process has ended, so the leader may have gone on."""
    MISSED = auto()
    """The node's next process has waited for the leader in vain."""


class Contact(NamedTuple):
    """The last time at which a follower is known to have heard its leader, or a leader to have led."""

    at_ms: int
    link: Link


class Contacts(NamedTuple):
    """What the nodes know of one leadership."""

    leader: Contact | None
    followers: list[Contact]

    @property
    def seen_ms(self) -> int | None:
        """The last time at which any node has seen the leadership; None without any event about it."""
        return max((each.at_ms for each in (self.leader, *self.followers) if each), default=None)

    @property
    def lost_ms(self) -> int | None:
        """When the leader lost its quorum, or else its last followers lost it; None if no node has recorded that."""
        if self.leader is not None and self.leader.link is Link.LOST:
            return self.leader.at_ms
        # An earlier loss was the follower's own problem.
        earliest_ms = (self.seen_ms or 0) - TOGETHER_MS
        losses = [each.at_ms for each in self.followers if each.link is Link.LOST and each.at_ms >= earliest_ms]
        return min(losses, default=None)

    def has(self, *links: Link) -> bool:
        """Return whether the contact of some follower is in one of these states."""
        return any(each.link in links for each in self.followers)


def contacts(
    events: Iterable[Decoded],
    leaders: Mapping[Term, NodeId],
    elected_ms: Mapping[Term, int],
    silent: Collection[NodeId],
) -> dict[Term, Contacts]:
    """Return the contacts of each of the `leaders`.

    `events` are oldest first, and `elected_ms` has the elections. The `silent` nodes are down now, whatever they have
    recorded last.
    """
    by_node: dict[NodeId, list[Decoded]] = defaultdict(list)
    voters: dict[Term, Collection[NodeId]] = {}
    for each in events:
        by_node[each.event.node].append(each)
        if isinstance(each.body, CandidacyEvent) and each.body.outcome == "won":
            voters[each.body.term] = each.body.votes_for
    terms = sorted(leaders)
    next_terms = dict(pairwise(terms))
    own: dict[Term, Contact] = {}
    followers: dict[Term, list[Contact]] = defaultdict(list)
    for node, recorded in by_node.items():
        skews_ms = _skews_ms(recorded, elected_ms, voters)
        for term, contact in _contacts_of(recorded).items():
            # The time without a leader ends with the next election, so it must begin by the clock of that.
            corrected = contact._replace(at_ms=contact.at_ms - skews_ms.get(next_terms.get(term, 0), 0))
            if node in silent and contact.link is Link.KEPT:
                corrected = corrected._replace(link=Link.INTERRUPTED)
            if leaders.get(term) == node:
                own[term] = corrected
            else:
                followers[term].append(corrected)
    return {term: Contacts(own.get(term), followers[term]) for term in terms}


def _skews_ms(
    events: Iterable[Decoded], elected_ms: Mapping[Term, int], voters: Mapping[Term, Collection[NodeId]]
) -> dict[Term, int]:
    """Return how far the clock of a node was at least ahead of the winner's in each election; negative if behind.

    A node that voted for the winner entered the term before the election, and no node knows the winner before it.
    """
    skews_ms: dict[Term, int] = {}
    for event, body in events:
        if not isinstance(body, RoleEvent) or body.term not in elected_ms:
            continue
        after_ms = event.wall_ms - elected_ms[body.term]
        has_voted = body.leader is None and event.node in voters.get(body.term, ())
        skews_ms.setdefault(body.term, max(0, after_ms) if has_voted else 0)
        if body.leader is not None:
            skews_ms[body.term] = min(skews_ms[body.term], after_ms)
    return skews_ms


def _contacts_of(events: Iterable[Decoded]) -> dict[Term, Contact]:
    """Return the last contact of one node in each term in which it has led or followed."""
    found: dict[Term, Contact] = {}
    term: Term | None = None  # The term whose leader the node's process knows.
    boot_id = ""
    leads = False
    for event, body in events:
        if term is not None:
            last = found[term]
            if isinstance(body, ProcessEvent):
                if body.what in ("ended", "stopped", "failed"):  # A leader may have been frozen before its exit.
                    found[term] = Contact(last.at_ms if leads else event.wall_ms, Link.INTERRUPTED)
                    term = None
            elif event.boot_id != boot_id:
                found[term] = Contact(last.at_ms, Link.INTERRUPTED)
                term = None
            elif isinstance(body, RoleEvent):
                del found[term]
                # Old data: up to 0.22, only the election timeout of a follower tells that it has lost its leader.
                if body.unheard_ms is not None or body.role == Role.PRE_CANDIDATE:
                    found[term] = Contact(event.wall_ms - (body.unheard_ms or 0), Link.LOST)
                term = None
            elif event.term == term:
                found[term] = Contact(event.wall_ms, Link.INTERRUPTED if isinstance(body, StoppingEvent) else last.link)
        if not isinstance(body, RoleEvent):
            continue
        if body.leader is not None and body.role != Role.LEARNER:
            term = body.term
            boot_id = event.boot_id
            leads = body.leader == event.node
            found[term] = Contact(event.wall_ms, Link.KEPT)
        elif body.role == Role.PRE_CANDIDATE and body.term in found and found[body.term].link is Link.INTERRUPTED:
            found[body.term] = found[body.term]._replace(link=Link.MISSED)
    return found
