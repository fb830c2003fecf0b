"""The clients of a simulation: they send requests, repeat those without an answer, and record the history.

There are two kinds of clients. In the *closed loop*, a client waits for each answer before its next request. In the
*open loop*, a client sends requests at times of its own: queries at once, and commands in one batch after another. Both
have at most one batch in progress, as sessions require.

A client may crash; its successor has another name and no memory. It may give up a request, and continue in the same
session. It may be idle until its session has expired.

A *place* is the term and index of the last entry that a node had applied when it answered. An event that has become
obsolete returns `STALE`, so that the timeline does not count it. That is unrelated to a stale read (`Kind.STALE`). The
invariants here are I20 (no answer without a request) and I22 (damaged input is rejected).
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any

import msgspec

from zraft.errors import ProtocolError
from zraft.machines.kv import commands as kv
from zraft.raft.types import NodeId
from zraft.simulation.client_process import ClientProcess
from zraft.simulation.context import Context
from zraft.simulation.history import History, Kind, Operation
from zraft.simulation.lock_client import LockClient
from zraft.simulation.machines import LISTS_MACHINE, USER_MACHINE, Append, Measure, create_own_machine, encode
from zraft.simulation.newer_requests import NewerRequests
from zraft.simulation.own.calls import calls_of
from zraft.simulation.plan import Plan
from zraft.simulation.session_client import SessionClient
from zraft.simulation.timeline import STALE, chance
from zraft.simulation.violation import Violation
from zraft.simulation.watch_client import LASTING, WatchClient
from zraft.wire.codec import REPLY_KINDS, Codec
from zraft.wire.requests import Answer, Batch, CloseSession, Commands, From, OpenSession, Outcome, Queries, Reply

LOCK_CLIENTS = 3
"""How many clients compete for a lock."""
WAITING_MAX = 32
"""A client of the open loop creates no more commands while this many wait."""
RANDOM_NODE_SHARE = 0.2
"""Share of requests that are sent to a random node instead of the leader."""
SOURCES = (6, 3, 1)
"""Weights of queries for the leader, for any node, and for stale state; in the order of `From`."""
CLOSE_SHARE = 0.01
"""Share of batches after which a client closes its session."""
HINTS_MAX = 2
"""Number of leader hints that a client follows without waiting. Two nodes may name each other for a while."""
BACKOFF_SHARE = 0.1
"""First delay after a refusal, as a share of the client's timeout. It doubles each time, up to the timeout."""
COMMANDS_MAX = 4
PADDING_MAX = 300
"""Maximum number of bytes after the token, in some values."""


class Workload:
    """All clients of a simulation.

    The plan gives the number of the simulator's own clients. `session_clients` more use the product's client code. With
    `coordinates`, there are also clients that compete for a lock, and clients that watch keys.

    Attributes
    ----------
    history : History
        What the clients requested, and what they were told.
    generator : RequestGenerator
        Creates the clients' requests.
    open_loop_share : float
        Share of clients of the open loop.
    finished : bool
        Whether clients make no new requests.
    """

    def __init__(self, context: Context, session_clients: int = 0, *, coordinates: bool = False) -> None:
        self.context = context
        self.history = History()
        random = context.random.of("wishes")  # The name seeds the generator; another one changes the run of each seed.
        self.generator = RequestGenerator(context.plan, random, context.random.of("newer wishes"))
        self.open_loop_share = random.uniform(0, 1)
        self.finished = False
        self.clients = [Client(self, number) for number in range(1, context.plan.clients + 1)]
        self.session_clients = [
            SessionClient(context, number, self.history, self.generator) for number in range(1, session_clients + 1)
        ]
        self.lock_clients: list[LockClient] = []
        self.watch_clients: list[WatchClient] = []
        if coordinates:
            # This client deletes the keys of lock holders. Numbers from 100 on keep the names apart from those of the
            # other session clients.
            evictor = SessionClient(context, 100, self.history, self.generator)
            self.lock_clients = [LockClient(evictor, number) for number in range(101, 101 + LOCK_CLIENTS)]
            self.watch_clients = [WatchClient(context, number) for number in range(len(LASTING))]

    def start(self) -> None:
        """Start all clients."""
        everyone: tuple[Client | SessionClient, ...] = (*self.clients, *self.session_clients, *self.lock_clients)
        for client in everyone:
            client.continue_later()
        for watcher in self.watch_clients:
            watcher.start()

    def finish(self) -> None:
        """Make no new requests. Those in progress continue until they end."""
        self.finished = True
        for client in (*self.session_clients, *self.lock_clients):
            client.is_finished = True

    @property
    def pending(self) -> int:
        """Number of operations that have not ended, and of clients whose watches have not seen all changes."""
        if not self.watch_clients:
            return self.history.pending
        spaces = [process.machines.space for process in self.context.checker.running.values()]
        newest = max((space.revision for space in spaces if space is not None), default=0)
        return self.history.pending + sum(client.lacks(newest) for client in self.watch_clients)


