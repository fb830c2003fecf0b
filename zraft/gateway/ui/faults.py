"""The buttons of the page that harm the cluster for a test: ``POST /faults/kill``, and so on.

Each asks the supervisor on this host, as ``zraft cluster`` does, and answers with the line that this command prints.
"""

from typing import Any, Literal

from fastapi import APIRouter, Request
from fastapi.responses import PlainTextResponse
from pydantic import BaseModel, ConfigDict, Field

from zraft import config as configuration
from zraft.cluster import faults
from zraft.cluster.control import ControlClient
from zraft.cluster.launch import patience_s
from zraft.config import Config
from zraft.errors import InvalidRequest
from zraft.gateway.access import Right, needs
from zraft.gateway.backend import Backend
from zraft.raft.types import NodeId

_STATUS_S = 5.0


class OneNode(BaseModel):
    """The body of a request about one node."""

    model_config = ConfigDict(extra="forbid")
    node: str = Field(min_length=1, max_length=64)
    """Its name, or ``leader`` or ``follower``."""


class Groups(BaseModel):
    """The body of a request to cut the network."""

    model_config = ConfigDict(extra="forbid")
    groups: list[list[str]] = Field(min_length=1, max_length=64)
    """Groups of nodes. A single group is cut off from all other nodes."""


router = APIRouter(
    prefix="/faults",
    dependencies=[needs(Right.ADMINISTER)],
    default_response_class=PlainTextResponse,
    include_in_schema=False,
)


@router.post("/partition")
async def partition(request: Request, body: Groups) -> str:
    """Cut the links between groups of nodes."""
    backend: Backend = request.app.state.backend
    return await backend.run(cut_network, backend.config.path, [",".join(group) for group in body.groups])


@router.post("/heal")
async def heal(request: Request) -> str:
    """Restore all links."""
    backend: Backend = request.app.state.backend
    return await backend.run(heal_network, backend.config.path)


@router.post("/{verb}")
async def command(request: Request, verb: Literal["kill", "pause", "resume"], body: OneNode) -> str:
    """Kill a node, freeze it, or let it go on."""
    backend: Backend = request.app.state.backend
    return await backend.run(tell_supervisor, backend.config.path, verb, body.node)


def tell_supervisor(path: str, verb: str, node: NodeId) -> str:
    """Have the supervisor carry out a command; return its line."""
    settings = load(path)
    with ControlClient.of(settings) as control:
        return control.ask(verb, node, timeout_s=patience_s(settings)).message


def cut_network(path: str, groups: list[str]) -> str:
    """Cut the links between groups, each given as ``n1,n2``; return a line about it."""
    settings = load(path)
    return faults.partition(settings, processes(settings), groups, one_way=False)


def heal_network(path: str) -> str:
    """Restore all links; return a line about it."""
    settings = load(path)
    return faults.heal(settings, processes(settings))


def load(path: str) -> Config:
    """Return the configuration as it is now; raise `InvalidRequest` if it does not allow faults."""
    settings = configuration.load(path or None)
    if settings.discovery.dns is not None:
        raise InvalidRequest("faults need a cluster of zraft cluster up")
    if settings.cluster.faults == "disabled":
        raise InvalidRequest(f"{path}: cluster.faults: disabled")
    return settings


def processes(settings: Config) -> dict[NodeId, dict[str, Any]]:
    """Return what the supervisor says of the process of each node."""
    with ControlClient.of(settings) as control:
        return {row["node"]: row for row in control.ask("status", timeout_s=_STATUS_S).result["nodes"]}
