"""The API over gRPC: turns a stream of HTTP/2 into a call."""

import asyncio
import functools
from collections.abc import AsyncIterator, Coroutine
from typing import Any

from google.protobuf.message import DecodeError, Message
from loguru import logger

from zraft.gateway.etcd import framing
from zraft.gateway.etcd.api import CALLS_MAX, METHODS, STREAMS_MAX, Api, within_deadline
from zraft.gateway.etcd.failures import Code, Failure, too_many
from zraft.gateway.etcd.framing import Messages
from zraft.gateway.etcd.http2 import Headers, Http2Server, Stream
from zraft.gateway.etcd.service import Call, Kind, Method
from zraft.gateway.limits import STRANGER_BODY_BYTES_MAX
from zraft.gateway.users import NOBODY, Right

MESSAGE_BYTES_MAX = 2 << 20
"""A longer message is refused before it has arrived."""
_BY_PATH = {method.name.encode(): method for method in METHODS}


class GrpcServer:
    """Answers the calls of the connections that `http2` has taken over."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self.http2 = Http2Server(self._begin, api.budget)

    def _begin(self, stream: Stream, given: Headers) -> Coroutine[Any, Any, None] | None:
        """Return the coroutine that serves a call, unless its headers are enough to refuse it.

        So nothing is kept for a refused caller.
        """
        headers = dict(given)
        if (refusal := framing.refusal_of(headers)) is not None:
            stream.finish(refusal)
            return None
        try:
            if self.http2.streams > CALLS_MAX + STREAMS_MAX:  # Includes calls that are in transit.
                raise too_many()
            if (method := _BY_PATH.get(headers.get(b":path", b""))) is None:
                raise Failure(Code.UNIMPLEMENTED, "Method not found!")
            call = self._call(method, stream, headers)
            bytes_max = STRANGER_BODY_BYTES_MAX if call.user.right is Right.NONE else MESSAGE_BYTES_MAX
            messages = Messages(stream, headers.get(b"grpc-encoding", b"identity"), bytes_max)
        except Failure as failure:
            framing.finish(stream, failure)
            return None
        return self._serve(call, stream, messages)

    def _call(self, method: Method, stream: Stream, headers: dict[bytes, bytes]) -> Call:
        if stream.refusal and method.right is not Right.NONE:
            raise Failure(Code.PERMISSION_DENIED, f"zraft: {stream.refusal}")
        token = (headers.get(b"token") or headers.get(b"authorization", b"")).decode("latin-1")
        user = NOBODY if stream.refusal else self._api.common.logins.user_of(stream.certificate, token)
        self._api.check_right(method, user.right, has_token=bool(token))
        needs_leader = headers.get(b"hasleader") == b"true"
        timeout_s = framing.timeout_of(headers.get(b"grpc-timeout"))
        return Call(self._api.common, method, user, stream.reached_at, needs_leader, timeout_s, stream.room, [])

    async def _serve(self, call: Call, stream: Stream, messages: Messages) -> None:
        """Carry out a call within its deadline, and end its stream with the status."""
        failure = None
        try:
            await within_deadline(call, self._carry_out(call, stream, messages))
        except Failure as error:
            failure = Failure(error.code, error.message)  # A copy, since the traceback keeps the call's pages alive.
        except Exception:  # noqa: BLE001 - the client must get a status, and not the text of the error
            logger.exception("{} has failed", call.method.name)
            failure = Failure(Code.INTERNAL, "zraft: internal error; see the log of the gateway")
        finally:
            call.parts.clear()
            if not stream.is_open:
                call.room.release()
        framing.finish(stream, failure)

    async def _carry_out(self, call: Call, stream: Stream, messages: Messages) -> None:
        """Read the request of a call, or its many requests if it is a dialogue, and send the answers."""
        method = call.method
        if method.kind is Kind.DIALOGUE:
            stream.may_be_repeated = True
            await self._api.stream(call, _requests(method, messages), functools.partial(_send, stream))
            return
        encoded = await messages.read(is_owed=True)
        if encoded is None:
            raise Failure(Code.INVALID_ARGUMENT, "zraft: the call has no request")
        request = _decoded(method, encoded)
        size = len(encoded)
        del encoded  # The call may wait for long, and should not keep its request in memory twice.
        if method.kind is Kind.STREAM:
            stream.may_be_repeated = True
            await self._api.stream(call, request, functools.partial(_send, stream))
        else:
            await self._api.answer(call, request, size)
            framing.send(stream, call.parts)


def _decoded(method: Method, encoded: bytes) -> Message:
    try:
        return method.request.FromString(encoded)
    except DecodeError as error:
        raise Failure(Code.INVALID_ARGUMENT, f"zraft: {error}") from error


async def _requests(method: Method, messages: Messages) -> AsyncIterator[Message]:
    while (encoded := await messages.read(is_owed=False)) is not None:
        yield _decoded(method, encoded)
        await asyncio.sleep(0)  # Many thousands may have arrived together.


async def _send(stream: Stream, answer: Message) -> None:
    """Send one answer of a stream. Its memory is reserved in the budget until the client has read it."""
    encoded = answer.SerializeToString()
    await stream.room.wait_for(len(encoded))
    framing.send(stream, [encoded])
    await stream.wait_sent()
    stream.room.release()
