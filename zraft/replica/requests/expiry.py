"""Tracks the TTLs of the store's leases on the leader, and revokes those that are not kept alive.

The replicated state has the leases and their keys, but no clock. Only the leader knows when each lease was last kept
alive. When a lease has expired, the leader proposes a command that removes its keys.
From then on, no keep-alive can save the lease.

A new leader does not know what its predecessor has heard. So it gives each lease its full TTL again: a change of leader
can lengthen a lease, and never shortens it. A leader that was paused must not keep alive what its successor has ended.
So a keep-alive counts only after a quorum has confirmed the leader, as for a read.

The command names a lease by its number, and takes effect after all that is in the log already. If a client revokes the
lease there, the number may belong to a new lease by then. So the leader leaves such a lease alone
until that entry is applied.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from math import inf
from struct import Struct

import msgspec

from zraft.errors import AccessDenied
from zraft.machines.failures import refusal_answer
from zraft.machines.keys.commands import Key
from zraft.machines.kv import confinement
from zraft.machines.kv.commands import CHANGES_MAX, MACHINE, Revoke, decode_command, decode_keep_alive, without_user
from zraft.machines.kv.sorted_keys import SortedKeys
from zraft.machines.machine import Lease
from zraft.machines.state import OWN_SESSION, Machines, Result, answer_all
from zraft.machines.work import SLICE_ITEMS, Work, finish
from zraft.raft.core import Raft
from zraft.raft.types import Entry, EntryKind, Term
from zraft.replica.budget import IsLate
from zraft.wire.requests import Answer, Batch

ENDED_MAX = 1_000
"""The most leases that one log entry revokes; fewer once they have `CHANGES_MAX` keys."""
_REVOKE_BYTES_MAX = 32
"""The maximum size of an encoded `Revoke`."""
_DUE = Struct("!dQ")
"""Packs a due time and a lease number into a sort key. Positive numbers sort as their bytes do."""
_encode = msgspec.msgpack.Encoder().encode
_decode_batch = msgspec.msgpack.Decoder(Batch).decode


class _Timer(msgspec.Struct):
    """The expiry timer of one lease."""

    lease: Lease
    """The lease as it was granted; another lease may get the same number later."""
    ends_at: float
    due: bytes = b""
    """The timer's key in `Expiry._due`."""


