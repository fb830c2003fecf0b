"""Encodes records into batches, and decodes a segment's bytes back to records with their offsets. No I/O.

A *record* is an entry, the term and vote, a truncation or a snapshot mark. A *batch* is the records of one write. The
package docstring describes the format.
"""

import struct
import zlib
from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import NamedTuple

import msgspec

from zraft.raft.types import Entry, EntryId, HardState, Index
from zraft.storage.segments import BLOCK_BYTES, SECTOR_BYTES

RECORD_HEADER_BYTES = 12
FIRST = 1
"""Flag of the first record of a batch."""
LAST = 2
"""Flag of the last record of a batch."""

_U32 = 0xFFFFFFFF
_HEADER = struct.Struct("<IIBBH")  # CRC, length, kind, flags, reserved
_REST = struct.Struct("<IBBH")  # The header without its CRC.
_CRC = struct.Struct("<I")
_ENTRY = struct.Struct("<QQQB")  # term, index, time_ms, kind
_ENTRY_REST = struct.Struct("<IBBHQQQB")  # `_REST` and `_ENTRY` together
_VOTE = struct.Struct("<QB")  # term, whether there is a vote
_INDEX = struct.Struct("<Q")
_MARK = struct.Struct("<QQQ")  # term, index, time_ms


class Kind(IntEnum):
    """The kinds of record, with their numbers in format 1."""

    ENTRY = 1
    HARD_STATE = 2
    TRUNCATE = 3
    SNAPSHOT_MARK = 4


class Truncate(msgspec.Struct, frozen=True):
    """Entries from `index` on are removed."""

    index: Index


class SnapshotMark(msgspec.Struct, frozen=True):
    """Entries up to `last` may be removed: a snapshot holds their effect, and the log starts after it."""

    last: EntryId
    """The last entry that the snapshot includes."""
    time_ms: int
    """Cluster time of that entry."""
    membership: bytes = b""
    """The membership at that entry, opaque to the log."""


Value = Entry | HardState | Truncate | SnapshotMark
"""The content of a record."""


class Record(NamedTuple):
    """One intact record of a segment."""

    offset: int
    """Where it begins in the segment."""
    end: int
    """The offset right after it."""
    flags: int
    value: Value

    @property
    def kind(self) -> Kind:
        """The kind of its value."""
        return _KINDS[type(self.value)]


class RecordBatch(NamedTuple):
    """The records of one write, complete."""

    offset: int
    end: int
    """Where the next batch begins: the sector boundary after the last record."""
    records: list[Record]


class Damage(Exception):
    """A segment is damaged at `offset` in a way that no crash explains."""

    def __init__(self, offset: int, reason: str) -> None:
        super().__init__(f"offset {offset}: {reason}")
        self.offset = offset
        self.reason = reason


def encode_batch(serial: int, offset: int, values: Sequence[Value]) -> bytes:
    """Return `values` as one batch for `offset` of segment `serial`, padded to a sector boundary."""
    assert offset % SECTOR_BYTES == 0, f"a batch begins on a sector boundary, not at {offset}"
    assert values, "a batch holds at least one record"
    seed = _seed(serial)
    parts: list[bytes] = []
    start = offset
    flags = FIRST
    last_number = len(values) - 1
    for number, value in enumerate(values):
        if number == last_number:
            flags |= LAST
        if isinstance(value, Entry):  # The hot path: packed in one call.
            data = value.data
            head = _ENTRY_REST.pack(
                # Length, kind (1 is `Kind.ENTRY`), flags and the reserved 0; then the fields of the entry.
                _ENTRY.size + len(data),
                1,
                flags,
                0,
                value.term,
                value.index,
                value.time_ms,
                value.kind,
            )
        else:
            payload = _payload(value)
            data = b""
            head = _REST.pack(len(payload), _KINDS[type(value)], flags, 0) + payload
        crc = zlib.crc32(data, zlib.crc32(head, (seed + offset) & _U32))
        parts += (_CRC.pack(crc), head, data)
        offset += _CRC.size + len(head) + len(data)
        flags = 0
    # Zeros up to the next sector boundary.
    parts.append(bytes(start + _padded(offset - start) - offset))
    return b"".join(parts)


