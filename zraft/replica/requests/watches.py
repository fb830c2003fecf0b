"""Watches of the key-value store: long polls that any node answers when their keys change.

A query waits for a few seconds at most. So a client notices a node that has vanished, and a node forgets a client that
has. A client has one such query at a time: a new one takes the place of the one before.

A change costs time only for the queries that it matches: an index finds them, and the others are not looked at. A
client asks for the same keys again and again. So its ranges stay in the index for a while after its answer.

A client with a waiting query is either *due* or *idle*. A due client is queued to be checked for changes. If there are
none, it becomes idle, until the index finds a change that matches it.

The index has each range of keys under its *stem*, a prefix that all keys of the range share. A query (`WatchRest`)
asks for the changes from the revision `first` on; with `previous`, also for the old values.
"""

from collections import deque
from collections.abc import Callable
from itertools import chain
from math import inf
from typing import Annotated

import msgspec

from zraft.machines.keys.commands import Key
from zraft.machines.kv import changes
from zraft.machines.kv.commands import UNKNOWN_QUERY, WatchRest, decode_watch
from zraft.machines.kv.keyspace import KeySpace
from zraft.machines.kv.range_index import RangeIndex, is_in, stem_of
from zraft.machines.state import Machines
from zraft.machines.work import SLICE_ITEMS, Work, sliced
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.replica.budget import IsLate
from zraft.replica.environment import Network
from zraft.wire.requests import REVOKED, Answer, Outcome, Queries, Reply

WAIT_MS = 5_000.0
"""The timeout of a watch's long poll, and how long its ranges stay in the index after that."""
WAITING_MAX = 10_000
"""How many clients may watch one node."""
SHARED_BYTES_MAX = 32 << 20
"""Size of the answers that are kept for other clients with the same query."""
_Number = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
_encode = msgspec.msgpack.Encoder().encode


