"""Long polls that wait until the answer to a query of a user's machine changes; see `zraft.wire.query_watch`.

Only a leader that has applied the entries of its predecessors takes them, so its state is never older than a client's
answer. A query is answered again only after an entry that may have changed its machine, and once for all clients that
watch it.
"""

from collections import OrderedDict
from collections.abc import Callable
from math import inf

import msgspec

from zraft.machines import feature_level
from zraft.machines.keys import commands as keys
from zraft.machines.keys import rights
from zraft.machines.keys.commands import Key
from zraft.machines.old_data import migration
from zraft.machines.state import Machines
from zraft.machines.work import Work
from zraft.raft.core import Raft
from zraft.raft.types import Entry, EntryKind
from zraft.replica.budget import IsLate
from zraft.replica.environment import Network
from zraft.replica.requests.watches import WAITING_MAX
from zraft.replica.usage import Usage
from zraft.wire.query_watch import Watched, answer_digest
from zraft.wire.requests import QUERY_WATCH_S, REVOKED, Answer, Outcome, Queries, Reply

WATCHED_MAX = 100_000
"""Limit of the watched queries of all clients."""
WATCHED_BYTES_MAX = 64 << 20
"""Limit of the bytes of those queries."""
_DIFFERS = bytes([Answer.DONE])
_SAME = bytes([Answer.DEFERRED])
_FOR_ALL = (feature_level.MACHINE, migration.MACHINE)
"""The built-in machines whose entries may change any machine of the user."""
_NO_ANSWER = b"none"
"""The digest of a query that fails. The client learns why when it asks itself."""
_decode = msgspec.msgpack.Decoder(Watched).decode


class _Question:
    """A watched query of one state machine, shared by all clients that watch it."""

    def __init__(self, machine: str, query: bytes) -> None:
        self.machine = machine
        self.query = query
        self.digest: bytes | None = None
        """The digest of the query's newest answer; None before the first."""
        self.clients: dict[bytes, dict[_Client, None]] = {}
        """The watching clients, by the digest of the answer that they have."""


class _Client:
    """A client's waiting request to watch queries."""

    def __init__(self, name: bytes, request: Queries, key: Key | None, until: float) -> None:
        self.name = name
        self.request = request.id
        self.key = key
        self.until = until
        self.size = sum(map(len, request.queries))
        self.watched: list[tuple[_Question, bytes]] = []
        """The watched queries in request order, each with the digest of the answer that the client has."""