def scan(segment: bytes, serial: int, offset: int = BLOCK_BYTES) -> Iterator[Record]:
    """Yield the intact records from `offset` on, where a batch must begin; stop at the first place without one.

    Raises
    ------
    Damage
        A record has a correct checksum and invalid content, which no crash causes.
    """
    seed = _seed(serial)
    view = memoryview(segment)
    size = len(segment)
    while offset + RECORD_HEADER_BYTES <= size:
        crc, length, kind, flags, reserved = _HEADER.unpack_from(segment, offset)
        start = offset + RECORD_HEADER_BYTES
        end = start + length
        if end > size or zlib.crc32(view[offset + _CRC.size : end], (seed + offset) & _U32) != crc:
            return
        if reserved or flags & ~(FIRST | LAST):
            raise Damage(offset, f"a record with unknown flags ({flags}, {reserved})")
        yield Record(offset, end, flags, _value(segment, kind, offset, end))
        offset = _padded(end) if flags & LAST else end


def read_batches(segment: bytes, serial: int, offset: int = BLOCK_BYTES) -> Iterator[RecordBatch]:
    """Yield the complete batches from `offset` on; stop at the first place without one. Raises like `scan`."""
    records: list[Record] = []
    for record in scan(segment, serial, offset):
        # A record must have the flag FIRST exactly if no batch is open, that is if `records` is empty.
        if bool(record.flags & FIRST) == bool(records):
            raise Damage(record.offset, "a write begins inside another" if records else "the middle of a write")
        records.append(record)
        if record.flags & LAST:
            end = _padded(record.end)
            yield RecordBatch(records[0].offset, end, records)
            records = []


def is_blank(data: bytes) -> bool:
    """Return whether `data` is all zeros. Comparing is ten times as fast as counting them."""
    return data == bytes(len(data))


def find_later_batch(segment: bytes, serial: int, offset: int) -> int | None:
    """Return the offset of the first batch after `offset` whose first record is intact; None if there is none."""
    if is_blank(segment[offset + SECTOR_BYTES :]):
        return None  # By far the most frequent case.
    seed = _seed(serial)
    view = memoryview(segment)
    for start in range(offset + SECTOR_BYTES, len(segment) - RECORD_HEADER_BYTES + 1, SECTOR_BYTES):
        crc, length, kind, flags, _ = _HEADER.unpack_from(segment, start)
        end = start + RECORD_HEADER_BYTES + length
        if not flags & FIRST or not 0 < kind <= max(Kind) or end > len(segment):
            continue
        if zlib.crc32(view[start + _CRC.size : end], (seed + start) & _U32) == crc:
            return start
    return None


def _seed(serial: int) -> int:
    """Return the start value of a segment's checksums. Each record adds its offset, so it is valid at one place."""
    return zlib.crc32(serial.to_bytes(8, "little"))


def _padded(offset: int) -> int:
    """Round up to a sector boundary."""
    return -(-offset // SECTOR_BYTES) * SECTOR_BYTES


_KINDS: dict[type, Kind] = {
    Entry: Kind.ENTRY,
    HardState: Kind.HARD_STATE,
    Truncate: Kind.TRUNCATE,
    SnapshotMark: Kind.SNAPSHOT_MARK,
}


def _payload(value: HardState | Truncate | SnapshotMark) -> bytes:
    match value:
        case HardState(term, None):
            return _VOTE.pack(term, 0)
        case HardState(term, str(voted_for)):
            return _VOTE.pack(term, 1) + voted_for.encode()
        case Truncate(index):
            return _INDEX.pack(index)
        case SnapshotMark():
            return _MARK.pack(value.last.term, value.last.index, value.time_ms) + value.membership
    raise AssertionError(f"not a log record: {value!r}")


def _value(segment: bytes, kind: int, offset: int, end: int) -> Value:
    """Decode the payload of the record at `offset`. Its checksum is correct, so invalid content is damage."""
    start = offset + RECORD_HEADER_BYTES
    if kind == Kind.ENTRY and end - start >= _ENTRY.size:
        term, index, time_ms, entry_kind = _ENTRY.unpack_from(segment, start)
        return Entry(term, index, entry_kind, time_ms, segment[start + _ENTRY.size : end])
    payload = segment[start:end]
    try:
        if kind == Kind.HARD_STATE:
            term, voted = _VOTE.unpack_from(payload)
            return HardState(term, payload[_VOTE.size :].decode() if voted else None)
        if kind == Kind.TRUNCATE:
            return Truncate(*_INDEX.unpack(payload))
        if kind == Kind.SNAPSHOT_MARK:
            term, index, time_ms = _MARK.unpack_from(payload)
            return SnapshotMark(EntryId(term, index), time_ms, payload[_MARK.size :])
    except (struct.error, UnicodeDecodeError) as error:
        raise Damage(offset, f"a record of kind {kind} that cannot be read ({error})") from error
    raise Damage(offset, f"a record of {end - start} bytes and kind {kind}, which format 1 does not know")
