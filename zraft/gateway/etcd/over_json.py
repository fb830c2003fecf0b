"""The API as JSON over HTTP/1.1, as etcd's own gateway speaks it: protobuf's mapping, with the names of the fields."""

import asyncio
import json
import re
from collections.abc import AsyncIterator, Awaitable, Iterator
from typing import Any

from google.protobuf import json_format
from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message
from starlette.datastructures import Headers
from starlette.exceptions import HTTPException
from starlette.types import ASGIApp, Receive, Scope, Send

from zraft.errors import TooManyOperations
from zraft.gateway.accepted import Accepted
from zraft.gateway.access import ETCD_PREFIXES, path_of
from zraft.gateway.answers import SLICE_BYTES, send_sliced
from zraft.gateway.budget import UNCOUNTED_BYTES, Room
from zraft.gateway.etcd import json_text
from zraft.gateway.etcd.api import METHODS, Api, within_deadline
from zraft.gateway.etcd.failures import Code, Failure, failure_of, refusal
from zraft.gateway.etcd.framing import timeout_of
from zraft.gateway.etcd.service import Call, Kind, Method
from zraft.gateway.streaming import STREAM_HEADERS
from zraft.machines.kv.commands import OPERATIONS_MAX

_BY_PATH = {prefix + path: method for method in METHODS for path in method.paths for prefix in ETCD_PREFIXES}
_HTTP_CODES = {
    Code.INVALID_ARGUMENT: 400,
    Code.FAILED_PRECONDITION: 400,
    Code.OUT_OF_RANGE: 400,
    Code.UNAUTHENTICATED: 401,
    Code.PERMISSION_DENIED: 403,
    Code.NOT_FOUND: 404,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.UNIMPLEMENTED: 501,
    Code.UNAVAILABLE: 503,
    Code.DEADLINE_EXCEEDED: 504,
}
_TOO_LARGE = 413
_JSON = (b"content-type", b"application/json")
_OF_STREAM = [_JSON, *Headers(STREAM_HEADERS).raw]
_BASE64 = re.compile(r"[A-Za-z0-9+/_\r\n-]*={0,2}[\r\n]*")
_BLANKS = re.compile(r"[ \t\r\n]*")
_REASON_MAX = 300
"""A parser's error is cut to this length, because it quotes the request, which can be long."""
_decode = json.JSONDecoder().raw_decode
_encode = json.JSONEncoder(separators=(",", ":")).encode


