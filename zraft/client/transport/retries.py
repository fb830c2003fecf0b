"""The attempts of a request: retries at other nodes, backoff and deadlines."""

from collections.abc import Callable, Iterable
from random import Random
from typing import Any

from zraft.client.calls.call import Call
from zraft.errors import (
    ZraftError,
)
from zraft.raft.types import NodeId
from zraft.wire import requests

BACKOFF_LOWER_S = 0.005
"""The first backoff after a refusal. The backoff keeps clients from flooding a cluster without a leader."""
BACKOFF_UPPER_S = 0.1
"""The longest backoff."""
RANDOM = Random()  # noqa: S311 - only for the length of pauses


_HINTS_MAX = 2
"""How many leader hints to follow in a row without backoff. Two nodes may name each other as leader for a while."""


class PendingRequest:
    """A request that is sent to one node after the other until one answers it.

    The `id` of `message` is 0: the sender numbers each attempt, to match answers to attempts. `unresolved` decides how
    the calls fail if no attempt is answered: at 0 nothing happened, above 0 the outcome is unknown.

    For commands, `batch` is the third frame, with the same bytes in every attempt. `calls` are in the order of their
    deadlines. `random` draws the jitter of the backoff.
    """

    def __init__(
        self,
        message: requests.Request,
        batch: bytes | None = None,
        calls: Iterable[Call[Any]] = (),
        *,
        random: Random | None = None,
    ) -> None:
        self._random = random or RANDOM
        self.message = message
        self.batch = batch
        self.calls = list(calls)
        self.expired = 0
        """How many of `calls`, from the first, have failed because of their deadline."""
        self.attempts: dict[int, NodeId] = {}
        """Request ids whose answer still counts, and the node of each."""
        self.unresolved = 0
        """Attempts that were handed to ZeroMQ and not refused."""
        self.current: int | None = None
        """The id of the attempt in flight; None while the next attempt waits for `retry_at`."""
        self.sent_at = 0.0
        self.silent_at = 0.0
        """When the current attempt is given up."""
        self.retry_at = 0.0
        self.needs_connection = False
        """Whether no node was connected at the last attempt. The next connection triggers another attempt."""
        self.avoid: NodeId | None = None
        """The node of the last attempt: the next attempt prefers others."""
        self._backoff_s = BACKOFF_LOWER_S
        self._hints = 0
        """The number of leader hints followed since the last backoff."""

    def sent(self, id: int, node: NodeId, silent_at: float) -> None:
        """Record that an attempt was handed to ZeroMQ."""
        self.attempts[id] = node
        self.unresolved += 1
        self.needs_connection = False
        self.current = id
        self.silent_at = silent_at
        self.avoid = node

    def follow_hint(self, now: float) -> None:
        """Retry at once, because a node has named the leader; after too many such hints in a row, pause first."""
        self._hints += 1
        if self._hints > _HINTS_MAX:
            self.back_off(now)
        else:
            self.retry(now)

    def retry(self, now: float) -> None:
        """Make the next attempt due now."""
        self.current = None
        self.retry_at = now

    def back_off(self, now: float) -> None:
        """Make the next attempt due after a pause. The pause doubles each time, and is random to spread clients."""
        self._hints = 0
        self.current = None
        self.retry_at = now + self._backoff_s * self._random.uniform(0.5, 1.0)
        self._backoff_s = min(2 * self._backoff_s, BACKOFF_UPPER_S)

    def wait_for_connection(self, now: float) -> None:
        """Make the next attempt due when a node connects, or after BACKOFF_UPPER_S if none reports a connection."""
        self.needs_connection = True
        self.retry_at = now + BACKOFF_UPPER_S

    def wakes_at(self) -> float:
        """Return when the request needs attention if no answer arrives."""
        at = self.retry_at if self.current is None else self.silent_at
        return min(at, self.calls[self.expired].deadline) if self.expired < len(self.calls) else at

    def expire(self, now: float, make_error: Callable[[], ZraftError]) -> bool:
        """Fail the calls whose deadline has passed; return whether any call is left."""
        while self.expired < len(self.calls) and self.calls[self.expired].deadline <= now:
            self.calls[self.expired].set_exception(make_error())
            self.expired += 1
        return self.expired < len(self.calls)

    def waiting(self) -> list[Call[Any]]:
        """Return the calls that have not failed."""
        return self.calls[self.expired :]
