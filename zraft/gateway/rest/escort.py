"""The REST API of the escort demo: nodes, their positions, elections, leaders and logs.

Each answer has a status, data, and a message in words. Without a leader, an answer has what the nodes that answer know,
and the message says that it is not confirmed.

In the demo, each node has a position on a plane. When the leader moves, the other nodes follow it as its *escort*.
"""

from collections.abc import Callable, Mapping
from concurrent.futures import Future
from typing import Annotated, Any, cast

import msgspec
from fastapi import APIRouter, Depends, HTTPException, Query, Request
from fastapi.responses import Response
from fastapi.routing import APIRoute
from pydantic import BaseModel, ConfigDict

from zraft.client.calls.caller import Caller
from zraft.client.client import Client
from zraft.client.history import Candidacy, ElectionRecord, HistoryClient, LeaderPeriod
from zraft.client.transport.status import ask_statuses, elected
from zraft.cluster.local_records import LocalRecords
from zraft.config import Config
from zraft.errors import InvalidRequest, NotFound, Unavailable
from zraft.gateway.access import Right, needs
from zraft.gateway.backend import Backend
from zraft.gateway.dependencies import Cluster
from zraft.gateway.problems import EnvelopeRoute, Json, Problem, refuse_other_methods
from zraft.gateway.rest.parameters import Within, check_query
from zraft.machines.escort import commands
from zraft.raft.types import Cause, NodeId, Term
from zraft.text import iso, spoken
from zraft.wire.names import present
from zraft.wire.requests import From, Status

LOG_ENTRIES = 100
"""How many entries of each log are shown by default."""
LOG_ENTRIES_MAX = 500
"""How many are shown at most."""
PATIENCE = 0.4
"""The share of the timeout for each request about the history. One goes to all nodes, and one to the leader."""


class Envelope(BaseModel):
    """The envelope of all answers."""

    model_config = ConfigDict(use_attribute_docstrings=True)

    status: str = "OK"
    """``OK``, or the HTTP status as text."""
    data: Any = None
    message: Any = ""
    """What was done or what is missing, in words; for ``/status`` an object."""


class EscortRoute(EnvelopeRoute):
    """A route of this API."""

    async def refuse(self, request: Request, problem: Problem) -> Response:
        """Answer an error in an `Envelope`."""
        envelope = Envelope(status=str(problem.code), message=problem.reason)
        return Json(envelope.model_dump(), problem.code, problem.headers)

    def check(self, request: Request) -> None:
        """Refuse a parameter that would be ignored."""
        check_query(self, request)


def _errors(*codes: int) -> dict[int | str, dict[str, Any]]:
    """Return the documentation of the errors that a route can answer."""
    reasons = {
        400: "The request can never succeed.",
        403: "The page of another site sent this, or the user has no right to change data.",
        404: "There is no such node or term.",
        422: "A parameter is unknown, repeated or invalid.",
        503: "No node answers, or there is no leader. The reason says whether a change may have happened.",
    }
    return {code: {"model": Envelope, "description": reasons[code]} for code in codes}


router = APIRouter(route_class=EscortRoute, tags=["nodes, elections and escort"], responses=_errors(422, 503))


Ip = Annotated[
    str | None, Query(max_length=300, description="Only this node: its name, or its address with or without port.")
]
OneTerm = Annotated[Annotated[int, Within(1, (1 << 63) - 1)] | None, Query(description="Only this term.")]


@router.get("/status")
async def show_gateway(backend: Cluster, request: Request) -> Envelope:
    """Show what the gateway knows of the cluster, and the operations of this API."""
    answers = await backend.statuses()
    known = {node: status for node, status in answers.items() if status is not None}
    leader = elected(known, len(answers))
    host, port = request.scope.get("server") or (None, None)
    data = {
        "cluster": backend.config.cluster.name,
        "leader": None if leader is None else leader.leader,
        "term": max((status.term for status in known.values()), default=None),
        "nodes": list(answers),
        "silent": [node for node in answers if node not in known],
    }
    note = "An API for the nodes of a cluster and their escort; all other answers have a text here."
    endpoints = [_endpoint(route) for route in router.routes if isinstance(route, APIRoute) and route.include_in_schema]
    return Envelope(data=data, message={"internal_ip": host, "port": port, "note": note, "endpoints": endpoints})


