"""How many writes a second the store has had in the last minutes.

The revision of the store rises by one with each write. The gateway samples it all the time, so that a page has the
history as soon as it opens.
"""

import asyncio
import time
from collections import deque
from itertools import pairwise
from typing import Any, NamedTuple, NoReturn

from zraft.client.asynchronous import AsyncClient
from zraft.errors import AccessDenied, ZraftError

EVERY_S = 2.0
"""How often the revision is read."""
WINDOW_S = 300.0
"""For how long it is kept."""


class Sample(NamedTuple):
    """The revision of the store at one time."""

    at_s: float
    revision: int | None
    """None if the cluster has not told it."""


class WriteRate:
    """Follows the revision of the store.

    `may_be_refused` says that the gateway has a client's key, which may lack the role ``read``. Sampling then begins
    only when a page asks.
    """

    def __init__(self, store: AsyncClient, *, may_be_refused: bool = False) -> None:
        self._store = store
        self._samples: deque[Sample] = deque(maxlen=round(WINDOW_S / EVERY_S) + 1)
        self._error: ZraftError | None = None
        """Why the newest sample has no revision."""
        self._may_try = asyncio.Event()
        """Not set after a refusal of the gateway's key, until a page asks: the leader logs each refusal."""
        if not may_be_refused:
            self._may_try.set()

    async def follow(self) -> NoReturn:
        """Read the revision again and again."""
        while True:
            await self._may_try.wait()
            revision = None
            try:
                revision = await self._store.kv.revision()
                self._error = None
            except ZraftError as error:
                self._error = error
                if isinstance(error, AccessDenied):
                    self._may_try.clear()
            self._samples.append(Sample(time.monotonic(), revision))
            await asyncio.sleep(EVERY_S)

    def answer(self) -> dict[str, Any]:
        """Return the write rates and the newest revision; raise the error if the revision could not be read."""
        self._may_try.set()
        if self._error is not None:
            raise self._error.with_traceback(None)
        return {
            "window_s": WINDOW_S,
            "spans": spans(list(self._samples), time.monotonic()),
            "revision": self._samples[-1].revision if self._samples else None,
        }


def spans(samples: list[Sample], now_s: float) -> list[tuple[float, float, float]]:
    """Return the intervals between samples, oldest first: start and end in seconds ago, and writes a second.

    Intervals next to a sample without a revision are left out, because the cluster may have been recovered meanwhile,
    which skips revisions.
    """
    return [
        (
            round(min(now_s - earlier.at_s, WINDOW_S), 1),
            round(now_s - later.at_s, 1),
            round((later.revision - earlier.revision) / (later.at_s - earlier.at_s), 2),
        )
        for earlier, later in pairwise(samples)
        if earlier.revision is not None and later.revision is not None and now_s - later.at_s < WINDOW_S
    ]
