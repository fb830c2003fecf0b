"""Segment files: their names, their first block with header and slots, and their creation and reuse.

A *segment* is one file of the log. Its two *slots* describe the newest durable batch of records, so that recovery can
tell a damaged log from one that a crash has interrupted. The package docstring describes the format, and `records`
handles everything after the first block.

A segment is named by its *serial* number. A file that the log no longer needs may be *recycled*: it is renamed to a
future serial number and overwritten.
"""

import re
import struct
import zlib
from collections.abc import Iterable
from enum import Enum
from typing import Final, NamedTuple

import msgspec

from zraft.errors import ConfigError
from zraft.raft.types import EntryId, HardState, Index, NodeId
from zraft.storage.filesystem import File, FileSystem

SECTOR_BYTES = 512
"""What a disk writes as one unit; a batch begins on such a boundary."""
BLOCK_BYTES = 4_096
"""Size of the first block: header, slots and reserve. The first batch follows it."""
LOCK_NAME: Final = "lock"
IDENTITY_NAME: Final = "identity.json"
REPLICA_LOCK_NAME: Final = "replica.lock"
BEFORE_LOG: Final = (LOCK_NAME, "lost+found", IDENTITY_NAME, f"{IDENTITY_NAME}.draft", REPLICA_LOCK_NAME)
"""Names that a data directory may have before its log is begun. Only identical replicas have the last three."""
FIRST_SERIAL: Final = 1

# -- names -------------------------------------------------------------------------------------------------------------

_NAME = re.compile(r"([0-9]{16,20})\.wal")
_TRACES: Final = ("snapshots", "events", "hooks.lock", "version")
"""Names that appear in a data directory only after its log was begun."""


def segment_name(serial: int) -> str:
    """Return the file name of segment `serial`."""
    return f"{serial:016d}.wal"


def serial_of(name: str) -> int | None:
    """Return the serial number in a file name; None if it is not the name of a segment."""
    match = _NAME.fullmatch(name)
    serial = int(match[1]) if match else 0
    return serial if serial and segment_name(serial) == name else None


def find_log_trace(names: Iterable[str]) -> str | None:
    """Return the first of `names` that shows that there was a log; None if there never was one.

    `names` are those in a data directory without a segment in use. Segments are preallocated only after one is in use.
    A crash during the very first opening leaves only the first segment.
    """
    return next((name for name in names if name in _TRACES or serial_of(name) not in (None, FIRST_SERIAL)), None)


class SegmentStart(NamedTuple):
    """Where in the log a segment begins.

    The valid entry with index i is in the newest segment whose `first_index` is at most i: a truncation lowers the
    `first_index` of the segment that records it.
    """

    serial: int
    first_index: Index


# -- header ------------------------------------------------------------------------------------------------------------

VERSION = 1

_MAGIC = b"zraftwal"
_HEADER_FIELDS = struct.Struct("<8sIIQQ16sQQQBB64s")
_CRC = struct.Struct("<I")
_HEADER_CRC_OFFSET = 12


class Header(msgspec.Struct, frozen=True):
    """The first sector of a segment: its owner, and how it joins the segment before."""

    serial: int
    """The segment's number, from 1; never used twice."""
    cluster_id: int
    node: NodeId
    disk_id: str
    """The id of the data directory: 32 hexadecimal digits."""
    previous_serial: int = 0
    """The segment before this one; 0 for the very first."""
    previous_end: int = 0
    """Where that segment ends; its content from there on does not count."""
    first_index: Index = 1
    """The index that the next entry had when this segment was begun."""
    recycled: bool = False
    """The file was in use before under another serial number."""


class NoHeader(Enum):
    """Why a file's first sector is not a header of format 1."""

    UNREADABLE = "no intact header"
    """Zeros, other data, or a header with a wrong checksum."""
    VERSION = "another format version"
    """A zraft segment of a version that this program does not know."""


