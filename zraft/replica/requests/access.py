"""Decides which client keys may connect, and checks each request against `zraft.machines.keys.rights`.

Connections with the cluster secret are not checked here. libzmq asks about a key only when it connects, so the key is
looked up again for each request, and again before a read is answered. A node learns of a revocation as of any other
entry: not while it is cut off.

A key that a node does not know may just have been created. So a follower calls it unknown only after a linearizable
read that began when it had seen the key. Until then it cannot decide, and the client connects again.

A key is named by its `public` half. A *context* is the number by which the core reports a read as confirmed.
"""

from math import inf
from typing import Any

import msgspec

from zraft.errors import AccessDenied
from zraft.machines.keys import rights
from zraft.machines.keys.commands import MACHINE, MONITOR, Key
from zraft.machines.kv import confinement
from zraft.machines.kv.commands import CHANGES, decode_watch
from zraft.machines.state import Machines, Result
from zraft.raft.core import Raft
from zraft.raft.ready import ReadReady
from zraft.raft.types import EntryKind, Index
from zraft.replica.environment import Environment
from zraft.wire.requests import (
    FOREIGN_SESSION,
    REVOKED,
    Answer,
    BatchHead,
    CloseSession,
    Commands,
    Outcome,
    Queries,
    Reply,
    StatusRequest,
)

CONTEXTS = range(1 << 47, 1 << 48)
"""The contexts of the ReadIndex requests that this module starts."""
CONFIRMED_MS = 3_000
"""How long a confirmed read proves that a key is unknown. A rejected client reconnects within a second."""
DOUBTED_MAX = 4_096
"""How many unknown keys a follower tracks at a time."""
_ENCODED_MACHINE = msgspec.msgpack.encode(MACHINE)
_HEAD_BYTES = 1 + 9 + 9 + len(_ENCODED_MACHINE)  # In MessagePack: the array's header, the session and the sequence.
"""The name of the state machine for access keys lies within this many bytes of the start of a batch."""
_DENIED = bytes([Answer.DENIED])


_decode_head = msgspec.msgpack.Decoder(BatchHead).decode


