"""``/kv/KEY``: one key of the store, with its value as the plain body.

Any user with the right to write controls the values. So no answer has a type that a browser would run or render.
"""

from typing import Any
from urllib.parse import parse_qsl, unquote_to_bytes

from fastapi import APIRouter, HTTPException, Request, Response

from zraft.client.transactions import Delete, Put, raw
from zraft.errors import EmptyKey, InvalidRequest, NotFound, TooLarge
from zraft.gateway.access import Right, needs
from zraft.gateway.backend import Backend
from zraft.gateway.dependencies import backend_of
from zraft.gateway.problems import EnvelopeRoute, Json, Problem, refuse_other_methods
from zraft.gateway.rest.preconditions import Preconditions, tag_of
from zraft.gateway.ui import page
from zraft.machines.kv.commands import Range, Read, printable

HEADERS = page.HEADERS | {
    "Cache-Control": "private, no-cache",
    "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'; sandbox",
}
_PATH = "/kv/{key:anything}"
_VALUE = {
    "text/plain": {"schema": {"type": "string"}, "example": "blue"},  # Swagger UI offers a text field for this type.
    "application/octet-stream": {"schema": {"type": "string", "format": "binary"}},
}
_ABOUT_KEY = (
    "The key. Type it as it is, with its slashes: this page does the percent-encoding, so `%FF` is three characters "
    "here. For a key that is not UTF-8, or is `.` or `..`, use curl with an address such as `/kv/?key=%FF`."
)
_PARAMETERS = [
    {"name": name, "in": place, "required": place == "path", "description": about, "schema": {"type": "string"}}
    for name, place, about in (
        ("key", "path", _ABOUT_KEY),
        ("If-Match", "header", "Only if the key has one of these tags; * if it exists."),
        ("If-None-Match", "header", "Only if the key has none of these tags; * if it does not exist."),
    )
]
_ANSWERS = {
    200: "The value. ETag has the revision of its last change.",
    201: "The key is new. ETag has its revision.",
    204: "Done. After PUT, ETag has the new revision.",
    304: "The key has a tag of If-None-Match.",
    400: "The key is empty, or a header is malformed.",
    403: "The user has no right to change data.",
    404: "There is no such key.",
    412: "A condition does not hold, and nothing was changed. ETag has the revision of the key, if it exists.",
    413: "The value is too long.",
    414: "The key is too long.",
    503: "There is no leader. The reason says whether a change may have happened.",
    507: "The store is full.",
}


class DataRoute(EnvelopeRoute):
    """A route whose errors are ``{"error": REASON}``."""

    async def refuse(self, request: Request, problem: Problem) -> Response:
        """Return the answer to a request that has failed."""
        return Json({"error": problem.reason}, problem.code, HEADERS | (problem.headers or {}))


def _documented(*codes: int, **more: Any) -> dict[str, Any]:
    """Return the options of a route that has these answers, the usual one first."""
    answers = {code: {"description": _ANSWERS[code]} for code in (*codes, 400, 412, 503)}
    return {"status_code": codes[0], "responses": answers, "openapi_extra": {"parameters": _PARAMETERS, **more}}


router = APIRouter(route_class=DataRoute, tags=["keys"], default_response_class=Response)


@router.head(_PATH, include_in_schema=False)
@router.get(_PATH, **_documented(200, 304, 404))
async def read_key(request: Request) -> Response:
    """Show the value of a key."""
    key = key_of(request)
    conditions = Preconditions.of(request.headers)
    entry = await backend_of(request).store.kv.entry(key)
    if entry is None:
        raise _missing(key)
    headers = HEADERS | {"ETag": tag_of(entry.mod_revision)}
    if conditions.failing(entry.mod_revision) == "If-None-Match":
        return Response(status_code=304, headers=headers)
    _check(conditions, entry.mod_revision)
    return Response(entry.value, headers=headers, media_type=_type_of(entry.value))


