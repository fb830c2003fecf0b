"""What holds for every call, in both encodings: the right of its caller, the limits, and how errors become etcd's."""

import asyncio
from typing import Any

from google.protobuf.message import Message
from grpc import StatusCode as Code

from zraft.client.asynchronous import AsyncWatch
from zraft.errors import ZraftError
from zraft.gateway.backend import Backend
from zraft.gateway.etcd import auth, cluster, election, kv, lease, lock, maintenance, watch
from zraft.gateway.etcd.failures import Failure, denied, failure_of, refusal, too_many
from zraft.gateway.etcd.line import Lines
from zraft.gateway.etcd.member import Member
from zraft.gateway.etcd.service import Call, Kind, Method, Requests, Send
from zraft.gateway.logins import Logins
from zraft.gateway.settings import Settings
from zraft.gateway.users import Right

METHODS = [
    method
    for module in (kv, watch, lease, lock, election, cluster, maintenance, auth)
    for method in module.service.methods
]
REQUEST_BYTES_MAX = 1_572_864
"""The size of one request in protobuf's encoding, as in etcd."""
CALLS_MAX, CALLS_BYTES_MAX = 10_000, 128 << 20
"""How many calls may wait for the cluster, and the size of their requests together."""
STREAMS_MAX = 10_000
"""How many streams may be open, including the calls that wait for a lock or an election."""
SNAPSHOTS_MAX = 2
"""How many snapshots may be under way."""


class Api:
    """The API of one gateway. Its attributes are what the calls of a service share."""

    def __init__(self, backend: Backend, settings: Settings, logins: Logins) -> None:
        self.member, self.logins = Member(backend, settings), logins
        self.lines = Lines(backend.store)
        self.watches: set[AsyncWatch] = set()
        self.snapshots = asyncio.Semaphore(SNAPSHOTS_MAX)
        self._calls, self._streams = _UnderWay(CALLS_MAX), _UnderWay(STREAMS_MAX)
        self._calls_bytes = 0

    def check_right(self, method: Method, right: Right, *, has_token: bool) -> None:
        """Raise a `Failure` unless a caller may use a method; do that before its request is read."""
        if right >= method.right:
            return
        if right is not Right.NONE:
            raise denied()
        if has_token:
            raise refusal(Code.UNAUTHENTICATED, "invalid auth token")
        raise refusal(Code.INVALID_ARGUMENT, "user name is empty")

    async def answer(self, method: Method, call: Call, request: Message, size: int) -> Message:
        """Carry out a call with one answer, whose request has this size; raise a `Failure` if it fails."""
        if size > REQUEST_BYTES_MAX:
            raise refusal(Code.INVALID_ARGUMENT, "request is too large")
        if self._calls_bytes + size > CALLS_BYTES_MAX:
            raise too_many()
        self._calls_bytes += size
        try:
            under_way = self._calls if method.kind is Kind.UNARY else self._streams
            answer: Message = await under_way.run(method, call, request)
        except ZraftError as error:
            raise failure_of(error) from error
        finally:
            self._calls_bytes -= size
        return answer

    async def stream(self, method: Method, call: Call, requests: Message | Requests, send: Send) -> None:
        """Carry out a call with many answers; raise a `Failure` if it fails."""
        try:
            await self._streams.run(method, call, requests, send)
        except ZraftError as error:
            raise failure_of(error) from error

    def end_streams(self) -> None:
        """End all that could last for ever, with the error on which clients go on at another gateway."""
        self._streams.end()

    def end_calls(self) -> None:
        """End all that waits for the cluster, with the same error; also a stream that does, to leave its line."""
        self._calls.end()
        self._streams.end()


class _UnderWay:
    """The calls of one kind that are being carried out; at most `most`."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._interrupted: dict[asyncio.Task[Any], int] = {}
        """The task of each, and how often `end` has cancelled it."""
        self._has_ended = False

    async def run(self, method: Method, *arguments: Any) -> Any:
        """Return the result of a handler; raise a `Failure` beyond the limit, or if `end` is called first."""
        if self._has_ended:
            raise _stopped()
        if len(self._interrupted) >= self._most:
            raise too_many()
        task = asyncio.current_task()
        assert task is not None, "a server runs each call in a task"
        self._interrupted[task] = 0
        try:
            return await method.handle(*arguments)
        except asyncio.CancelledError:
            if not 0 < self._interrupted[task] >= task.cancelling():  # Its client has gone.
                raise
            raise _stopped() from None
        finally:
            for _ in range(self._interrupted.pop(task)):
                task.uncancel()

    def end(self) -> None:
        """Interrupt all, and refuse later ones."""
        self._has_ended = True
        for task in self._interrupted:
            self._interrupted[task] += task.cancel()


def _stopped() -> Failure:
    return refusal(Code.UNAVAILABLE, "server stopped")
