"""Finds all addresses of a DNS name, even if the name server returns only some of them each time. No I/O.

Some name servers, such as Consul's, answer with a random subset of a fixed size. We call such answers *partial*. They
are recognised by addresses that vanish and come back: with the answers {a, b}, {b, c} and {c, a}, the third one drops
b, and brings a back. Once that has happened `RETURNS` times, the addresses of all recent answers are merged.

With an ordinary name server, a name only grows, shrinks or gets new addresses. No address comes back in exchange for
another, so only the newest answer counts, and a change takes effect at once.

Merging is safe, because it only adds addresses, and each lookup asks again which node runs at each address:

* A bootstrap never relies on a complete answer. It needs the consent of `expect` nodes, and is safe for any addresses
  (`bootstrap`). More addresses can enlarge or delay a proposed cluster, but two proposals that shared a node still
  share it.
* A member is gone only if its address is missing (`replica.membership.autopilot`). More addresses delay a removal,
  and never cause one.
"""

from collections.abc import Collection
from math import inf

RETURNS = 3
"""How often a dropped address must come back before DNS answers count as partial.

It also happens with an ordinary name server, but less often, when replicas take each other's addresses.
"""
STEADY_S = 15.0
"""A DNS answer that has not changed for this long counts as complete."""
MISSES = 20
"""How often an address must be missed before it is forgotten.

A miss is not one answer: an address is forgotten after so many answers that a random choice would have included it this
often on average. The chance of forgetting an address that still exists is then e^-20, or 1 in 500 million.
"""


def is_exchange(before: Collection[str], answer: Collection[str]) -> bool:
    """Return whether each of two answers has an address that the other lacks."""
    return not ({*before} <= {*answer} or {*answer} <= {*before})


class RecentAnswers:
    """The recent DNS answers for one name, and the addresses that follow from them."""

    def __init__(self) -> None:
        self.newest: tuple[str, ...] = ()
        self._changes = 0
        """How often the answer has changed. Each change has this count as its number."""
        self._returns = 0
        """How many answers have brought back an earlier address while dropping another."""
        self._changed_at = -inf
        self._shown_at: dict[str, int] = {}
        """For each recent address, the number of the last change whose answer included it."""

    @property
    def are_partial(self) -> bool:
        """Whether the name server gives a different part of the addresses each time."""
        return self._returns >= RETURNS

    @property
    def addresses(self) -> tuple[str, ...]:
        """The name's addresses: the newest DNS answer, or the union of recent answers if they are partial."""
        return tuple(self._shown_at) if self.are_partial else self.newest

    def add(self, answer: tuple[str, ...], now_s: float) -> None:
        """Record the answer to a successful DNS query."""
        before = self.newest
        self.newest = answer
        if now_s >= self._changed_at + STEADY_S:
            # The last answer was stable for long enough to be complete, so earlier answers no longer count.
            self._returns = 0
            self._shown_at = dict.fromkeys(before, self._changes)
        if {*answer} == {*before}:
            return
        self._changes = self._changes + 1
        self._changed_at = now_s
        returned = ({*answer} - {*before}) & self._shown_at.keys()
        if is_exchange(before, answer) and returned:
            self._returns += 1
        self._shown_at |= dict.fromkeys(answer, self._changes)
        # A random answer includes an address once in len(self._shown_at) / len(answer) times.
        forget_up_to = self._changes - MISSES * len(self._shown_at) / len(answer)
        self._shown_at = {address: change for address, change in self._shown_at.items() if change > forget_up_to}
