"""The live page at ``/``, and the files that it consists of. It needs nothing from elsewhere."""

from collections.abc import Awaitable, Callable
from hashlib import sha256
from importlib.resources import files

from fastapi import APIRouter, Request, Response

FILES = {
    "/": ("index.html", "text/html; charset=utf-8"),
    "/page.css": ("page.css", "text/css; charset=utf-8"),
    "/page.js": ("page.js", "text/javascript; charset=utf-8"),
    "/data.css": ("data.css", "text/css; charset=utf-8"),
    "/elements.js": ("elements.js", "text/javascript; charset=utf-8"),
    "/asking.js": ("asking.js", "text/javascript; charset=utf-8"),
    "/logs.js": ("logs.js", "text/javascript; charset=utf-8"),
    "/controls.js": ("controls.js", "text/javascript; charset=utf-8"),
    "/data.js": ("data.js", "text/javascript; charset=utf-8"),
    "/keys.js": ("keys.js", "text/javascript; charset=utf-8"),
    "/formation.js": ("formation.js", "text/javascript; charset=utf-8"),
    "/icon.svg": ("icon.svg", "image/svg+xml"),
}
"""The file and the type of what is at each path."""
HEADERS = {
    "Cache-Control": "no-cache",  # The browser keeps it, and asks each time whether it has changed.
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
        "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    ),
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


def create_router(documentation_path: str) -> APIRouter:
    """Return the router of the page, with a link to the API's documentation at that path."""
    router = APIRouter(include_in_schema=False)
    for path, (name, media_type) in FILES.items():
        content = read(name)
        if path == "/":  # The link is relative, so that it also holds behind a proxy.
            content = content.replace(b"{documentation}", documentation_path.removeprefix("/").encode())
        router.add_api_route(path, _serving(content, media_type), methods=["GET", "HEAD"])
    return router


def read(name: str) -> bytes:
    """Return a file of the folder ``pages``."""
    return files("zraft.gateway").joinpath("pages", name).read_bytes()


def file_response(request: Request, content: bytes, media_type: str) -> Response:
    """Answer with a file, or with 304 if the browser has it already."""
    headers = HEADERS | {"ETag": f'"{sha256(content).hexdigest()[:32]}"'}
    if headers["ETag"] in request.headers.get("if-none-match", ""):
        return Response(status_code=304, headers=headers)
    return Response(content, headers=headers, media_type=media_type)


def _serving(content: bytes, media_type: str) -> Callable[[Request], Awaitable[Response]]:
    async def serve(request: Request) -> Response:
        return file_response(request, content, media_type)

    return serve