def encode_header(header: Header) -> bytes:
    """Return the whole first block; slots and reserve are zero."""
    assert 0 < header.serial < 1 << 64, f"a serial number out of range: {header.serial}"
    name = header.node.encode()
    fields = _HEADER_FIELDS.pack(
        _MAGIC,
        VERSION,
        0,
        header.serial,
        header.cluster_id,
        bytes.fromhex(header.disk_id),
        header.previous_serial,
        header.previous_end,
        header.first_index,
        header.recycled,
        len(name),
        name,
    )
    sector = bytearray(fields.ljust(SECTOR_BYTES, b"\0"))
    _CRC.pack_into(sector, _HEADER_CRC_OFFSET, zlib.crc32(sector))
    return sector.take_bytes().ljust(BLOCK_BYTES, b"\0")


def decode_header(block: bytes) -> Header | NoHeader:
    """Return the header in a first block, of which the first sector is enough, or why there is none."""
    sector = bytearray(block[:SECTOR_BYTES])
    if len(sector) < SECTOR_BYTES or not sector.startswith(_MAGIC):
        return NoHeader.UNREADABLE
    fields = _HEADER_FIELDS.unpack_from(sector)
    (
        _,
        version,
        crc,
        serial,
        cluster_id,
        disk_id,
        previous_serial,
        previous_end,
        first_index,
        recycled,
        name_bytes,
        name,
    ) = fields
    _CRC.pack_into(sector, _HEADER_CRC_OFFSET, 0)
    if zlib.crc32(sector) != crc:
        return NoHeader.UNREADABLE
    if version != VERSION:
        return NoHeader.VERSION  # Every version has its checksum here, or a flipped bit would pass for another version.
    return Header(
        serial,
        cluster_id,
        name[:name_bytes].decode(),
        disk_id.hex(),
        previous_serial,
        previous_end,
        first_index,
        bool(recycled),
    )


# -- slots -------------------------------------------------------------------------------------------------------------

SLOT_OFFSETS = (SECTOR_BYTES, 2 * SECTOR_BYTES)
"""The two slots of a segment; they are written alternately."""
SLOTS_END = SLOT_OFFSETS[-1] + SECTOR_BYTES
SETTLE_MS = 50.0
"""If no other batch follows within this time, the last batch's slot is written alone."""

_SLOT_FIELDS = struct.Struct("<IIQQQQBB64sQQ")
"""CRC, reserved, sequence, term, last entry's term and index, whether there is a vote, length of its name, name,
and term and index of the last committed entry."""


class Slot(msgspec.Struct, frozen=True):
    """Describes a batch that was durable before the slot was written, and the node's state after it.

    A log that a crash tore and one whose end is damaged look alike: a broken batch, and nothing after it. If a slot
    describes a batch that the log does not reach, the log is damaged, and the slot says what is missing. It is stored
    in the segment of the batch, and in the next segment's first write. The slot for the first batch of a segment is
    also in the segment before.
    """

    sequence: int
    """The sequence number of the batch, as the function `sequence` computes it."""
    hard_state: HardState
    last: EntryId
    """The last entry that the node may have acknowledged; (0, 0) for none."""
    committed: EntryId = EntryId(0, 0)
    """The last entry that the node knew to be committed; (0, 0) if unknown, as in format 7 and before."""


def sequence(serial: int, end: int) -> int:
    """Return the sequence number of the batch that ends at `end` of segment `serial`; it rises from batch to batch."""
    # The high bits are the segment, and the low 32 bits count sectors. `slot_serial` and `slot_end` take them apart.
    return serial << 32 | end // SECTOR_BYTES


def slot_serial(slot: Slot) -> int:
    """Return the segment of the batch that `slot` describes."""
    return slot.sequence >> 32


def slot_end(slot: Slot) -> int:
    """Return the offset at which the batch that `slot` describes ends in its segment."""
    return (slot.sequence & 0xFFFFFFFF) * SECTOR_BYTES


