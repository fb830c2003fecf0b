"""Reads a log back from a data directory: all that was synced, and possibly more of what was written, or an error.

Recovery changes nothing. `Recovery` finds the last segment in use, follows the chain of segments to its beginning, and
replays the records forwards. `Replay` applies the records, and `SlotReader` collects what the slots say. `first_batch`
returns what the next segment begins with. `read_log` reads the log of a directory for a command, without knowing its
owner.

* A *segment* is one file of the log, and a *batch* is the records of one write. A segment is *in use* if its header and
  its first batch are intact.
* The *chain* is the segments that make up the log. The header of each names the segment before it.
* A *slot* is one of two sectors after a segment's header. It describes a batch that was durable: where the batch ends,
  and the node's term, vote and last entry after it. A log that ends before that batch is *short*: it has lost data.
* A *snapshot mark* is a record which says that the log begins after a snapshot.
"""

from collections.abc import Callable
from typing import NamedTuple

import msgspec

from zraft.errors import NotFound, StorageError
from zraft.raft.types import Entry, EntryId, HardState, Index, NodeId
from zraft.storage import failures
from zraft.storage.filesystem import FileSystem
from zraft.storage.records import (
    Damage,
    Record,
    RecordBatch,
    SnapshotMark,
    Truncate,
    Value,
    find_later_batch,
    is_blank,
    read_batches,
)
from zraft.storage.segments import (
    BEFORE_LOG,
    BLOCK_BYTES,
    SECTOR_BYTES,
    SLOT_OFFSETS,
    SLOTS_END,
    Header,
    NoHeader,
    SegmentStart,
    Slot,
    UnusedFile,
    decode_header,
    decode_slot,
    find_log_trace,
    segment_name,
    sequence,
    serial_of,
    slot_end,
    slot_serial,
)


class Recovered(msgspec.Struct):
    """What a data directory held when it was opened."""

    disk_id: str
    """The id of the data directory: 32 hexadecimal digits."""
    blank: bool
    """The directory held no log. `disk_id` was created by this opening, and is durable."""
    hard_state: HardState = HardState()
    entries: list[Entry] = []
    """All entries after `base`, without a gap. The caller owns the list and may change it."""
    base: EntryId = EntryId(0, 0)
    """The last entry that the snapshot includes; (0, 0) without one."""
    base_time_ms: int = 0
    """Cluster time of that entry."""
    membership: bytes | None = None
    """The membership at `base`, as in the snapshot_mark; None without one."""
    trimmed_bytes: int = 0
    """Size of the incomplete write that was dropped from the end."""
    damage: str = ""
    """Where the end of the log is damaged; empty if it is not."""
    acknowledged: EntryId = EntryId(0, 0)
    """The last entry that the node may have acknowledged, if the log has lost it; else (0, 0)."""
    committed: EntryId = EntryId(0, 0)
    """The stored commit index, with its term; (0, 0) if none is stored."""


