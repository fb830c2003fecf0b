"""Writes the replicated state as one stream, and reads it back.

A snapshot is a sequence of records, each a 32-bit big-endian length and a payload::

    a SnapshotHead
    sessions, 256 to a record, least recently used first; an empty record
    from feature level 5 on: the level and the enabled schemas, like a machine (at levels 1 to 4: sorted among them)
    for each machine, by name: its name, its chunks unchanged, an empty record
    an empty record

So `read_snapshot` gives each machine exactly the chunks that its `snapshot` returned, however the stream was cut in
transit. Empty chunks are left out.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from struct import Struct
from typing import Annotated

import msgspec

from zraft.errors import StorageError
from zraft.machines import feature_level
from zraft.machines.machine import StateMachine
from zraft.machines.registry import DESCRIBERS
from zraft.machines.session_table import Session
from zraft.machines.user.call_timer import RESTORE, Watch
from zraft.machines.user.chunks import chunks_of, restore
from zraft.machines.user.versions import OwnMachines
from zraft.raft.types import Index, Membership, NodeId, Term
from zraft.wire.decoding import lazy_decoder
from zraft.wire.script_lease import LeaseState

PIECE_BYTES_MAX = 256 << 10
"""Length of the pieces in which `write_snapshot` yields the stream."""
_LENGTH = Struct("!I")
_END = _LENGTH.pack(0)
_SESSIONS_PER_RECORD = 256


class SnapshotHead(msgspec.Struct, frozen=True, array_like=True):
    """All of the state except the sessions and the state of the machines."""

    index: Index
    """The last entry that the snapshot includes; `term` and `time_ms` are those of the entry."""
    term: Term
    time_ms: int
    leader: NodeId | None
    membership: Membership | None
    session_ttl_ms: Annotated[int, msgspec.Meta(ge=1)]
    """Time to live of a session; see `SessionTable.ttl_ms`."""
    sessions_max: Annotated[int, msgspec.Meta(ge=1)]
    """Number of sessions kept; see `SessionTable.count_max`."""
    lease_state: LeaseState = msgspec.field(default_factory=LeaseState)
    log_bytes: Annotated[int, msgspec.Meta(ge=0)] = 0


_encode = msgspec.msgpack.Encoder().encode
_decode_head = lazy_decoder(SnapshotHead)
_decode_sessions = lazy_decoder(list[Session])


def write_snapshot(
    head: SnapshotHead, sessions: list[Session], machines: list[tuple[str, Iterator[bytes]]]
) -> Iterator[bytes]:
    """Yield the stream in pieces of `PIECE_BYTES_MAX`; the last one may be shorter."""
    waiting = bytearray()
    for part in _records(head, sessions, machines):
        waiting += part
        while len(waiting) >= PIECE_BYTES_MAX:
            yield waiting.take_bytes(PIECE_BYTES_MAX)
    yield waiting.take_bytes()


def _records(
    head: SnapshotHead, sessions: list[Session], machines: list[tuple[str, Iterator[bytes]]]
) -> Iterator[bytes]:
    yield from _record(_encode(head))
    for at in range(0, len(sessions), _SESSIONS_PER_RECORD):
        yield from _record(_encode([each.as_saved() for each in sessions[at : at + _SESSIONS_PER_RECORD]]))
    yield _END
    for name, chunks in machines:
        yield from _record(name.encode())
        for chunk in chunks:
            if chunk:
                yield from _record(chunk)
        yield _END
    yield _END


def _record(payload: bytes) -> Iterator[bytes]:
    yield _LENGTH.pack(len(payload))
    yield payload


def read_snapshot(
    chunks: Iterable[bytes], machines: Mapping[str, StateMachine], own: OwnMachines, watch: Watch
) -> tuple[SnapshotHead, list[Session], int]:
    """Restore every machine from the stream and return the rest: head, sessions and feature level.

    A machine that the stream lacks becomes empty. `own` gets the enabled schemas, and raises `ConfigError` if
    this node's classes do not support them.
    """
    records = _Records(chunks)
    own.replace({})
    level = 0
    try:
        head = _decode_head(records.next())
        sessions = [session for record in records.section() for session in _decode_sessions(record)]
        restored = set()
        while name := records.next().decode():
            section = records.section()
            if name == feature_level.MACHINE:
                level, schemas = feature_level.read_all(section)
                own.replace(schemas)
                continue
            if name not in machines:
                raise StorageError(f"the snapshot holds the state machine {name!r}, which is not mounted; mount it")
            restore_machine(name, machines[name], section, watch)
            if next(section, None) is not None:
                raise StorageError(
                    f"the state machine {name!r} left a part of its snapshot unread; it cannot be restored"
                )
            restored.add(name)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise StorageError(f"the snapshot is damaged: {error}; restore it from another node") from error
    records.expect_end()
    # The users' machines that this node has, but the cluster has not enabled. They are in no snapshot.
    # Old data: below level 5, a machine is in the snapshot without being enabled.
    unused = own.offered.keys() - own.enabled.keys() if level >= feature_level.OWN_MACHINES else set()
    if unused:
        own.forget_observations()
    for name in sorted(set(machines) - restored - unused):
        restore_machine(name, machines[name], (), watch)
    return head, sessions, level


def snapshot_of(name: str, machine: StateMachine) -> Iterator[bytes]:
    """Return the chunks of a machine as of this call; a mistake of a user's machine raises `SnapshotFailed`."""
    return machine.snapshot() if name in DESCRIBERS else chunks_of(name, machine)


