"""Finds out whether the cluster has a leader, for the calls with the metadata ``hasleader``.

A successful linearizable read proves that there is one. While that read is pending, the gateway asks its node for how
long it has been without a leader.
"""

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from math import inf

from zraft.client.calls.on_behalf import on_behalf_of
from zraft.errors import Unavailable, ZraftError
from zraft.gateway.backend import Backend
from zraft.gateway.shared import Shared
from zraft.raft.types import Role
from zraft.wire.requests import Status

FRESH_S = 1.0
"""For how long a successful read counts as proof, and how often the leader is checked for streams."""
ASK_S = 0.05
"""How long to wait for the read before each request for the node's status."""
CALL_TIMEOUTS = 1
"""After how many election timeouts without a leader a call is refused. A usual failover is shorter."""
STREAM_TIMEOUTS = 3
"""After how many a stream ends."""


class Leadership:
    """Checks for a leader, once for all calls. `on_loss` ends the streams that need one."""

    def __init__(self, backend: Backend, on_loss: Callable[[], None]) -> None:
        self._backend = backend
        self._on_loss = on_loss
        self._answers = Shared(self._ask_leader)
        """The read that proves a leader. Concurrent checks share one."""
        self._for_calls = Shared(lambda: self._is_missing(CALL_TIMEOUTS))
        """The whole check for new calls, which they share too."""
        self._answered_at = -inf
        """When a leader last answered the read."""
        self._missing_since = inf
        """Since when no leader is known; infinite while there is one."""
        self._streams = 0
        """How many streams need a leader. `_watching` runs while there are any."""
        self._watching: asyncio.Task[None] | None = None

    async def is_missing(self) -> bool:
        """Return whether a call that needs a leader is to be refused."""
        return time.monotonic() >= self._answered_at + FRESH_S and await self._for_calls.answer()

    @contextmanager
    def needed(self) -> Iterator[None]:
        """Check for the leader periodically, as long as any such ``with`` block lasts."""
        self._streams += 1
        self._watching = self._watching or asyncio.create_task(self._watch())
        try:
            yield
        finally:
            self._streams -= 1
            if not self._streams:
                self._watching.cancel()
                self._watching = None

    async def _watch(self) -> None:
        while True:
            await asyncio.sleep(FRESH_S)  # Nodes do not announce the loss of a quorum.
            if await self._is_missing(STREAM_TIMEOUTS):
                self._on_loss()

    async def _is_missing(self, timeouts: int) -> bool:
        """Return whether the read fails, or the node has had no leader for this many election timeouts."""
        limit_s = timeouts * self._backend.config.election.timeout_upper_ms / 1_000
        answering = asyncio.create_task(self._answers.answer())
        try:
            while True:
                done, _ = await asyncio.wait([answering], timeout=ASK_S)
                if done:
                    return not answering.result()
                if await self._missing_s() >= limit_s and not answering.done():
                    return True
        finally:
            answering.cancel()

    async def _ask_leader(self) -> bool:
        """Return False if no leader answers. Any other error is left to the call itself."""
        try:
            with on_behalf_of(None):
                await self._backend.store.kv.revision()
        except ZraftError as error:
            if isinstance(error, Unavailable):
                return False
        self._answered_at = time.monotonic()
        self._missing_since = inf
        return True

    async def _missing_s(self) -> float:
        """Return for how long the gateway's node has known no leader.

        A gateway that speaks for the leader goes by all nodes that answer.
        """
        backend = self._backend
        statuses: list[Status | None] = []
        with suppress(ZraftError):  # Then the read decides.
            statuses = [await backend.own_status()] if backend.node else [*(await backend.statuses()).values()]
        known = [each for each in statuses if each is not None]
        now = time.monotonic()
        if not known or any(each.leader for each in known):
            self._missing_since = inf
            return 0.0
        # A node that has been a candidate for some time has had no leader for at least as long.
        candidate_s = max(
            (each.role_s for each in known if each.role in (Role.PRE_CANDIDATE, Role.CANDIDATE)), default=0.0
        )
        self._missing_since = min(self._missing_since, now - candidate_s)
        return now - self._missing_since
