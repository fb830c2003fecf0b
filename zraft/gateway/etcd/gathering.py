"""Lets the calls of gRPC reach the cluster together.

grpcio hands over one call in each turn of the event loop, however many wait. Sent one by one, each would cost the nodes a whole round.
"""

import asyncio

LOOK_S, LOOKS_MAX = 0.001, 12
"""How often to look whether calls still come, and how many times at most."""


class Gathering:
    """Holds calls back while more keep coming. One that is alone does not wait."""

    def __init__(self) -> None:
        self._under_way = self._arrived = 0
        self._gate: asyncio.Event | None = None

    async def __aenter__(self) -> None:
        if self._under_way or self._gate is not None:
            self._arrived += 1
            if self._gate is None:
                self._gate = asyncio.Event()
                self._look(self._gate, LOOKS_MAX, 0)
            await self._gate.wait()
        self._under_way += 1

    async def __aexit__(self, *error: object) -> None:
        self._under_way -= 1

    def _look(self, gate: asyncio.Event, left: int, seen: int) -> None:
        if left and seen != self._arrived:
            asyncio.get_running_loop().call_later(LOOK_S, self._look, gate, left - 1, self._arrived)
        else:
            self._gate = None
            gate.set()
