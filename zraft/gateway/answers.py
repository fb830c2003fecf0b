"""Applies the memory `budget` to the answers of HTTP/1.1."""

from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from zraft.gateway.budget import UNCOUNTED_BYTES, Budget, NoRoom, Room

SLICE_BYTES = 64 << 10
"""A long body is sent in slices of this size. uvicorn accepts a slice when the client has read the one before."""


class Budgeted:
    """ASGI middleware that reserves memory for the body of each answer, until the client has read it.

    The reservation is a `Room` in the state of the request. A route that sends its body in parts must manage that room
    itself.
    """

    def __init__(self, app: ASGIApp, budget: Budget) -> None:
        self._app = app
        self._budget = budget

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Carry out one request."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        room = scope["state"]["room"] = Room(self._budget, scope["state"]["connection"])
        start: Message | None = None  # Held back until the first part of the body, which may be refused.

        async def give(message: Message) -> None:
            """Replace `send` for the application: refuse a body that does not fit, and slice a long one."""
            nonlocal start
            if message["type"] == "http.response.start":
                start = message
                return
            body = message.get("body", b"")
            held_start = start
            start = None
            is_whole_body = held_start is not None and not message.get("more_body", False)
            if (
                is_whole_body
                and len(body) > UNCOUNTED_BYTES
                and (refusal := _refusal(scope, room, len(body))) is not None
            ):
                await refusal(scope, receive, send)
                return
            if held_start is not None:
                await send(held_start)
            if is_whole_body and len(body) > SLICE_BYTES:
                await send_sliced(send, body)
                # The body is sent, so only an empty message is left to end the answer.
                message = {"type": "http.response.body"}
            await send(message)

        try:
            await self._app(scope, receive, give)
        finally:
            room.release()


def _refusal(scope: Scope, room: Room, size: int) -> JSONResponse | None:
    """Reserve `size` bytes for a body, and return None. If they are not free, return the error to send instead."""
    room.is_final = scope["method"] not in ("GET", "HEAD")
    try:
        room.need(size)
    except NoRoom:
        outcome = "the request was carried out, but" if room.is_final else "try again:"
        reason = f"{outcome} the gateway has no room for the answer, since clients have not taken theirs"
        return JSONResponse({"error": reason}, 503, {"Retry-After": "1"})
    return None


async def send_sliced(send: Send, part: bytes) -> None:
    """Send a part of a body, at the pace of the client."""
    for at in range(0, len(part), SLICE_BYTES):
        await send({"type": "http.response.body", "body": part[at : at + SLICE_BYTES], "more_body": True})
