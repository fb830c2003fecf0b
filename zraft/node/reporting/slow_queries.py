"""Refuses a query that has stopped this node for longer than an election timeout, for a while.

Its client gets no answer in time, and asks the next leader. Without this, it would stop one leader after the other
for ever.
"""

from typing import NamedTuple

from zraft.errors import InvalidRequest
from zraft.text import common_prefix

PAUSE_MS_MIN = 30_000
"""The minimum time for which a slow query is refused."""
PAUSE_FACTOR = 10
"""For how long a slow query is refused, as a multiple of its duration."""


class _Bar(NamedTuple):
    """A ban: the queries of one machine that are refused."""

    query: bytes
    is_prefix: bool
    """Whether all queries that begin with `query` are refused, and not only `query` itself."""
    took_ms: float
    until_ms: float


class SlowQueries:
    """Temporarily refuses queries that have taken `slow_ms` or longer."""

    def __init__(self, slow_ms: float) -> None:
        self._slow_ms = slow_ms
        self._bans: dict[str, _Bar] = {}
        """The refused queries, by state machine."""

    def note(self, machine: str, query: bytes, took_ms: float, now_ms: float) -> None:
        """Ban a query if it was slow. A second slow query bans their common prefix, since arguments may vary."""
        if took_ms < self._slow_ms:
            return
        until_ms = now_ms + max(PAUSE_MS_MIN, PAUSE_FACTOR * took_ms)
        ban = self._bans.get(machine)
        if ban is None or ban.until_ms <= now_ms - took_ms:
            self._bans[machine] = _Bar(query, False, took_ms, until_ms)
        else:
            self._bans[machine] = _Bar(common_prefix(ban.query, query), True, took_ms, max(until_ms, ban.until_ms))

    def check(self, machine: str, query: bytes, now_ms: float) -> None:
        """Raise `InvalidRequest` if a query is refused."""
        ban = self._bans.get(machine)
        if ban is None or now_ms >= ban.until_ms:
            return
        is_banned = query.startswith(ban.query) if ban.is_prefix else query == ban.query
        if is_banned:
            raise InvalidRequest(
                f"the state machine {machine} took {ban.took_ms / 1_000:.1f} s for such a query, which costs a leader"
                f" its role, so this node refuses it for {(ban.until_ms - now_ms) / 1_000:.0f} s more; make it faster,"
                " or raise the election timeouts"
            )