def restore_machine(name: str, machine: StateMachine, chunks: Iterable[bytes], watch: Watch) -> None:
    """Restore a machine. An exception means a damaged snapshot for a built-in machine, and a bug for a user's."""
    if name in DESCRIBERS:
        machine.restore(chunks)
        return
    watch.begin(name, RESTORE, b"")
    try:
        restore(name, machine, chunks)
    finally:
        watch.end()


class Contents(msgspec.Struct, frozen=True):
    """A summary of a snapshot, for people."""

    head: SnapshotHead
    sessions: int
    """Number of client sessions."""
    machines: dict[str, int]
    """Size of each machine's state in bytes, by name."""
    counts: dict[str, int]
    """Number of records of the machines that can be counted, by name."""


def _count_nothing(number: int, chunk: bytes) -> int:
    return 0


def contents(chunks: Iterable[bytes], counters: Mapping[str, Callable[[int, bytes], int]]) -> Contents:
    """Return a summary of a snapshot, mounted machines or not; raises `StorageError` as `read_snapshot` does.

    For some machines, `counters` has a function that counts the records in a chunk, given its number from 0.
    """
    records = _Records(chunks)
    try:
        head = _decode_head(records.next())
        sessions = sum(len(_decode_sessions(record)) for record in records.section())
        machines: dict[str, int] = {}
        counts: dict[str, int] = {}
        while name := records.next().decode():
            count = counters.get(name, _count_nothing)
            sizes = [(len(chunk), count(number, chunk)) for number, chunk in enumerate(records.section())]
            machines[name] = sum(size for size, _ in sizes)
            if name in counters:
                counts[name] = sum(counted for _, counted in sizes)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise StorageError(f"the snapshot is damaged: {error}; restore it from another node") from error
    records.expect_end()
    return Contents(head, sessions, dict(sorted(machines.items())), counts)


class _Records:
    """Splits a stream into its records."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = iter(chunks)
        self._waiting = bytearray()

    def next(self) -> bytes:
        """Return the payload of the next record; empty at the end of a section."""
        length = int(_LENGTH.unpack(self._take(_LENGTH.size))[0])
        return self._take(length)

    def section(self) -> Iterator[bytes]:
        """Yield the records up to the next empty one."""
        while payload := self.next():
            yield payload

    def expect_end(self) -> None:
        """Raise StorageError unless the stream ends here."""
        if self._waiting or any(self._chunks):
            raise StorageError("the snapshot is damaged: bytes follow its end; restore it from another node")

    def _take(self, size: int) -> bytes:
        while len(self._waiting) < size:
            chunk = next(self._chunks, None)
            if chunk is None:
                raise StorageError("the snapshot is damaged: it ends too early; restore it from another node")
            self._waiting += chunk
        return self._waiting.take_bytes(size)