def _endpoint(route: APIRoute) -> dict[str, str]:
    parameters = "&".join(f"{each.alias}=<{each.alias}>" for each in route.dependant.query_params)
    locator = f"{route.path}?{parameters}" if parameters else route.path
    return {"method": min(route.methods or ()), "locator": locator, "description": route.summary or ""}


# -- nodes -------------------------------------------------------------------------------------------------------------


@router.get("/nodes", responses=_errors(400, 404))
async def list_nodes(backend: Cluster, ip: Ip = None) -> Envelope:
    """List all nodes with their roles, or show all about one node."""
    answers = await _answers(backend)
    if ip is None:
        return Envelope(data=[_brief(backend.config, *item) for item in answers.items()], message=_heard(answers))
    node = find_node(backend.config, ip)
    status = answers.get(node)
    if status is None:
        raise Unavailable(f"{node} does not answer")
    positions, note = await _places(backend, answers)
    return Envelope(data=_full(backend.config, node, status, positions), message=_text(f"this is {node}", note))


@router.get("/nodes/full")
async def list_nodes_in_full(backend: Cluster) -> Envelope:
    """Show all about all nodes: address, age, term, log and position."""
    answers = await _answers(backend)
    positions, note = await _places(backend, answers)
    rows = [
        {"status": "OK" if status else "503", "message": _full(backend.config, node, status, positions)}
        for node, status in answers.items()
    ]
    return Envelope(data=rows, message=_text(_heard(answers), note))


@router.get("/nodes/position")
async def list_positions(backend: Cluster) -> Envelope:
    """Show the position of each node in the escort."""
    positions, note = await _places(backend, await _answers(backend))
    rows = [{"node": node, "position": position} for node, position in positions.items()]
    return Envelope(data=rows, message=_text("the positions of all nodes", note))


async def _answers(backend: Backend) -> Mapping[NodeId, Status | None]:
    """Return the status of each node; raise `Unavailable` if there is none."""
    answers = await backend.statuses()
    if not any(answers.values()):
        raise Unavailable(f"none of {', '.join(answers)} answers; is the cluster running? zraft cluster up")
    return answers


async def _places(
    backend: Backend, answers: Mapping[NodeId, Status | None]
) -> tuple[dict[NodeId, tuple[float, float] | None], str]:
    """Return the position of each node, and a note if no leader has confirmed them."""
    known = {node: status for node, status in answers.items() if status is not None}
    has_leader = elected(known, len(answers)) is not None
    source = From.LEADER if has_leader else From.STALE
    query = commands.encode(commands.AskFormation())
    future = backend.client.submit_query(commands.MACHINE, query, commands.decode_formation, source)
    formation: commands.Formation = await backend.result(future)
    positions = {
        stand.node: None if stand.position is None else commands.units(stand.position) for stand in formation.stands
    }
    note = "" if has_leader else "positions are not confirmed: there is no leader"
    return positions, note


def _brief(config: Config, node: NodeId, status: Status | None) -> dict[str, Any]:
    return {
        "_name": node,
        "address": present(config.node(node).client),
        "state": None if status is None else status.role,
        "term": None if status is None else status.term,
        "leader": None if status is None else status.leader,
    }


def _full(
    config: Config, node: NodeId, status: Status | None, places: Mapping[NodeId, tuple[float, float] | None]
) -> dict[str, Any]:
    """Return all about a node; without ``age`` and most of ``node`` if it does not answer."""
    host, port = _host_and_port(config.node(node).client)
    about = _brief(config, node, status) | {"_position": places.get(node)}
    if status is not None:
        left_out = ("log", "members", "node", "role", "term", "leader")
        about |= {key: value for key, value in msgspec.to_builtins(status).items() if key not in left_out}
    age = None if status is None else {"uptime_s": status.uptime_s, "uptime": f"up {spoken(status.uptime_s)}"}
    return {"name": node, "internal_ip": host, "port": port, "age": age, "node": about}


