"""Limits the size of request bodies, and the time that a client may take to send one."""

import asyncio
from contextlib import suppress

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from zraft.gateway.users import NOBODY

BODY_BYTES_MAX = 3 << 20
"""A request of etcd's API has up to 1.5 MiB, which are 2 MiB in base64, and JSON around them."""
STRANGER_BODY_BYTES_MAX = 16 << 10
"""The limit for a request without any right, on the paths that need none."""
BODY_S = 30.0
"""How long the body of a request may take."""


_CURL_DEFAULT_TYPE = b"application/x-www-form-urlencoded"


class Limits:
    """ASGI middleware that enforces these limits, and passes each request on when its body is complete.

    So the timeout of an answer does not include the time that the client takes to send. This must run after
    `access.AccessControl`, so that nothing is buffered for a request that is refused there.

    A body that begins with ``{`` is treated as JSON if it has no content type, or the one that curl sends by default.
    """

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Carry out one request."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        whole: Message | HTTPException | None  # What the application receives first: the body, or the error.
        is_stranger = scope["state"].get("user") is NOBODY
        try:
            async with asyncio.timeout(BODY_S):
                whole = await _read_body(receive, STRANGER_BODY_BYTES_MAX if is_stranger else BODY_BYTES_MAX)
        except TimeoutError:
            whole = HTTPException(408, f"the body was not complete after {BODY_S:g} s")
        except HTTPException as error:
            whole = error
        if whole is None:
            return  # Half a request is not carried out, and its client has gone.

        async def take() -> Message:
            nonlocal whole
            taken = whole
            whole = None
            if isinstance(taken, HTTPException):
                raise taken  # Raised inside the application, which answers it like its other errors.
            return await receive() if taken is None else taken  # Later calls wait for the end of the connection.

        is_untyped = dict(scope["headers"]).get(b"content-type", _CURL_DEFAULT_TYPE).startswith(_CURL_DEFAULT_TYPE)
        if is_untyped and isinstance(whole, dict) and whole.get("body", b"").lstrip().startswith(b"{"):
            others = [header for header in scope["headers"] if header[0] != b"content-type"]
            scope = {**scope, "headers": [*others, (b"content-type", b"application/json")]}
        await self._app(scope, take, send)


async def require_body_within_limits(request: Request) -> None:
    """Raise what `Limits` has found, also for a route that has no use for a body; all routes depend on this."""
    await request.body()


async def _read_body(receive: Receive, bytes_max: int) -> Message | None:
    """Return the body of a request as one message; None if its sender has gone."""
    body = bytearray()
    while (message := await receive())["type"] == "http.request":
        body += message.get("body", b"")
        if len(body) > bytes_max:
            raise HTTPException(413, f"the body has over {bytes_max:,} bytes")
        if not message.get("more_body", False):
            return {"type": "http.request", "body": body.take_bytes(), "more_body": False}
    return None


class Lingering:
    """ASGI middleware that reads and drops the rest of a body whose request is answered already, for up to `BODY_S`.

    Most clients look for the answer only when they have sent everything. If the connection were closed before, they
    would see a broken pipe in place of the refusal.
    """

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Carry out one request."""
        has_more = True

        async def take() -> Message:
            """Replace `receive`, and note whether the request's body goes on."""
            nonlocal has_more
            message = await receive()
            has_more = message.get("more_body", False)
            return message

        async def give(message: Message) -> None:
            """Replace `send`, and delay the end of the answer until the request's body has ended."""
            if has_more and message["type"] == "http.response.body" and not message.get("more_body", False):
                await send({**message, "more_body": True})
                with suppress(TimeoutError):  # `Connection` then ends it.
                    async with asyncio.timeout(BODY_S):
                        while has_more:
                            await take()
                message = {"type": "http.response.body"}
            await send(message)

        await self._app(scope, take, give)
