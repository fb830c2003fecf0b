"""What applies to every etcd call, over gRPC and as JSON: rights, limits, deadlines, and the conversion of errors.

The calls in flight are counted in two groups. *Calls* get one answer as soon as the cluster has replied. *Streams*
may last for ever: those with many answers, and those that wait for a lock or an election (`Kind.WAITING`).

To end a call early, the gateway *interrupts* it: it cancels the call's task, and records the `Failure` that the
client gets instead. That happens at shutdown, when the cluster has lost its leader, and when the call's user has
changed.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Any

from google.protobuf.message import Message

from zraft.client.calls.on_behalf import on_behalf_of
from zraft.errors import ZraftError
from zraft.gateway.backend import Backend
from zraft.gateway.budget import Budget, NoRoom
from zraft.gateway.etcd import auth, cluster, election, health, kv, lease, lock, maintenance, watch
from zraft.gateway.etcd.backlogs import Backlogs
from zraft.gateway.etcd.failures import Code, Failure, denied, failure_of, no_leader, refusal, too_many
from zraft.gateway.etcd.leadership import Leadership
from zraft.gateway.etcd.lock_queue import LockQueues
from zraft.gateway.etcd.member import Member
from zraft.gateway.etcd.service import Call, Common, Kind, Method, Requests, Send
from zraft.gateway.logins import Logins
from zraft.gateway.probes import Health
from zraft.gateway.settings import Settings
from zraft.gateway.users import Right

METHODS = [
    method
    for module in (kv, watch, lease, lock, election, cluster, maintenance, auth, health)
    for method in module.service.methods
]
REQUEST_BYTES_MAX = 1_572_864
"""The size of one request in protobuf's encoding, as in etcd."""
CALLS_MAX = 10_000
"""How many calls may wait for the cluster."""
CALLS_BYTES_MAX = 128 << 20
"""The total size of their requests."""
STREAMS_MAX = 10_000
"""How many streams may be open, including the calls that wait for a lock or an election."""
SNAPSHOTS_MAX = 2
"""How many snapshots may be in flight."""


class Api:
    """Carries out the etcd calls of one gateway; `budget` limits the memory of their answers."""

    def __init__(self, backend: Backend, settings: Settings, logins: Logins, budget: Budget) -> None:
        member = Member(backend, settings)
        snapshots = asyncio.Semaphore(SNAPSHOTS_MAX)
        probes = Health(backend, settings.timeout_s)
        self.common = Common(member, logins, LockQueues(backend.store), set(), Backlogs(), snapshots, probes)
        self.budget = budget
        self._calls = _InFlight(CALLS_MAX)
        self._streams = _InFlight(STREAMS_MAX)
        self._calls_bytes = 0
        self._leadership = Leadership(backend, self._end_leaderless)
        logins.on_change.append(self._end_outdated)

    def check_right(self, method: Method, right: Right, *, has_token: bool) -> None:
        """Raise a `Failure` unless a caller may use a method; do that before its request is read."""
        if right >= method.right:
            return
        if right is not Right.NONE:
            raise denied()
        if has_token:
            raise refusal(Code.UNAUTHENTICATED, "invalid auth token")
        raise refusal(Code.INVALID_ARGUMENT, "user name is empty")

    async def answer(self, call: Call, request: Message, size: int) -> type[Message]:
        """Carry out a call with one answer, whose request has this size; raise a `Failure` if it fails.

        Return the type of the answer. `Call.parts` then has the encoded answer, and `Call.room` its reservation.
        """
        if size > REQUEST_BYTES_MAX:
            raise refusal(Code.INVALID_ARGUMENT, "request is too large")
        if self._calls_bytes + size > CALLS_BYTES_MAX:
            raise too_many()
        self._calls_bytes += size
        try:
            in_flight = self._calls if call.method.kind is Kind.UNARY else self._streams
            return await self._run(in_flight, call, _answer, request)
        finally:
            self._calls_bytes -= size

    async def stream(self, call: Call, requests: Message | Requests, send: Send) -> None:
        """Carry out a call with many answers; raise a `Failure` if it fails."""
        with self._leadership.needed() if call.needs_leader else nullcontext():
            await self._run(self._streams, call, call.method.handle, requests, send)

    async def _run[Result](
        self, in_flight: _InFlight, call: Call, work: Callable[..., Awaitable[Result]], *arguments: Any
    ) -> Result:
        """Run `work` on behalf of the call's user, count it in `in_flight`, and convert its errors to a `Failure`."""
        task = in_flight.add(call)
        try:
            if (outdated := self._why_outdated(call)) is not None:  # The user changed while the request arrived.
                raise outdated
            if call.needs_leader and await self._leadership.is_missing():
                raise no_leader()
            if not call.user.prefixes:
                return await work(call, *arguments)
            with on_behalf_of(call.user.in_store):
                return await work(call, *arguments)
        except ZraftError as error:
            raise failure_of(error) from error
        except NoRoom:
            raise too_many() from None
        except asyncio.CancelledError:
            if (failure := in_flight.failure_of(task)) is None:  # Its client has gone.
                raise
            raise failure from None
        finally:
            in_flight.remove(task)

    def _why_outdated(self, call: Call) -> Failure | None:
        """Return the error for a call whose user has changed in the users file; None if it has not.

        The code is "unavailable" unless the user was removed, because clients retry on that by themselves.
        """
        present = self.common.logins.present(call.user)
        if present == call.user:
            return None
        return denied() if present is None else Failure(Code.UNAVAILABLE, "zraft: the user has changed; try again")

    def _end_outdated(self) -> None:
        self._streams.interrupt(self._why_outdated)

    def _end_leaderless(self) -> None:
        """Interrupt the streams that need a leader, except for the calls that wait for a lock or an election."""
        self._streams.interrupt(
            lambda call: no_leader() if call.needs_leader and call.method.kind is not Kind.WAITING else None
        )

    def end_streams(self) -> None:
        """End all calls that could last for ever, with the error that makes clients switch to another gateway."""
        self._streams.end()

    def end_calls(self) -> None:
        """End all calls that wait for the cluster, with the same error.

        That includes waiting streams, so that they leave the queues of their locks.
        """
        self._calls.end()
        self._streams.end()