class Replay:
    """Applies records in the order of the log, and rejects what no correct node writes.

    `first_index` is 1, or the index in the oldest segment's header if older segments are gone.
    """

    def __init__(self, first_index: Index = 1) -> None:
        self.hard_state = HardState()
        """From the newest hard_state record."""
        self.mark: SnapshotMark | None = None
        """The newest snapshot_mark record."""
        self.entries: list[Entry] = []
        """The log from `first_index` on."""
        self.first_index = first_index
        """Index of the first of `entries`, or of the next entry if there are none."""
        self.lowest_index = first_index
        """Lowest index at which an entry was expected. Recovery resets it at each segment; truncation lowers it."""

    @property
    def next_index(self) -> Index:
        """The index that the next entry must have."""
        return self.first_index + len(self.entries)

    @property
    def base(self) -> EntryId:
        """The last entry that is no longer part of the log; (0, 0) if the log begins at 1."""
        return EntryId(0, 0) if self.mark is None else self.mark.last

    @property
    def last(self) -> EntryId:
        """The last entry; `base` if there is none after it."""
        return self.entries[-1].id if self.entries else self.base

    def apply(self, record: Record) -> None:
        """Apply the next record; raise `Damage` if it contradicts earlier ones."""
        value = record.value
        if isinstance(value, Entry):
            self._append(record, value)
        elif isinstance(value, HardState):
            self._set_hard_state(record, value)
        elif isinstance(value, Truncate):
            self._truncate(record, value.index)
        else:
            self._start_after(record, value)

    def _append(self, record: Record, entry: Entry) -> None:
        if entry.index != self.next_index:
            raise Damage(record.offset, f"entry {entry.index} where entry {self.next_index} is due")
        last_term = self.entries[-1].term if self.entries else self.base.term
        if entry.term < last_term:
            raise Damage(record.offset, f"entry {entry.index} of term {entry.term} after one of term {last_term}")
        self.entries.append(entry)

    def _set_hard_state(self, record: Record, new: HardState) -> None:
        old = self.hard_state
        if new.term < old.term:
            raise Damage(record.offset, f"the term falls from {old.term} to {new.term}")
        if new.term == old.term and old.voted_for not in (None, new.voted_for):
            raise Damage(record.offset, f"the vote in term {old.term} changes from {old.voted_for} to {new.voted_for}")
        self.hard_state = new

    def _truncate(self, record: Record, index: Index) -> None:
        if not self.base.index < index <= self.next_index:
            raise Damage(
                record.offset, f"truncation from {index} of a log from {self.base.index + 1} to {self.next_index - 1}"
            )
        self.lowest_index = min(self.lowest_index, index)
        # Entries before `first_index` may be in segments that were removed after a snapshot.
        self.first_index = min(self.first_index, index)
        del self.entries[index - self.first_index :]

    def _start_after(self, record: Record, mark: SnapshotMark) -> None:
        """Apply a snapshot mark. Later entries stay only if the log has the marked entry (paper §7)."""
        if mark.last.index < self.base.index or mark.last.term < self.base.term:
            raise Damage(record.offset, f"the snapshot goes back from {self.base} to {mark.last}")
        self.mark = mark
        covered_count = mark.last.index + 1 - self.first_index
        if covered_count < 1:
            return
        if covered_count <= len(self.entries) and self.entries[covered_count - 1].id == mark.last:
            del self.entries[:covered_count]
        else:
            self.entries.clear()
        self.first_index = mark.last.index + 1


def _recency(slot: Slot) -> tuple[int, EntryId]:
    """Return a key by which the newest slot is the greatest. Two slots for one batch differ in their commit index."""
    return slot.sequence, slot.committed


class SlotReader:
    """Collects the slots of a data directory, segment by segment in the order of their numbers."""

    def __init__(self) -> None:
        self.newest: Slot | None = None
        """The newest slot; changed by `read`."""
        self._place = 0
        """The segment that contains `newest`: the one that the slot describes, the next one, or the one before."""
        self._complete: dict[int, bool] = {}
        """For each segment that was read, whether it has a written slot and no broken one."""

    def read(self, block: bytes, serial: int) -> list[int]:
        """Read the slots in the first block of segment `serial`; return the offsets of broken ones."""
        broken = []
        for offset in SLOT_OFFSETS:
            sector = block[offset : offset + SECTOR_BYTES]
            slot = decode_slot(sector, serial, offset)
            # A whole sector of zeros is not broken: that slot was never written.
            if slot is None and (sector.strip(b"\0") or len(sector) < SECTOR_BYTES):
                broken.append(offset)
            if slot is not None and (self.newest is None or _recency(slot) >= _recency(self.newest)):
                self.newest = slot
                self._place = serial
        self._complete[serial] = not broken and any(block[SLOT_OFFSETS[0] : SLOTS_END])
        return broken

    def find_unreadable(self) -> tuple[str, str] | None:
        """Return the name of the file that may have held a newer slot than `newest`, and its problem as text.

        Return None if there is no such file. This matters only if the log ends before the batch that `newest`
        describes. Then only the slots know what followed, and the newest slots are in the segment of that batch.
        """
        if self.newest is None:
            return None
        serial = slot_serial(self.newest)
        if self._complete.get(serial, False):
            return None
        problem = "its slots cannot all be read" if serial in self._complete else "it is missing"
        witness = f"segment {self._place} shows" if self._place != serial else "a slot shows"
        unknown = "so it is unknown what this node has acknowledged there and voted for"
        return segment_name(serial), f"{problem}, though {witness} that the log went on in it; {unknown}"


