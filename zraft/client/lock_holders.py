"""Lists the holders and waiters of locks and elections, and defines the notes that identify their processes.

A program that joins a queue writes a note, JSON such as ``{"host":"web1","pid":4711}``. For a lock, the note is the
value of its key. In an election the value is the user's, so the note gets a second key, with the same lease. Other
clients write no note. A singleton, a semaphore or a once adds its kind and the time, and writes the note again when it
acquires the lock.

The queues are found through the leases, so that keys without a lease cost nothing.

A `Program` is a generator that makes calls to the cluster: it yields each call or wait, and gets the result.
"""

import os
import re
import time
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Annotated, Any, NamedTuple

import msgspec

from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import Program, Wait, described, steps
from zraft.client.kv import KeyValueClient
from zraft.client.lease_client import LeaseClient
from zraft.client.transactions import Nested, Put, end_of_prefix, number_of, raw
from zraft.config import Limits
from zraft.errors import AccessDenied, InvalidRequest
from zraft.machines.kv import commands
from zraft.machines.kv.commands import (
    LEASE_TIMES,
    MACHINE,
    Get,
    KeepAlive,
    KeyValue,
    ListLeases,
    Range,
    encode,
    printable,
)
from zraft.system.identity import Identity
from zraft.wire.decoding import from_json
from zraft.wire.requests import From

VALUE_SHOWN_MAX = 1_024
"""How many bytes of a candidate's value `Client.locks` returns."""
_NOTE_PREFIX = b"zraft.candidate."
_NOTE_KEY = _NOTE_PREFIX + b"%x"
"""The key for the note of an election's candidate. It has no slash, so it is in no lock's queue."""
_CANDIDATE_MARK = 0x7E1EC
"""The first five hexadecimal digits of a candidate's lease, since its client key may not allow it to write a note.

All numbers of `new_lease_number` are lower.
"""
_RANDOM_BITS = 44
"""How many bits of that lease follow the mark."""
_ONCE_PREFIX = commands.once_key(b"")
_QUEUE_KEY = re.compile(rb".+/[0-9a-f]+", re.DOTALL)
"""Matches a key in a lock's queue: the lock's name, a slash, and a lease in hexadecimal."""
_NOTE_START = b'{"host":'
_IN_FLIGHT = 256
_KIND_SHOWN_MAX = 20
SINGLETON = "singleton"
SEMAPHORE = "semaphore"
ONCE = "once"
ATTEMPT_SUFFIX = b"%last"
"""No `once_key` ends in this, since it escapes each percent sign."""
WallMs = Annotated[int, msgspec.Meta(ge=0, le=1 << 46)]


class Contender(NamedTuple):
    """A program that holds a lock, leads an election, or waits for that; see `Client.locks`."""

    name: bytes
    behind: bytes | None
    """The preceding key in the queue; None for the first contender.

    It need not be a contender's key: any key below ``name/`` blocks the lock.
    """
    host: str | None
    pid: int | None
    """The contender's process id. Like `host`, it is None if the contender's client has not recorded it."""
    token: int
    lease: int
    left_s: float
    """The time until the contender's lease expires, unless it is renewed."""
    value: bytes
    """The first 1,024 bytes of a candidate's value in an election; empty for a lock."""
    kind: str = ""
    """``singleton``, ``semaphore`` or ``once``; empty for a lock or an election."""
    since_ms: int | None = None
    """Since when the contender holds or waits, by its host's wall clock; None for a plain lock or an election."""
    slot: int | None = None
    """The semaphore slot that the contender holds, if any."""

    @property
    def holds(self) -> bool:
        """Whether the contender holds the lock or a slot, or leads the election."""
        return self.behind is None or self.slot is not None

    @property
    def role(self) -> str:
        """The contender's kind and slot for display, such as ``semaphore[2]``."""
        return printable(self.kind.encode()[:_KIND_SHOWN_MAX]) + ("" if self.slot is None else f"[{self.slot}]")

    @property
    def key(self) -> bytes:
        """The contender's key in the lock's queue."""
        return b"%b/%x" % (self.name, self.lease)


class Note(msgspec.Struct, omit_defaults=True):
    """The JSON record that identifies the process of a lock's holder or waiter."""

    host: str
    pid: Annotated[int, msgspec.Meta(ge=1)]
    kind: str = ""
    since_ms: WallMs | None = None
    slots: int = 0
    slot: int | None = None
    token: int = 0
    """The fencing token of the holder that did the work; only in the success record of a `Once`."""
    process: Identity | None = None
    witness: str = ""
    """The id of a singleton's `Witness`. With `process`, it lets a standby prove that the holder has died.

    See `patterns.reaper`.
    """


