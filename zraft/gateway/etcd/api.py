"""What holds for every call, in both encodings: the right of its caller, the limits, and how errors become etcd's."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from google.protobuf.message import Message
from grpc import StatusCode as Code

from zraft.client.asynchronous import AsyncWatch
from zraft.errors import ZraftError
from zraft.gateway.backend import Backend
from zraft.gateway.etcd import auth, cluster, election, kv, lease, lock, maintenance, watch
from zraft.gateway.etcd.failures import denied, failure_of, refusal, too_many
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
        self._calls = self._calls_bytes = 0
        self._streams: set[asyncio.Timeout] = set()
        """One for each stream, with which `end_streams` interrupts it."""
        self._is_ending = False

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
        if self._calls >= CALLS_MAX or self._calls_bytes + size > CALLS_BYTES_MAX:
            raise too_many()
        is_unary = method.kind is Kind.UNARY
        self._calls, self._calls_bytes = self._calls + is_unary, self._calls_bytes + size
        try:
            answer: Message = await (method.handle(call, request) if is_unary else self._last(method, call, request))
        except ZraftError as error:
            raise failure_of(error) from error
        finally:
            self._calls, self._calls_bytes = self._calls - is_unary, self._calls_bytes - size
        return answer

    async def stream(self, method: Method, call: Call, requests: Message | Requests, send: Send) -> None:
        """Carry out a call with many answers; raise a `Failure` if it fails."""
        try:
            await self._last(method, call, requests, send)
        except ZraftError as error:
            raise failure_of(error) from error

    def end_streams(self) -> None:
        """End all that could last for ever, with the error on which clients go on at another gateway."""
        self._is_ending = True
        for stream in self._streams:
            if not stream.expired():
                stream.reschedule(0)

    async def _last(self, method: Method, *arguments: Any) -> Any:
        async with self._as_stream():
            return await method.handle(*arguments)

    @asynccontextmanager
    async def _as_stream(self) -> AsyncIterator[None]:
        if len(self._streams) >= STREAMS_MAX:
            raise too_many()
        try:
            async with asyncio.timeout(0 if self._is_ending else None) as end:
                self._streams.add(end)
                try:
                    yield
                finally:
                    self._streams.remove(end)
        except TimeoutError as error:
            raise refusal(Code.UNAVAILABLE, "server stopped") from error
