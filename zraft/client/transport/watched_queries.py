"""Collects all watched queries of a client into one request, within the limits.

A watched query waits at the leader until its answer changes; see `zraft.client.query_watch`.
"""

from collections import deque
from typing import Any

from zraft.client.calls.call import Call
from zraft.client.transport.batches import BATCH_BYTES_MAX
from zraft.errors import (
    TooLarge,
)

WATCHED_MAX = 10_000
"""How many queries a client may watch at a time. Together they may have `BATCH_BYTES_MAX`."""
REPLACE_EACH_S = 20e-6
"""The minimum time between replacements of the long-poll request, per watched query, as each costs the leader work."""


def take_watched(queue: deque[Call[Any]], calls: list[Call[Any]]) -> None:
    """Move the watched queries that are still wanted from `queue` to `calls`; fail those beyond the limits."""
    size = 0
    for _ in range(len(queue)):  # Not those that other threads submit meanwhile.
        call = queue[0]
        if call.is_wanted and (len(calls) >= WATCHED_MAX or size + len(call.payload) > BATCH_BYTES_MAX):
            call.fail_queued(_watched_too_much_error())
        elif call.is_wanted and call.start():
            calls.append(call)
            size += len(call.payload)
        queue.popleft()  # Last, so that an interrupt loses no call.


def _watched_too_much_error() -> TooLarge:
    return TooLarge(
        f"a client can watch {WATCHED_MAX:,} queries at a time, with {BATCH_BYTES_MAX:,} bytes in all; "
        "watch fewer or shorter ones, or open another client"
    )