class Expiry:
    """Keeps an expiry timer for each lease while this node leads, and answers keep-alives."""

    def __init__(self, raft: Raft, machines: Machines) -> None:
        self._raft = raft
        self._machines = machines
        self._term: Term = 0
        """The term to which the timers belong; 0 unless this node is an established leader."""
        self._timers: dict[int, _Timer] = {}
        self._due = SortedKeys()
        """The timers, sorted by when to check them next. A lease may have been kept alive since."""
        self._changed: deque[int] = deque()
        """Leases that have begun or ended, and whose timers may not show that yet."""
        self._proposed = 0
        """The index of the last proposed entry that revokes expired leases."""
        if machines.space is not None:
            machines.space.on_lease = self._lease_changed

    @property
    def deadline(self) -> float:
        """When to call `propose` next, if nothing happens before."""
        if not self._raft.is_established:
            return inf
        if self._changed or (self._term != self._raft.term and self._machines.leases):
            return 0.0
        # While a revocation is in the log, there is nothing to do before it is applied.
        return self._next_check_at() if self._timers and self._proposed <= self._raft.log.last_applied else inf

    def propose(self, now: float, is_late: IsLate) -> None:
        """Propose to revoke the expired leases, if this node leads. Called in every turn."""
        self.follow_term()
        while self._changed:
            for _ in range(min(SLICE_ITEMS, len(self._changed))):
                self._timer_of(self._changed.popleft(), now)
            if is_late():
                break
        if self._timers and self._proposed <= self._raft.log.last_applied and now >= self._next_check_at():
            self._revoke(self._expired(now), now)

    def answer(self, queries: list[bytes], now: float, is_late: IsLate, key: Key | None = None) -> Result:
        """Answer `KeepAlive` queries that a quorum has confirmed; this node must be an established leader."""

        def answering(query: bytes) -> Work[bytes]:
            yield  # `answer_all` takes a generator.
            # `without_user` splits off the user in whose name a query may be asked.
            user, query = _decoded(without_user, query) or (None, query)
            asked = _decoded(decode_keep_alive, query)
            if asked is None:
                return bytes([Answer.INVALID]) + b"not a question about leases"
            try:
                confinement.check_keep_alive(asked, key, user, self._machines.leases)
            except AccessDenied as refusal:
                return refusal_answer(refusal)
            return bytes([Answer.DONE]) + _encode([self._left_ms(number, now, asked.renews) for number in asked.leases])

        self.follow_term()
        return finish(answer_all(answering, queries, is_late))

    def _left_ms(self, number: int, now: float, renews: bool) -> int:
        """Return the time that a lease has left, after a renewal if `renews`; -1 if it has ended."""
        timer = self._timer_of(number, now)
        if timer is None or now >= timer.ends_at:
            return -1
        if renews:
            timer.ends_at = now + timer.lease.seconds * 1_000
        return int(timer.ends_at - now)

    def _lease_changed(self, number: int) -> None:
        """Note that a lease has begun or ended."""
        if self._term:
            self._changed.append(number)

    def follow_term(self) -> None:
        """Drop all timers when this node no longer leads; as a new leader, restart the TTL of every lease."""
        term = self._raft.term if self._raft.is_established else 0
        if self._term != term:
            self._term = term
            self._timers = {}
            self._due = SortedKeys()
            self._proposed = 0
            self._changed = deque(self._machines.leases if term else ())

    def _timer_of(self, number: int, now: float) -> _Timer | None:
        """Return a lease's timer, starting it if needed. If the lease has ended, drop the timer and return None."""
        lease = self._machines.leases.get(number)
        timer = self._timers.get(number)
        if timer is not None and timer.lease is lease:
            return timer
        if timer is not None:
            self._due.remove(self._timers.pop(number).due)
        if lease is None:
            return None
        timer = self._timers[number] = _Timer(lease, now + lease.seconds * 1_000)
        self._schedule_check(number, timer.ends_at)
        return timer

    def _schedule_check(self, number: int, at: float) -> None:
        timer = self._timers[number]
        if timer.due:
            self._due.remove(timer.due)
        timer.due = _DUE.pack(at, number)
        self._due.add(timer.due)

    def _next_check_at(self) -> float:
        """Return when the first timer is to be checked."""
        first_key = next(self._due.since(b""))
        at, _ = _DUE.unpack(first_key)
        return float(at)

    def _expired(self, now: float) -> list[int]:
        """Return the numbers of expired leases, at most as many as one entry may revoke."""
        found: list[int] = []
        keys = 0
        for at, number in map(_DUE.unpack, list(islice(self._due.since(b""), ENDED_MAX))):
            if at > now or keys >= CHANGES_MAX:
                break
            timer = self._timer_of(number, now)
            if timer is not None and timer.ends_at > now:
                self._schedule_check(number, timer.ends_at)
            elif timer is not None:
                found.append(number)
                keys += len(timer.lease.keys)
        return found

    def _revoke(self, numbers: list[int], now: float) -> None:
        """Propose to revoke these leases, except those that an entry in the log already revokes."""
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
            self._schedule_check(number, again)


def _revoked_by(entries: Iterable[Entry]) -> Iterator[int]:
    """Yield the numbers of the leases that these entries ask to revoke."""
    batches = (_decoded(_decode_batch, entry.data) for entry in entries)
    commands = (each for batch in batches if batch and batch.machine == MACHINE for each in batch.commands)
    users_and_commands = (_decoded(without_user, each) for each in commands)
    for _, command in filter(None, users_and_commands):
        if len(command) <= _REVOKE_BYTES_MAX and isinstance(decoded := _decoded(decode_command, command), Revoke):
            yield decoded.lease


def _decoded[Decoded](decode: Callable[[bytes], Decoded], data: bytes) -> Decoded | None:
    """Decode `data`; return None if it is invalid, and so will be refused when it is applied."""
    try:
        return decode(data)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return None
