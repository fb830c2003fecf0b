"""Sends a request to an ASGI application, without a server."""

import asyncio
from collections.abc import Iterable
from typing import Any, NamedTuple


class Response(NamedTuple):
    code: int
    headers: dict[str, str]
    body: bytes


async def request(
    app: Any,
    method: str = "GET",
    path: str = "/",
    headers: dict[str, str] | None = None,
    body: Iterable[bytes] = (b"",),
    **state: Any,
) -> Response:
    """Return the answer to one request, whose body arrives in the given parts."""
    parts = list(body)
    sent: list[dict[str, Any]] = []

    async def receive() -> dict[str, Any]:
        if not parts:
            await asyncio.Event().wait()
        part = parts.pop(0)
        return {"type": "http.request", "body": part, "more_body": bool(parts)}

    async def send(message: dict[str, Any]) -> None:
        sent.append(message)

    path, _, query = path.partition("?")
    named = {"Host": "127.0.0.1:2379", **(headers or {})}
    scope = {
        "type": "http",
        "method": method,
        "path": path,
        "raw_path": path.encode(),
        "query_string": query.encode(),
        "headers": [(name.lower().encode(), value.encode()) for name, value in named.items()],
        "state": state,
    }
    await app(scope, receive, send)
    told = {name.decode(): value.decode() for name, value in sent[0]["headers"]}
    return Response(sent[0]["status"], told, b"".join(message.get("body", b"") for message in sent[1:]))


def ask(app: Any, *arguments: Any, **named: Any) -> Response:
    """Do the same outside of a coroutine."""
    return asyncio.run(request(app, *arguments, **named))
