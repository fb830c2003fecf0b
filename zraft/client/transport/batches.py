"""Forms batches of queued calls, and checks the shape of their answers."""

from collections import deque
from typing import Any

from zraft.client.calls.call import Call
from zraft.client.transport.retries import PendingRequest
from zraft.wire import requests
from zraft.wire.requests import (
    Answer,
    Outcome,
)

BATCH_COUNT_MAX = 1_024
QUERY_COUNT_MIN = 16
"""The lowest limit for a batch of queries. It costs little to send so many again."""
BATCH_BYTES_MAX = 1 << 20
"""The maximum payload size of a batch. A single call may be larger."""
DEFERRED = bytes([Answer.DEFERRED])
"""A node's answer to a call that it has not carried out, and that must be sent again in the next batch."""


class Lane:
    """A queue of queries, of which one batch is in flight at a time."""

    def __init__(self) -> None:
        self.queue: deque[Call[Any]] = deque()
        self.request: PendingRequest | None = None
        self.count_max = BATCH_COUNT_MAX
        """The most queries per batch. Lowered after a node defers some, so that each is not sent many times."""


def next_count_max(answers: list[bytes], count_max: int) -> int:
    """Return the limit for the next batch: twice as many calls as the node has taken of the answered one."""
    taken = answers.index(DEFERRED) if answers[-1] == DEFERRED else count_max
    return min(max(1, 2 * taken), BATCH_COUNT_MAX)


def take_batch(queue: deque[Call[Any]], calls: list[Call[Any]], count_max: int) -> None:
    """Move the next batch from `queue` to `calls`: for one machine and source, within the limits.

    The batch ends before a call that is *held back*: one that must wait for the answer to an earlier query. Cancelled
    calls, for which `start` returns False, are dropped.
    """
    size = 0
    machine = queue[0].machine
    source = queue[0].source
    while queue and len(calls) < count_max:
        call = queue[0]
        size += len(call.payload)
        if call.machine != machine or call.source != source or (size > BATCH_BYTES_MAX and calls):
            break
        if call.waits_for and call.is_held_back:
            break
        if call.start():
            calls.append(call)
        queue.popleft()  # Last, so that an interrupt loses no call.


def is_carried_out(request: PendingRequest, reply: requests.Reply) -> bool:
    """Return whether a reply answers all commands of a batch, so that none goes back into the queue."""
    is_done = reply.outcome == Outcome.DONE and is_answer_list(reply.result, len(request.calls))
    return is_done and DEFERRED not in reply.result


def is_answer_list(result: object, length: int) -> bool:
    """Return whether the result of a reply is a list with one answer for each of `length` calls."""
    return isinstance(result, list) and len(result) == length
