"""The client's half of the protocol: batches, the session, retries and deadlines.

It uses no socket, thread or clock. `connection` passes in times and replies, and sends what is due.

A client has at most one batch of commands in flight. Commands submitted in the meantime form the next batch. Reads are
batched in the same way, next to the commands; so are reads that any node may answer, apart from the other reads.
Each such queue of reads, with its one request in flight, is a *lane*. Keep-alives have a lane of their own too, so that
no other call of a program can cost it a lease. Watched queries, which wait at the leader, also have a lane: a new query
replaces the request in flight by one with all of them.

A node may defer the rest of a batch, without carrying it out. These calls go first into the next batch.

A batch whose calls have all timed out is abandoned, and the next batch gets a higher sequence number. The replicated
state never applies a batch older than the newest of its session. So the abandoned batch was either applied before the
next one, or never will be. Waiting for its outcome first would delay later calls for a result that no caller wants any
more.

A cluster that is created again with the same id gives out the same session numbers, so an old client may meet a new
one in its session. Clients begin their sequence numbers at random. So neither gets the answers of the other, and the
one with the lower numbers notices it and opens another session.

A `PendingRequest` is one request with all its *attempts*, each sent to one node. Its count `unresolved` is the number
of attempts that may have had an effect. If that is above 0, a failed command has an unknown outcome.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any

import msgspec

from zraft.client.calls.call import Call
from zraft.client.transport.batches import (
    BATCH_COUNT_MAX,
    DEFERRED,
    QUERY_COUNT_MIN,
    Lane,
    is_answer_list,
    is_carried_out,
    next_count_max,
    take_batch,
)
from zraft.client.transport.failures import (
    closed_error,
    closed_in_flight_error,
    fail_all,
    interrupted_error,
    invalid_answer,
    session_expired_error,
    unavailable_error,
    unknown_outcome_error,
)
from zraft.client.transport.retries import RANDOM, PendingRequest
from zraft.client.transport.route import Route
from zraft.client.transport.watched_queries import REPLACE_EACH_S, take_watched
from zraft.errors import (
    ClusterReplaced,
    InvalidRequest,
    KeyRefused,
    OutcomeUnknown,
    Unavailable,
    ZraftError,
)
from zraft.machines.kv.commands import LEASE_TIMES
from zraft.raft.types import NodeId
from zraft.wire import requests
from zraft.wire.requests import (
    FOREIGN_SESSION,
    OVERTAKEN,
    QUERY_WATCH_S,
    QUERY_WATCHES,
    From,
    Header,
    Outcome,
)

_log = logging.getLogger("zraft.client")
_encode = msgspec.msgpack.Encoder().encode


class ClientSession:
    """Batches, retries and times out all calls of one client, whether queued or in flight. Does no I/O.

    `patience_s` is how long an attempt may stay unanswered before another node is asked. `random` draws the jitter of
    the backoff. The sequence numbers of a session start after `sequence_base`.
    """

    def __init__(self, patience_s: float, random: Random | None = None, sequence_base: int = 0) -> None:
        self._sequence_base = sequence_base
        self._patience_s = patience_s
        self._random = random or RANDOM
        self.route = Route((), patience_s)
        """Chooses the node to ask; replaced once the nodes are known."""
        self.writes: deque[Call[Any]] = deque()
        """Commands that wait for a batch. Any thread appends; only the thread that runs the event loop removes."""
        # The six lanes of ordinary queries, in a tuple for loops, and each under its own name.
        self._lanes = tuple(Lane() for _ in range(6))
        self._keep_alives, self._reading, self._reading_any, self._reading_stale = self._lanes[:4]
        self._before_writes, self._stale_before_writes = self._lanes[4:]
        """Separate queues for keep-alives, other leader queries, queries for any node, stale reads, and the queries for
        which writes wait.

        Stale reads must not wait behind a read that needs a quorum. Threads use the queues as they use `writes`.
        """
        self._watching = Lane()
        """The queue and the long-poll request of the watched queries."""
        self._queues = (self.writes, *(lane.queue for lane in self._lanes), self._watching.queue)
        self._replace_at = 0.0
        """The earliest time at which new watched queries may replace the long-poll request in flight."""
        self._renewed_by: NodeId | None = None
        """The node that has answered the last keep-alive."""
        self.header: Header | None = None
        """The store's revision and the term in the newest answer from a node."""
        self._batch_count_max = BATCH_COUNT_MAX
        """The most commands per batch. Lowered after a node defers some, since each batch is logged whole."""
        self._session: int | None = None
        """The id of the replicated session, once it is open."""
        self._sequence = 0
        """Sequence number of the newest batch of the session."""
        # The requests in flight that open the session, carry a batch of commands, and close the session.
        self._opening: PendingRequest | None = None
        self._writing: PendingRequest | None = None
        self._closing: PendingRequest | None = None
        self.exclusion: ZraftError | None = None
        """The last `ClusterReplaced` or `KeyRefused` that failed this client's calls, if any."""
        self._answered: list[Call[Any]] = []
        """The calls of an answered batch whose results are being set while the next batch is in flight."""
        self._taken: list[Call[Any]] = []
        """Calls that have left a queue and may not be in a request yet."""
        self._attempts: dict[int, PendingRequest] = {}
        """Every request id whose answer still counts."""

    def set_nodes(self, nodes: list[NodeId], cluster: str = "") -> None:
        """Set the nodes of the cluster, and its name for error messages. Nothing can be sent before this."""
        self.route = Route(nodes, self._patience_s, cluster)

    def queue_of(self, machine: str, source: From, *, holds_back_writes: bool = False) -> deque[Call[Any]]:
        """Return the queue for a query."""
        if holds_back_writes:
            return self._stale_before_writes.queue if source == From.STALE else self._before_writes.queue
        if machine == QUERY_WATCHES:
            return self._watching.queue
        if source != From.LEADER:
            return self._reading_stale.queue if source == From.STALE else self._reading_any.queue
        return self._keep_alives.queue if machine == LEASE_TIMES else self._reading.queue

    # Sending

    def due(self, now: float) -> Iterator[PendingRequest]:
        """Form new batches where possible, and yield the requests to send now."""
        if self.writes and self._writing is None:
            if self._session is None:
                self._opening = self._opening or PendingRequest(requests.OpenSession(0), random=self._random)
            else:
                self._writing = self._next_batch()
        for lane in self._lanes:
            if lane.queue and lane.request is None:
                lane.request = self._next_queries(lane)
        if self._watching.queue and self._replace_at <= now:
            self._replace_watched(now)
        for request in self._pending():
            if request.current is None and request.retry_at <= now:
                yield request

    def order(self, request: PendingRequest, now: float) -> list[NodeId]:
        """Return the nodes to send `request` to, best first."""
        if self._is_for_any(request):
            return self.route.order_for_any(now, request.avoid)
        order = self.route.order(now, request.avoid)
        if request is self._keep_alives.request and request.avoid is None:
            # Begin with the node that answered the last keep-alive: a busy leader is silent only to other requests.
            order.sort(key=lambda node: node != self._renewed_by)
        return order

    def _lane_of(self, request: PendingRequest) -> Lane | None:
        return next((lane for lane in (*self._lanes, self._watching) if lane.request is request), None)

    def _is_for_any(self, request: PendingRequest) -> bool:
        """Return whether any node may answer a request, and not only the leader."""
        is_stale = request is self._reading_stale.request or request is self._stale_before_writes.request
        return is_stale or request is self._reading_any.request

    def sent(self, request: PendingRequest, id: int, node: NodeId, now: float) -> None:
        """Record that an attempt was handed to ZeroMQ."""
        long_poll_s = QUERY_WATCH_S if request is self._watching.request else 0
        request.sent(id, node, now + self._patience_s + long_poll_s)
        request.sent_at = now
        self._attempts[id] = request
        self.route.connected(node)
        self.route.asked(node)

    def awaited_nodes(self) -> set[NodeId]:
        """Return the nodes that have not answered an attempt that still counts."""
        return {node for request in self._pending() for node in request.attempts.values()}

    def oldest_attempt(self) -> tuple[float, NodeId] | None:
        """Return when and where the oldest attempt was sent that a leader should answer at once."""
        prompt: tuple[PendingRequest | None, ...]
        prompt = (self._keep_alives.request, self._opening, self._writing, self._reading.request)
        prompt += (self._before_writes.request,)
        return min(
            ((each.sent_at, each.attempts[each.current]) for each in prompt if each and each.current), default=None
        )

    def wakes_at(self) -> float | None:
        """Return when the session needs attention if no message arrives; None for never."""
        times = [request.wakes_at() for request in self._pending()]
        times += [queue[0].deadline for queue in self._queues if queue]
        if self._watching.queue:
            times.append(self._replace_at)
        return min(times, default=None)

    def _pending(self) -> list[PendingRequest]:
        """Return the requests that are in flight or wait for their next attempt."""
        slots = (
            self._keep_alives.request,
            self._opening,
            self._writing,
            self._reading.request,
            self._reading_any.request,
            self._reading_stale.request,
            self._before_writes.request,
            self._stale_before_writes.request,
            self._watching.request,
            self._closing,
        )
        return list(filter(None, slots))

    def _next_batch(self) -> PendingRequest | None:
        calls = self._taken = []
        take_batch(self.writes, calls, self._batch_count_max)
        if not calls:
            return None
        assert self._session is not None, "a batch needs a session"
        self._sequence += 1
        commands = [call.payload for call in calls]
        batch = requests.Batch(self._session, self._sequence, calls[0].machine, commands)
        return PendingRequest(requests.Commands(0), _encode(batch), calls, random=self._random)

    def _next_queries(self, lane: Lane) -> PendingRequest | None:
        calls = self._taken = []
        take_batch(lane.queue, calls, lane.count_max)
        if not calls:
            return None
        queries = requests.Queries(
            0, calls[0].machine, [call.payload for call in calls], calls[0].source or From.LEADER
        )
        return PendingRequest(queries, None, calls, random=self._random)

    def _replace_watched(self, now: float) -> None:
        """Form one request of the watched queries in flight and the new ones; fail those beyond the limits."""
        lane = self._watching
        if (previous := lane.request) is not None:
            lane.queue.extendleft(reversed(previous.waiting()))
            self._finish(previous)
        calls = self._taken = []
        take_watched(lane.queue, calls)
        queries = requests.Queries(0, QUERY_WATCHES, [call.payload for call in calls])
        lane.request = PendingRequest(queries, None, calls, random=self._random) if calls else None
        self._replace_at = now + REPLACE_EACH_S * len(calls)

    # Receiving

    def received(
        self, node: NodeId, reply: requests.Reply, now: float, send_due: Callable[[float], object] | None = None
    ) -> None:
        """Process a reply; ignore it if its attempt no longer counts.

        If the next batch of commands is full already, `send_due` sends it before the callbacks of the answered one run.
        """
        request = self._attempts.pop(reply.id, None)
        if request is None:
            return
        del request.attempts[reply.id]
        self.header = reply.header or self.header
        if self._is_for_any(request):
            self._received_any(request, node, reply, now)
            return
        # Another client is using this session.
        if reply.outcome == Outcome.UNKNOWN and reply.message.endswith(OVERTAKEN):
            reply = msgspec.structs.replace(reply, outcome=Outcome.SESSION_EXPIRED)
        if reply.outcome in (Outcome.REFUSED, Outcome.UNKNOWN):
            self._try_elsewhere(request, node, reply, now)
            return
        request.unresolved -= 1
        if reply.outcome == Outcome.DENIED:  # Any node may say so; it need not be the leader.
            self._denied(request, reply)
            return
        self.route.served(node, 0 if reply.header is None else reply.header.term)
        if request is self._writing:
            if send_due is not None and len(self.writes) >= BATCH_COUNT_MAX and is_carried_out(request, reply):
                self._answered = request.calls
                self._finish(request)
                send_due(now)
            self._settle_batch(request, node, reply)
            self._answered = []
        elif (lane := self._lane_of(request)) is not None:
            if lane is self._keep_alives:
                self._renewed_by = node
            self._settle_queries(request, node, reply, lane, now)
        elif request is self._opening:
            self._opened(request, reply, now)
        else:
            self._finish(request)
        self.route.note_backlog(node, now, has_backlog=any(self._queues[:-1]))  # Watched queries are no backlog.

    def _try_elsewhere(self, request: PendingRequest, node: NodeId, reply: requests.Reply, now: float) -> None:
        """Handle a node that has not served a request: retry at the leader that it names, or after a backoff."""
        is_new_hint = self.route.refused(node, reply.leader, reply.message, now)
        if reply.outcome == Outcome.REFUSED:
            request.unresolved -= 1
        if request.current != reply.id:
            return
        if is_new_hint:
            request.follow_hint(now)
        else:
            request.back_off(now)

    def _received_any(self, request: PendingRequest, node: NodeId, reply: requests.Reply, now: float) -> None:
        """Process the reply to a read that any node may answer."""
        request.unresolved -= 1
        if reply.outcome == Outcome.DENIED:
            self._denied(request, reply)
            return
        if reply.outcome != Outcome.REFUSED:
            lane = self._lane_of(request)
            assert lane is not None, "only queries go to any node"
            self._settle_queries(request, node, reply, lane, now)
            return
        self.route.refused_any(node, reply.message)
        if request.current == reply.id:
            request.back_off(now)

    def _denied(self, request: PendingRequest, reply: requests.Reply) -> None:
        """Fail the calls of a request that the client's key does not allow."""
        may_be_applied = request is self._writing and request.unresolved > 0
        if request is self._opening:
            for _ in range(len(self.writes)):  # Not those that callbacks submit meanwhile.
                self.writes.popleft().fail_queued(requests.denial(reply))
        elif request is self._writing and reply.message == FOREIGN_SESSION:  # The client's file has a new key.
            self._settle_batch(request, "", msgspec.structs.replace(reply, outcome=Outcome.SESSION_EXPIRED))
        elif may_be_applied:
            why = f"the command was sent and not answered, so it was applied once or never; {reply.message}"
            fail_all(request.waiting(), partial(OutcomeUnknown, why))
        else:
            fail_all(request.waiting(), partial(requests.denial, reply))
        self._finish(request)

    def _opened(self, request: PendingRequest, reply: requests.Reply, now: float) -> None:
        """Process the answer to the request that opens the session; retry later if it has no session id."""
        if reply.outcome == Outcome.DONE and isinstance(reply.result, int):
            self._finish(request)
            self._session = reply.result
            self._sequence = self._sequence_base
        elif request.current == reply.id:
            request.back_off(now)

    def _settle_batch(self, request: PendingRequest, node: NodeId, reply: requests.Reply) -> None:
        """Set the results of the commands in `request`; put those that were not carried out back into the queue."""
        waiting = request.waiting()
        if reply.outcome == Outcome.SESSION_EXPIRED:
            lost = "the outcome of its last commands is unknown" if request.unresolved else "opening another one"
            level = logging.WARNING if request.unresolved else logging.INFO
            _log.log(level, "session %s has expired; %s", self._session, lost)
            self._session = None
            if request.unresolved:
                fail_all(waiting, session_expired_error)
            else:
                self.writes.extendleft(reversed(waiting))
        elif reply.outcome == Outcome.DONE and is_answer_list(reply.result, len(request.calls)):
            deferred = []
            header = reply.header
            for call, answer in zip(waiting, reply.result[request.expired :], strict=True):
                call.header = header
                if answer == DEFERRED:
                    deferred.append(call)
                elif not call.settle(answer, OutcomeUnknown, node):
                    call.set_exception(OutcomeUnknown(invalid_answer(reply)))
            self.writes.extendleft(reversed(deferred))
            self._batch_count_max = next_count_max(reply.result, self._batch_count_max)
        elif reply.outcome == Outcome.INVALID:
            fail_all(waiting, lambda: InvalidRequest(reply.message))
        else:
            fail_all(waiting, lambda: OutcomeUnknown(invalid_answer(reply)))
        self._finish(request)  # Last, so that an interrupt loses no call.

    def _settle_queries(
        self, request: PendingRequest, node: NodeId, reply: requests.Reply, lane: Lane, now: float
    ) -> None:
        """Set the results of the queries in `request`; put those that need another answer back into the lane's queue.

        A query that has got a page gets a new deadline, and goes to the back. A deferred query keeps its deadline and
        its position.
        """
        waiting = request.waiting()
        if reply.outcome == Outcome.DONE and is_answer_list(reply.result, len(request.calls)):
            for call in waiting:
                call.header = reply.header
            deferred = []
            for call, answer in zip(waiting, reply.result[request.expired :], strict=True):
                if call.settle(answer, Unavailable, node):
                    continue
                if answer == DEFERRED or not call.page_s:
                    deferred.append(call)
                else:
                    call.deadline = now + call.page_s
                    lane.queue.append(call)
            lane.queue.extendleft(reversed(deferred))
            lane.count_max = max(QUERY_COUNT_MIN, next_count_max(reply.result, lane.count_max))
        elif reply.outcome == Outcome.INVALID:
            fail_all(waiting, lambda: InvalidRequest(reply.message))
        else:
            fail_all(waiting, lambda: Unavailable(invalid_answer(reply)))
        self._finish(request)

    def _finish(self, request: PendingRequest) -> None:
        """Forget a request, and ignore its late answers."""
        for id in request.attempts:
            del self._attempts[id]
        request.attempts.clear()
        if request is self._opening:
            self._opening = None
        if request is self._writing:
            self._writing = None
        for lane in (*self._lanes, self._watching):
            if request is lane.request:
                lane.request = None
        if request is self._closing:
            self._closing = None

    # Connections

    @property
    def needs_connection(self) -> bool:
        """Whether a request waits for a connection."""
        return any(request.needs_connection for request in self._pending())

    def connected(self, now: float) -> None:
        """Make the requests that wait for a connection due."""
        for request in self._pending():
            if request.needs_connection:
                request.needs_connection = False
                request.retry_at = now

    def disconnected(self, node: NodeId, now: float) -> None:
        """Retry the requests that `node` was asked last: no answer will arrive."""
        self.route.disconnected(node, now)
        for request in self._pending():
            if request.current is not None and request.attempts.get(request.current) == node:
                request.retry(now)

    def leader_named(self, leader: NodeId, term: int, now: float) -> None:
        """Record the leader that a node reports, and retry the requests that wait at a leader of an earlier term."""
        for request in self._pending():
            node = request.attempts.get(request.current or 0)
            if node and not self._is_for_any(request) and self.route.replaces(node, leader, term, now):
                request.retry(now)

    def shut_out(self, error: ClusterReplaced | KeyRefused) -> None:
        """Fail the refused and the queued calls, because the cluster was replaced or no node accepts the key."""
        kind = type(error)
        why = str(error)
        if type(self.exclusion) is not kind:
            _log.warning("%s", why)
        self.exclusion = kind(why)
        unknown = f"the command was sent and not answered, so it was applied once or never; {why}"
        for request in self._pending():
            if request.current is None:  # The others get their own refusal in a moment.
                is_unknown = request is self._writing and request.unresolved > 0
                fail_all(request.waiting(), partial(OutcomeUnknown, unknown) if is_unknown else partial(kind, why))
                self._finish(request)
        for queue in self._queues:
            for _ in range(len(queue)):  # Not those that callbacks submit meanwhile.
                queue.popleft().fail_queued(kind(why))

    # Deadlines

    def expire(self, now: float, is_transferring: Callable[[NodeId], bool] = lambda node: False) -> None:
        """Give up attempts that stay unanswered, and fail calls whose deadline has passed.

        `is_transferring` says whether a long message is on its way to or from a node. Such a node is not silent.
        """
        if not (pending := self._pending()) and not any(self._queues):
            return
        unavailable = partial(unavailable_error, self.route, now)
        for request in pending:
            if request.current is not None and request.silent_at <= now:
                node = request.attempts[request.current]
                if is_transferring(node):
                    self._wait_longer_for(node, now)
                else:
                    self.route.silent(node, now)
                    request.retry(now)
        if self._writing:
            self._expire_batch(self._writing, now)
        for reading in [lane.request for lane in (*self._lanes, self._watching)]:
            if reading and not reading.expire(now, unavailable):
                self._finish(reading)
        # Calls in flight were submitted before the queued ones, and fail first.
        for queue in self._queues:
            while queue and queue[0].deadline <= now:
                queue.popleft().fail_queued(unavailable())
        if self._opening and self._opening.current is None and not self.writes:
            self._finish(self._opening)

    def _wait_longer_for(self, node: NodeId, now: float) -> None:
        """Extend the timeouts of the attempts at `node`: on a slow network, a retry would delay them further."""
        self.route.transferring(node)
        for request in self._pending():
            if request.current is not None and request.attempts.get(request.current) == node:
                request.silent_at = max(request.silent_at, now + self._patience_s)

    def _expire_batch(self, batch: PendingRequest, now: float) -> None:
        """Fail the calls of a batch whose deadline has passed.

        If no attempt can have an effect, they fail as "nothing happened". So the batch must not be sent again with
        them: the others go into the next one.
        """
        make_error = unknown_outcome_error if batch.unresolved else unavailable_error
        before = batch.expired
        is_left = batch.expire(now, partial(make_error, self.route, now))
        if is_left and (batch.unresolved or batch.expired == before):
            return
        self._finish(batch)
        self.writes.extendleft(reversed(batch.waiting()))

    # State

    @property
    def is_busy(self) -> bool:
        """Whether any call is queued or any request is in flight."""
        return any(self._queues) or bool(self._pending())

    @property
    def has_new(self) -> bool:
        """Whether `due` would form a batch or open a session for calls submitted since it last ran."""
        if self.writes and self._writing is None:
            can_send = self._opening is None if self._session is None else not self.writes[0].is_held_back
            if can_send:
                return True
        for lane in self._lanes:  # Each call passes here, and a generator takes longer.
            if lane.queue and lane.request is None and not lane.queue[0].is_held_back:
                return True
        return False

    def sends_at_once(self, queue: deque[Call[Any]]) -> bool:
        """Whether a call that joins `queue` now is sent now, and not with the next batch."""
        if queue is self.writes:
            return self._writing is None
        return queue is self._watching.queue or any(
            lane.queue is queue and lane.request is None for lane in self._lanes
        )

    # Closing

    def close(self) -> None:
        """Fail every call, and make the request due that closes the session, if one is open."""
        self.fail_calls()
        if self._session is not None:
            self._closing = PendingRequest(requests.CloseSession(0, self._session), random=self._random)
            self._session = None

    def fail_calls(self) -> None:
        """Fail every call, since the client is closed. Failed commands are applied before later ones, or never."""
        if count := len(self.writes) + len(self._writing.waiting() if self._writing else ()):
            _log.warning("the client is closed, so %d commands that have no answer yet fail", count)
        if self._writing:
            unknown = self._writing.unresolved > 0
            fail_all(self._writing.waiting(), lambda: closed_in_flight_error() if unknown else closed_error())
        for reading in [lane.request for lane in (*self._lanes, self._watching)]:
            if reading:
                fail_all(reading.waiting(), closed_error)
        self.fail_queued()
        for request in self._pending():
            self._finish(request)

    def fail_queued(self) -> None:
        """Fail every queued call. Any thread may do this once nothing is sent any more."""
        for queue in self._queues:
            while queue:
                try:
                    call = queue.popleft()
                except IndexError:
                    break  # Another thread has removed the last call.
                call.fail_queued(closed_error())

    def restart(self) -> ClientSession:
        """Fail the calls in flight, and return a new `ClientSession` with the queued ones.

        Used after an interrupt inside the event loop, when the state of the requests is uncertain.
        """
        in_flight = self._taken + self._answered
        for request in self._pending():
            in_flight += request.calls
        for call in in_flight:
            if not call.done():
                call.set_exception(interrupted_error())
        fresh = ClientSession(self._patience_s, self._random, self._sequence_base)
        # The new session takes over the same queue objects, since other threads may be appending to them.
        fresh.writes, fresh._watching.queue = self.writes, self._watching.queue
        for lane, old in zip(fresh._lanes, self._lanes, strict=True):
            lane.queue = old.queue
        fresh._queues = self._queues
        for queue in fresh._queues:
            for call in [call for call in queue if call.done()]:
                queue.remove(call)
        return fresh