def _heard(answers: Mapping[NodeId, Status | None]) -> str:
    """Return a message that names the nodes that do not answer."""
    silent = [node for node, status in answers.items() if status is None]
    return f"no answer from {', '.join(silent)}" if silent else "all nodes answer"


def _text(*parts: str) -> str:
    """Join the parts of a message that are not empty."""
    return "; ".join(part for part in parts if part)


def find_node(config: Config, text: str) -> NodeId:
    """Return the node with this name or address.

    Raises
    ------
    NotFound
        There is none.
    InvalidRequest
        Several nodes have this address.
    """
    wanted = text.strip()
    names = [node.id for node in config.nodes]
    if wanted in names:
        return wanted
    found = [
        node.id
        for node in config.nodes
        if any(
            wanted in (host, f"{host}:{port}") for host, port in map(_host_and_port, (node.client, node.peer)) if host
        )
    ]
    if not found:
        raise NotFound(f"there is no node with this name or address; there are {', '.join(names)}")
    if len(found) > 1:
        raise InvalidRequest(f"{', '.join(found)} have this address; give a name, or the address with its port")
    return found[0]


def _host_and_port(endpoint: str) -> tuple[str | None, int | None]:
    """Return host and port of an endpoint; None for a Unix socket."""
    if not endpoint.startswith("tcp://"):
        return None, None
    host, _, port = present(endpoint).removeprefix("tcp://").rpartition(":")
    return host.strip("[]"), int(port)


# -- moves -------------------------------------------------------------------------------------------------------------


async def _same_origin(request: Request) -> None:
    """Refuse a GET request that the page of another site has caused, as by an image or a link.

    Over plain HTTP to another host, a browser does not say which site that was, so every request of a browser is
    refused. A page can leave out the referrer and choose ``Accept``, but it can neither rename the browser nor
    remove its languages.
    """
    headers = request.headers
    is_browser = "referer" in headers or ("accept-language" in headers and "Mozilla/" in headers.get("user-agent", ""))
    # "none" means that no page has caused the request. That is assumed for a program, but not for a browser.
    site = headers.get("sec-fetch-site", "unknown" if is_browser else "none")
    if site not in ("same-origin", "none"):
        raise HTTPException(403, "a page of another site must not move the escort; send a POST request from a program")


Distance = Annotated[float, Within(-1_000_000, 1_000_000), Query(description="Units; at most three decimals count.")]


@router.get("/nodes/move", dependencies=[needs(Right.WRITE), Depends(_same_origin)], responses=_errors(400, 403))
@router.post("/nodes/move", dependencies=[needs(Right.WRITE)], responses=_errors(400, 403))
async def move_nodes(
    backend: Cluster, request: Request, x: Distance | None = None, y: Distance | None = None
) -> Envelope:
    """Move the leader by x and y, and with it all nodes. One of both may be missing."""
    if (await request.body()).strip() not in (b"", b"{}"):
        raise InvalidRequest("the body would be ignored; put x and y into the address: /nodes/move?x=1&y=2")
    if x is None and y is None:
        raise InvalidRequest("x and y are missing; put them into the address: /nodes/move?x=1&y=2")
    step = await backend.result(backend.client.escort.submit_move(x or 0, y or 0))
    message = f"Nodes moved successfully. Controlled by leader {step.leader}"
    return Envelope(data=msgspec.to_builtins(step), message=message)


refuse_other_methods(router, "/nodes/move", "GET", "POST")


# -- elections and leaders ---------------------------------------------------------------------------------------------


@router.get("/elections", responses=_errors(404))
async def list_elections(backend: Cluster, term: OneTerm = None) -> Envelope:
    """Show candidates and votes of all elections by term, or of one term."""
    found, notes = await _history(
        backend, "elections", term, lambda history, note: history.elections(term, note=note, unconfirmed=True)
    )
    return _by_term({each.term: _election(each) for each in found}, term, "election", notes)


@router.get("/leaders", responses=_errors(404))
async def list_leaders(backend: Cluster, term: OneTerm = None) -> Envelope:
    """Show the leaders of all terms, how long each led and why that ended, or the leader of one term."""
    found, notes = await _history(
        backend, "leaders", term, lambda history, note: history.leader_periods(term, note=note)
    )
    return _by_term({each.term: _leader(each) for each in found}, term, "leader", notes)