def own_note(kind: str = "", **fields: Any) -> bytes:
    """Return the encoded `Note` that identifies this process as a holder or waiter, with any further `fields`."""
    return msgspec.json.encode(Note(host_name(), os.getpid(), kind, wall_ms() if kind else None, **fields))


def host_name() -> str:
    """Return the name of this host, as text that JSON can hold."""
    return os.fsencode(os.uname().nodename).decode("utf-8", "replace")


def wall_ms() -> int:
    """Return the milliseconds since 1970, from a clock that freezegun leaves alone."""
    return time.clock_gettime_ns(time.CLOCK_REALTIME) // 1_000_000


def with_note(joining: Nested, limits: Limits | None, *, is_lock: bool) -> Nested:
    """Add this process's `Note` to the transaction that joins a lock's queue, unless it exceeds the size limits."""
    (own,) = joining.then  # The put of the program's key in the queue.
    assert isinstance(own, Put), "it writes the key of the program"
    key = own.key if is_lock else _NOTE_KEY % number_of(own.lease)
    note = Put(key, own_note(), own.lease)
    if limits is not None and (len(key) > limits.key_bytes_max or len(note.value) > limits.value_bytes_max):
        return joining
    puts = [note] if is_lock else [own, note]
    return Nested(joining.when, puts, joining.otherwise)


def contenders(caller: Caller, name: str | bytes | None) -> Program[list[Contender]]:
    """Return the holders and waiters of one lock or election, or of all; by name, and then in queue order.

    It reads, in this order: the keys of each queue, their values, the separate notes of elections' candidates, and the
    time that each lease has left.
    """
    if name is not None and not raw(name):
        raise InvalidRequest("the name is empty")
    names = [raw(name)] if name is not None else (yield from _names(caller))
    read = described(KeyValueClient(caller).read)
    ranges = (Range(each + b"/", end_of_prefix(each + b"/"), keys_only=True) for each in names)
    queues = yield from _all(caller, map(read, ranges))
    queued: list[tuple[KeyValue, bytes | None]] = []  # Each contender's entry, with the key before it.
    for queue_name, queue in zip(names, queues, strict=True):
        queued += _queue_entries(queue_name, queue.entries)
    values = yield from _all(caller, (_value(entry.key) for entry, _ in queued))
    try:
        notes = yield from _all(caller, (_value(_NOTE_KEY % entry.lease) for entry, _ in queued))
    except AccessDenied:  # The notes lie outside the prefix that this client's key may read.
        notes = [b""] * len(queued)
    times = yield from _times_left(caller, [entry.lease for entry, _ in queued])
    return [
        _contender(entry, behind, value, note, left_ms)
        for (entry, behind), value, note, left_ms in zip(queued, values, notes, times, strict=True)
    ]


def _name_of(key: bytes, lease: int) -> bytes:
    """Return the name of the lock to whose queue a leased key belongs; empty for an ordinary key."""
    name, _, last = key.rpartition(b"/")
    return name if lease and last == b"%x" % lease else b""


def is_lock_key(key: bytes, lease: int) -> bool:
    """Return whether a lock or an election has written a key."""
    return bool(lease and (_name_of(key, lease) or key == _NOTE_KEY % lease))


def candidate_lease(random_number: int) -> int:
    """Turn a random number into the number of a candidate's lease."""
    return _CANDIDATE_MARK << _RANDOM_BITS | random_number % (1 << _RANDOM_BITS)


def may_be_in_queue(key: bytes) -> bool:
    """Return whether a key has the form of those in a lock's queue."""
    return _QUEUE_KEY.fullmatch(key) is not None


def candidates_among(kv: KeyValueClient, entries: Iterable[KeyValue]) -> set[bytes]:
    """Return the keys of those entries that stand for candidates of an `Election`.

    Old clients: the lease of a candidate of 0.22 has no mark, so only its note tells it from a user's key.

    Raises
    ------
    InvalidRequest
        The answer depends on a note that this client may not read.
    """
    queued = {each.key: each.lease for each in entries if _name_of(each.key, each.lease)}
    unmarked = {key: lease for key, lease in queued.items() if lease != candidate_lease(lease)}
    if not unmarked:
        return set(queued)
    try:
        found = kv.read(Range(_NOTE_PREFIX, end_of_prefix(_NOTE_PREFIX), keys_only=True))
    except AccessDenied as error:
        raise InvalidRequest(
            f"nothing was deleted, since {printable(min(unmarked))} may be the candidate of an election, and this "
            "client key cannot check that; delete the key by name, or move it out of the dict's prefix"
        ) from error
    notes = {each.key for each in found.entries}
    return {key for key, lease in queued.items() if key not in unmarked or _NOTE_KEY % lease in notes}