class Client:
    """One client. After a crash it continues under a new name.

    Attributes
    ----------
    leader : str or None
        The leader, as far as the client knows.
    """

    def __init__(self, workload: Workload, number: int) -> None:
        self._workload = workload
        self.context = workload.context
        self.random = self.context.random.of(f"client/{number}")
        self._number = number
        self._incarnation = 0
        self._is_open_loop = chance(self.random, workload.open_loop_share)
        self._faults = self.context.plan.faults
        self._begin()

    def _begin(self) -> None:
        """Begin with a new name, no session and no memory."""
        self._incarnation += 1
        name = f"c{self._number}.{self._incarnation}"
        self.name = name.encode()
        self.codec = Codec(self.context.cluster_id, name, self._incarnation)
        self.leader: NodeId | None = None
        self._session = 0
        """The number of the open session; 0 for none."""
        self._sequence = 0
        """The number of the last batch in that session."""
        self._last_id = 0
        self._requests: dict[int, Request] = {}
        """Requests in progress, by the ids of their attempts."""
        self._waiting: deque[Operation] = deque()
        """Commands that are not in a batch yet."""
        self._writing: Request | None = None
        """The request in progress that uses, opens or closes the session."""
        self._is_thinking = False
        """Whether the next request is already scheduled."""
        self._process = ClientProcess(self.context)
        self._process.attach(self.name, self._receive)

    @property
    def now(self) -> float:
        """True time. Clients use it only for timeouts."""
        return self.context.now

    # -- requests ------------------------------------------------------------------------------------------------------

    def continue_later(self) -> None:
        """Make the next request after a random time."""
        if self._is_thinking or self._workload.finished:
            return
        self._is_thinking = True
        plan = self.context.plan
        delay = self.random.expovariate(1 / plan.client_think_ms)
        if self.context.fault_happens("client_idle", self.random):
            delay += plan.session_ttl_ms * self.random.uniform(0.9, 2)

        def make_request() -> Any:
            if self._workload.finished:
                return STALE
            self._is_thinking = False
            return self._make_request()

        self._process.after(delay, make_request)

    def _make_request(self) -> None:
        kind, (machine, requests) = self._workload.generator.next()
        if kind is Kind.READ:
            source = self.random.choices(list(From), SOURCES)[0]
            kind = Kind.STALE if source is From.STALE else kind
            operations = [self._invoke(kind, machine, request, position) for position, request in enumerate(requests)]
            self._send(Queries(0, machine, requests, source), operations)
        elif len(self._waiting) < WAITING_MAX:
            self._waiting.extend(self._invoke(kind, machine, request) for request in requests)
            self._write()
        if self._is_open_loop:
            self.continue_later()

    def _invoke(self, kind: Kind, machine: str = "", request: bytes = b"", position: int = 0) -> Operation:
        history = self._workload.history
        operation = history.invoke(self.name, kind, self.now, machine=machine, request=request)
        operation.position = position
        return operation

    def _write(self) -> None:
        """Send the next batch, or open a session for it, unless another is in progress."""
        if self._writing is not None or not self._waiting:
            return
        if not self._session:
            self._writing = self._send(OpenSession(0), [self._invoke(Kind.OPEN)])
            return
        machine = self._waiting[0].machine
        operations: list[Operation] = []
        while self._waiting and self._waiting[0].machine == machine:
            operations.append(self._waiting.popleft())
        self._sequence += 1
        for position, operation in enumerate(operations):
            operation.session = self._session
            operation.sequence = self._sequence
            operation.position = position
        batch = Batch(self._session, self._sequence, machine, [operation.request for operation in operations])
        self._writing = self._send(Commands(0), operations, encode(batch))

    def _send(self, message: msgspec.Struct, operations: list[Operation], batch: bytes | None = None) -> Request:
        """Send a new request, usually to the leader. Faults may make the client give up early, or crash."""
        patience_ms = float("inf")
        if self.context.fault_happens("client_gives_up", self.random):
            # In half of the cases 0: the client gives up at the first refusal, which must then be final.
            patience_ms = max(0.0, self.random.uniform(-5, 5)) * self.context.plan.client_timeout_ms
        request = Request(self, message, operations, batch=batch, patience_ms=patience_ms)
        to_leader = self.leader is not None and request.is_for_leader and not chance(self.random, RANDOM_NODE_SHARE)
        if to_leader and self.leader is not None:
            target = self.leader
        else:
            target = self.random.choice(self.context.ids)
        request.send(target)
        if self.context.fault_happens("client_crash", self.random):
            self._process.after(self.random.expovariate(1 / self.context.plan.client_timeout_ms), self._crash)
        return request

    def new_id(self, request: Request) -> int:
        """Return the id for the next attempt of a request."""
        self._last_id += 1
        self._requests[self._last_id] = request
        return self._last_id

    # -- answers -------------------------------------------------------------------------------------------------------

    def _receive(self, frames: list[bytes]) -> None:
        try:
            reply: Reply = self.codec.decode(frames, REPLY_KINDS).message
        except ProtocolError:
            return  # The reply is damaged; the attempt will time out.
        request = self._requests.get(reply.id)
        if request is None:
            raise Violation("I20", f"{self.name.decode()} receives {reply} without a request")
        # `answered_at` has the body frame of each answer that a node has really sent.
        if (self.name, frames[1]) not in self.context.answered_at:
            raise Violation("I22", f"{self.name.decode()} accepts a damaged message as {reply}")
        request.answered(reply, self.context.answered_at[self.name, frames[1]])

    def succeeded(self, request: Request, result: Any, place: tuple[int, int]) -> None:
        """Handle a result: the number of a session, or one answer for each operation."""
        match request.message:
            case OpenSession():
                request.operations[0].session = self._session = result
                self._sequence = 0
                answers = [b""]
            case CloseSession():
                answers = [b""]
            case _:
                answers = result
        if len(answers) != len(request.operations):
            raise Violation("I20", f"{len(request.operations)} operations have the answers {answers}")
        history = self._workload.history
        for operation, answer in zip(request.operations, answers, strict=True):
            if operation.machine and answer[0] == Answer.DEFERRED:
                history.lose(operation)
                continue
            history.succeed(operation, answer, *place)
            self._workload.generator.learn(operation)
        self._end(request)

    def rejected(self, request: Request) -> None:
        """Handle a final refusal: the session has expired, or the request is invalid."""
        if request.operations[0].session == self._session:
            self._session = 0
        self._fail(request)

    def gave_up(self, request: Request) -> None:
        """Handle a request that was given up."""
        self._fail(request)

    def _fail(self, request: Request) -> None:
        """End a request without a result: as failed if no attempt can have an effect, and otherwise as unknown.

        Where the network duplicates messages that is never certain: a copy of a refused attempt may still arrive.
        """
        has_duplicates = "duplicate" in self._faults or "late_duplicate" in self._faults
        if request.open_attempts or has_duplicates:
            end = self._workload.history.lose
        else:
            end = self._workload.history.fail
        for operation in request.operations:
            end(operation)
        self._end(request)

    def _end(self, request: Request) -> None:
        """End a request, and continue with the next batch or request."""
        request.has_ended = True
        if request is self._writing:
            self._writing = None
            if self._session and isinstance(request.message, Commands) and chance(self.random, CLOSE_SHARE):
                self._close_session()
        self._write()
        if not self._waiting and self._writing is None:
            self.continue_later()

    def _close_session(self) -> None:
        session = self._session
        self._session = 0
        operation = self._invoke(Kind.CLOSE)
        operation.session = session
        self._writing = self._send(CloseSession(0, session), [operation])

    # -- crashes -------------------------------------------------------------------------------------------------------

    def _crash(self) -> None:
        """Crash and start again. Sent requests have an unknown outcome, and unsent commands have failed."""
        self._process.kill()
        history = self._workload.history
        # Each request once, although it is listed under each of its attempts.
        for request in dict.fromkeys(self._requests.values()):
            if not request.has_ended:
                request.has_ended = True
                for operation in request.operations:
                    history.lose(operation)
        for operation in self._waiting:
            history.fail(operation)
        self._begin()
        self.continue_later()


