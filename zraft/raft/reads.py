"""Heartbeat rounds, and the linearizable reads that they confirm (thesis §6.4).

A leader may answer a read from its own state only if it was still the leader at some moment after the read arrived. So
it notes its commit index and starts a heartbeat round *after* it has accepted the read. Answers from a quorum prove
that no other leader had committed anything newer. They also prove to the leader that it still leads (check quorum,
thesis §6.2), so rounds serve both purposes.
"""

from random import Random
from typing import NamedTuple

from zraft.raft.types import Index, NodeId

_ATTEMPT_BITS = 62
"""Attempts start at a random number, so that no two processes, and no two runs of one, use the same number."""


class RemoteRead(NamedTuple):
    """A read that a follower will answer once it knows which index the read must see."""

    source: NodeId
    attempt: int


Context = int | RemoteRead
"""Identifies a read: a number given by the node's own caller, or the question of a follower."""


class Rounds:
    """The heartbeat rounds of one leader in one term, and the reads that wait for them."""

    def __init__(self, now: float) -> None:
        self.sent = 0
        """Number of the newest round."""
        self.confirmed = 0
        """Newest round that a quorum has answered."""
        self.confirmed_sent_at = now
        """When that round was *sent*: the last moment at which this node is known to have led."""
        self.newest_sent_at = now
        """When the newest round was sent."""
        self._sent_at: dict[int, float] = {}
        self._accepted: list[tuple[Context, Index]] = []
        self._waiting: list[tuple[int, Context, Index]] = []

    @property
    def in_flight(self) -> bool:
        """Whether a round waits for its quorum."""
        return self.confirmed < self.sent

    @property
    def wanted(self) -> bool:
        """Whether to start a round at once: reads wait, and no earlier round is unfinished."""
        return bool(self._accepted) and not self.in_flight

    def accept(self, context: Context, commit_index: Index) -> None:
        """Accept a read; only a round that starts later confirms it."""
        self._accepted.append((context, commit_index))

    def start(self, now: float) -> int:
        """Start a round and return its number; it will confirm every read accepted so far."""
        self.sent += 1
        self._sent_at[self.sent] = self.newest_sent_at = now
        self._waiting.extend((self.sent, context, index) for context, index in self._accepted)
        self._accepted.clear()
        return self.sent

    def confirm(self, round: int) -> list[tuple[Context, Index]]:
        """Record that a quorum has answered `round`; return the reads that it confirms, as (context, index)."""
        if round <= self.confirmed:
            return []
        assert round <= self.sent, "a round answered before it was sent"
        self.confirmed = round
        self.confirmed_sent_at = self._sent_at[round]
        self._sent_at = {number: sent_at for number, sent_at in self._sent_at.items() if number > round}
        ready = [(context, index) for number, context, index in self._waiting if number <= round]
        self._waiting = [read for read in self._waiting if read[0] > round]
        return ready


class ForwardedReads:
    """The reads of one follower, which its leader confirms; reads that arrive during an attempt share the next one.

    An attempt without an answer is followed by another, but stays valid. Otherwise, if a round always took longer than
    a follower waits, no read would ever be confirmed. The leader confirms an attempt only after everything that arrived
    before it. So an answer confirms the reads that were first part of this attempt or an earlier one, and no others.

    `random` provides the number of the first attempt; each later attempt adds one.
    """

    def __init__(self, random: Random) -> None:
        self._random = random
        self.attempt = 0
        """Number of the newest attempt; 0 before the first."""
        self._first = 0
        """Number of the first attempt."""
        self._waiting: list[int] = []
        self._asked: list[tuple[int, int]] = []
        """The number of the first attempt that contained a read, in increasing order, and the context of that read."""
        self.asked_at: float | None = None
        """When the newest attempt was sent; None if no attempt is open."""

    def accept(self, context: int) -> None:
        """Accept a read; an attempt that is already open does not confirm it."""
        self._waiting.append(context)

    @property
    def wanted(self) -> bool:
        """Whether to start an attempt now."""
        return bool(self._waiting) and self.asked_at is None

    def ask(self, now: float) -> int:
        """Start an attempt for all waiting reads, including those of earlier attempts; return its number."""
        if self.attempt:
            self.attempt += 1
        else:
            self.attempt = self._first = self._random.getrandbits(_ATTEMPT_BITS)
        self._asked += [(self.attempt, context) for context in self._waiting]
        self._waiting = []
        self.asked_at = now
        return self.attempt

    def answered(self, attempt: int) -> list[int]:
        """Return the contexts that an answer to `attempt` confirms; empty if there was no such attempt."""
        if not self._first <= attempt <= self.attempt:
            return []
        confirmed = [context for asked, context in self._asked if asked <= attempt]
        self._asked = self._asked[len(confirmed) :]
        if not self._asked:
            self.asked_at = None
        return confirmed

    def drop(self) -> list[int]:
        """Remove all reads and return their contexts."""
        dropped = [context for _, context in self._asked] + self._waiting
        self._asked = []
        self._waiting = []
        self.asked_at = None
        return dropped