class Found(msgspec.Struct):
    """What `Recovery` found in a data directory."""

    replay: Replay
    """The state that results from the records."""
    serial_max: int = 0
    """The highest serial number in the directory; the next segment gets a higher one."""

    # The segment files that are not part of the log.
    unused: list[UnusedFile] = []
    """Segments after the last one in use: preallocated, or interrupted at their first write."""
    unreadable: list[int] = []
    """Segments that were in use once and cannot be read; they are kept under another name."""
    leftover: list[int] = []
    """Segments before the last one in use that the log no longer needs."""

    # The end of the log. The next segment repeats the last batch, so it needs the state before that batch.
    last: Header | None = None
    """The last segment in use; None in a blank directory."""
    last_end: int = 0
    """Where its last batch ends."""
    last_batch: RecordBatch | None = None
    """That batch."""
    hard_state_before: HardState = HardState()
    """The term and vote before that batch."""
    mark_before: SnapshotMark | None = None
    """The snapshot mark before that batch."""
    next_index_before: int = 1
    """The index that the next entry had before that batch."""

    # The log as a whole.
    chain: list[Header] = []
    """The segments of the log, oldest first."""
    starts: list[SegmentStart] = []
    """Where each of them begins in the log."""
    trimmed_bytes: int = 0
    """Size of the incomplete write after `last_end`."""
    newest_slot: Slot | None = None
    last_at_slot: EntryId | None = None
    """The last entry after the batch that `newest_slot` describes; None if the log does not reach that batch."""

    @property
    def is_short(self) -> bool:
        """Whether the log ends before a batch that was durable once."""
        return self.newest_slot is not None and self.last_at_slot is None

    @property
    def damage(self) -> str:
        """Where the end of the log is damaged, and how far it went; empty if the log is complete."""
        if self.last is None or self.newest_slot is None or not self.is_short:
            return ""
        where = f"{segment_name(self.last.serial)}: damaged at offset {self.last_end}"
        upto = f"offset {slot_end(self.newest_slot)} of {segment_name(slot_serial(self.newest_slot))}"
        return f"{where}: no intact write here, though the log once went on to {upto}"

    @property
    def acknowledged(self) -> EntryId:
        """The last entry that the node may have acknowledged, if the log has lost it; else (0, 0).

        The loss may be older than the last opening. Then the slot names a later entry than the log had at its batch.
        """
        slot = self.newest_slot
        is_lost = slot is not None and slot.last != self.last_at_slot and self.replay.last < slot.last
        return slot.last if slot is not None and is_lost else EntryId(0, 0)

    @property
    def hard_state(self) -> HardState:
        """The newest term and vote, from the records or the newest slot."""
        in_log = self.replay.hard_state
        if self.newest_slot is None:
            return in_log
        in_slot = self.newest_slot.hard_state
        is_slot_newer = in_slot.term > in_log.term or (in_slot.term == in_log.term and in_log.voted_for is None)
        return in_slot if is_slot_newer else in_log

    @property
    def repeats_all(self) -> bool:
        """Whether the last segment holds only one batch: the next segment repeats it, and replaces the last one."""
        return self.last_batch is not None and self.last_batch.offset == BLOCK_BYTES