def encode_slot(slot: Slot, serial: int, offset: int) -> bytes:
    """Return the sector for `offset` of segment `serial`."""
    name = (slot.hard_state.voted_for or "").encode()
    fields = _SLOT_FIELDS.pack(
        0,
        0,
        slot.sequence,
        slot.hard_state.term,
        slot.last.term,
        slot.last.index,
        slot.hard_state.voted_for is not None,
        len(name),
        name,
        slot.committed.term,
        slot.committed.index,
    )
    sector = bytearray(fields.ljust(SECTOR_BYTES, b"\0"))
    _CRC.pack_into(sector, 0, _slot_crc(sector, serial, offset))
    return sector.take_bytes()


def decode_slot(sector: bytes, serial: int, offset: int) -> Slot | None:
    """Return the slot in the sector at `offset` of segment `serial`; None if none is intact."""
    if len(sector) < SECTOR_BYTES:
        return None
    crc, _, sequence_number, term, last_term, last_index, voted, name_bytes, name, *committed = (
        _SLOT_FIELDS.unpack_from(sector)
    )
    if crc != _slot_crc(sector, serial, offset) or not sequence_number:
        return None
    voted_for = name[:name_bytes].decode() if voted else None
    return Slot(sequence_number, HardState(term, voted_for), EntryId(last_term, last_index), EntryId(*committed))


def older_slot(block: bytes, serial: int) -> int:
    """Return the offset of the slot that may be overwritten: the unreadable one, or the one for the earlier batch."""
    found = {offset: decode_slot(block[offset : offset + SECTOR_BYTES], serial, offset) for offset in SLOT_OFFSETS}
    return min(SLOT_OFFSETS, key=lambda offset: 0 if (slot := found[offset]) is None else slot.sequence)


def with_first_slot(block: bytes, slot: Slot, serial: int) -> bytes:
    """Return the first block `block`, as `encode_header` returns it, with `slot` in the first of the two slots."""
    assert len(block) == BLOCK_BYTES, f"a block of {len(block)} bytes"
    start = SLOT_OFFSETS[0]
    end = SLOT_OFFSETS[1]
    return block[:start] + encode_slot(slot, serial, start) + block[end:]


def _slot_crc(sector: bytes | bytearray, serial: int, offset: int) -> int:
    """Return the checksum of a slot. It depends on segment and offset, so an old slot in a recycled file is invalid."""
    seed = zlib.crc32(serial.to_bytes(8, "little")) + offset & 0xFFFFFFFF
    return zlib.crc32(memoryview(sector)[_CRC.size :], seed)


# -- files -------------------------------------------------------------------------------------------------------------

STEP_BYTES: Final = 256 << 10
"""How much of the next segment is filled and synced at a time; a write may wait for that, about a millisecond."""
SPARES_MAX: Final = 4
"""How many old segments are kept for reuse."""

_ZEROS = bytes(STEP_BYTES)


def lock_directory(fs: FileSystem) -> None:
    """Lock the data directory for this process; raise `ConfigError` with the holder's pid if another process has it."""
    if fs.lock(LOCK_NAME):
        return
    file = fs.open(LOCK_NAME)
    try:
        pid = file.pread(20, 0).decode("ascii", "replace").strip()
    finally:
        file.close()
    raise ConfigError(
        f"data directory {fs} is in use by another process{f' (pid {pid})' if pid else ''}; stop that one, or"
        " give this node a directory of its own (storage.directory)"
    )


class UnusedFile(NamedTuple):
    """A segment file without valid content."""

    serial: int
    size: int
    zeros: bool
    """It contains only zeros."""


