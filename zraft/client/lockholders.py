"""Who holds each lock or leads each election, and who waits: what a program writes about itself, and the list of all.

A program that joins a line writes a note, JSON such as ``{"host":"web1","pid":4711}``. For a lock, that is the value of its key.
In an election the value is the user's, so the note gets a second key, with the same lease. Other clients write no note.
A singleton, a semaphore or a once adds its kind and the time, and writes the note again when its turn begins.

The lines are found through the leases, so that keys without one cost nothing.
"""

import os
import time
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Annotated, Any, NamedTuple

import msgspec

from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import Program, Result, Wait, described, steps
from zraft.client.kv import KeyValueClient
from zraft.client.leaseclient import LeaseClient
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
from zraft.wire.requests import From

VALUE_SHOWN_MAX = 1_024
"""How many bytes of a value the list has."""
_NOTE_KEY = b"zraft.candidate.%x"
"""It has no slash, so it is in no line."""
_IN_FLIGHT = 256
_KIND_SHOWN_MAX = 20
SINGLETON, SEMAPHORE, ONCE = "singleton", "semaphore", "once"


class Contender(NamedTuple):
    """A program that holds a lock, leads an election, or waits for that; see `Client.locks`."""

    name: bytes
    behind: bytes | None
    """The key before its own; None for the first. It may be no contender's: each key below ``name/`` keeps the lock taken."""
    host: str | None
    pid: int | None
    """Both are None if its client has not told them."""
    token: int
    lease: int
    left_s: float
    """How long its lease lasts, unless it is kept alive."""
    value: bytes
    """The first `VALUE_SHOWN_MAX` bytes of its value in an election; empty for a lock."""
    kind: str = ""
    """``singleton``, ``semaphore`` or ``once``; empty for a lock or an election."""
    since_ms: int | None = None
    """With a kind: since when it holds, or waits, by the wall clock of its host."""
    slot: int | None = None
    """The slot that it has in a semaphore."""

    @property
    def holds(self) -> bool:
        """Whether it has its turn."""
        return self.behind is None or self.slot is not None

    @property
    def role(self) -> str:
        """Its kind and slot, for people."""
        return printable(self.kind.encode()[:_KIND_SHOWN_MAX]) + ("" if self.slot is None else f"[{self.slot}]")

    @property
    def key(self) -> bytes:
        """Its key in the line."""
        return b"%b/%x" % (self.name, self.lease)


class Note(msgspec.Struct, omit_defaults=True):
    """What a program writes about itself."""

    host: str
    pid: Annotated[int, msgspec.Meta(ge=1)]
    kind: str = ""
    since_ms: Annotated[int, msgspec.Meta(ge=0, le=1 << 46)] | None = None
    slots: int = 0
    slot: int | None = None
    token: int = 0
    """In the record of a once."""
    process: Identity | None = None
    witness: str = ""
    """With these two, a standby can prove that the process of a singleton has ended; see `patterns.reaper`."""


def own_note(kind: str = "", **fields: Any) -> bytes:
    """Return the note of this process, with further fields of `Note`."""
    host = os.fsencode(os.uname().nodename).decode("utf-8", "replace")
    since_ms = time.clock_gettime_ns(time.CLOCK_REALTIME) // 1_000_000 if kind else None  # freezegun leaves this clock.
    return msgspec.json.encode(Note(host, os.getpid(), kind, since_ms, **fields))


def with_note(joining: Nested, limits: Limits | None, *, is_lock: bool) -> Nested:
    """Return the transaction that joins a line, with the note of this process; without it if the limits are too low."""
    (own,) = joining.then
    assert isinstance(own, Put), "it writes the key of the program"
    key = own.key if is_lock else _NOTE_KEY % number_of(own.lease)
    note = Put(key, own_note(), own.lease)
    if limits is not None and (len(key) > limits.key_bytes_max or len(note.value) > limits.value_bytes_max):
        return joining
    return Nested(joining.when, [note] if is_lock else [own, note], joining.otherwise)