class Recovery:
    """Reads a data directory once.

    The directory must belong to `cluster_id` and `node`. `progress` gets a line before each segment is read.
    """

    def __init__(
        self, fs: FileSystem, cluster_id: int, node: NodeId, progress: Callable[[str], None] | None = None
    ) -> None:
        self._fs = fs
        self._cluster_id = cluster_id
        self._node = node
        self._progress = progress
        self._headers: dict[int, Header | None] = {}
        """All segment files; None if the first sector is not a header with that serial number."""
        self._slots = SlotReader()

    def run(self) -> Found:
        """Read everything; raise `StorageError` if the log is damaged or has another owner.

        The steps are: read all headers and slots; find the last segment in use; follow the chain back from it; replay
        the chain; check that the slots of a short log can tell what is lost.
        """
        names = self._fs.list()
        serials = sorted(serial for name in names if (serial := serial_of(name)) is not None)
        for serial in serials:
            self._headers[serial] = self._read_header(serial)
        found = Found(Replay(), serial_max=max(serials, default=0))
        found.newest_slot = self._slots.newest
        self._find_last(found)
        if found.last is None and found.newest_slot is not None:
            # The disk_id is unreadable, so the node cannot go on under it. A new one would forget its votes.
            raise self._damaged(segment_name(serials[0]), Damage(0, "unreadable, though it was in use once"))
        if found.last is None:
            self._refuse_foreign(names)
            found.serial_max = 0  # Any file was interrupted at the very first write of the log, and is begun again.
            return found
        found.chain = self._chain(found.last)
        linked = {header.serial for header in found.chain}
        found.leftover = [serial for serial in serials if serial < found.last.serial and serial not in linked]
        self._replay(found)
        if found.is_short and (file_and_problem := self._slots.find_unreadable()) is not None:
            raise self._damaged(file_and_problem[0], Damage(0, file_and_problem[1]))
        return found

    def _read_header(self, serial: int) -> Header | None:
        """Read the header and slots of a segment. Return None if it has no intact header with this serial number."""
        name = segment_name(serial)
        block = self._read(name, BLOCK_BYTES)
        self._slots.read(block, serial)
        header = decode_header(block)
        if header is NoHeader.VERSION:
            raise StorageError(
                f"{self._fs}/{name}: written in a format that this zraft does not know; start the node with the version"
                " of zraft that wrote it"
            )
        if isinstance(header, NoHeader):
            return None
        for what, theirs, ours in (
            ("cluster", f"{header.cluster_id:016x}", f"{self._cluster_id:016x}"),
            ("node", header.node, self._node),
        ):
            if theirs != ours:
                raise StorageError(
                    f"{self._fs}: belongs to {what} {theirs}, not to {what} {ours}; correct the configuration"
                    " (cluster.id or cluster.name, storage.directory), or give the node another directory"
                )
        if header.serial > serial:
            raise self._damaged(name, Damage(0, f"segment {header.serial} under a wrong name"))
        # A lower number in the header means a recycled file, which was renamed and has not been written since.
        return header if header.serial == serial else None

    def _refuse_foreign(self, names: list[str]) -> None:
        """Raise `StorageError` if the directory has lost its log or contains other files: it must not get a disk_id."""
        trace = find_log_trace(names)
        if trace is not None:
            raise failures.log_missing(str(self._fs), trace, self._node)
        foreign = [name for name in names if serial_of(name) is None and name not in BEFORE_LOG]
        if foreign:
            raise StorageError(
                f"{self._fs}: contains no zraft log, but {foreign[0]!r}; give the node an empty directory of its own"
                " (storage.directory)"
            )

    def _find_last(self, found: Found) -> None:
        """Find the last segment in use: the last one whose first write is complete."""
        for serial in sorted(self._headers, reverse=True):
            name = segment_name(serial)
            data = self._read(name)
            header = self._headers[serial]
            try:
                first_write = next(read_batches(data, serial), None)
            except Damage as damage:
                raise self._damaged(name, damage) from None
            if header is not None and first_write is not None:
                found.last = header
                return
            later_offset = find_later_batch(data, serial, BLOCK_BYTES)
            if later_offset is not None:
                damaged_offset = 0 if header is None else BLOCK_BYTES
                raise self._damaged(
                    name, Damage(damaged_offset, f"unreadable, though a later write at {later_offset} is intact")
                )
            if found.newest_slot is not None and serial <= slot_serial(found.newest_slot):
                # The newest slot proves that the log had reached this segment.
                found.unreadable.append(serial)
            else:
                found.unused.append(UnusedFile(serial, len(data), is_blank(data)))

    def _chain(self, last: Header) -> list[Header]:
        """Return the segments of the log, oldest first; the chain ends where the previous segment is gone."""
        chain = [last]
        while (serial := chain[-1].previous_serial) in self._headers:
            header = self._headers[serial]
            name = segment_name(serial)
            if header is None:
                raise self._damaged(name, Damage(0, f"no intact header, though segment {chain[-1].serial} follows"))
            if header.disk_id != last.disk_id:
                raise self._damaged(name, Damage(0, "a segment of another data directory"))
            if header.serial >= chain[-1].serial:
                raise self._damaged(segment_name(chain[-1].serial), Damage(0, "the chain of segments is circular"))
            chain.append(header)
        return chain[::-1]

    def _replay(self, found: Found) -> None:
        """Apply the records of all segments in the chain, and check that no entry is missing."""
        oldest = found.chain[0]
        found.replay = replay = Replay(oldest.first_index)
        for number, header in enumerate(found.chain):
            name = segment_name(header.serial)
            if self._progress is not None:
                self._progress(f"recovering {self._fs}: segment {number + 1} of {len(found.chain)}")
            following = found.chain[number + 1] if header is not found.chain[-1] else None
            try:
                if header.first_index != replay.next_index:
                    raise Damage(0, f"begins at entry {header.first_index}, though {replay.next_index} is due")
                replay.lowest_index = replay.next_index
                if following is not None:
                    self._replay_full(found, header, following)
                else:
                    self._replay_last(found, header)
                found.starts.append(SegmentStart(header.serial, replay.lowest_index))
            except Damage as damage:
                raise self._damaged(name, damage) from None
        if replay.first_index > replay.base.index + 1:
            missing_file = segment_name(oldest.previous_serial)
            reason = f"entries {replay.base.index + 1} to {replay.first_index - 1} were in it or before it"
            raise failures.segment_missing(str(self._fs), missing_file, reason, self._node)

    def _replay_full(self, found: Found, header: Header, following: Header) -> None:
        """Replay a segment that is not the last: all of it was synced before the next one was begun."""
        replay = found.replay
        data = self._read(segment_name(header.serial))[: following.previous_end]
        end = BLOCK_BYTES
        for batch in read_batches(data, header.serial):
            for record in batch.records:
                replay.apply(record)
            end = batch.end
            self._note_slot_reached(found, header, end)
        if end != following.previous_end:
            raise Damage(end, f"no intact write here, though the segment was good up to {following.previous_end}")

    def _replay_last(self, found: Found, header: Header) -> None:
        """Replay the last segment up to where a crash may have interrupted it."""
        replay = found.replay
        data = self._read(segment_name(header.serial))
        found.last_end = BLOCK_BYTES
        for batch in read_batches(data, header.serial):
            found.hard_state_before, found.mark_before = replay.hard_state, replay.mark
            found.next_index_before = replay.next_index
            for record in batch.records:
                replay.apply(record)
            found.last_batch, found.last_end = batch, batch.end
            self._note_slot_reached(found, header, batch.end)
        later = find_later_batch(data, header.serial, found.last_end)
        if later is not None:
            raise Damage(found.last_end, f"no intact write here, though a later one at {later} is intact")
        rest = data[found.last_end :]
        if not header.recycled and not is_blank(rest):
            found.trimmed_bytes = len(rest.rstrip(b"\0"))

    def _note_slot_reached(self, found: Found, header: Header, end: int) -> None:
        """Record the last entry once the replay has passed the batch that the newest slot describes."""
        slot = found.newest_slot
        if slot is not None and found.last_at_slot is None and sequence(header.serial, end) >= slot.sequence:
            found.last_at_slot = found.replay.last

    def _read(self, name: str, size: int | None = None) -> bytes:
        file = self._fs.open(name)
        try:
            return file.pread(file.size() if size is None else size, 0)
        finally:
            file.close()

    def _damaged(self, name: str, damage: Damage) -> StorageError:
        return failures.log_damaged(str(self._fs), name, damage.offset, damage.reason, self._node)