class _Hurried:
    """A stand-in for a client's `Caller` that gives up early, and passes everything else on to the real one.

    So a request that asks the cluster several times is still answered within the gateway's timeout.
    """

    def __init__(self, client: Client) -> None:
        self._caller = client._caller
        self.timeout_s = PATIENCE * client.timeout_s

    def __getattr__(self, name: str) -> Any:
        return getattr(self._caller, name)

    def wait[Result](self, future: Future[Result]) -> Result:
        """Wait for a future of this client and return its result."""
        try:
            return future.result(self.timeout_s)
        except TimeoutError:
            future.cancel()
            raise Unavailable("the leader did not answer in time") from None


async def _history[Result](
    backend: Backend,
    name: str,
    term: Term | None,
    read: Callable[[HistoryClient, Callable[[str], None]], list[Result]],
) -> tuple[list[Result], list[str]]:
    """Return what `read` finds in the history, and the notes about what is missing.

    `read` runs in a thread. It gets the history, and a function that takes a note. Concurrent requests for all terms
    share one result, which is cached under `name`.
    """

    async def ask() -> tuple[list[Result], list[str]]:
        notes: list[str] = []
        history = HistoryClient(cast(Caller, _Hurried(backend.client)))
        history.records = LocalRecords(backend.config)
        return await backend.run(read, history, notes.append), notes

    return await (backend.share(name, ask) if term is None else ask())


def _by_term(found: dict[Term, dict[str, Any]], term: Term | None, noun: str, notes: list[str]) -> Envelope:
    """Return everything by term, or the item of one term; raise `NotFound` if nothing is known of it."""
    if term is not None and term not in found:
        raise NotFound(_text(f"No {noun} for term (Term {term})", *notes))
    data = {str(each): about for each, about in found.items()} if term is None else found[term]
    return Envelope(data=data, message=_text(f"Successfully fetched {noun}{'s' if term is None else ''}", *notes))


def _election(election: ElectionRecord) -> dict[str, Any]:
    candidates = [_candidate(each) for each in election.candidacies]
    return {"term": election.term, "leader": election.leader, "candidates": candidates}


def _candidate(candidacy: Candidacy) -> dict[str, Any]:
    about: dict[str, Any] = msgspec.to_builtins(candidacy)
    wall_ms = about.pop("wall_ms")
    return about | {"by_timeout": candidacy.cause == Cause.TIMEOUT, "time": iso(wall_ms)}


def _leader(period: LeaderPeriod) -> dict[str, Any]:
    return {
        "_name": period.node,
        "term": period.term,
        "timestamp": period.from_ms / 1_000,
        "from": iso(period.from_ms),
        "to": None if period.to_ms is None else iso(period.to_ms),
        "why": period.why or None,
    }


# -- logs --------------------------------------------------------------------------------------------------------------

Last = Annotated[int, Within(1, LOG_ENTRIES_MAX), Query(description="How many entries of each log, the newest first.")]


@router.get("/logs", responses=_errors(400, 404))
async def show_logs(backend: Cluster, ip: Ip = None, last: Last = LOG_ENTRIES) -> Envelope:
    """Show the newest entries in the logs of all nodes, or of one node."""
    await _answers(backend)  # Finds nodes that joined later.
    nodes = [node.id for node in backend.config.nodes] if ip is None else [find_node(backend.config, ip)]
    answers = await backend.run(ask_statuses, backend.config, nodes, last)
    if not any(answers.values()):
        raise Unavailable(f"no answer from {', '.join(nodes)}")
    rows = [_log(backend.config, node, status) for node, status in answers.items()]
    data = rows if ip is None else rows[0]["message"]
    return Envelope(data=data, message=_heard(answers))


def _log(config: Config, node: NodeId, status: Status | None) -> dict[str, Any]:
    host, port = _host_and_port(config.node(node).client)
    entries = None if status is None else msgspec.to_builtins(status.log)
    return {
        "status": "OK" if status else "503",
        "message": {"name": node, "internal_ip": host, "port": port, "logs": entries},
    }
