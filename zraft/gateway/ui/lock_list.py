"""Who holds and awaits each lock, as the page lists it."""

import time
from itertools import groupby
from operator import attrgetter
from typing import Any

from zraft.client.asynchronous import AsyncClient
from zraft.client.lock_holders import Contender
from zraft.gateway.shared import Shared
from zraft.gateway.ui import shown_text
from zraft.gateway.ui.key_list import TEXT_BYTES, beginning

LOCKS_MAX = 100
"""How many locks are shown."""
PLACES_MAX = 10
"""How many programs are shown in the queue of each lock."""
FRESH_S = 1.0
"""How long all pages get the same list, at least."""
QUERIES_PER_S = 500
"""The list is cached long enough to stay within this rate of queries.

A list takes a query for each lease, and up to three for each program.
"""


class LockList:
    """Lists locks and elections for all pages."""

    def __init__(self, store: AsyncClient) -> None:
        self._store = store
        self._reading = Shared(self._read)
        self._listed: dict[str, Any] = {}
        self._read_at = 0.0
        self._fresh_s = 0.0

    async def answer(self) -> dict[str, Any]:
        """Return the first locks by name, how many there are, and how old this is."""
        if time.monotonic() - self._read_at >= self._fresh_s:
            await self._reading.answer()
        return self._listed | {"age_s": round(time.monotonic() - self._read_at)}

    async def _read(self) -> None:
        leases = await self._store.leases.numbers()
        found = await self._store.locks()
        queues = [list(queue) for _, queue in groupby(found, attrgetter("name"))]
        self._listed = {"locks": [_lock(queue) for queue in queues[:LOCKS_MAX]], "count": len(queues)}
        self._read_at = time.monotonic()
        self._fresh_s = max(FRESH_S, (len(leases) + 3 * len(found)) / QUERIES_PER_S)


def _lock(queue: list[Contender]) -> dict[str, Any]:
    first = queue[0]
    return {
        "name": shown_text.shown(first.name),
        "taken_by": None if first.behind is None else shown_text.shown(first.behind),  # A key that is no program's.
        "places": [_contender(each) for each in queue[:PLACES_MAX]],
        "count": len(queue),
    }


def _contender(each: Contender) -> dict[str, Any]:
    """Return what the page shows of one program that holds a lock, or waits for it."""
    value = beginning(each.value)
    shown: dict[str, Any] = {
        "holds": each.holds,
        "host": None if each.host is None else shown_text.shown(each.host[:TEXT_BYTES]),
        "pid": each.pid,
        "token": each.token,
        "lease": f"{each.lease:x}",
        "value": value["text"],
    }
    if value["is_cut"]:
        shown["is_cut"] = True
    if each.kind:
        shown |= {"kind": each.role, "since_ms": each.since_ms}
    return shown