class Request:
    """A request of a client, with all its attempts.

    It behaves like `zraft.client.transport.session`. Each attempt has its own id. After a timeout another
    node is asked, and hints to the leader are followed. The request has certainly failed only if each attempt
    was refused (`open_attempts`).

    Each attempt replaces the `id` of `message`; the encoded `batch` stays the same. The client gives
    up after `patience_ms`.
    """

    def __init__(
        self,
        client: Client,
        message: msgspec.Struct,
        operations: list[Operation],
        *,
        batch: bytes | None = None,
        patience_ms: float = float("inf"),
    ) -> None:
        self._client = client
        self.message = message
        self.operations = operations
        self._batch = batch
        self._give_up_at = client.now + patience_ms
        self._attempts: dict[int, NodeId] = {}
        """Attempts that were not refused, with the node that was asked. Their answers still count."""
        self._current = 0
        """Id of the attempt that the client waits for; 0 for none."""
        self._target: NodeId | None = None
        """The node that was asked last."""
        self._tried: set[NodeId] = set()
        """Nodes that were asked in this round. When all were asked, a new round begins."""
        self._hints = 0
        """How many hints to the leader were followed since the last backoff."""
        self._refusals = 0
        """How many backoffs there have been."""
        self.has_ended = False

    @property
    def is_for_leader(self) -> bool:
        """Whether only the leader can answer."""
        return not isinstance(self.message, Queries) or self.message.source == From.LEADER

    @property
    def open_attempts(self) -> int:
        """Number of attempts that may have taken effect, or still may."""
        return len(self._attempts)

    def send(self, target: NodeId) -> None:
        """Send an attempt to `target`."""
        client = self._client
        id = client.new_id(self)
        self._attempts[id] = target
        self._current = id
        self._target = target
        self._tried.add(target)
        frames = client.codec.encode(msgspec.structs.replace(self.message, id=id), self._batch)
        client.context.request(client.name, target, frames)
        self._wait(client.context.plan.client_timeout_ms, lambda: self._current == id, self._ask_another)

    def _ask_another(self) -> None:
        """Ask another node, or give up."""
        self._current = 0
        if self._client.now >= self._give_up_at:
            self._client.gave_up(self)
        else:
            nodes = self._client.context.ids
            if self._tried >= {*nodes} and self._target is not None:
                self._tried = {self._target}
            untried = [id for id in nodes if id not in self._tried]
            self.send(self._client.random.choice(untried or nodes))

    def answered(self, reply: Reply, place: tuple[int, int]) -> None:
        """Handle the answer to one of the attempts.

        `place` is the term and index of the last entry that the node had applied.
        """
        if self.has_ended or reply.id not in self._attempts:
            return
        match reply.outcome:
            case Outcome.DONE:
                if self.is_for_leader:
                    self._client.leader = self._attempts[reply.id]
                self._client.succeeded(self, reply.result, place)
            case Outcome.REFUSED:
                del self._attempts[reply.id]
                self._try_again(reply)
            case Outcome.UNKNOWN:
                self._try_again(reply)
            case Outcome.SESSION_EXPIRED | Outcome.INVALID:
                del self._attempts[reply.id]
                self._client.rejected(self)

    def _try_again(self, reply: Reply) -> None:
        """Follow a hint to the leader, or wait and ask another node."""
        if reply.id != self._current:
            return
        self._current = 0
        if self._client.now >= self._give_up_at:
            self._client.gave_up(self)
            return
        hint = reply.leader
        if hint is not None and hint != self._target and self._hints < HINTS_MAX:
            self._hints += 1
            self._client.leader = hint
            self.send(hint)
            return
        self._hints = 0
        self._refusals += 1
        timeout = self._client.context.plan.client_timeout_ms
        backoff = min(timeout, timeout * BACKOFF_SHARE * 2 ** min(self._refusals, 10))
        self._wait(backoff * self._client.random.uniform(0.5, 1), lambda: not self._current, self._ask_another)

    def _wait(self, delay_ms: float, condition: Callable[[], bool], action: Callable[[], None]) -> None:
        """Call `action` after a delay, if `condition` holds then and the request has not ended."""

        def due() -> Any:
            if self.has_ended or not condition():
                return STALE
            return action()

        self._client.context.timeline.after(delay_ms, due)


