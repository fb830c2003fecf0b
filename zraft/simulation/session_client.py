"""A client of a simulation that runs the client's own protocol code, `zraft.client.transport.session`.

The clients of `clients` are written for the simulator alone: they do more than a real client would, such as several
requests at once in one session. This one shows that the product's client keeps its promises: ``Unavailable`` means
that nothing happened, and no command is applied twice, even if connections break, sessions expire or answers are lost.

A *call* is one command or query of the user. The session groups calls into *requests*, and sends each in one or more
*attempts*. An event that has become obsolete returns `STALE`, so that the timeline does not count it. That is unrelated
to a stale read (`Kind.STALE`).
"""

import itertools
from collections.abc import Callable
from typing import Any, Protocol

import msgspec

from zraft.client.calls.call import Call
from zraft.client.transport.retries import PendingRequest
from zraft.client.transport.session import ClientSession
from zraft.errors import InvalidRequest, ProtocolError, Unavailable, ZraftError
from zraft.raft.types import NodeId
from zraft.simulation.client_process import ClientProcess, Timer
from zraft.simulation.context import Context
from zraft.simulation.history import History, Kind, Operation
from zraft.simulation.timeline import STALE, log_uniform
from zraft.simulation.violation import Violation
from zraft.wire.codec import REPLY_KINDS, Codec
from zraft.wire.requests import Batch, From, Reply

Requests = tuple[Kind, tuple[str, list[bytes]]]
"""READ or WRITE, and the name of a state machine with the queries or commands for it."""
TIMEOUTS = (0.1, 30.0)
"""The range of a call's timeout, as multiples of the timeout of one attempt."""
PATIENT_TIMEOUTS = (1.0, 30.0)
"""That range for calls through `SessionClient.request`, whose caller needs the answer."""
_decode_batch = msgspec.msgpack.Decoder(Batch).decode


class Source(Protocol):
    """The source of random requests."""

    def next(self) -> Requests:
        """Return the next commands or queries."""

    def learn(self, operation: Operation) -> None:
        """Take note of an operation that has succeeded."""


class RecordedCall(Call[bytes]):
    """A call, and the operation of the history that it belongs to."""

    def __init__(self, operation: Operation, deadline_s: float, source: From) -> None:
        super().__init__(operation.machine, operation.request, bytes, source)
        self.deadline = deadline_s
        self.operation = operation
        self.answer = b""
        """The last answer, as it was sent."""

    def settle(self, answer: bytes, unreadable: type[ZraftError], node: str | None = None) -> bool:
        """Remember the answer, and do the same as every call."""
        self.answer = answer
        return super().settle(answer, unreadable, node)