@router.put(
    _PATH,
    dependencies=[needs(Right.WRITE)],
    **_documented(204, 201, 403, 413, 414, 507, requestBody={"content": _VALUE}),
)
async def put_key(request: Request) -> Response:
    """Set a key to the body, whatever its type is."""
    key = key_of(request)
    conditions = Preconditions.of(request.headers)
    old_revision, revision = await _change(backend_of(request), conditions, Put(key, await _value_of(request)))
    _check(conditions, old_revision)
    return Response(status_code=204 if old_revision else 201, headers=HEADERS | {"ETag": tag_of(revision)})


@router.delete(_PATH, dependencies=[needs(Right.WRITE)], **_documented(204, 403, 404))
async def delete_key(request: Request) -> Response:
    """Remove a key."""
    key = key_of(request)
    conditions = Preconditions.of(request.headers)
    old_revision, _ = await _change(backend_of(request), conditions, Delete(key))
    if not old_revision:
        raise _missing(key)  # This comes before the conditions: RFC 9110, section 13.2.1.
    _check(conditions, old_revision)
    return Response(status_code=204, headers=HEADERS)


refuse_other_methods(router, _PATH, "GET", "HEAD", "PUT", "DELETE")


def key_of(request: Request) -> bytes:
    """Return the key that a request names; raise `InvalidRequest` if it names none, or more than that.

    The path that the server has decoded lacks the bytes that are no UTF-8, so this decodes it again.
    """
    path: str = request.scope["path"]
    route_prefix = path.removesuffix(request.path_params["key"])  # With the path of a proxy, if that has left it there.
    key = unquote_to_bytes(request.scope["raw_path"])[len(route_prefix.encode()) :]
    query = parse_qsl(request.scope["query_string"].decode("latin-1"), keep_blank_values=True, encoding="latin-1")
    if not key and [name for name, _ in query] == ["key"]:
        _, value = query[0]
        key = value.encode("latin-1")  # Latin-1 maps each character back to the byte that was sent.
    elif query:
        raise InvalidRequest("name one key, as /kv/KEY or as /kv/?key=KEY, and nothing else; a ? in a key is %3F")
    if not key:
        raise EmptyKey("the key is empty; name it as /kv/KEY")
    return key


async def _value_of(request: Request) -> bytes:
    """Return the body, unless it is only a part of the value."""
    if "content-range" in request.headers:
        raise InvalidRequest("a part of a value cannot be set; send all of it, without Content-Range")
    return await request.body()


async def _change(backend: Backend, conditions: Preconditions, step: Put | Delete) -> tuple[int, int]:
    """Do `step` if the conditions hold; return the key's previous mod revision or 0, and the store's new revision."""
    key = raw(step.key)
    limits = backend.store.limits
    try:
        done = await backend.store.kv.transaction(then=[Range(key, keys_only=True), conditions.guard(key, step)])
    except TooLarge as error:
        # 414 if the key is too long, and 413 if the value is.
        raise HTTPException(414 if limits and len(key) > limits.key_bytes_max else 413, str(error)) from error
    read_before = done.results[0]
    assert isinstance(read_before, Read), "the first step is a range"
    return next((entry.mod_revision for entry in read_before.found.entries), 0), done.revision


def _check(conditions: Preconditions, revision: int) -> None:
    """Raise the answer 412 unless the conditions hold for a key with this mod revision, which is 0 if there is none."""
    header = conditions.failing(revision)
    if header is None:
        return
    if not revision:
        raise HTTPException(412, f"{header} does not hold: there is no such key")
    tag = tag_of(revision)
    raise HTTPException(412, f"{header} does not hold: the key has revision {revision}", {"ETag": tag})


def _missing(key: bytes) -> NotFound:
    return NotFound(f"there is no key {printable(key)}")


def _type_of(value: bytes) -> str:
    """Return the type with which a browser shows text, and saves everything else."""
    try:
        value.decode()
    except UnicodeDecodeError:
        return "application/octet-stream"
    return "application/octet-stream" if b"\0" in value else "text/plain; charset=utf-8"
