"""The API over gRPC, served by grpcio behind the tunnels."""

import functools
from collections.abc import AsyncIterator
from contextlib import nullcontext
from typing import Any

import grpc
from google.protobuf.message import DecodeError, Message
from grpc import StatusCode as Code
from grpc.aio import ServicerContext
from loguru import logger

from zraft.gateway.etcd.api import CALLS_MAX, METHODS, STREAMS_MAX, Api
from zraft.gateway.etcd.failures import Failure, denied
from zraft.gateway.etcd.gathering import Gathering
from zraft.gateway.etcd.service import Call, Kind, Method
from zraft.gateway.etcd.tunnel import Tunnels

MESSAGE_BYTES_MAX = 2 << 20
"""grpcio refuses a longer message before it has arrived."""
STREAMS_PER_CONNECTION_MAX = 2_000
"""A client with more calls and streams on one connection waits until some have ended."""
_OPTIONS = {
    "grpc.max_receive_message_length": MESSAGE_BYTES_MAX,
    "grpc.max_send_message_length": -1,
    "grpc.max_concurrent_streams": STREAMS_PER_CONNECTION_MAX,
    # By default grpcio cuts off a client that pings more often than every five minutes. etcd's do every 2 to 30 s.
    "grpc.http2.max_ping_strikes": 0,
    "grpc.keepalive_permit_without_calls": 1,
    # A client that has vanished loses its streams, and one that calls nothing its connection.
    "grpc.keepalive_time_ms": 120_000,
    "grpc.keepalive_timeout_ms": 60_000,
    "grpc.http2.max_pings_without_data": 0,
    "grpc.max_connection_idle_ms": 300_000,
    "grpc.server_handshake_timeout_ms": 10_000,
    # By default it cancels calls at random once 1,000 wait for Python.
    "grpc.server.max_pending_requests": CALLS_MAX + STREAMS_MAX,
    "grpc.server.max_pending_requests_hard_limit": CALLS_MAX + STREAMS_MAX,
}
Context = ServicerContext[bytes, bytes]


class GrpcServer(grpc.GenericRpcHandler):
    """Answers the calls that come through `tunnels`."""

    def __init__(self, api: Api, tunnels: Tunnels) -> None:
        self._api, self._tunnels = api, tunnels
        self._server: grpc.aio.Server | None = None
        self._gathering = Gathering()
        self._handlers = {method.name: self._handler(method) for method in METHODS}

    async def start(self) -> None:
        """Begin to listen."""
        self._server = grpc.aio.server(handlers=[self], options=[*_OPTIONS.items()])
        self._server.add_insecure_port(self._tunnels.target)
        await self._server.start()

    async def stop(self, grace_s: float) -> None:
        """Close all connections, once their calls have ended or the time is over."""
        if self._server is not None:
            await self._server.stop(grace_s)

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        """Return the handler of a method; for None, grpcio answers that it is unimplemented."""
        return self._handlers.get(handler_call_details.method)

    def _handler(self, method: Method) -> Any:
        """Return a handler that reads its requests itself. So nothing is taken from a caller who is refused."""
        has_one_answer = method.kind in (Kind.UNARY, Kind.WAITING)
        wrap = grpc.stream_unary_rpc_method_handler if has_one_answer else grpc.stream_stream_rpc_method_handler
        return wrap(functools.partial(self._serve, method))

    async def _serve(self, method: Method, _: object, context: Context) -> bytes | None:
        try:
            call = self._call(method, context)
            if method.kind is Kind.DIALOGUE:
                await self._api.stream(method, call, _requests(method, context), functools.partial(_send, context))
                return None
            encoded = await context.read()
            request = _decoded(method, encoded)
            if method.kind is Kind.STREAM:
                await self._api.stream(method, call, request, functools.partial(_send, context))
                return None
            async with self._gathering if method.kind is Kind.UNARY else nullcontext():
                return (await self._api.answer(method, call, request, len(encoded))).SerializeToString()
        except Failure as failure:
            code, message = failure.code, failure.message
        except (grpc.aio.InternalError, grpc.aio.UsageError):  # Often grpcio cancels the call only after this.
            code, message = Code.UNAVAILABLE, "zraft: the connection is lost"
        except Exception:  # noqa: BLE001 - grpcio would send its text to the client
            logger.exception("{} has failed", method.name)
            code, message = Code.INTERNAL, "zraft: internal error; see the log of the gateway"
        await context.abort(code, message)

    def _call(self, method: Method, context: Context) -> Call:
        peer = self._tunnels.peers.get(context.peer())
        if peer is None:
            raise denied()
        metadata = dict(context.invocation_metadata() or ())
        token = str(metadata.get("token") or metadata.get("authorization", ""))
        right = self._api.common.logins.right_of(peer.certificate, token)
        self._api.check_right(method, right, has_token=bool(token))
        return Call(self._api.common, right, peer.reached_at, metadata.get("hasleader") == "true")


def _decoded(method: Method, encoded: object) -> Message:
    if not isinstance(encoded, bytes):
        raise Failure(Code.INVALID_ARGUMENT, "zraft: the call has no request")
    try:
        return method.request.FromString(encoded)
    except DecodeError as error:
        raise Failure(Code.INVALID_ARGUMENT, f"zraft: {error}") from error


async def _requests(method: Method, context: Context) -> AsyncIterator[Message]:
    while isinstance(encoded := await context.read(), bytes):
        yield _decoded(method, encoded)


async def _send(context: Context, answer: Message) -> None:
    await context.write(answer.SerializeToString())
