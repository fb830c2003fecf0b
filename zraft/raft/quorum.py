"""Majorities: of votes, of match indices and of heartbeat rounds.

In joint consensus (paper §6) a decision needs a majority of the incoming voters *and* a majority of the outgoing ones.
Every function here takes the whole `Membership`, so that no caller can forget one of them.
"""

from collections.abc import Mapping
from enum import Enum

from zraft.raft.types import Membership, NodeId


class Tally(Enum):
    """The state of an election."""

    WON = "won"
    LOST = "lost"
    OPEN = "open"


def majority(count: int) -> int:
    """Return the smallest number of `count` voters such that any two groups of that size share one (paper §5.1)."""
    return count // 2 + 1


def reached(values: Mapping[NodeId, int], membership: Membership) -> int:
    """Return the greatest value that a quorum has reached; voters without a value count as 0.

    With match indices this is the index that may be committed (paper §5.3), with answered rounds the confirmed round.
    """
    incoming = _reached(values, membership.voters)
    return min(incoming, _reached(values, membership.outgoing)) if membership.outgoing else incoming


def _reached(values: Mapping[NodeId, int], voters: tuple[NodeId, ...]) -> int:
    if not voters:
        return 0  # Without voters nothing is decided, least of all by a node that waits to join.
    ranked = sorted([values.get(voter, 0) for voter in voters], reverse=True)
    return ranked[majority(len(voters)) - 1]


def tally(votes: Mapping[NodeId, bool], membership: Membership) -> Tally:
    """Return the state of an election with these answers; only voters count."""
    halves = [_tally(votes, voters) for voters in (membership.voters, membership.outgoing) if voters]
    if Tally.LOST in halves or not halves:
        return Tally.LOST
    return Tally.OPEN if Tally.OPEN in halves else Tally.WON


def _tally(votes: Mapping[NodeId, bool], voters: tuple[NodeId, ...]) -> Tally:
    needed = majority(len(voters))
    granted = sum(votes.get(voter) is True for voter in voters)
    refused = sum(votes.get(voter) is False for voter in voters)
    if granted >= needed:
        return Tally.WON
    return Tally.LOST if len(voters) - refused < needed else Tally.OPEN
