"""Reads the requests of a stream while earlier ones are answered, so that they can be answered in batches."""

import asyncio
from typing import Any

from zraft.gateway.etcd.service import Requests

_COUNT_MAX = 64
"""A batch ends when it has this many requests."""
_BYTES_MAX = 16 << 10
"""It also ends with the request that reaches this size."""


class ReadAhead:
    """The batches of one stream. Run `fill` as a task."""

    def __init__(self, requests: Requests) -> None:
        self._requests = requests
        self._bytes = 0
        self._batch: list[Any] = []
        self._error: Exception | None = None
        self._has_news = asyncio.Event()
        """Wakes `take` when there is a request or an error."""
        self._is_awaited = asyncio.Event()
        """Wakes `fill`, which pauses after a full batch, when `take` wants more."""

    async def fill(self) -> None:
        """Read requests until the stream ends."""
        try:
            async for request in self._requests:
                self._batch.append(request)
                self._bytes += request.ByteSize()
                self._has_news.set()
                if len(self._batch) >= _COUNT_MAX or self._bytes >= _BYTES_MAX:
                    self._is_awaited.clear()
                    await self._is_awaited.wait()
        except Exception as error:  # noqa: BLE001 - `take` raises it, after the earlier requests
            self._error = error
            self._has_news.set()

    async def take(self) -> list[Any]:
        """Return the requests that have arrived, waiting for at least one. After the last one, it waits for ever."""
        while not self._batch:
            if self._error is not None:
                raise self._error
            self._has_news.clear()
            self._is_awaited.set()
            await self._has_news.wait()
        batch = self._batch
        self._batch = []
        self._bytes = 0
        return batch