class _Query(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A `WatchRest` whose ranges are not decoded."""

    first: _Number
    ranges: msgspec.Raw
    previous: bool = False
    known: _Number = 0


_decode_query = msgspec.msgpack.Decoder(_Query).decode


class _Client:
    """A client that watches, with its newest query."""

    def __init__(self, name: bytes) -> None:
        self.name = name
        self.key: Key | None = None
        self.request: int | None = None
        """The id of the query; None once it is answered."""
        self.query = WatchRest(0, [])
        self.encoded_ranges = b""
        self.asked_from = 0
        """The revision from which the client would resume elsewhere. `query` skips revisions without matches."""
        self.until = 0.0
        """The deadline at which the client's query times out, or the idle client is forgotten."""
        self.stems: set[bytes] = set()
        """The key prefixes under which the client is in the range index."""
        self.is_indexed = False
        """Whether `stems` matches the ranges of the client's current query."""

    def go_on_from(self, revision: int) -> None:
        """Advance the query to `revision`, since no earlier change matches it."""
        if revision > self.query.first:
            self.query = WatchRest(revision, self.query.ranges, self.query.previous)


class Watches:
    """Serves the watches of the key-value store at one node, as long polls."""

    def __init__(self, raft: Raft, machines: Machines, network: Network) -> None:
        self._raft = raft
        self._machines = machines
        self._network = network
        self._clients: dict[bytes, _Client] = {}
        """The watching clients by name, in the order of their deadlines."""
        self._due: dict[_Client, None] = {}
        """The queue of clients that may have changes to receive. A client that asks again keeps its position."""
        self._idle: dict[_Client, None] = {}
        """The clients whose query matches no change up to `_seen_revision`."""
        self._gone: deque[_Client] = deque()
        """The clients that have timed out, but are still in the range index."""
        self._index = RangeIndex[_Client]()
        self._seen_revision = 0
        """The store's revision when changes were last looked up in the index."""
        self._seen_compacted = 0
        """The store's compacted revision at that time."""
        self._shared: dict[tuple[bytes, int, bool, int], bytes] = {}
        """Caches answers by query, for clients that ask the same. Cleared when no client is due."""
        self._leaderless_since = inf
        """Since when this node has heard no leader."""
        self.deadline = inf
        """When to call `turn` next, if nothing happens before."""

    def request(self, name: bytes, request: Queries, now: float, key: Key | None = None) -> None:
        """Queue a watch request for `serve`. The client's previous request is answered at once, with its progress."""
        space = self._machines.space
        client = self._clients.get(name) or _Client(name)
        try:
            (query,) = map(_decode_query, request.queries)
            encoded = bytes(query.ranges)
            if encoded == client.encoded_ranges:
                ranges = client.query.ranges
            else:
                ranges = decode_watch(request.queries[0]).ranges
        except msgspec.MsgspecError, ValueError, RecursionError:
            self._refuse(name, request.id, Outcome.INVALID, "not a watch")
            return
        if space is None or space.history is None:
            self._refuse(name, request.id, Outcome.INVALID, UNKNOWN_QUERY)
            return
        if name not in self._clients and len(self._clients) >= WAITING_MAX:
            self._refuse(name, request.id, Outcome.REFUSED, f"busy: {WAITING_MAX:,} clients watch this node")
            return
        self._answer_nothing(client)
        client.key = key
        if ranges is not client.query.ranges:
            client.encoded_ranges = encoded
            client.is_indexed = False
        client.request = request.id
        client.asked_from = query.first or space.revision + 1
        client.query = WatchRest(client.asked_from, ranges, query.previous, query.known)
        self._due[client] = None
        self._restart_timeout(client, now)

    def _restart_timeout(self, client: _Client, now: float) -> None:
        """Restart a client's timeout, which moves it to the end of `_clients`."""
        self._clients.pop(client.name, None)
        self._clients[client.name] = client
        client.until = now + WAIT_MS

    # -- news ----------------------------------------------------------------------------------------------------------

    @property
    def is_waiting(self) -> bool:
        """Whether a query waits for the next changes."""
        return bool(self._idle)

    def has_work(self) -> bool:
        """Return whether there are watches to check or to remove from the index."""
        return bool(self._due or self._gone) or self.is_behind()

    def is_behind(self) -> bool:
        """Return whether queries wait, and `find_due` has not seen the newest changes."""
        space = self._machines.space
        if not self._idle or space is None:
            return False
        return space.revision != self._seen_revision or space.compacted != self._seen_compacted

    def serve(self, is_late: IsLate) -> Work[None]:
        """Answer the watches whose keys have changed; a `Job`."""
        space = self._machines.space
        assert space is not None, "checked by `request`"
        yield from self.find_due()
        while self._gone or self._due:
            if self._gone:
                yield from self._put_into_index(self._gone[0], [])
                self._gone.popleft()
            else:
                yield from self._check_client(space, next(iter(self._due)))
            if is_late():
                break
        if not self._due:
            self._shared.clear()

    def find_due(self) -> Work[None]:
        """Queue the watches that match the newest changes. Call it before the next entry, which may compact them."""
        space = self._machines.space
        assert space is not None and space.history is not None, "checked by `request`"
        first = self._seen_revision + 1
        compacted = space.compacted
        # A client that watches from a compacted revision must learn where to resume, or that it is too late.
        if compacted != self._seen_compacted:
            self._make_due([each for each in self._idle if each.asked_from < compacted or first < space.history.first])
        # A change begins with its key. The keys are looked up in slices, between which this job may pause.
        keys = (change[0] for change in chain.from_iterable(each for _, each in space.history.changes(first)))
        for part in sliced(keys) if self._idle else ():
            # `places` are the positions in `part` of the keys under one stem, and `clients` watch that stem.
            for places, clients in self._index.groups(part):
                idle = [each for each in clients if each in self._idle]
                self._make_due([each for each in idle if any(is_in(each.query.ranges, part[at]) for at in places)])
            if not self._idle:
                break
            yield
        self._seen_revision = space.revision
        self._seen_compacted = compacted

    def _make_due(self, clients: list[_Client]) -> None:
        for client in clients:
            client.go_on_from(self._seen_revision + 1)
            del self._idle[client]
            self._due[client] = None

    def _check_client(self, space: KeySpace, client: _Client) -> Work[None]:
        """Answer a watch if changes match it, or mark it idle. Its query may be replaced while this job pauses."""
        if client.request is None:
            del self._due[client]
            return
        query = client.query
        key = (client.encoded_ranges, query.first, query.previous, query.known)
        answer = self._shared.get(key)
        first = query.first
        if answer is None:
            news = yield from changes.read(space, query, self._machines.term)
            first = news.next
            has_more = news.next <= space.revision  # One answer scans only so many revisions.
            if news.changes or news.compacted or has_more or client.asked_from < space.compacted:
                answer = self._share(key, news)
            elif not client.is_indexed:
                yield from self._put_into_index(client, query.ranges)
                client.is_indexed = client.query.ranges is query.ranges
        if client.query != query or client.request is None or (answer is None and not client.is_indexed):
            return  # The client stays due, and is checked again.
        del self._due[client]
        if answer is not None:
            self._send(client, answer)
        else:
            client.go_on_from(first)
            self._idle[client] = None

    def _share(self, key: tuple[bytes, int, bool, int], news: changes.News) -> bytes:
        """Encode `news` as an answer, and cache it for other clients with the same query."""
        answer = _answer(news)
        if (news.changes or news.part) and len(self._due) > 1:
            if len(self._shared) > SLICE_ITEMS or sum(map(len, self._shared.values())) + len(answer) > SHARED_BYTES_MAX:
                self._shared.clear()
            self._shared[key] = answer
        return answer

    def _put_into_index(self, client: _Client, ranges: list[tuple[bytes, bytes]]) -> Work[None]:
        """Replace a client's key ranges in the index with `ranges`."""
        wanted: set[bytes] = set()
        for part in sliced(ranges):
            wanted.update([stem_of(start, end) for start, end in part])
            yield
        for stems in sliced(wanted ^ client.stems):  # The stems to add, and those to remove.
            for stem in stems:
                if stem in wanted:
                    self._index.add(stem, client)
                else:
                    self._index.remove(stem, client)
            client.stems.symmetric_difference_update(stems)
            yield

    # -- time ----------------------------------------------------------------------------------------------------------

    def turn(self, now: float) -> None:
        """Answer the queries that have waited long enough, and forget the clients that have not asked again."""
        if not self._clients:
            self._leaderless_since = self.deadline = inf
            return
        refuse_at = self._leaderless_timeout_at(now)
        if now >= refuse_at:
            self.refuse_all("this node hears no leader")
        while self._clients and (oldest := next(iter(self._clients.values()))).until <= now:
            if oldest.request is None:
                self._gone.append(self._clients.pop(oldest.name))
            else:
                self._answer_nothing(oldest)
                self._restart_timeout(oldest, now)
        until = next(iter(self._clients.values())).until if self._clients else inf
        if self._gone:
            self.deadline = now
        else:
            self.deadline = min(until, refuse_at if self._idle or self._due else inf)

    def _leaderless_timeout_at(self, now: float) -> float:
        """Return when this node will have been without a leader for so long that its watches may miss changes."""
        raft = self._raft
        timeout_ms = self._raft.settings.election_timeout_upper_ms
        self._leaderless_since = min(self._leaderless_since, now) if raft.leader is None else inf
        if raft.leader is None or isinstance(raft.role, Leader):
            return self._leaderless_since + timeout_ms
        # A removed node and a learner never stand for election, so they do not forget a leader that is silent.
        return raft.role.timer_from + 2 * timeout_ms

    # -- answers -------------------------------------------------------------------------------------------------------

    def _answer_nothing(self, client: _Client) -> None:
        """Answer the client's waiting query, if any, with no changes and the revision to resume from."""
        if client in self._idle:
            client.go_on_from(self._seen_revision + 1)
        if client.request is not None:
            self._send(client, _answer(changes.News([], client.query.first, 0, self._machines.term)))

    def _send(self, client: _Client, answer: bytes) -> None:
        reply = Reply(self._take_request(client), Outcome.DONE, [answer], self._raft.leader, "", self._machines.header)
        self._network.reply(client.name, reply)

    def refuse_all(self, why: str) -> None:
        """Refuse all waiting watches, so that their clients try another node."""
        for client in [each for each in (*self._due, *self._idle) if each.request is not None]:
            self._refuse(client.name, self._take_request(client), Outcome.REFUSED, why)

    def deny(self, is_revoked: Callable[[Key | None], bool]) -> None:
        """Deny the waiting watches whose access key is revoked."""
        for client in [each for each in (*self._due, *self._idle) if each.request is not None and is_revoked(each.key)]:
            self._refuse(client.name, self._take_request(client), Outcome.DENIED, REVOKED)

    def _take_request(self, client: _Client) -> int:
        """Mark the client's waiting query as answered, and return its request id."""
        request = client.request
        client.request = None
        assert request is not None, "each query gets one answer"
        self._idle.pop(client, None)
        return request

    def _refuse(self, client: bytes, request: int, outcome: Outcome, message: str) -> None:
        self._network.reply(client, Reply(request, outcome, None, self._raft.leader_hint, message))


def _answer(news: changes.News) -> bytes:
    return bytes([Answer.DONE]) + _encode(news)
