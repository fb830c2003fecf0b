"""The buttons of the page that harm the cluster for a test: ``POST /faults/kill``, and so on.

Each asks the supervisor on this host, as ``zraft cluster`` does, and answers with the line that this command prints.
"""

from fastapi import APIRouter, Request
from fastapi.responses import PlainTextResponse
from pydantic import BaseModel, ConfigDict, Field

from zraft.cluster import faults
from zraft.errors import OutcomeUnknown, Unavailable
from zraft.gateway.access import Right, needs
from zraft.gateway.backend import Backend
from zraft.monitor import drill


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


@router.post("/write")
async def write(request: Request) -> str:
    """Put the next key of "Write demo keys"; answer with that key."""
    backend: Backend = request.app.state.backend
    await backend.run(faults.load, backend.config.path)
    key, value = drill.next_write()
    try:
        await backend.store.kv.put(key, value, ttl_s=drill.TTL_S)
    except (Unavailable, OutcomeUnknown) as error:  # Their texts list all nodes, and are too long for the page.
        raise Unavailable("no leader with a quorum answered in time") from error
    return key


@router.post("/{verb}")
async def command(request: Request, verb: drill.Verb, body: OneNode) -> str:
    """Harm one node, or undo that."""
    backend: Backend = request.app.state.backend
    return await backend.run(lambda: faults.carry_out(faults.load(backend.config.path), verb, body.node))


def cut_network(path: str, groups: list[str]) -> str:
    """Cut the links between groups, each given as ``n1,n2``; return a line about it."""
    settings = faults.load(path)
    return faults.partition(settings, faults.rows_of(settings), groups, one_way=False)


def heal_network(path: str) -> str:
    """Restore all links; return a line about it."""
    settings = faults.load(path)
    return faults.heal(settings, faults.rows_of(settings))
