"""Merges concurrent requests for the same information into one request to the cluster (also called single flight)."""

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Any


class Shared[Answer]:
    """Calls `ask` once for all callers that wait for its answer at the same time.

    Later callers get the same answer while it is at most `fresh_s` old.
    """

    def __init__(self, ask: Callable[[], Coroutine[Any, Any, Answer]], fresh_s: float = 0.0) -> None:
        self._ask = ask
        self._fresh_s = fresh_s
        self._task: asyncio.Task[Answer] | None = None
        self._answered_at = 0.0

    async def answer(self, *, is_fresh: bool = False) -> Answer:
        """Return the shared answer; `is_fresh` bypasses the cache.

        If a caller is cancelled, the others still get the answer.
        """
        if self._task is None or (self._task.done() and (is_fresh or not self._is_fresh(self._task))):
            self._task = asyncio.create_task(self._ask())
            self._task.add_done_callback(self._note)
        return await asyncio.shield(self._task)

    def _note(self, task: asyncio.Task[Answer]) -> None:
        """Remember when the answer came.

        Asking for its error here keeps asyncio from reporting it, if no caller is left to receive it.
        """
        self._answered_at = time.monotonic()
        if not task.cancelled():
            task.exception()

    def _is_fresh(self, task: asyncio.Task[Answer]) -> bool:
        has_failed = task.cancelled() or task.exception() is not None
        return not has_failed and time.monotonic() - self._answered_at < self._fresh_s