class SessionClient:
    """One client. After a crash it continues under a new name."""

    def __init__(self, context: Context, number: int, history: History, generator: Source) -> None:
        self.context = context
        self.is_finished = False
        """Whether it makes no new requests."""
        self._number = number
        self.history = history
        self.generator = generator
        self._random = context.random.of(f"session-client/{number}")
        self._incarnation = 0
        self._begin()

    def _begin(self) -> None:
        """Begin with a new name, no session and no memory."""
        self._incarnation += 1
        name = f"s{self._number}.{self._incarnation}"
        self.name = name.encode()
        self._ids = itertools.count(2)
        self._codec = Codec(self.context.cluster_id, name, self._incarnation)
        self._session = ClientSession(self.context.plan.client_timeout_ms / 1_000, self._random)
        self._session.set_nodes(list(self.context.ids))
        self._calls: dict[RecordedCall, None] = {}
        """Calls that have not ended, in order."""
        self._asked: dict[int, NodeId] = {}
        """The node of each attempt."""
        self._place = (0, 0)
        """The term and index of the node's last applied entry, for the reply that is being handled."""
        self.process = ClientProcess(self.context)
        self.process.attach(self.name, self._receive)
        self._timer = Timer(self.process, self._on_timer)

    @property
    def _now_s(self) -> float:
        return self.context.now / 1_000

    # -- calls ---------------------------------------------------------------------------------------------------------

    def continue_later(self) -> None:
        """Make the next calls after a random time, whether or not the last ones have ended."""
        plan = self.context.plan
        delay = self._random.expovariate(1 / plan.client_think_ms)
        if self.context.fault_happens("client_idle", self._random):
            delay += plan.session_ttl_ms * self._random.uniform(0.9, 2)

        def call() -> Any:
            if self.is_finished:
                return STALE
            self._call()
            return self.continue_later()

        self.process.after(delay, call)

    def _call(self) -> None:
        kind, (machine, requests) = self.generator.next()
        source = self._random.choice(list(From)) if kind is Kind.READ else From.LEADER
        kind = Kind.STALE if source is From.STALE else kind
        limit_s = self.context.plan.client_timeout_ms / 1_000 * log_uniform(self._random, *TIMEOUTS)
        for request in requests:
            self._submit(kind, machine, request, source, limit_s)
        if self.context.fault_happens("client_crash", self._random):
            self._crash()
        else:
            self._send()

    def request(
        self, kind: Kind, machine: str, request: bytes, then: Callable[[bytes | None], object] | None = None
    ) -> None:
        """Send one command or query to the leader, and call `then` with its result; with None if it fails."""
        limit_s = self.context.plan.client_timeout_ms / 1_000 * log_uniform(self._random, *PATIENT_TIMEOUTS)
        call = self._submit(kind, machine, request, From.LEADER, limit_s)
        if then is not None:
            # In an event of its own: the protocol code is in the middle of its work when a call ends.
            call.add_done_callback(
                lambda _: self.process.after(0, lambda: then(None if call.exception() else call.result()))
            )
        self._send()

    def _submit(self, kind: Kind, machine: str, request: bytes, source: From, limit_s: float) -> RecordedCall:
        """Queue one command or query; `_send` sends it."""
        operation = self.history.invoke(self.name, kind, self.context.now, machine=machine, request=request)
        call = RecordedCall(operation, self._now_s + limit_s, source)
        self._calls[call] = None
        call.add_done_callback(self._ended)
        reads = self._session.queue_of(machine, source)
        queue = self._session.writes if kind is Kind.WRITE else reads
        queue.append(call)
        return call

    def _ended(self, call: Any) -> None:
        """Record in the history how a call has ended, as the client's documentation defines its errors."""
        del self._calls[call]
        error = call.exception()
        was_answered = error is None or (isinstance(error, InvalidRequest) and call.answer)
        if was_answered:
            self.history.succeed(call.operation, call.answer, *self._place)
            self.generator.learn(call.operation)
        elif isinstance(error, Unavailable | InvalidRequest) and not self._may_arrive_twice:
            self.history.fail(call.operation)
        else:
            self.history.lose(call.operation)

    @property
    def _may_arrive_twice(self) -> bool:
        """Whether a copy of a refused attempt may still arrive, which no TCP connection does."""
        return "duplicate" in self.context.plan.faults or "late_duplicate" in self.context.plan.faults

    def _crash(self) -> None:
        self.process.kill()  # Answers on their way are lost.
        for call in self._calls:
            self.history.lose(call.operation)
        self._begin()
        self.continue_later()

    # -- what `client.transport.connection` does with sockets ----------------------------------------------------------

    def _send(self) -> None:
        """Send what is due, and sleep until something happens."""
        now = self._now_s
        for request in self._session.due(now):
            self._record_positions(request)
            if not self._attempt(request, now):
                request.wait_for_connection(now)
        self._sleep()

    def _record_positions(self, request: PendingRequest) -> None:
        """Record in the operations of a new request their position, session and sequence number."""
        if request.attempts or request.unresolved:
            return
        batch = None if request.batch is None else _decode_batch(request.batch)
        for position, call in enumerate(request.calls):
            assert isinstance(call, RecordedCall), "the session has only calls of this client"
            call.operation.position = position
            if batch is not None:
                call.operation.session = batch.session
                call.operation.sequence = batch.sequence

    def _attempt(self, request: PendingRequest, now: float) -> bool:
        """Send a request to the first node that can be reached; return whether there was one."""
        id = next(self._ids)
        frames = self._codec.encode(msgspec.structs.replace(request.message, id=id), request.batch)
        for node in self._session.order(request, now):
            if self.context.network.send(self.name, node, frames):
                self._asked[id] = node
                self._session.sent(request, id, node, now)
                return True
            self._session.route.unreachable(node, now)
        return False

    def _sleep(self) -> None:
        """Set the timer for the session's next deadline."""
        wakes_at_s = self._session.wakes_at()
        if wakes_at_s is None:
            self._timer.set(None)
            return
        # A real client is told of broken connections. Here it looks for nodes without a process.
        awaits_answer = bool(self._session.awaited_nodes())
        soon_ms = self.context.now + self.context.plan.client_timeout_ms / 4
        due_ms = min(wakes_at_s * 1_000, soon_ms) if awaits_answer else wakes_at_s * 1_000
        self._timer.set(max(due_ms, self.context.now + 0.001))

    def _on_timer(self) -> None:
        """Detect broken connections, expire calls, and send what is due."""
        for node in sorted(self._session.awaited_nodes()):
            if node in self.context.network.absent or self.context.fault_happens("client_disconnected", self._random):
                self._session.disconnected(node, self._now_s)
        self._session.expire(self._now_s)
        self._send()

    def _receive(self, frames: list[bytes]) -> None:
        try:
            reply: Reply = self._codec.decode(frames, REPLY_KINDS).message
        except ProtocolError:
            return  # The reply is damaged; the attempt will time out.
        if reply.id not in self._asked:
            raise Violation("I20", f"{self.name.decode()} receives {reply} without a request")
        # The node has recorded, by the body frame, at which entry it gave this answer.
        self._place = self.context.answered_at[self.name, frames[1]]
        self._session.received(self._asked[reply.id], reply, self._now_s)
        self._session.expire(self._now_s)
        self._send()
