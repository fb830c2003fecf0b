"""The status of the gateway's node, under ``/api/v1/raft/``, for programs that watch a consensus service."""

from http import HTTPStatus
from typing import Any

from fastapi import APIRouter, HTTPException, Request
from fastapi.responses import Response
from pydantic import BaseModel, ConfigDict

from zraft.errors import AccessDenied, Unavailable
from zraft.gateway.backend import Backend
from zraft.gateway.problems import METHODS, EnvelopeRoute, Json, Problem, refuse_other_methods
from zraft.gateway.rest.parameters import check_query
from zraft.gateway.settings import Settings
from zraft.raft.types import Role
from zraft.wire.requests import Status

VERSION = "1.0"
"""The version of the API in each answer."""
_STATES = {Role.LEADER: "LEADER", Role.CANDIDATE: "CANDIDATE", Role.PRE_CANDIDATE: "CANDIDATE"}


class NodeState(BaseModel):
    """The state of one node."""

    model_config = ConfigDict(use_attribute_docstrings=True)

    app_name: str
    """The name of the cluster, or what ``ZRAFT_MAIN_APP_NAME`` sets."""
    id: str
    """The name of the node."""
    state: str
    """``LEADER``, ``CANDIDATE`` or ``FOLLOWER``."""
    term: int


class StatusAnswer(BaseModel):
    """The envelope of a successful answer."""

    apiVersion: str = VERSION
    data: NodeState


class ErrorFields(BaseModel):
    """An error, and the node for which the gateway speaks."""

    model_config = ConfigDict(use_attribute_docstrings=True)

    code: str
    """The name of the HTTP status, such as ``SERVICE_UNAVAILABLE``."""
    status_code: int
    message: str
    details: dict[str, Any]
    """For an invalid request: ``errors``, a list of all mistakes."""
    sender: str
    """The same as ``app_name`` in `NodeState`."""
    term: int | None
    """The newest term of the nodes that answer; None if there are none."""
    id: str | None
    """The name of the node; None if the gateway speaks for the leader and there is none."""


class ErrorAnswer(BaseModel):
    """The envelope of an error."""

    apiVersion: str = VERSION
    error: ErrorFields


class RaftRoute(EnvelopeRoute):
    """A route of this API."""

    async def refuse(self, request: Request, problem: Problem) -> Response:
        """Answer an error in `ErrorAnswer`; an invalid request is a bad request here."""
        code = HTTPStatus.BAD_REQUEST if problem.errors else HTTPStatus(problem.code)
        backend: Backend = request.app.state.backend
        try:
            answers = [status for status in (await backend.statuses()).values() if status is not None]
        except Unavailable, AccessDenied:
            answers = []  # The gateway has too many requests in flight, or its key is revoked.
        leader = next((status.leader for status in answers if status.leader is not None), None)
        fields = ErrorFields(
            code=code.name,
            status_code=code,
            message=problem.reason,
            details={"errors": problem.errors} if problem.errors else {},
            sender=app_name(request),
            term=max((status.term for status in answers), default=None),
            id=backend.node or leader,
        )
        return Json(ErrorAnswer(error=fields).model_dump(), code, problem.headers)

    def check(self, request: Request) -> None:
        """Refuse a parameter, since none can choose another node."""
        check_query(self, request)


def refusal(settings: Settings, code: int, reason: str) -> dict[str, Any]:
    """Return the envelope for a request that has no right to know anything of the cluster."""
    status = HTTPStatus(code)
    fields: dict[str, Any] = {
        "code": status.name,
        "status_code": code,
        "message": reason,
        "details": {},
        "term": None,
        "id": None,
    }
    return ErrorAnswer(error=ErrorFields(**fields, sender=settings.variables.service or "zraft")).model_dump()


router = APIRouter(route_class=RaftRoute, tags=["status of the node"])


def app_name(request: Request) -> str:
    """Return the name of the cluster as programs of this API know it."""
    name: str = request.app.state.settings.variables.service or request.app.state.backend.config.cluster.name
    return name


@router.get("", include_in_schema=False)
@router.get("/", responses={503: {"model": ErrorAnswer, "description": "The node is unreachable."}})
async def show_status(request: Request) -> StatusAnswer:
    """Show name, state and term of the node for which the gateway speaks."""
    status: Status = await request.app.state.backend.own_status()
    state = _STATES.get(Role(status.role), "FOLLOWER") if status.role else "FOLLOWER"
    return StatusAnswer(data=NodeState(app_name=app_name(request), id=status.node, state=state, term=status.term))


for _path in ("", "/"):
    refuse_other_methods(router, _path, "GET")


@router.api_route("/{path:path}", methods=METHODS, status_code=HTTPStatus.NOT_FOUND, include_in_schema=False)
async def refuse_path(path: str) -> None:
    """Refuse other paths in the envelope."""
    raise HTTPException(HTTPStatus.NOT_FOUND, "there is nothing under this path; /docs lists all operations")