class NextSegment:
    """The segment that follows the one in use. It is made in steps, so that no write waits long for it.

    `serial` must be above that of every file in the directory. `segment_bytes` must hold at least the first block
    and one batch.

    `reuse` may first give it an existing file. Each `step` then fills a piece with zeros, and the last step makes the
    name durable. `finish` does all steps that are left, and hands over the file.
    """

    def __init__(self, fs: FileSystem, serial: int, segment_bytes: int) -> None:
        self.serial = serial
        self.name = segment_name(serial)
        self.size = _standard_size(segment_bytes)
        """Its final size; a reused file may be bigger."""
        self.recycled = False
        """Whether it is a reused file that contains more than zeros."""
        self._fs = fs
        self._file: File | None = None
        """Open from the first step on."""
        self._filled = 0
        """How many bytes are preallocated already."""
        self._has_durable_name = False
        """Whether its name is durable. Only then may anything important be written to it."""

    def reuse(self, file: UnusedFile) -> None:
        """Use an existing unused file instead of a new one; it is extended if it is too small."""
        assert self._file is None, "a file has been made already"
        if file.serial != self.serial:
            self._fs.rename(segment_name(file.serial), self.name)
        self._file = self._fs.open(self.name)
        self._filled = file.size
        self.size = max(self.size, file.size)
        self.recycled = not file.zeros

    def create(self) -> None:
        """Create the empty file, and make its name durable."""
        if self._file is None:
            self._file = self._fs.open(self.name, create=True)
            self._fs.sync_directory()

    def step(self, *, fills_all: bool = False) -> bool:
        """Do the next piece of work, with one sync; return whether there is more to do."""
        if self._has_durable_name:
            return False
        if self._file is None:
            self._file = self._fs.open(self.name, create=True)
        if self._filled < self.size:
            end = self.size if fills_all else min(self.size, self._filled + STEP_BYTES)
            for offset in range(self._filled, end, STEP_BYTES):
                self._file.pwritev([memoryview(_ZEROS)[: min(STEP_BYTES, end - offset)]], offset)
            self._file.datasync()
            self._filled = end
            return True
        self._fs.sync_directory()
        self._has_durable_name = True
        return False

    def finish(self) -> File:
        """Do the remaining work, and return the file, ready for use. The caller closes it."""
        while not self._has_durable_name:
            self.step(fills_all=True)  # A start or a write waits, and on a slow disk each sync takes seconds.
        assert self._file is not None, "a segment with a name and without a file"
        file = self._file
        self._file = None
        return file

    def close(self) -> None:
        """Close the file, finished or not; the next opening of the log reuses or removes it."""
        if self._file is not None:
            self._file.close()
            self._file = None


class SegmentRecycler:
    """Removes segments that the log no longer needs, and keeps a few for reuse, which is cheaper than a new file.

    Only files of `segment_bytes` are reused.
    """

    def __init__(self, fs: FileSystem, segment_bytes: int) -> None:
        self._fs = fs
        self._size = _standard_size(segment_bytes)
        self._retired: list[int] = []
        """Serial numbers, oldest first."""
        self._spares: list[UnusedFile] = []
        """Files for reuse, in order. They are named as the segments that come after the next one."""

    def retire(self, serial: int) -> None:
        """Take a segment, the oldest of the log; `step` renames or removes it."""
        self._retired.append(serial)

    def step(self, next_serial: int) -> bool:
        """Rename a retired segment for reuse after segment `next_serial`, or remove it; return False if there is none.

        The oldest goes first, so that a crash always leaves a complete chain.
        """
        if not self._retired:
            return False
        old = segment_name(self._retired.pop(0))
        size = _size_of(self._fs, old)
        if len(self._spares) < SPARES_MAX and size == self._size:
            serial = next_serial + 1 + len(self._spares)
            self._fs.rename(old, segment_name(serial))
            self._spares.append(UnusedFile(serial, size, zeros=False))
        else:
            self._fs.unlink(old)
        self._fs.sync_directory()
        return True

    def supply(self, following: NextSegment) -> None:
        """Let `following` reuse an old file if there is one."""
        if self._spares:
            following.reuse(self._spares.pop(0))


def cut_preallocated(fs: FileSystem, serial: int, end: int) -> None:
    """Truncate segment `serial`, which is no longer written, to `end`, to free its preallocated space."""
    file = fs.open(segment_name(serial))
    try:
        if file.size() > end:
            file.truncate(end)
            file.datasync()
    finally:
        file.close()


def _standard_size(segment_bytes: int) -> int:
    """Return the size of a segment that no single batch has enlarged; it has room for one batch at least."""
    return max(segment_bytes, BLOCK_BYTES + SECTOR_BYTES)


def _size_of(fs: FileSystem, name: str) -> int:
    file = fs.open(name)
    try:
        return file.size()
    finally:
        file.close()