Requests = tuple[str, list[bytes]]
"""The name of a state machine, and commands or queries for it."""


class RequestGenerator:
    """Creates random commands and queries for a few keys.

    Each written value contains a token that is used once, so a value that no client has written is detected. Conditions
    use the last value or revision that any client has seen, so that many of them hold.
    """

    def __init__(self, plan: Plan, random: Random, newer: Random | None = None) -> None:
        self._random = random
        self._keys = [b"k%d" % number for number in range(1, plan.keys + 1)]
        self._query_share = random.uniform(0.1, 0.8)
        self._lists_share = random.uniform(0.1, 0.6)
        """Share of requests for the append-only lists; the others use the key-value store."""
        self._own_calls = calls_of(create_own_machine(plan.machine)) if plan.machine else None
        """Draws the calls of the user's own state machine; None without one."""
        self._seen: dict[bytes, kv.KeyValue | None] = {}
        """What any client saw last, by key."""
        self._tokens = 0
        self._newer = NewerRequests(newer or random)
        """Draws transactions, ranges and compactions."""

    def next(self) -> tuple[Kind, Requests]:
        """Return the next request: READ for queries, or WRITE for commands."""
        is_read = chance(self._random, self._query_share)
        if self._own_calls is not None and chance(self._random, 0.5):
            if is_read and (queries := self._own_calls.queries(self._random)):
                return Kind.READ, (USER_MACHINE, queries)
            return Kind.WRITE, (USER_MACHINE, self._own_calls.commands(self._random))
        count = self._random.randint(1, COMMANDS_MAX) if chance(self._random, 0.3) else 1
        if chance(self._random, self._lists_share):
            create = self._measure if is_read else self._append
            machine = LISTS_MACHINE
        else:
            create = self._get if is_read else self._change
            machine = kv.MACHINE
            if self._newer.is_wanted():
                create = self._newer.query if is_read else self._newer.command
        kind = Kind.READ if is_read else Kind.WRITE
        return kind, (machine, [create() for _ in range(count)])

    def learn(self, operation: Operation) -> None:
        """Remember the values in an operation's answer: the value of a key, or the results of a user's machine."""
        if self._own_calls is not None and operation.machine == USER_MACHINE and operation.answer[0] == Answer.DONE:
            self._own_calls.learn(operation.request, operation.answer[1:])
        if operation.machine == kv.MACHINE and operation.answer[0] == Answer.DONE:
            with suppress(msgspec.MsgspecError):  # The checkers will report an invalid answer.
                self._learn(operation)

    def _learn(self, operation: Operation) -> None:
        answer = operation.answer[1:]
        self._newer.learn(operation)
        if operation.kind is not Kind.WRITE:
            query = kv.decode_query(operation.request)
            if isinstance(query, kv.Get):
                self._seen[query.key] = kv.decode_entry(answer)
            return
        command = kv.decode_command(operation.request)
        if isinstance(command, kv.Put):
            revision = kv.decode_revision(answer)
            self._seen[command.key] = kv.KeyValue(command.key, command.value, revision, revision, 1)
        elif isinstance(command, kv.Delete):
            self._seen[command.key] = None

    def _token(self) -> bytes:
        self._tokens += 1
        return b"t%d" % self._tokens

    def _key(self) -> bytes:
        return self._random.choice(self._keys)

    def _value(self) -> bytes:
        padding = self._random.randrange(PADDING_MAX) if chance(self._random, 0.1) else 0
        return self._token() + bytes(padding)

    def _append(self) -> bytes:
        return encode(Append(self._key(), self._token()))

    def _measure(self) -> bytes:
        return encode(Measure(self._key()))

    def _get(self) -> bytes:
        return kv.encode(kv.Get(self._key()))

    def _change(self) -> bytes:
        """Return a random put, delete or compare-and-set."""
        key = self._key()
        drawn = self._random.random()
        if drawn < 0.55:  # noqa: PLR2004 - share of puts
            return kv.encode(kv.Put(key, self._value()))
        if drawn < 0.7:  # noqa: PLR2004 - up to here, deletes
            return kv.encode(kv.Delete(key))
        seen = self._seen.get(key)
        if seen is None:
            return kv.encode(kv.CompareAndSet(key, None, self._value()))
        expected = seen.mod_revision if chance(self._random, 0.5) else seen.value
        value = None if chance(self._random, 0.2) else self._value()  # None deletes the key.
        return kv.encode(kv.CompareAndSet(key, expected, value))