class EtcdJson:
    """Answers the paths of etcd's API, and passes all others on to `app`."""

    def __init__(self, app: ASGIApp, api: Api) -> None:
        self._app = app
        self._api = api

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Carry out one request."""
        if scope["type"] != "http" or not (path := path_of(scope)).startswith(ETCD_PREFIXES):
            await self._app(scope, receive, send)
        elif path not in _BY_PATH:
            await _answer(send, 404, b"Not Found\n", (b"content-type", b"text/plain; charset=utf-8"))
        else:
            await self._serve(_BY_PATH[path], scope, receive, send)

    async def _serve(self, method: Method, scope: Scope, receive: Receive, send: Send) -> None:
        """Carry out one call, and send its answer or its error.

        A method with many answers sends them through a `_Stream`. Once that has begun, the HTTP status is sent
        already, so an error becomes the last line of the body.
        """
        stream = _Stream(send, scope["state"]["room"]) if method.kind in (Kind.STREAM, Kind.DIALOGUE) else None
        try:
            call = self._call(method, scope)
            requests = _requests(method, await _body(receive))
            if stream is not None:
                given = _in_turn(requests) if method.kind is Kind.DIALOGUE else next(requests)
                await _while_connected(within_deadline(call, self._api.stream(call, given, stream.send)), receive)
                await stream.end()
                return
            request = next(requests)
            answering = within_deadline(call, self._api.answer(call, request, request.ByteSize()))
            answer_type = await (answering if method.kind is Kind.UNARY else _while_connected(answering, receive))
            if answer_type is not None:  # None if the client has gone.
                await _send_parts(send, answer_type, call.parts, scope["state"]["connection"])
        except Failure as failure:
            error = {"error": failure.message, "code": int(failure.code), "message": failure.message}
            document = error if stream is None else {"error": {"grpc_code": error["code"], **error}}
            body = f"{_encode(document)}\n".encode()
            if stream is not None and stream.has_begun:
                await stream.end(body)
            else:
                await _answer(send, _HTTP_CODES.get(failure.code, 500), body)

    def _call(self, method: Method, scope: Scope) -> Call:
        headers = dict(scope["headers"])
        user = scope["state"]["user"]
        if scope["method"] != "POST":
            raise Failure(Code.UNIMPLEMENTED, "Method Not Allowed")
        self._api.check_right(method, user.right, has_token=bool(headers.get(b"authorization")))
        host, port = scope["server"]
        reached_at = headers.get(b"host", b"").decode("latin-1") or (
            f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        )
        needs_leader = headers.get(b"grpc-metadata-hasleader") == b"true"
        timeout_s = timeout_of(headers.get(b"grpc-timeout"))
        return Call(self._api.common, method, user, reached_at, needs_leader, timeout_s, scope["state"]["room"], [])


# -- requests ----------------------------------------------------------------------------------------------------------


async def _body(receive: Receive) -> bytes:
    """Return the body, which `Limits` has collected."""
    try:
        body: bytes = (await receive())["body"]
    except HTTPException as error:
        if error.status_code == _TOO_LARGE:
            raise refusal(Code.INVALID_ARGUMENT, "request is too large") from error
        raise Failure(Code.DEADLINE_EXCEEDED, f"zraft: {error.detail}") from error
    return body


def _requests(method: Method, body: bytes) -> Iterator[Message]:
    """Yield the message of each JSON object in a body. An empty body is an empty message."""
    try:
        text = body.decode("utf-8-sig").strip() or "{}"
        at = 0
        while at < len(text):
            document, end = _decode(text, at)
            _check(document, method.request.DESCRIPTOR)
            yield json_format.ParseDict(document, method.request(), ignore_unknown_fields=True)
            at = _BLANKS.match(text, end).end()  # type: ignore[union-attr]
    except TooManyOperations as error:
        raise failure_of(error) from error
    except (ValueError, TypeError, OverflowError, RecursionError, json_format.ParseError) as error:
        raise Failure(Code.INVALID_ARGUMENT, f"zraft: not a valid request: {str(error)[:_REASON_MAX]}") from error


def _check(document: object, kind: Any) -> int:
    """Raise an error for what protobuf would silently drop: bytes that are not base64, and unknown names of an enum.

    Return the length of the longest list of messages, counting nested lists too. Only a transaction has such lists.
    One that is too long is refused here, since converting it would take seconds.
    """
    if not isinstance(document, dict):
        raise TypeError(f"a {kind.name} is a JSON object")
    longest = 0
    for name, given in document.items():
        field = kind.fields_by_name.get(name) or _by_json_name(kind, name)
        if field is None or given is None:
            continue
        length = 0
        values: Any = given if isinstance(given, list) else [given]
        for value in values:
            if field.message_type is not None:
                length += _check(value, field.message_type)
                if isinstance(given, list):
                    length += 1
            elif field.type == field.TYPE_BYTES and not (isinstance(value, str) and _BASE64.fullmatch(value)):
                raise ValueError(f"{name} must be in base64")
            elif (
                field.enum_type is not None and not str(value).isdigit() and value not in field.enum_type.values_by_name
            ):
                raise ValueError(f"{name} must be one of {', '.join(field.enum_type.values_by_name)}")
            if length > OPERATIONS_MAX:
                raise TooManyOperations(f"{name} has over {OPERATIONS_MAX} items")
        longest = max(longest, length)
    return longest


def _by_json_name(kind: Descriptor, name: str) -> Any:
    return next((field for field in kind.fields if field.json_name == name), None)


async def _in_turn(requests: Iterator[Message]) -> AsyncIterator[Message]:
    """Yield the requests, and let other tasks run after each."""
    for request in requests:
        yield request
        await asyncio.sleep(0)  # A body can have many thousands.


async def _while_connected(work: Awaitable[Any], receive: Receive) -> Any:
    """Return the result of `work`; cancel it, and return None, if the client goes first."""
    working = asyncio.ensure_future(work)
    gone = asyncio.ensure_future(receive())
    try:
        await asyncio.wait((working, gone), return_when=asyncio.FIRST_COMPLETED)
    finally:
        working.cancel()
        gone.cancel()
    await asyncio.wait((working,))
    return None if working.cancelled() else working.result()


# -- answers -----------------------------------------------------------------------------------------------------------


async def _send_parts(send: Send, kind: type[Message], parts: list[bytes], connection: Accepted) -> None:
    """Send the answer of a call. A long one is converted as the client takes it."""
    if len(parts) == 1 and len(parts[0]) <= UNCOUNTED_BYTES:
        await _answer(send, 200, f"{json_text.text_of(kind.FromString(parts[0]))}\n".encode())
        return
    await send({"type": "http.response.start", "status": 200, "headers": [_JSON]})
    async for piece in _in_slices(json_text.pieces_of_parts(kind, parts)):
        if connection.is_closing():
            return
        await send_sliced(send, piece)
    await send({"type": "http.response.body", "body": b"\n"})


async def _in_slices(pieces: Iterator[str]) -> AsyncIterator[bytes]:
    """Yield a text in slices, between which other calls have their turn."""
    some: list[str] = []
    size = 0
    for piece in pieces:
        some.append(piece)
        size += len(piece)
        if size >= SLICE_BYTES:
            yield "".join(some).encode()
            some = []
            size = 0
            await asyncio.sleep(0)
    yield "".join(some).encode()


async def _answer(send: Send, code: int, body: bytes, kind: tuple[bytes, bytes] = _JSON) -> None:
    await send(
        {"type": "http.response.start", "status": code, "headers": [kind, (b"content-length", b"%d" % len(body))]}
    )
    await send({"type": "http.response.body", "body": body})


class _Stream:
    """An answer with a line for each message. Each is a chunk of its own, since some clients parse chunks."""

    def __init__(self, send: Send, room: Room) -> None:
        self._send = send
        self._room = room
        self.has_begun = False

    async def send(self, answer: Message) -> None:
        await self._room.wait_for(answer.ByteSize())
        slices = [each async for each in _in_slices(json_text.pieces_of(answer))]
        await self._write(b"".join([b'{"result":', *slices, b"}\n"]), has_more=True)
        if self._room.size:  # The answer was long enough to need a reservation in the memory budget.
            slices.clear()
            await self._write(b"", has_more=True)  # It waits until the client has taken the line.
            self._room.release()

    async def end(self, last: bytes = b"") -> None:
        await self._write(last, has_more=False)

    async def _write(self, body: bytes, *, has_more: bool) -> None:
        if not self.has_begun:
            self.has_begun = True
            await self._send({"type": "http.response.start", "status": 200, "headers": _OF_STREAM})
        await self._send({"type": "http.response.body", "body": body, "more_body": has_more})