class FirstBatch(NamedTuple):
    """How a segment joins the one before it, and the records of its first batch."""

    previous_serial: int
    previous_end: int
    first_index: Index
    values: list[Value]


def first_batch(found: Found) -> FirstBatch:
    """Return the first batch of the next segment, so that nothing has to rely on the last batch found.

    That batch is the only one that may be in memory but not on disk. The new segment repeats it after the state before
    it; from now on, the old segment ends before it.
    """
    last = found.last
    batch = found.last_batch
    if last is None or batch is None:
        return FirstBatch(0, 0, 1, [HardState()])
    values = [record.value for record in batch.records]
    if found.hard_state != found.replay.hard_state:
        values.append(found.hard_state)
    if found.repeats_all:
        return FirstBatch(last.previous_serial, last.previous_end, last.first_index, values)
    values = current_state(found.hard_state_before, found.mark_before) + values
    return FirstBatch(last.serial, batch.offset, found.next_index_before, values)


def current_state(hard_state: HardState, mark: SnapshotMark | None) -> list[Value]:
    """Return the records that each segment begins with, so that none needs an older segment for them."""
    return [hard_state] if mark is None else [hard_state, mark]


class LogRead(NamedTuple):
    """What `read_log` returns."""

    replay: Replay
    """The state that results from the records."""
    damage: str
    """Where the log ends too early, and how far it once went; empty if it is complete."""


def read_log(fs: FileSystem) -> LogRead:
    """Read the log in a data directory of any node, without locking or changing anything.

    Raises
    ------
    NotFound
        There is no log in it.
    StorageError
        It is damaged, or cannot be read.
    """
    with failures.as_storage_error("read", str(fs)):
        all_names = fs.list()
        segment_names = [name for name in all_names if serial_of(name) is not None]
        if not segment_names and (trace := find_log_trace(all_names)) is not None:
            raise failures.log_missing(str(fs), trace, "NODE")
        if not segment_names:
            raise NotFound(f"{fs}: no log in it; name the data directory of a node (storage.directory/NODE)")
        # Without an intact header the owner is unknown. "NODE" then stands for its name in the error message.
        owner = _read_owner(fs, segment_names)
        cluster_id, node = (owner.cluster_id, owner.node) if owner is not None else (0, "NODE")
        found = Recovery(fs, cluster_id, node).run()
        return LogRead(found.replay, f"{fs}/{found.damage}" if found.damage else "")


def _read_owner(fs: FileSystem, names: list[str]) -> Header | None:
    """Return the newest intact header; None if there is none, which `Recovery` then reports."""
    for name in reversed(names):
        file = fs.open(name)
        try:
            header = decode_header(file.pread(SECTOR_BYTES, 0))
        finally:
            file.close()
        if isinstance(header, Header):
            return header
    return None
