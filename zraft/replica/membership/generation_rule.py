"""Decides whether a node that has had no leader since its start takes part in its generation.

Each ``zraft cluster recover`` begins a *generation*, which *serves* while it has a leader. The first row that applies
counts:

=========================================================================  ==========
another generation serves, and the own one has never served                STAY_OUT
the node yields to a newer generation that serves, and its own members     STAY_OUT
have all answered, or have had `MEMBERS_TIMEOUTS` for that
the own generation has never served, and the node is still starting        WAIT
the node has yielded for less than `YIELD_TIMEOUTS`                        WAIT
otherwise                                                                  TAKE_PART
=========================================================================  ==========

A node *yields* while it hears of a newer generation, unless one of its own members has had a leader.

To *stay out* is to withdraw from the cluster for good. The *own members* are those of the node's own generation.
"""

from enum import Enum, auto
from typing import NamedTuple

MEMBERS_TIMEOUTS = 2
"""For how many election timeouts a node waits for its own members before it stays out for a newer generation."""
YIELD_TIMEOUTS = 3
"""For how many election timeouts a node waits for a newer generation without a leader, as when all hosts boot."""


class Decision(Enum):
    """What a node does about other generations."""

    TAKE_PART = auto()
    WAIT = auto()
    """Neither vote nor serve until the next decision."""
    STAY_OUT = auto()
    """Withdraw for good. The data directory records this."""


class Situation(NamedTuple):
    """What a node knows of its own generation, and of the related ones."""

    has_never_served: bool = False
    """Whether the own generation comes from a recovery, and has had no leader since."""
    is_starting: bool = False
    """Whether the node still waits for the answers to its first probes."""
    other_serves: bool = False
    newer_exists: bool = False
    newer_serves: bool = False
    member_has_had_leader: bool = False
    have_members_answered: bool = False

    @property
    def yields(self) -> bool:
        """Whether the node gives way to a newer generation."""
        return self.newer_exists and not self.member_has_had_leader


def decide(known: Situation, *, now: float, yields_since: float, timeout_ms: float) -> Decision:
    """Apply the table of this module. `timeout_ms` is the election timeout."""
    has_asked_members = known.have_members_answered or now >= yields_since + MEMBERS_TIMEOUTS * timeout_ms
    if known.has_never_served and known.other_serves:
        return Decision.STAY_OUT
    if known.yields and known.newer_serves and has_asked_members:
        return Decision.STAY_OUT
    if known.has_never_served and known.is_starting:
        return Decision.WAIT
    if known.yields and now < yields_since + YIELD_TIMEOUTS * timeout_ms:
        return Decision.WAIT
    return Decision.TAKE_PART
