"""``/docs``: Swagger UI for the gateway's OpenAPI schema.

Swagger UI's files come from the package fastapi-swagger, so the page loads nothing from another host. They are read for
each request: a gateway starts without that package, and does not hold 2 MB that few people ask for.
"""

import html
from importlib.resources import files
from importlib.util import find_spec

from fastapi import APIRouter, Request, Response
from fastapi.responses import HTMLResponse, PlainTextResponse

from zraft.gateway.ui import page
from zraft.gateway.variables import ApiVariables
from zraft.supervisor.gateways import how_to_install

_PACKAGE = "fastapi_swagger"
_FILES = {
    "swagger-ui-bundle.js": (_PACKAGE, "resources", "text/javascript; charset=utf-8"),
    "swagger-ui.css": (_PACKAGE, "resources", "text/css; charset=utf-8"),
    "favicon-32x32.png": (_PACKAGE, "resources", "image/png"),
    "swagger.js": ("zraft.gateway", "pages", "text/javascript; charset=utf-8"),
}
"""The package, the folder and the type of each file that the page loads."""
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
"""Unlike the live page, Swagger UI has pictures in its style sheet, and does not work under Trusted Types."""
_HEADERS = page.HEADERS | {"Content-Security-Policy": _POLICY}
del _HEADERS["Cross-Origin-Opener-Policy"]  # Over plain HTTP to another host, browsers report it as an error.


def paths(variables: ApiVariables) -> list[str]:
    """Return the paths of the page, and of all that it loads."""
    path = variables.documentation_path
    return [path, variables.schema_path, *(f"{path}/{name}" for name in _FILES)]


def create_router(variables: ApiVariables) -> APIRouter:
    """Return the router of the page and its files."""
    template = page.read("swagger.html").decode()
    text = template.format(
        title=html.escape(variables.title),
        files=variables.root_path + variables.documentation_path,
        schema=variables.root_path + variables.schema_path,
    )

    def show_page() -> Response:
        if find_spec(_PACKAGE) is None:
            return PlainTextResponse(_advice(), headers=page.HEADERS)  # 200, since probes may ask for this path.
        return HTMLResponse(text, headers=_HEADERS)

    router = APIRouter(include_in_schema=False)
    router.add_api_route(variables.documentation_path, show_page)
    router.add_api_route(f"{variables.documentation_path}/", show_page)  # A redirect would lose the root path.
    for name in _FILES:
        router.add_api_route(f"{variables.documentation_path}/{name}", _send_file)
    return router


def _send_file(request: Request) -> Response:
    name = request.scope["path"].rpartition("/")[2]
    package, folder, media_type = _FILES[name]
    if find_spec(package) is None:
        return PlainTextResponse(_advice(), 404, page.HEADERS)
    content = files(package).joinpath(folder, name).read_bytes()
    return page.file_response(request, content, media_type)


def _advice() -> str:
    return f"This page needs the package fastapi-swagger. To install it, {how_to_install()}\n"