def contenders(caller: Caller, name: str | bytes | None) -> Program[list[Contender]]:
    """Return the programs in one line, or in all; by name, and then in the order of their turns."""
    if name is not None and not raw(name):
        raise InvalidRequest("the name is empty")
    names = [raw(name)] if name is not None else (yield from _names(caller))
    read = described(KeyValueClient(caller).read)
    ranges = (Range(each + b"/", end_of_prefix(each + b"/"), keys_only=True) for each in names)
    lines = yield from _all(caller, map(read, ranges))
    places = [place for each, line in zip(names, lines, strict=True) for place in _places(each, line.entries)]
    values = yield from _all(caller, (_value(entry.key) for entry, _ in places))
    try:
        notes = yield from _all(caller, (_value(_NOTE_KEY % entry.lease) for entry, _ in places))
    except AccessDenied:  # They lie outside the prefix of this key.
        notes = [b""] * len(places)
    times = yield from _times_left(caller, [entry.lease for entry, _ in places])
    return [
        _contender(*place, value, note, left_ms)
        for place, value, note, left_ms in zip(places, values, notes, times, strict=True)
    ]


def _name_of(key: bytes, lease: int) -> bytes:
    """Return the name of the line in which a key with this lease is a place; empty for an ordinary key."""
    name, _, last = key.rpartition(b"/")
    return name if lease and last == b"%x" % lease else b""


def is_lock_key(key: bytes, lease: int) -> bool:
    """Return whether a lock or an election has written a key."""
    return bool(lease and (_name_of(key, lease) or key == _NOTE_KEY % lease))


def _names(caller: Caller) -> Program[list[bytes]]:
    def read(result: bytes) -> set[bytes]:
        found = commands.decode_leases(result)
        return {_name_of(key, number) for number in found.leases for key in found.keys}

    numbers = yield from steps(LeaseClient(caller).numbers)()
    names = yield from _all(caller, (_query(MACHINE, ListLeases(number), read) for number in numbers))
    return sorted({name for some in names for name in some if name})


def _places(name: bytes, entries: list[KeyValue]) -> Iterable[tuple[KeyValue, bytes | None]]:
    """Yield the entries of a line that are places in it, each with the key before it."""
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
    parts = (leases[start : start + commands.CHANGES_MAX] for start in range(0, len(leases), commands.CHANGES_MAX))
    asked = (_query(LEASE_TIMES, KeepAlive(part, renews=False), commands.decode_times) for part in parts)
    return [left_ms for part in (yield from _all(caller, asked)) for left_ms in part]


def _contender(entry: KeyValue, behind: bytes | None, value: bytes, second: bytes, left_ms: int) -> Contender:
    note = read_note(second or value)
    host, pid = (None, None) if note is None else (note.host, note.pid)
    if note is not None and not second:
        value = b""
    name, left_s = _name_of(entry.key, entry.lease), max(0, left_ms) / 1_000
    more = ("", None, None) if note is None else (note.kind, note.since_ms, note.slot)
    return Contender(name, behind, host, pid, entry.create_revision, entry.lease, left_s, value, *more)


def read_note(data: bytes) -> Note | None:
    """Return the note in a value; None if it is none."""
    try:
        return msgspec.json.decode(data, type=Note)
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return None


def _query(machine: str, query: Any, read: Callable[[bytes], Result]) -> Call[Result]:
    return Call(machine, encode(query), read, From.LEADER)


def _all(caller: Caller, calls: Iterable[Call[Result]]) -> Program[list[Result]]:
    """Return the results of many calls, some hundred of which are under way at a time."""
    results, rest = [], iter(calls)
    while futures := [caller.submit(call) for call in islice(rest, _IN_FLIGHT)]:
        for future in futures:
            results.append((yield Wait(future)))
    return results
