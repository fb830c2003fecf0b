"""Queries that wait for changes of the store: answered when there are some, on any node.

A query waits for a few seconds at most. So a client notices a node that has vanished, and a node forgets a client that has.
A client has one such query at a time: a new one takes the place of the one before.
"""

from math import inf

import msgspec

from zraft.machines.kv import changes
from zraft.machines.kv.commands import UNKNOWN_QUERY, WatchRest, decode_watch
from zraft.machines.state import Machines
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.replica.environment import Network
from zraft.wire.requests import Answer, Outcome, Queries, Reply

WAIT_MS = 5_000.0
"""How long a query waits."""
WAITING_MAX = 10_000
"""How many queries may wait at one node."""
_encode = msgspec.msgpack.Encoder().encode


class _Waiting(msgspec.Struct):
    """A query that waits."""

    request: int
    query: WatchRest
    until: float
    asked_from: int
    """Where its client would go on at another node. `query` moves on with each revision that has nothing for it."""


class Watches:
    """The waiting queries of one node.

    Parameters
    ----------
    raft
        The Raft core of the node.
    machines
        The replicated state.
    network
        Sends the answers.
    """

    def __init__(self, raft: Raft, machines: Machines, network: Network) -> None:
        self._raft = raft
        self._machines = machines
        self._network = network
        self._waiting: dict[bytes, _Waiting] = {}
        """By client, in the order in which they came."""
        self._seen = (0, 0)
        """The store's revision, and the oldest one that it knew, when all of them were last looked at."""
        self._leaderless_since = inf
        """Since when this node has heard no leader."""
        self.deadline = inf
        """When to call `turn` next, if nothing happens before."""

    def request(self, client: bytes, request: Queries, now: float) -> None:
        """Answer a query if there is news, or let it wait."""
        space = self._machines.space
        try:
            (query,) = map(decode_watch, request.queries)
        except (msgspec.MsgspecError, ValueError):
            self._refuse(client, request.id, Outcome.INVALID, "not a watch")
            return
        if space is None or space.history is None:
            self._refuse(client, request.id, Outcome.INVALID, UNKNOWN_QUERY)
            return
        if (before := self._waiting.pop(client, None)) is not None:
            self._answer(client, before)
        if len(self._waiting) >= WAITING_MAX:
            self._refuse(client, request.id, Outcome.REFUSED, f"busy: {WAITING_MAX:,} clients watch this node")
            return
        first = query.first or space.revision + 1
        waiting = _Waiting(request.id, msgspec.structs.replace(query, first=first), now + WAIT_MS, first)
        if not self._has_news(client, waiting):
            self._waiting[client] = waiting
            self.deadline = min(self.deadline, waiting.until)

    def turn(self, now: float) -> None:
        """Answer the queries for which there is news, and those that have waited long enough."""
        if not self._waiting:
            self.deadline = inf
            return
        space = self._machines.space
        lonely_at = self._lonely_at(now)
        if now >= lonely_at:
            self.refuse_all("this node hears no leader")
        elif space is not None and (space.revision, space.compacted) != self._seen:
            self._seen = space.revision, space.compacted
            for client, waiting in [*self._waiting.items()]:
                if self._has_news(client, waiting):
                    del self._waiting[client]
        while self._waiting:
            client, oldest = next(iter(self._waiting.items()))
            if oldest.until > now:
                self.deadline = min(oldest.until, lonely_at)
                return
            del self._waiting[client]
            self._answer(client, oldest)
        self.deadline = inf

    def _lonely_at(self, now: float) -> float:
        """Return from when on this node has heard no leader for so long that it may miss changes."""
        raft, patience_ms = self._raft, self._raft.settings.election_timeout_upper_ms
        self._leaderless_since = min(self._leaderless_since, now) if raft.leader is None else inf
        if raft.leader is None or isinstance(raft.role, Leader):
            return self._leaderless_since + patience_ms
        # A removed node and a learner never stand for election, so they do not forget a leader that is silent.
        return raft.role.timer_from + 2 * patience_ms

    def _has_news(self, client: bytes, waiting: _Waiting) -> bool:
        """Answer a query if there is something for it; otherwise note how far it has been looked for."""
        space = self._machines.space
        assert space is not None, "checked by `request`"
        news = changes.read(space, waiting.query, self._machines.term)
        has_more = news.next <= space.revision  # Than one answer looks at.
        if news.changes or news.compacted or has_more or waiting.asked_from < space.compacted:
            self._send(client, waiting.request, news)
            return True
        waiting.query = msgspec.structs.replace(waiting.query, first=news.next)
        return False

    def _answer(self, client: bytes, waiting: _Waiting) -> None:
        """Answer that there was nothing so far."""
        self._send(client, waiting.request, changes.News([], waiting.query.first, 0, self._machines.term))

    def _send(self, client: bytes, request: int, news: changes.News) -> None:
        answer = bytes([Answer.DONE]) + _encode(news)
        self._network.reply(client, Reply(request, Outcome.DONE, [answer], self._raft.leader))

    def refuse_all(self, why: str) -> None:
        """Send all waiting clients to another node."""
        waiting, self._waiting = self._waiting, {}
        for client, each in waiting.items():
            self._refuse(client, each.request, Outcome.REFUSED, why)

    def _refuse(self, client: bytes, request: int, outcome: Outcome, message: str) -> None:
        self._network.reply(client, Reply(request, outcome, None, self._raft.leader_hint, message))
