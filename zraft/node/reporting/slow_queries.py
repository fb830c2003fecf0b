"""Refuses a query that has stopped this node for longer than an election timeout, for a while.

Its client gets no answer in time, and asks the next leader. Without this, it would stop one leader after the other
for ever.
"""

from typing import NamedTuple

from zraft.errors import InvalidRequest
from zraft.text import common_prefix

PAUSE_MS_MIN, PAUSE_FACTOR = 30_000, 10
"""The minimum time for which a slow query is refused, and that time as a multiple of the query's duration."""


class _Bar(NamedTuple):
    """The queries of one machine that are refused."""

    query: bytes
    is_prefix: bool
    """Whether all queries that begin with `query` are refused, and not only `query` itself."""
    took_ms: float
    until_ms: float


class SlowQueries:
    """Temporarily refuses queries that have taken `slow_ms` or longer."""

    def __init__(self, slow_ms: float) -> None:
        self._slow_ms = slow_ms
        self._bars: dict[str, _Bar] = {}
        """The refused queries, by state machine."""

    def note(self, machine: str, query: bytes, took_ms: float, now_ms: float) -> None:
        """Ban a query if it was slow. A second slow query bans their common prefix, since arguments may vary."""
        if took_ms < self._slow_ms:
            return
        until_ms = now_ms + max(PAUSE_MS_MIN, PAUSE_FACTOR * took_ms)
        bar = self._bars.get(machine)
        if bar is None or bar.until_ms <= now_ms - took_ms:
            self._bars[machine] = _Bar(query, False, took_ms, until_ms)
        else:
            self._bars[machine] = _Bar(common_prefix(bar.query, query), True, took_ms, max(until_ms, bar.until_ms))

    def check(self, machine: str, query: bytes, now_ms: float) -> None:
        """Raise `InvalidRequest` if a query is refused."""
        bar = self._bars.get(machine)
        if bar is None or now_ms >= bar.until_ms:
            return
        if query.startswith(bar.query) if bar.is_prefix else query == bar.query:
            raise InvalidRequest(
                f"the state machine {machine} took {bar.took_ms / 1_000:.1f} s for such a query, which costs a leader"
                f" its role, so this node refuses it for {(bar.until_ms - now_ms) / 1_000:.0f} s more; make it faster,"
                " or raise the election timeouts"
            )
