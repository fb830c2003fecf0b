"""Tells load balancers, orchestrators and etcd's clients whether the node works, and whether the cluster does.

A gateway speaks for one node, or for the leader. What each path then says:

=============================  ==========================================  ===========================================
path                           for one node                                for the leader
=============================  ==========================================  ===========================================
``/livez``                     its event loop, disk and guard work         this gateway works
``/readyz``, ``/health``       a linearizable read through it succeeds     a linearizable read succeeds
``/health?serializable=true``  the same as ``/livez``                      any node works
=============================  ==========================================  ===========================================

``/readyz`` and ``/health`` also fail if the leader reports that it can commit nothing, or that a
newer generation serves.

``/livez`` never depends on other nodes, and an orchestrator restarts nothing because a quorum is missing.
"""

import asyncio
from typing import Annotated, Any

from fastapi import APIRouter, Query
from fastapi.responses import JSONResponse, PlainTextResponse

from zraft import __version__
from zraft.admin.observe.health import EMPTY_READ, trouble, why_not_ready
from zraft.client.transport.status import TIMEOUT_S, ask_nodes, ask_statuses
from zraft.errors import AccessDenied, Unavailable
from zraft.gateway.backend import Backend
from zraft.gateway.shared import Shared
from zraft.raft.types import NodeId
from zraft.wire.requests import Outcome

ETCD_SERVER = "3.5.30"
"""The version of etcd that the gateway reports. Clients choose the prefix of their paths by it."""
ETCD_CLUSTER = "3.5.0"
"""The version that it reports for the whole cluster."""


class Health:
    """The health checks of the node for which the gateway speaks.

    Each method returns what is wrong, as text; empty if nothing is. Concurrent callers share one request to the
    cluster.
    """

    def __init__(self, backend: Backend, timeout_s: float) -> None:
        self._backend = backend
        self._timeout_s = timeout_s
        self._reader = backend.node
        """The node at which to read next; None before the first read for the leader."""
        self._work = Shared(self._ask_work)
        self._read = Shared(self._ask_read)

    async def alive(self) -> str:
        """Return why this node, or this gateway if it speaks for the leader, does not work."""
        return "" if self._backend.node is None else await self.works()

    async def works(self) -> str:
        """Return why the node does not work; if the gateway speaks for the leader, why no node does."""
        return await self._limited(self._work)

    async def reads(self) -> str:
        """Return why a linearizable read fails."""
        return await self._limited(self._read)

    async def _limited(self, question: Shared[str]) -> str:
        """Return the result of a check, or a text that says that it has timed out."""
        try:
            async with asyncio.timeout(self._timeout_s):
                return await question.answer()
        except TimeoutError:
            return f"no answer within {self._timeout_s:g} s"

    async def _ask_work(self) -> str:
        try:
            if self._backend.node is not None:
                return trouble(await self._backend.own_status())
            answers = [status for status in (await self._backend.statuses()).values() if status is not None]
        except (Unavailable, AccessDenied) as error:
            return str(error)
        return min(map(trouble, answers), default="no node answers")  # Empty if any node works: that text sorts first.

    async def _ask_read(self) -> str:
        """Read at the node that was used last. If that fails, find the node to use by its status, and read there.

        The status is not asked first, because that takes half a second while any node is down.
        """
        try:
            if self._reader is not None:
                failure = await self._read_at(self._reader, TIMEOUT_S)
                if not failure:
                    return ""
            self._reader = (await self._backend.own_status()).node
            return await self._read_at(self._reader, self._timeout_s)
        except (Unavailable, AccessDenied) as error:
            return str(error)

    async def _read_at(self, node: NodeId, timeout_s: float) -> str:
        """Send a read; return why it fails."""
        config = self._backend.config
        if all(each.id != node for each in config.nodes):
            return f"{node} is no member any more"
        reply = (await self._backend.run(ask_nodes, config, EMPTY_READ, nodes=[node], timeout_s=timeout_s))[node]
        if reply is None:
            return f"{node} does not answer"
        if reply.outcome == Outcome.DONE:
            return await self._ask_writes(reply.leader)
        return f"{node}: {reply.message}"

    async def _ask_writes(self, leader: NodeId | None) -> str:
        """Return why the leader can commit nothing, if it reports that.

        A read does not show this, because voters whose logs are stuck still confirm reads.
        """
        config = self._backend.config
        # A list with the leader, or an empty one if the configuration does not have it.
        known_leader = [each.id for each in config.nodes if each.id == leader]
        answers = await self._backend.run(ask_statuses, config, known_leader) if known_leader else {}
        return "".join(why_not_ready(status) for status in answers.values() if status is not None)


def routes(backend: Backend, timeout_s: float) -> APIRouter:
    """Return the routes of this module; see `Health` for the parameters."""
    router = APIRouter(tags=["probes"])
    health = Health(backend, timeout_s)
    failure: dict[int | str, dict[str, Any]] = {503: {"description": "The reason, as text"}}

    @router.get(
        "/livez",
        summary="Whether this node works",
        description="Never depends on other nodes. A gateway that speaks for the leader answers for itself.",
        response_class=PlainTextResponse,
        responses=failure,
    )
    async def livez() -> PlainTextResponse:
        return _plain(await health.alive())

    @router.get(
        "/readyz",
        summary="Whether a linearizable read succeeds",
        response_class=PlainTextResponse,
        responses=failure,
    )
    async def readyz() -> PlainTextResponse:
        return _plain(await health.reads())

    @router.get("/health", summary="Whether a linearizable read succeeds, in etcd's form", responses=failure)
    async def etcd_health(
        serializable: Annotated[str, Query(description="true: ask only this node")] = "false",
    ) -> JSONResponse:
        reason = await (health.works() if serializable == "true" else health.reads())
        return JSONResponse({"health": "false" if reason else "true", "reason": reason}, 503 if reason else 200)

    @router.get("/version", summary="The versions of zraft, and of etcd's API")
    async def version() -> JSONResponse:
        return JSONResponse({"etcdserver": ETCD_SERVER, "etcdcluster": ETCD_CLUSTER, "zraft": __version__})

    for path, answer in (("/livez", livez), ("/readyz", readyz), ("/health", etcd_health), ("/version", version)):
        router.add_api_route(path, answer, methods=["HEAD"], include_in_schema=False)
    return router


def _plain(reason: str) -> PlainTextResponse:
    return PlainTextResponse(reason or "ok", 503 if reason else 200)