def attempt_key(name: bytes) -> bytes:
    """Return the key that records the last attempt of a `Once`; see `patterns.attempts`."""
    return commands.once_key(name) + ATTEMPT_SUFFIX


def is_attempt_key(key: bytes) -> bool:
    """Return whether a key is the `attempt_key` of some name."""
    return key.endswith(ATTEMPT_SUFFIX) and commands.once_name(key.removesuffix(ATTEMPT_SUFFIX)) is not None


def is_coordination_entry(entry: KeyValue) -> bool:
    """Return whether an entry stands for a holder or a waiter, or is a record of a `Once`."""
    if entry.key.startswith(_ONCE_PREFIX) and b"/" not in entry.key:
        return True
    return is_lock_key(entry.key, entry.lease) if entry.lease else is_closed_singleton(entry)


def is_closed_singleton(entry: KeyValue) -> bool:
    """Return whether an entry is a closed singleton's key, which has no lease; see `patterns.handover`."""
    if not entry.value.startswith(_NOTE_START) or not _QUEUE_KEY.fullmatch(entry.key):
        return False
    note = read_note(entry.value)
    return note is not None and note.kind == SINGLETON


def _names(caller: Caller) -> Program[list[bytes]]:
    """Return the names of all locks and elections that have a holder or a waiter, found through the leases' keys."""

    def read(result: bytes) -> set[bytes]:
        found = commands.decode_leases(result)
        return {_name_of(key, number) for number in found.leases for key in found.keys}

    numbers = yield from steps(LeaseClient(caller).numbers)()
    names = yield from _all(caller, (_query(MACHINE, ListLeases(number), read) for number in numbers))
    return sorted({name for some in names for name in some if name})


def _queue_entries(name: bytes, entries: list[KeyValue]) -> Iterable[tuple[KeyValue, bytes | None]]:
    """Yield the entries of a lock's holder and waiters in queue order, each with the preceding key."""
    before = None
    for entry in sorted(entries, key=lambda entry: entry.create_revision):
        if _name_of(entry.key, entry.lease) == name:
            yield entry, before
        before = entry.key


def _value(key: bytes) -> Call[bytes]:
    """Return the query for the beginning of a value; empty if the key has gone."""

    def read(result: bytes) -> bytes:
        entry = commands.decode_entry(result)
        return b"" if entry is None else entry.value[:VALUE_SHOWN_MAX]

    return _query(MACHINE, Get(key), read)


def _times_left(caller: Caller, leases: list[int]) -> Program[list[int]]:
    """Return the milliseconds until each lease expires, without renewing it; negative for a lease that is gone."""
    parts = (leases[start : start + commands.CHANGES_MAX] for start in range(0, len(leases), commands.CHANGES_MAX))
    asked = (_query(LEASE_TIMES, KeepAlive(part, renews=False), commands.decode_times) for part in parts)
    answers = yield from _all(caller, asked)
    return [left_ms for answer in answers for left_ms in answer]


def _contender(entry: KeyValue, behind: bytes | None, value: bytes, second: bytes, left_ms: int) -> Contender:
    """Build a `Contender`. `value` is that of its key in the queue, and `second` that of its `_NOTE_KEY`, if any."""
    note = read_note(second or value)  # A lock has its note in the value, and an election in the second key.
    if note is not None and not second:
        value = b""  # The value is the note itself, and not a user's.
    name = _name_of(entry.key, entry.lease)
    left_s = max(0, left_ms) / 1_000
    contender = Contender(name, behind, None, None, entry.create_revision, entry.lease, left_s, value)
    if note is None:
        return contender
    return contender._replace(host=note.host, pid=note.pid, kind=note.kind, since_ms=note.since_ms, slot=note.slot)


def read_note(data: bytes) -> Note | None:
    """Decode a value as a `Note`; return None if it is not a valid note."""
    try:
        return from_json(data, Note)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return None


def _query[Result](machine: str, query: Any, read: Callable[[bytes], Result]) -> Call[Result]:
    return Call(machine, encode(query), read, From.LEADER)


def _all[Result](caller: Caller, calls: Iterable[Call[Result]]) -> Program[list[Result]]:
    """Run many calls, up to `_IN_FLIGHT` at a time, and return their results in order."""
    results = []
    rest = iter(calls)
    while futures := [caller.submit(call) for call in islice(rest, _IN_FLIGHT)]:
        for future in futures:
            results.append((yield Wait(future)))
    return results