class Access:
    """Authorizes the connections and requests of clients at one node. Tokens expire by the leader's wall clock."""

    def __init__(self, raft: Raft, machines: Machines, environment: Environment) -> None:
        self._raft = raft
        self._machines = machines
        self._network = environment.network
        self._wall_ms = environment.clock.wall_ms
        self.on_refusal = environment.on_refusal
        self.drop_subscribers = environment.drop_subscribers
        self._subscribers: set[Key] = set()
        """The keys that were admitted to the events."""
        self._recovered: Index = raft.log.last_index
        """The last index of the log when this process started."""
        self._replayed_at: Index | None = None
        """The last recovered entry that may revoke a key; None until it is looked for."""
        self._unknown_since: dict[str, float] = {}
        """When each unknown key was first seen."""
        self._asked = CONTEXTS.start, -inf
        """The context of the newest read, and when it began. That time is minus infinity once the read is confirmed."""
        self._confirmed: tuple[float, Index] = -inf, 0
        """When the newest confirmed read began, and its index."""

    # -- connections ---------------------------------------------------------------------------------------------------

    def admits(self, public: str, now: float, *, to_events: bool) -> bool | None:
        """Return whether a key may connect; None if this node cannot tell yet."""
        key = self._machines.keys.by_public.get(public)
        if key is None:
            return False if self._is_unknown(public, now) else None
        if not self._has_replayed():
            return None
        if self._has_expired(key) or (to_events and rights.EVENTS.refusal(key)):
            return False
        if to_events:
            self._subscribers.add(key)
        return True

    def _has_replayed(self) -> bool:
        """Return whether this node has applied the revocations that it knew of before it was started."""
        log = self._raft.log
        if self._replayed_at is None:
            entries = (each for each in log.unapplied(EntryKind.COMMAND) if each.index <= self._recovered)
            self._replayed_at = max(
                (each.index for each in entries if _ENCODED_MACHINE in each.data[:_HEAD_BYTES]), default=0
            )
        return log.last_applied >= min(self._replayed_at, log.last_index)

    def _is_unknown(self, public: str, now: float) -> bool:
        """Return whether the cluster certainly lacks a key that this node lacks; begin a read to find that out."""
        raft = self._raft
        if raft.leader in (None, raft.id):
            return raft.is_established
        if len(self._unknown_since) >= DOUBTED_MAX:
            self._unknown_since.clear()
        seen_at = self._unknown_since.setdefault(public, now)
        context, asked_at = self._asked
        is_due = now >= asked_at + raft.settings.election_timeout_upper_ms
        if is_due and raft.read_index(context + 1, now, follower=True):
            self._asked = context + 1, now
        began, index = self._confirmed
        return began >= max(seen_at, now - CONFIRMED_MS) and raft.log.last_applied >= index

    def confirmed(self, reads: list[ReadReady]) -> list[ReadReady]:
        """Record the confirmed reads that check for unknown keys; return the reads of other modules."""
        context, asked_at = self._asked
        if context == CONTEXTS.start:  # This module has never started a read.
            return reads
        for read in reads:
            if read.context == context:
                self._asked = context, -inf
                self._confirmed = asked_at, read.index
        return [read for read in reads if read.context not in CONTEXTS]

    def keys_changed(self) -> None:
        """Disconnect all event subscribers if any of their keys is revoked. Those with valid keys reconnect."""
        if any(map(self._machines.keys.is_revoked, self._subscribers)):
            self._subscribers.clear()
            self.drop_subscribers()

    def _has_expired(self, key: Key) -> bool:
        return bool(key.ends_ms) and self._raft.leader == self._raft.id and self._wall_ms() >= key.ends_ms

    # -- requests ------------------------------------------------------------------------------------------------------

    def check(self, client: bytes, public: str, request: Any, batch: bytes | None) -> Key | None:
        """Authorize a request and return its key; if it is not allowed, send a refusal and return None."""
        key = self._machines.keys.by_public.get(public)
        if key is None or self._has_expired(key):
            self._deny(client, request.id, REVOKED)
            return None
        reason = rights.REQUESTS.get(type(request), rights.UNLISTED).refusal(key)
        session = 0
        if not reason:
            reason, session = _judge(request, batch, key)
        if not reason and session > self._machines.index:  # Any key may have opened the session by then.
            why = f"this node does not know session {session} yet"
            self._network.reply(client, Reply(request.id, Outcome.REFUSED, None, self._raft.leader_hint, why))
            return None
        if not reason and session and self._machines.sessions.owner_of(session) not in (None, key.public):
            reason = FOREIGN_SESSION
        if reason:
            self._deny(client, request.id, reason, key.prefix if key.role != MONITOR else b"")
        return None if reason else key

    def note(self, result: Result) -> None:
        """Log a denial of access, if the answers in `result` contain any."""
        answers = result.value if isinstance(result.value, list) else []
        # The first byte of an answer is its kind. So the maximum rules out a denial without a loop in Python.
        if max(answers, default=b"") >= _DENIED and (denials := [each for each in answers if each[:1] == _DENIED]):
            self.on_refusal(max(denials)[1:].decode(errors="replace"))

    def _deny(self, client: bytes, request: int, reason: str, prefix: bytes = b"") -> None:
        self.on_refusal(reason)
        self._network.reply(client, Reply(request, Outcome.DENIED, prefix or None, None, reason))


def sees_values(key: Key | None) -> bool:
    """Return whether a key may see data of the machines in the log and in warnings: if it may query them."""
    return key is None or not rights.OWN_QUERIES.refusal(key)


def sees_private_status(key: Key | None) -> bool:
    """Return whether a key may see what hooks print, and the warnings about the users' state machines."""
    return key is None or not key.prefix


def _judge(request: Any, batch: bytes | None, key: Key) -> tuple[str, int]:
    """Check a request's content against the key's rights; return the refusal or "", and its session or 0."""
    match request:
        case Commands():
            try:
                head = _decode_head(batch or b"")
            except msgspec.MsgspecError, ValueError, RecursionError:
                return "not a batch of commands", 0
            return rights.COMMANDS.get(head.machine, rights.OWN_COMMANDS).refusal(key), head.session
        case CloseSession():
            return "", request.session
        case Queries() if request.queries:
            reason = rights.QUERIES.get(request.machine, rights.OWN_QUERIES).refusal(key)
            # A key that is confined to a prefix may only watch keys under that prefix.
            return reason or (_watch_refusal(request, key) if request.machine == CHANGES and key.prefix else ""), 0
        case StatusRequest() if request.log:
            return rights.LOG.refusal(key), 0
    return "", 0


def _watch_refusal(request: Queries, key: Key) -> str:
    """Return why a key that is confined to a prefix may not start this watch; empty if it may."""
    try:
        (watch,) = map(decode_watch, request.queries)
        for start, end in watch.ranges:
            confinement.check_range(confinement.Bounds(key, (key.prefix,)), start, end)
    except AccessDenied as refusal:
        return str(refusal)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return "not a watch"
    return ""
