"""Follows the answer to a query of a user's state machine, without polling.

A watch alternates: it asks the query, and then waits at the leader until the answer changes (`zraft.wire.query_watch`).
It does so only while the program waits for it, in that thread or task. So there is nothing to close.

A `Program` is a generator that yields each call or wait, and gets its result. So threads and tasks share this code.
"""

from collections.abc import Callable, Iterator
from math import inf
from typing import Any

import msgspec

from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.calls.future import Wakeup
from zraft.client.calls.operations import Program, Wait, operation
from zraft.client.transport.retries import BACKOFF_UPPER_S
from zraft.errors import ClusterReplaced, OutcomeUnknown, Unavailable, WrongArgument
from zraft.system.clock import monotonic
from zraft.wire.query_watch import Watched, answer_digest
from zraft.wire.requests import QUERY_WATCHES, From

ASK_AGAIN_S = 30.0
"""The interval at which a watch repeats its query anyway, since a busy leader may not accept the long poll."""
_encode = msgspec.msgpack.Encoder().encode


class Following[Result]:
    """The base of the blocking and asyncio query watches; the parameters are those of `Client.query`."""

    def __init__(
        self, caller: Caller, machine: str, query: bytes, read: Callable[[bytes], Result], repeated: bytes = b""
    ) -> None:
        self._caller = caller
        self._machine = machine
        self._query = query
        self._read = read
        self._repeated = repeated or query
        """The query to send after the first answer. For a `Replicated` class, it does not advance cluster time."""

    def __repr__(self) -> str:
        return f"<watch of a query of the state machine {self._machine!r}>"

    def _ask(self, query: bytes = b"") -> Call[bytes]:
        return Call(self._machine, query or self._query, bytes, From.LEADER)

    def _next(self, answer: bytes) -> Program[bytes | None]:
        """Wait until the query's answer differs from `answer`, and return it; None once the client is closed."""
        try:
            return (yield from self._other_than(answer, inf))
        except ClusterReplaced:
            raise
        except Unavailable:
            return None

    def _until(self, predicate: Callable[[Result], object], timeout_s: float | None) -> Program[Result]:
        """Return the first decoded answer for which `predicate` is true; raise `TimeoutError` after `timeout_s`."""
        if not callable(predicate):
            raise WrongArgument(f"until needs a function of the answer, such as bool, not {type(predicate).__name__}")
        until = inf if timeout_s is None else monotonic() + timeout_s
        answer = yield self._ask()
        while not predicate(result := self._read(answer)):
            answer = yield from self._other_than(answer, until)
            if answer is None:
                raise TimeoutError(f"the state machine {self._machine} had no such answer within {timeout_s:g} s")
        return result

    def _other_than(self, answer: bytes, until: float) -> Program[bytes | None]:
        """Wait for an answer that differs from `answer`, retrying through outages; None at the deadline `until`."""
        watched = _encode(Watched(self._machine, self._query, answer_digest(answer)))
        while monotonic() < until:
            try:
                yield from self._await_change(watched, until)
                found: bytes | None = yield from self._within(self._ask(self._repeated), until)
            except ClusterReplaced:
                raise
            except Unavailable, OutcomeUnknown:
                self._caller.connection.check_open()
                yield Wait(Wakeup(), BACKOFF_UPPER_S)  # A plain pause, since nothing rings this wakeup.
                continue
            if found != answer:
                return found
        return None

    def _await_change(self, watched: bytes, until: float) -> Program[None]:
        """Wait at the leader until the answer may have changed, at most for `ASK_AGAIN_S` or until the deadline."""
        call: Call[bytes] = Call(QUERY_WATCHES, watched, bytes, From.LEADER)
        call.extra_s = ASK_AGAIN_S
        try:
            yield from self._within(call, until)
        except Unavailable:
            if monotonic() < call.deadline:  # Otherwise `ASK_AGAIN_S` is over.
                raise
        finally:
            call.is_wanted = False

    def _within(self, call: Call[Any], until: float) -> Program[Any]:
        """Submit a call, and return its result; None if the deadline `until` passes first."""
        if (left_s := until - monotonic()) <= 0:
            return None
        return (yield Wait(self._caller.submit(call), None if left_s == inf else left_s))


class QueryWatch[Result](Following[Result]):
    """Iterates over a query's answers: the current answer, and then each change, until the client is closed.

    Each answer is linearizable. An answer that lasts only for a moment may be skipped. If no leader is found, the first
    answer fails as a query does; after that the watch waits for a leader.
    """

    def __iter__(self) -> Iterator[Result]:
        answer: bytes | None = self._caller.perform(self._ask())
        while answer is not None:
            yield self._read(answer)
            answer = self._caller.perform(self._next(answer))

    @operation
    def until(self, predicate: Callable[[Result], object], timeout_s: float | None = None) -> Program[Result]:
        """Return the first answer, from the present one on, for which `predicate` is true.

        Raises
        ------
        TimeoutError
            There was none within `timeout_s`.
        Unavailable
            The client was closed, or no leader has given the first answer.
        """
        return self._until(predicate, timeout_s)
