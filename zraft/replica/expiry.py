"""Counts the time of the store's leases on the leader, and ends those that are not kept alive.

The replicated state has the leases and their keys, but no clock. Only the leader knows when each lease was last kept
alive. When one has run out, it proposes a command that removes its keys. From then on nothing saves the lease.

A new leader does not know what its predecessor has heard. So it gives each lease its full time again: a change of leader
can lengthen a lease, and never shortens it. A leader that was paused must not keep alive what its successor has ended.
So a keep-alive counts only after a quorum has confirmed the leader, as for a read.

The command names a lease by its number, and takes effect after all that is in the log already. If a client revokes the lease
there, the number may belong to a new lease by then. So the leader leaves such a lease alone until that entry is applied.
"""

from collections.abc import Callable, Iterable, Iterator
from heapq import heappop, heappush
from math import inf
from typing import TypeVar

import msgspec

from zraft.machines.kv.commands import CHANGES_MAX, MACHINE, Revoke, decode_command, decode_keep_alive
from zraft.machines.machine import Lease
from zraft.machines.state import OWN_SESSION, Machines, Result
from zraft.raft.core import Raft
from zraft.raft.types import Entry, EntryKind, Term
from zraft.wire.requests import Answer, Batch, Outcome

ENDED_MAX = 100
"""How many leases one entry of the log ends. It stops sooner once they have `CHANGES_MAX` keys."""
_encode = msgspec.msgpack.Encoder().encode
_decode_batch = msgspec.msgpack.Decoder(Batch).decode
Decoded = TypeVar("Decoded")


class _Timer(msgspec.Struct):
    """The time of one lease."""

    lease: Lease
    """As it was granted; another lease may get the same number later."""
    ends_at: float


class Expiry:
    """The leases of the store, as their leader counts them.

    Parameters
    ----------
    raft
        The Raft core of the node.
    machines
        The replicated state.
    """

    def __init__(self, raft: Raft, machines: Machines) -> None:
        self._raft = raft
        self._machines = machines
        self._term: Term = 0
        """The term of all fields below."""
        self._timers: dict[int, _Timer] = {}
        self._due: list[tuple[float, int]] = []
        """A heap of times at which to look at a lease. It may have been kept alive since."""
        self._proposed = 0
        """The entry in the log that ends leases."""
        self.deadline = inf
        """When to call `propose` next, if nothing happens before."""

    def propose(self, now: float) -> None:
        """End the leases that have run out, if this node leads. Called in every turn."""
        if not self._machines.leases or not self._raft.is_established:
            self.deadline = inf
            return
        self._add_new(now)
        if self._proposed <= self._raft.log.last_applied and now >= self._next():
            self._end(self._run_out(now), now)
        # While an end is in the log, there is nothing to do before it is applied, and that is a turn of its own.
        self.deadline = self._next() if self._proposed <= self._raft.log.last_applied else inf

    def answer(self, queries: list[bytes], now: float) -> Result:
        """Answer `KeepAlive` queries that a quorum has confirmed."""
        self._add_new(now)
        answers = []
        for query in queries:
            try:
                asked = decode_keep_alive(query)
            except msgspec.MsgspecError:
                answers.append(bytes([Answer.INVALID]) + b"not a question about leases")
                continue
            left = [self._left_ms(number, now, asked.renews) for number in asked.leases]
            answers.append(bytes([Answer.DONE]) + _encode(left))
        return Result(Outcome.DONE, answers)

    def _left_ms(self, number: int, now: float, renews: bool) -> int:
        timer = self._timers.get(number)
        if timer is None or self._machines.leases.get(number) is not timer.lease or now >= timer.ends_at:
            return -1
        if renews:
            timer.ends_at = now + timer.lease.seconds * 1_000
        return int(timer.ends_at - now)

    def _add_new(self, now: float) -> None:
        """Begin to count the leases that were granted since the last turn, the newest ones; in a new term, all."""
        if self._term != self._raft.term:
            self._term, self._timers, self._due, self._proposed = self._raft.term, {}, [], 0
        leases = self._machines.leases
        for number in reversed(leases):
            known = self._timers.get(number)
            if known is not None and known.lease is leases[number]:
                return
            ends_at = now + leases[number].seconds * 1_000
            self._timers[number] = _Timer(leases[number], ends_at)
            heappush(self._due, (ends_at, number))

    def _next(self) -> float:
        return self._due[0][0] if self._due else inf

    def _run_out(self, now: float) -> list[int]:
        """Return some leases that have run out, and forget those that were revoked."""
        found: list[int] = []
        keys = 0
        while self._due and self._due[0][0] <= now and len(found) < ENDED_MAX and keys < CHANGES_MAX:
            _, number = heappop(self._due)
            timer = self._timers.get(number)
            if timer is None or self._machines.leases.get(number) is not timer.lease:
                self._timers.pop(number, None)
            elif timer.ends_at > now:
                heappush(self._due, (timer.ends_at, number))
            else:
                found.append(number)
                keys += len(timer.lease.keys)
        return found

    def _end(self, numbers: list[int], now: float) -> None:
        if not numbers:
            return
        revoked = {*_revoked_by(self._raft.log.unapplied(EntryKind.COMMAND))}
        commands = [_encode(Revoke(number)) for number in numbers if number not in revoked]
        batch = _encode(Batch(OWN_SESSION, 0, MACHINE, commands))
        id = self._raft.propose(EntryKind.COMMAND, batch, now) if commands else None
        self._proposed = 0 if id is None else id.index
        # If an entry is refused, lost or not carried out, its leases are still there then.
        again = now + self._raft.settings.heartbeat_interval_ms
        for number in numbers:
            heappush(self._due, (again, number))


def _revoked_by(entries: Iterable[Entry]) -> Iterator[int]:
    """Yield the numbers of the leases that these entries ask to revoke."""
    batches = (_decoded(_decode_batch, entry.data) for entry in entries)
    commands = (each for batch in batches if batch and batch.machine == MACHINE for each in batch.commands)
    for command in commands:
        if isinstance(decoded := _decoded(decode_command, command), Revoke):
            yield decoded.lease


def _decoded(decode: Callable[[bytes], Decoded], data: bytes) -> Decoded | None:
    """Return what the data means; None if it is invalid, and will be refused when it is applied."""
    try:
        return decode(data)
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return None
