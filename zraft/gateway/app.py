"""What the gateway offers: all routes, and how errors become answers."""

from fastapi import Depends, FastAPI, Request
from fastapi.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from zraft import __version__
from zraft.errors import ZraftError
from zraft.gateway import documentation, metrics, probes
from zraft.gateway.backend import Backend
from zraft.gateway.credentials import Credentials
from zraft.gateway.limits import require_body_within_limits
from zraft.gateway.problems import http_code
from zraft.gateway.rest import catalog, escort, kv, raft
from zraft.gateway.settings import Settings
from zraft.gateway.ui import data_view, faults, live, page

_INTRODUCTION = (
    "This is the HTTP API of a zraft cluster: read and write keys, check its health, and scrape its metrics. "
    'Requests that you send with "Try it out" go to the real cluster.'
)
_TAGS = {
    "keys": "The replicated key-value store.",
    "probes": "Health checks and Prometheus metrics.",
    "status of the node": "The Raft state of the gateway's node.",
    "catalog": "Demo: a catalog of brokers, topics and partitions.",
    "nodes, elections and escort": "The escort demo, with its views of nodes, elections and logs.",
}
"""The sections of ``/docs`` in their order. ``pages/swagger.js`` collapses those of the demos."""


def create_app(settings: Settings, backend: Backend, credentials: Credentials) -> FastAPI:
    """Return the application. Its ``state`` has the `Backend`, the `Settings` and the `Logins`."""
    variables = settings.variables
    app = FastAPI(
        title=variables.title,
        description=variables.description or _INTRODUCTION,
        openapi_tags=[{"name": name, "description": text} for name, text in _TAGS.items()],
        contact=variables.contact,
        version=__version__,
        openapi_url=variables.schema_path,
        docs=None,  # FastAPI's pages load their scripts from another host.
        dependencies=[Depends(require_body_within_limits)],
    )
    app.state.backend = backend
    app.state.settings = settings
    app.state.logins = credentials.logins
    if variables.root_path:
        app.add_middleware(_under_root_path, root_path=variables.root_path)
    app.add_exception_handler(ZraftError, answer_error)
    app.include_router(kv.router)  # Routes are tried in this order, and keys get the most requests.
    app.include_router(page.create_router(variables.documentation_path))
    app.include_router(live.router)
    app.include_router(data_view.router)
    app.include_router(faults.router)
    app.include_router(probes.routes(backend, settings.timeout_s))
    app.include_router(metrics.routes(backend, credentials.tls))
    app.include_router(documentation.create_router(variables))
    app.include_router(raft.router, prefix=f"{variables.prefix}/v1/raft")
    app.include_router(escort.router)
    app.include_router(catalog.router)
    return app


def _under_root_path(app: ASGIApp, root_path: str) -> ASGIApp:
    """Tell the routes under which path a proxy serves them.

    FastAPI's parameter for this is deprecated, and uvicorn's would double the path if the proxy has left it in.
    """

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        scope["root_path"] = root_path
        await app(scope, receive, send)

    return serve


async def answer_error(request: Request, error: Exception) -> JSONResponse:
    """Answer a request that has failed, for all routes without an envelope of their own."""
    return JSONResponse({"error": str(error)}, http_code(error))
