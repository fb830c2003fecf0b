"""Merges the DNS answers of a name server that returns a different subset each time, as Consul's does. No I/O.

Such a server gives answers of one size. So its sign is a *return*: an answer lacks an address of the one before, and
has an earlier one again. After several returns the answers are *partial*, and recent ones are merged. A name that only
grows, shrinks or gets new addresses has no returns, so its newest answer counts alone, at once.

Merging is safe, since it only adds addresses, and each is asked afresh who answers there:

* A bootstrap never relies on a complete answer. It needs `expect` pledges, and is safe for any addresses (`bootstrap`).
  More addresses make a list longer or delay it; two lists that share a node still do.
* A member is gone only if its address is missing (`replica.membership.autopilot`). More addresses delay a removal,
  and never cause one.
"""

from collections.abc import Collection
from math import inf

RETURNS = 3
"""How often dropped addresses must reappear before DNS answers count as partial.

Fewer returns happen when replicas take each other's addresses.
"""
STEADY_S = 15.0
"""A DNS answer that has not changed for this long counts as complete."""
MISSES = 20
"""An address is forgotten once random DNS answers should have had it this often: wrongly, once in 500 million."""


def is_exchange(before: Collection[str], answer: Collection[str]) -> bool:
    """Return whether each of two answers has an address that the other lacks."""
    return not ({*before} <= {*answer} or {*answer} <= {*before})


class RecentAnswers:
    """The answers of the name server for one name."""

    def __init__(self) -> None:
        self.newest: tuple[str, ...] = ()
        self._changes = 0
        self._returns = 0
        self._changed_at = -inf
        self._shown_at: dict[str, int] = {}
        """For each recent address, the number of the last change after which the answer had it."""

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
            self._returns, self._shown_at = 0, dict.fromkeys(before, self._changes)
        if {*answer} == {*before}:
            return
        self._changes = self._changes + 1
        self._changed_at = now_s
        if is_exchange(before, answer) and ({*answer} - {*before}) & self._shown_at.keys():
            self._returns += 1
        self._shown_at |= dict.fromkeys(answer, self._changes)
        oldest = self._changes - MISSES * len(self._shown_at) / len(answer)
        self._shown_at = {address: change for address, change in self._shown_at.items() if change > oldest}