class QueryWatches:
    """Reruns watched queries after changes, and notifies the clients whose answer is outdated.

    An applied entry puts its machine into `_changed`. `serve` then moves that machine's queries to `_due`, runs them,
    puts the clients with another answer into `_woken`, and replies to those. A dict of None serves as an ordered set.

    `distrust` returns why this node must not answer reads of a machine; empty if it may.
    """

    def __init__(
        self, raft: Raft, machines: Machines, network: Network, distrust: Callable[[str], str], usage: Usage
    ) -> None:
        self._usage = usage
        self._raft = raft
        self._machines = machines
        self._network = network
        self._distrust = distrust
        self._clients: OrderedDict[bytes, _Client] = OrderedDict()
        """The waiting clients by name, in the order of their deadlines."""
        self._questions: dict[str, dict[bytes, _Question]] = {}
        """The watched queries, by machine and encoded query."""
        self._changed: dict[str, None] = {}
        """The changed machines whose watched queries are not in `_due` yet."""
        self._due: OrderedDict[_Question, None] = OrderedDict()
        """The watched queries to run again, in order."""
        self._woken: OrderedDict[_Client, None] = OrderedDict()
        """The clients that have an outdated answer, and no reply yet."""
        self._count = 0
        """The number of watched queries, over all clients."""
        self._size = 0
        """The bytes of those queries."""

    # -- requests ------------------------------------------------------------------------------------------------------

    def request(self, name: bytes, request: Queries, now: float, key: Key | None) -> None:
        """Register a client's watched queries. Its previous request, if any, is answered now."""
        if (previous := self._clients.get(name)) is not None:
            self._reply(previous)
        try:
            watched = [_decode(each) for each in request.queries]
        except msgspec.MsgspecError, ValueError, RecursionError:
            self._refuse(name, request.id, Outcome.INVALID, "not a watched query")
            return
        client = _Client(name, request, key, now + QUERY_WATCH_S * 1_000)
        if why := self._refusal(client, watched):
            self._refuse(name, request.id, Outcome.REFUSED, why)
        elif any(each.machine in rights.QUERIES for each in watched):  # Built-in machines have their own rights.
            self._refuse(name, request.id, Outcome.INVALID, "only queries of your own state machines can be watched")
        else:
            self._add(client, watched)

    def _refusal(self, client: _Client, watched: list[Watched]) -> str:
        """Return why a client must try again later, or elsewhere; empty if it may wait here."""
        if not self._raft.is_established:
            return "this node does not lead"
        is_full = self._count + len(watched) > WATCHED_MAX or self._size + client.size > WATCHED_BYTES_MAX
        if is_full or len(self._clients) >= WAITING_MAX:
            return f"busy: {len(self._clients):,} clients watch {self._count:,} queries"
        # The first reason why this node must not answer reads of one of these machines.
        return next(filter(None, map(self._distrust, dict.fromkeys(each.machine for each in watched))), "")

    def _add(self, client: _Client, watched: list[Watched]) -> None:
        for each in watched:
            questions = self._questions.setdefault(each.machine, {})
            if (question := questions.get(each.query)) is None:
                question = questions[each.query] = _Question(each.machine, each.query)
            if question.digest != each.digest:  # Either digest may be the older one.
                self._due[question] = None
            question.clients.setdefault(each.digest, {})[client] = None
            client.watched.append((question, each.digest))
        self._clients[client.name] = client
        self._count += len(watched)
        self._size += client.size

    def _remove(self, client: _Client) -> None:
        del self._clients[client.name]
        self._woken.pop(client, None)
        self._count -= len(client.watched)
        self._size -= client.size
        for question, digest in dict.fromkeys(client.watched):
            del question.clients[digest][client]
            if not question.clients[digest]:
                del question.clients[digest]
            if not question.clients:
                self._forget(question)

    def _forget(self, question: _Question) -> None:
        self._due.pop(question, None)
        del self._questions[question.machine][question.query]
        if not self._questions[question.machine]:
            del self._questions[question.machine]

    # -- changes -------------------------------------------------------------------------------------------------------

    def applied(self, entry: Entry) -> None:
        """Note what an entry may have changed, and end the watches of the keys that it has revoked."""
        if not self._clients:
            return
        machine = self._machines.last_machine
        if machine in self._questions:
            self._changed[machine] = None
        elif machine in _FOR_ALL or entry.kind == EntryKind.MEMBERSHIP:  # These entries may change any machine.
            self._changed |= dict.fromkeys(self._questions)
        elif machine == keys.MACHINE:
            revoked = [each for each in self._clients.values() if self._machines.keys.is_revoked(each.key)]
            self._end(revoked, Outcome.DENIED, REVOKED)

    def has_work(self) -> bool:
        """Return whether there are watched queries to rerun, or clients to notify."""
        return bool(self._changed or self._due or self._woken)

    def serve(self, is_late: IsLate) -> Work[None]:
        """Rerun the queries that may have changed, and notify the clients whose answer is outdated; a `Job`."""
        changed = self._changed
        self._changed = {}
        for machine in changed:
            self._due.update(dict.fromkeys(self._questions.get(machine, {}).values()))
        while self._due:
            question, _ = self._due.popitem(last=False)
            yield from self._rerun(question)
            if is_late():
                break
        while self._woken:
            self._reply(next(iter(self._woken)))
            yield

    def _rerun(self, question: _Question) -> Work[None]:
        """Run a query again, and queue the clients that have another answer."""
        answer = yield from self._machines.answering(question.machine, question.query)
        self._usage.note(question.machine)
        question.digest = answer_digest(answer[1:]) if answer[0] == Answer.DONE else _NO_ANSWER
        for digest, clients in question.clients.items():
            if digest != question.digest:
                self._woken |= clients

    # -- replies -------------------------------------------------------------------------------------------------------

    @property
    def deadline(self) -> float:
        """When to call `turn` next, if nothing happens before."""
        return next(iter(self._clients.values())).until if self._clients else inf

    def turn(self, now: float) -> None:
        """Reply to the long polls that have timed out. So clients notice a dead leader, and dead clients are freed."""
        while self._clients and self.deadline <= now:
            self._reply(next(iter(self._clients.values())))

    def refuse_all(self, why: str) -> None:
        """Refuse all waiting requests, so that their clients retry here or at another node."""
        self._end(list(self._clients.values()), Outcome.REFUSED, why)

    def _reply(self, client: _Client) -> None:
        """End a client's long poll, and tell it for each query whether the answer has changed."""
        answers = [_SAME if question.digest in (None, digest) else _DIFFERS for question, digest in client.watched]
        self._remove(client)
        reply = Reply(client.request, Outcome.DONE, answers, self._raft.leader, "", self._machines.header)
        self._network.reply(client.name, reply)

    def _end(self, clients: list[_Client], outcome: Outcome, why: str) -> None:
        for client in clients:
            self._remove(client)
            self._refuse(client.name, client.request, outcome, why)

    def _refuse(self, client: bytes, request: int, outcome: Outcome, why: str) -> None:
        self._network.reply(client, Reply(request, outcome, None, self._raft.leader_hint, why))