async def _answer(call: Call, request: Message) -> type[Message]:
    """Build the answer of a call. If it does not fit into the budget, a read-only call waits and is repeated."""
    room = call.room
    method = call.method
    # A call that may write is "final": it must not be repeated to build its answer again.
    room.is_final = method.right > Right.READ
    while True:
        try:
            answer: Message = await method.handle(call, request)
            call.parts.insert(0, answer.SerializeToString())
            room.need(size := sum(map(len, call.parts)))
        except NoRoom as lack:
            size = lack.size
        else:
            room.release(kept=size)
            return type(answer)
        # Free the memory of the answer that did not fit, before waiting for room.
        answer = None  # type: ignore[assignment]
        call.parts.clear()
        if room.is_final:
            raise Failure(Code.UNKNOWN, "zraft: the call was carried out, but the gateway has no room for its answer")
        await room.wait_for(size, has_deadline=call.timeout_s is not None)


def within_deadline[Result](call: Call, work: Awaitable[Result]) -> Awaitable[Result]:
    """Wrap `work`, so that it raises a `Failure` at the deadline of its call."""
    return work if call.timeout_s is None else _limited(work, call.timeout_s)


async def _limited[Result](work: Awaitable[Result], timeout_s: float) -> Result:
    try:
        async with asyncio.timeout(timeout_s) as limit:
            return await work
    except TimeoutError:
        if not limit.expired():
            raise
        raise Failure(Code.DEADLINE_EXCEEDED, "context deadline exceeded") from None


class _InFlight:
    """The calls of one kind that are being carried out, by their tasks; at most `most`."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._calls: dict[asyncio.Task[Any], Call] = {}
        self._interrupted: dict[asyncio.Task[Any], list[Failure]] = {}
        """For each task that `interrupt` has cancelled: one failure for each cancellation."""
        self._has_ended = False

    def add(self, call: Call) -> asyncio.Task[Any]:
        """Count the call of this task, and return the task; raise a `Failure` beyond the limit, or after `end`."""
        if self._has_ended:
            raise _stopped(call)
        if len(self._calls) >= self._most:
            raise too_many()
        task = asyncio.current_task()
        assert task is not None, "a server runs each call in a task"
        self._calls[task] = call
        return task

    def failure_of(self, task: asyncio.Task[Any]) -> Failure | None:
        """Return why a task was interrupted; None if something else has cancelled it."""
        failures = self._interrupted.get(task, [])
        is_only_interrupted = len(failures) > 0 and len(failures) >= task.cancelling()
        return failures[0] if is_only_interrupted else None

    def remove(self, task: asyncio.Task[Any]) -> None:
        """Stop counting the call of a task, and withdraw the cancellations by `interrupt`."""
        del self._calls[task]
        for _ in self._interrupted.pop(task, ()):
            task.uncancel()

    def interrupt(self, why: Callable[[Call], Failure | None]) -> None:
        """Cancel each call for which `why` returns a failure."""
        for task, call in self._calls.items():
            if (failure := why(call)) is not None and task.cancel():
                self._interrupted.setdefault(task, []).append(failure)

    def end(self) -> None:
        """Interrupt all, and refuse later ones."""
        self._has_ended = True
        self.interrupt(_stopped)


def _stopped(call: Call) -> Failure:
    return refusal(Code.UNAVAILABLE, "server stopped")
