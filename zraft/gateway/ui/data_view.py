"""The routes that the live page polls for the view that is open: logs, keys, locks, write rate, and the escort.

Like ``/live``, these routes are only for the page. Programs use `rest.kv`.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any
from urllib.parse import unquote_to_bytes

import msgspec
from fastapi import APIRouter, FastAPI, Request

from zraft.client.asynchronous import AsyncClient
from zraft.gateway.dependencies import Cluster
from zraft.gateway.problems import Json
from zraft.gateway.rest.kv import HEADERS, DataRoute
from zraft.gateway.ui.key_list import KeyList
from zraft.gateway.ui.lock_list import LockList
from zraft.gateway.ui.scene import logs_part
from zraft.gateway.ui.write_rate import WriteRate
from zraft.machines.escort import commands as escort
from zraft.monitor.logs import NEWEST

TRAIL_STEPS = 200
"""How many of the escort's last moves are drawn."""
_HEADERS = HEADERS | {"Cache-Control": "no-store"}


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Provide what all pages share while the application runs."""
    store = app.state.backend.store
    app.state.key_list = KeyList(store)
    app.state.lock_list = LockList(store)
    app.state.write_rate = WriteRate(store, may_be_refused=app.state.backend.config.security.key is not None)
    following = asyncio.create_task(app.state.write_rate.follow())
    yield
    following.cancel()
    with suppress(asyncio.CancelledError):
        await following


router = APIRouter(prefix="/data", route_class=DataRoute, lifespan=lifespan, include_in_schema=False)


@router.get("/logs")
async def show_logs(request: Request, columns: int = NEWEST) -> Json:
    """Show the newest entries of each node, and ask the watcher to go on reading the logs for a moment."""
    watcher = request.app.state.live.watcher
    watcher.start()
    watcher.wants_logs = True
    if watcher.logs.refusal:
        return Json({"error": watcher.logs.refusal}, 403, _HEADERS)
    return Json(logs_part(watcher.logs, min(max(columns, 1), 2 * NEWEST)), headers=_HEADERS)


@router.get("/keys")
async def list_keys(
    request: Request, *, prefix: str = "", start: str = "", back: bool = False, fold: bool = False
) -> Json:
    """List some keys. `KeyList.page` describes the parameters; `start` is in percent-encoding, as in its answers."""
    keys: KeyList = request.app.state.key_list
    first = unquote_to_bytes(start)
    return Json(await keys.page(await keys.meant(prefix, first), first, back=back, fold=fold), headers=_HEADERS)


@router.get("/locks")
async def list_locks(request: Request) -> Json:
    """List who holds and awaits each lock."""
    return Json(await request.app.state.lock_list.answer(), headers=_HEADERS)


@router.get("/writes")
async def show_writes(request: Request) -> Json:
    """Show the writes a second of the last minutes."""
    return Json(request.app.state.write_rate.answer(), headers=_HEADERS)


@router.get("/escort")
async def show_escort(backend: Cluster) -> Json:
    """Show the escort demo: the positions of the nodes, and the trail of the leader's last moves."""
    return Json(await backend.share("escort", lambda: _formation(backend.store)), headers=_HEADERS)


async def _formation(store: AsyncClient) -> dict[str, Any]:
    formation = await store.escort.formation()
    trail: list[escort.Vector] = []
    if formation.step:
        query = escort.encode(escort.AskHistory(max(0, formation.step - TRAIL_STEPS)))
        rows = escort.decode_page(await store.query(escort.MACHINE, query)).rows
        trail = [_origin(row) for row in rows if row.step <= formation.step]
    return {**msgspec.to_builtins(formation), "trail": [escort.units(each) for each in trail]}


def _origin(row: escort.Row) -> escort.Vector:
    """Return where the leader was before a move."""
    return row.leader_position[0] - row.move[0], row.leader_position[1] - row.move[1]
