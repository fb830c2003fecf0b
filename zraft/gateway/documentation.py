"""The documentation page: all operations of the API, from its OpenAPI schema.

The page is one file. It loads the schema from this gateway and nothing else, and its content security policy
forbids anything more.
"""

import base64
import hashlib
import html
import re
from pathlib import Path

from fastapi import APIRouter, Request
from fastapi.responses import HTMLResponse

from zraft.gateway.ui.page import HEADERS

PAGE = Path(__file__).parent / "pages" / "documentation.html"
_PLACE = "{schema}"
"""Where the page has the address of the schema."""
_RULES = (
    "default-src 'none'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'"
)
_INLINE = re.compile(r"<(script|style)>(.*?)</\1>", re.DOTALL)


def create_router(path: str, schema_path: str) -> APIRouter:
    """Return the router of the API's documentation page at `path`, for the OpenAPI schema at `schema_path`."""
    text = PAGE.read_text()
    headers = HEADERS | {"Content-Security-Policy": _policy(text)}
    router = APIRouter()

    @router.get(path, include_in_schema=False)
    async def show_documentation(request: Request) -> HTMLResponse:
        address = request.scope.get("root_path", "") + schema_path
        return HTMLResponse(text.replace(_PLACE, html.escape(address)), headers=headers)

    return router


def _policy(text: str) -> str:
    """Return a policy that allows the script and the style in the page, and requests to this gateway."""
    allowed = {kind: f"'sha256-{_digest(content)}'" for kind, content in _INLINE.findall(text)}
    return "; ".join([_RULES, *(f"{kind}-src {source}" for kind, source in allowed.items())])


def _digest(text: str) -> str:
    return base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()
