"""Turns errors into HTTP answers.

The *envelope* of an API is the JSON object in which it wraps its answers and errors. Each REST API has its own, and a
subclass of `EnvelopeRoute` that produces it.
"""

import asyncio
import inspect
import json
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, NamedTuple

from fastapi import APIRouter, Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse, Response
from fastapi.routing import APIRoute
from starlette.convertors import PathConvertor, register_url_convertor
from starlette.exceptions import HTTPException

from zraft.errors import (
    AccessDenied,
    InvalidRequest,
    NotFound,
    OutcomeUnknown,
    ProtocolError,
    SessionExpired,
    StoreFull,
    Unavailable,
    ZraftError,
)

_CODES: dict[type[ZraftError], int] = {
    AccessDenied: 403,
    NotFound: 404,
    InvalidRequest: 400,
    Unavailable: 503,
    ProtocolError: 503,
    OutcomeUnknown: 503,
    SessionExpired: 503,
    StoreFull: 507,
}
METHODS = ["GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE"]
_NO_OBJECT = "the body must be a JSON object, sent with the header Content-Type: application/json"
GRACE_S = 1.0
"""Added to the timeout for one answer of the cluster, since a request may need several."""


def http_code(error: Exception) -> int:
    """Return the HTTP status for an error of the cluster."""
    return next((code for kind, code in _CODES.items() if isinstance(error, kind)), 500)


class Json(JSONResponse):
    """A JSON answer in ASCII, because text that was sent can contain half of a surrogate pair, which UTF-8 cannot."""

    def render(self, content: Any) -> bytes:
        """Return the body."""
        return json.dumps(content, allow_nan=False, separators=(",", ":")).encode()


class Problem(NamedTuple):
    """Why a request failed."""

    code: int
    """The HTTP status."""
    reason: str
    errors: Sequence[dict[str, Any]] = ()
    """For an invalid request: the place, the type and the text of each mistake."""
    headers: dict[str, str] | None = None


class _Anything(PathConvertor):
    """The rest of a path, as ``{name:anything}`` in a route. Starlette's ``path`` drops a line break at the end."""

    regex = "(?s:.*)"


register_url_convertor("anything", _Anything())


class EnvelopeRoute(APIRoute):
    """A route that answers errors in the envelope of its API, and within the timeout of the gateway.

    Its summary is the first line of the function's docstring.
    """

    def __init__(self, path: str, endpoint: Callable[..., Any], **options: Any) -> None:
        options["summary"] = options.get("summary") or (inspect.getdoc(endpoint) or "").partition("\n")[0]
        super().__init__(path, endpoint, **options)

    async def refuse(self, request: Request, problem: Problem) -> Response:
        """Return the answer to a request that has failed."""
        raise NotImplementedError

    def check(self, request: Request) -> None:
        """Raise an error for a request that this API refuses on all of its routes."""

    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        """Return the function that answers a request."""
        handle = super().get_route_handler()

        async def answer(request: Request) -> Response:
            limit_s = request.app.state.settings.timeout_s + GRACE_S
            try:
                self.check(request)
                async with asyncio.timeout(limit_s):
                    return await handle(request)
            except TimeoutError:
                problem = _late(request, limit_s)
            except RequestValidationError as error:
                problem = _invalid(error)
            except HTTPException as error:
                problem = _refused(error)
            except ZraftError as error:
                problem = Problem(http_code(error), str(error))
            return await self.refuse(request, problem)

        return answer


def refuse_other_methods(router: APIRouter, path: str, *allowed: str) -> None:
    """Answer all other methods in the envelope, and name the allowed ones; call this after the routes of the path."""

    async def refuse() -> None:
        reason = f"only {' and '.join(allowed)} {'is' if len(allowed) == 1 else 'are'} possible here"
        raise HTTPException(405, reason, {"Allow": ", ".join(allowed)})

    others = [method for method in METHODS if method not in allowed]
    router.add_api_route(path, refuse, methods=others, status_code=405, include_in_schema=False)


def _late(request: Request, limit_s: float) -> Problem:
    hint = "try again" if request.method == "GET" else "the change may have happened or not"
    return Problem(503, f"the cluster did not answer within {limit_s:g} s; {hint}")


def _refused(error: HTTPException) -> Problem:
    if isinstance(error.__cause__, UnicodeDecodeError):  # FastAPI does not say why it cannot parse such a body.
        return Problem(error.status_code, "the body is not valid JSON, because it is not in UTF-8")
    return Problem(error.status_code, str(error.detail), headers=dict(error.headers or {}))


def _invalid(error: RequestValidationError) -> Problem:
    """Describe the mistakes without the values that were sent, which can be long."""
    errors = [{"loc": list(each["loc"]), "msg": each["msg"], "type": each["type"]} for each in error.errors()]
    return Problem(422, "; ".join(map(_reason, error.errors())), errors)


def _reason(mistake: dict[str, Any]) -> str:
    """Describe one mistake. A location such as ``["body", "a", "b"]`` is shown as ``a.b``."""
    match mistake:
        case {"type": "json_invalid", "loc": (_, position), "ctx": {"error": why}}:
            why = why.removesuffix(" at").removesuffix(" starting")  # Python would go on with the position.
            return f"the body is not valid JSON at character {position + 1}: {why}"
        case {"type": "missing" | "model_attributes_type", "loc": ("body",)}:
            return _NO_OBJECT
    place, *names = mistake["loc"]
    return f"{'.'.join(map(str, names)) or place}: {mistake['msg'].removeprefix('Value error, ')}"
