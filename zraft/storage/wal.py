"""The write-ahead log of a node: opened once, then one write and one sync for each batch.

`Storage` writes batches and manages the files. `SlotWriter` records in the slots what is durable. `Tail` remembers the
end of the log, since a writer keeps no entries in memory.

* A *segment* is one file of the log, and a *batch* is the records of one write.
* A *slot* is one of two sectors after a segment's header. It describes a batch that is already durable, so that
  recovery can tell lost data from a write that a crash has interrupted. So a slot is written with the next batch.
* To *settle* is to write that slot alone, because no next batch has come.
* To *announce* a new segment is to write a slot for it into the segment before, as proof that the new one exists.
* A *snapshot mark* is a record which says that the log begins after a snapshot.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple, Self

import msgspec

from zraft.errors import StorageError
from zraft.raft.messages import InstallSnapshot
from zraft.raft.ready import Write
from zraft.raft.types import Entry, EntryId, HardState, Index, NodeId, Snapshot, Term, encode_membership
from zraft.storage import failures, generation_file
from zraft.storage.filesystem import File, FileSystem
from zraft.storage.records import SnapshotMark, Truncate, Value, encode_batch
from zraft.storage.recovery import FirstBatch, Found, Recovered, Recovery, current_state, first_batch
from zraft.storage.segments import (
    BLOCK_BYTES,
    SLOT_OFFSETS,
    SLOTS_END,
    Header,
    NextSegment,
    SegmentRecycler,
    SegmentStart,
    Slot,
    cut_preallocated,
    encode_header,
    encode_slot,
    lock_directory,
    older_slot,
    segment_name,
    sequence,
    with_first_slot,
)
from zraft.storage.snapshots import SnapshotFiles
from zraft.storage.write_queue import DiskNews, Draft, Unsaved

_NONE = EntryId(0, 0)
"""Stands for no entry."""


class Storage:
    """A node's log on disk, open for writing; created by `open`. Not thread-safe.

    Attributes
    ----------
    disk_id : str
        The id of the data directory, created once.
    node : str
        The node that the directory belongs to.
    recovered : Recovered
        What the directory held when it was opened.
    segments : list of SegmentStart
        The segments of the log, oldest first, for reading old entries back.
    """

    def __init__(self, fs: FileSystem, identity: Header, segment_bytes: int) -> None:
        self.disk_id = identity.disk_id
        self.node = identity.node
        self.recovered = Recovered(identity.disk_id, blank=True)
        self.segments: list[SegmentStart] = []
        self._fs = fs
        self._identity = identity
        """A header with the fields that are the same in all segments."""
        self._segment_bytes = segment_bytes
        self._file: File | None = None
        """The segment in use; None only while opening and after `close`."""
        self._serial = 0
        """The serial number of the segment in use."""
        self._size = 0
        """The size of the segment in use."""
        self._end = 0
        """The offset in that segment where the next batch goes."""
        self._hard_state = HardState()
        """The term and vote on disk. Each segment repeats them at its beginning."""
        self._mark: SnapshotMark | None = None
        """The newest snapshot mark on disk, which each segment also repeats."""
        self._slots = SlotWriter(Tail(_NONE), None, _NONE)
        """Records in the slots what is durable."""
        self._next = NextSegment(fs, 1, segment_bytes)
        """The segment after the one in use; set by `_begin_segment`, preallocated by `prepare`."""
        self._recycler = SegmentRecycler(fs, segment_bytes)
        """Takes the segments that the log no longer needs."""
        self._failure: StorageError | None = None
        """The first failure. After it nothing is written, and every call raises it."""
        self.snapshots = SnapshotFiles(fs, identity.cluster_id)
        """The snapshots beside the log. Like the rest of this object, for the writing thread only."""

    def __str__(self) -> str:
        return str(self._fs)

    @classmethod
    def open(
        cls,
        fs: FileSystem,
        *,
        cluster_id: int,
        node: NodeId,
        segment_bytes: int,
        new_disk_id: Callable[[], str],
        progress: Callable[[str], None] | None = None,
    ) -> Self:
        """Lock the data directory, read it back, and begin a new segment in it.

        `new_disk_id` returns 32 random hexadecimal digits. It is called only for a blank directory, and the id is
        durable before `open` returns. `progress` gets a line before each segment is read.

        Raises
        ------
        ConfigError
            Another process uses the directory.
        StorageError
            The directory cannot be used, has another owner, or is damaged. It is left unchanged.
        """
        with failures.as_storage_error("use", str(fs)):
            fs.mkdir("")
            lock_directory(fs)
        with failures.as_storage_error("read", str(fs)):
            found = Recovery(fs, cluster_id, node, progress).run()
        storage = cls(
            fs, Header(1, cluster_id, node, found.last.disk_id if found.last else new_disk_id()), segment_bytes
        )
        try:
            with failures.as_storage_error("read", str(fs)):
                storage.snapshots.find()
            storage.snapshots.refuse_older_log(found.hard_state.term, node)
            with failures.as_storage_error("write", str(fs)):
                storage.snapshots.tidy()  # First: unfinished snapshots may be what fills the disk.
                storage._start(found)
        except StorageError:
            storage.close()
            raise
        return storage

    def write(self, writes: Sequence[Write]) -> None:
        """Make all of `writes` durable in their order, with one write and one sync.

        Nothing is written if they contain nothing to store.

        Raises
        ------
        StorageError
            The disk failed, now or earlier, or the segment in use was deleted. The content of this write may or may not
            be on disk, and nothing is retried.
        """
        self._raise_failure()
        batch = _to_batch(writes, self._slots.next_index, self._hard_state, self._mark)
        if not batch.values:
            return
        try:
            self._append(batch.values)
            assert self._file is not None, "a log in use has a segment in use"
            self._file.check_in_place()  # A deleted file takes writes and syncs without an error.
        except OSError as error:
            raise self._fail("write", error) from error
        self._hard_state = batch.hard_state
        self._slots.note_durable(writes, self._serial, self._end, batch.hard_state)
        if batch.lowest_index < self.segments[-1].first_index:
            self.segments[-1] = SegmentStart(self._serial, batch.lowest_index)
        if batch.mark is not self._mark:
            self._mark = batch.mark
            # The newest mark is that of the last write with a snapshot.
            self._begin_after(next(each.begins_after for each in reversed(writes) if each.begins_after is not None))
        if any(each.lost for each in writes):
            self.settle()  # Only a slot records that acknowledged entries were lost.

    @property
    def end(self) -> tuple[str, int]:
        """The name of the segment in use, and how many bytes of it are written."""
        return segment_name(self._serial), self._end

    @property
    def is_settled(self) -> bool:
        """Whether the slots describe all that is durable."""
        return self._slots.is_settled

    def settle(self) -> None:
        """Write the slot for the last batch, since no other batch came within `SETTLE_MS`: one write and one sync.

        Raises
        ------
        StorageError
            The disk failed, now or earlier.
        """
        self._raise_failure()
        if self.is_settled or self._file is None:
            return
        try:
            self._slots.announce_segment(self._fs)
            self._slots.write(self._file, self._serial)
            self._file.datasync()
        except OSError as error:
            raise self._fail("write", error) from error

    def note_commit(self, committed: EntryId) -> None:
        """Have the next slot record that this durable entry is committed. Safe in another thread."""
        self._slots.committed = committed

    def flush_commit(self) -> None:
        """Write a slot for the commit index, unless the last slot has recorded it; raises like `settle`."""
        self._slots.repeat_for_commit()
        self.settle()

    def store_generation(self, data: bytes) -> None:
        """Replace the generation file, durably; raises like `settle`."""
        self._raise_failure()
        try:
            generation_file.write(self._fs, data)
        except OSError as error:
            raise self._fail("write", error) from error

    def prepare(self) -> bool:
        """Do a piece of background work, which takes about a millisecond; return whether there is more.

        The next segment comes first. The writing thread calls this between writes; work that is not done when the
        segment is needed is then done at once. After it come segments that are no longer needed, and snapshots.
        """
        self._raise_failure()
        try:
            self._slots.announce_segment(self._fs)
        except OSError as error:
            raise self._fail("write", error) from error
        try:
            if self._next.step():
                return True
        except OSError as error:
            raise self._fail("prepare a segment in", error) from error
        return self._with_snapshots(lambda: self._recycler.step(self._next.serial) or self.snapshots.step())

    def save(self, draft: Draft, pieces: Iterable[bytes]) -> None:
        """Begin to write a snapshot; `prepare` continues it."""
        self._with_snapshots(lambda: self.snapshots.save(draft, pieces))

    def keep(self, draft: Draft, failure: Unsaved | Exception | None) -> None:
        """Take over the snapshot that another process has written; if it failed, remove the file or raise."""
        self._with_snapshots(lambda: self.snapshots.keep(draft, failure))

    def receive(self, piece: InstallSnapshot) -> None:
        """Store a piece of the leader's snapshot."""
        self._with_snapshots(lambda: self.snapshots.receive(piece))

    def fetch(self, target: NodeId, wanted: InstallSnapshot) -> None:
        """Read a piece of a snapshot for a follower."""
        self._with_snapshots(lambda: self.snapshots.fetch(target, wanted))

    def take_news(self) -> list[DiskNews]:
        """Return the results of snapshot work since the last call."""
        return self.snapshots.take_news()

    def pieces(self, snapshot: Snapshot) -> Iterator[bytes]:
        """Yield the data of a snapshot that is kept. Safe in another thread."""
        return self.snapshots.pieces(snapshot)

    def close(self) -> None:
        """Close the files; everything written is durable already."""
        if self._file is not None:
            self._file.close()
            self._file = None
        self._next.close()
        self.snapshots.close()
        self._failure = self._failure or StorageError(f"{self._fs}: closed")

    def _start(self, found: Found) -> None:
        """Begin a segment that repeats the last batch found, and remove what is no longer needed.

        The new segment reuses the biggest unused file, if there is one. Only when its first batch is durable are other
        files cut, renamed or removed. Finally this sets `recovered`.
        """
        replay = found.replay
        self._next = NextSegment(self._fs, found.serial_max + 1, self._segment_bytes)
        superfluous_serials = found.leftover + [file.serial for file in found.unused]
        if found.unused:
            biggest = max(found.unused, key=lambda file: file.size)
            superfluous_serials.remove(biggest.serial)
            self._next.reuse(biggest)
        self._hard_state, self._mark = found.hard_state, replay.mark
        tail = Tail(replay.base)
        tail.append(replay.entries)
        self._slots = SlotWriter(tail, found.newest_slot, found.acknowledged)
        self.segments = found.starts
        if found.last is not None and found.repeats_all:
            # The last segment has only one batch, so the new segment replaces it completely. The old file is kept as
            # damaged if the log has lost data after that batch, and is removed otherwise.
            (found.unreadable if found.is_short else superfluous_serials).append(found.last.serial)
            self.segments.pop()
        self._begin_segment(first_batch(found))
        self._slots.note_durable([], self._serial, self._end, self._hard_state)
        if len(self.segments) == 1:
            self._next.create()  # No earlier segment proves that this one is in use, so the next file must.
        if found.last is not None and not found.repeats_all and not found.is_short:
            cut_preallocated(self._fs, found.last.serial, found.last_end)
        for serial in found.unreadable:
            self._fs.rename(segment_name(serial), f"{segment_name(serial)}.damaged")
        for serial in superfluous_serials:
            self._fs.unlink(segment_name(serial))
        if superfluous_serials or found.unreadable:
            self._fs.sync_directory()
        self.recovered = Recovered(
            disk_id=self.disk_id,
            blank=found.last is None,
            hard_state=found.hard_state,
            entries=replay.entries,
            base=replay.base,
            base_time_ms=replay.mark.time_ms if replay.mark else 0,
            membership=replay.mark.membership if replay.mark else None,
            trimmed_bytes=0 if found.damage else found.trimmed_bytes,
            damage=found.damage,
            acknowledged=found.acknowledged,
            committed=self._slots.committed,
        )

    def _append(self, values: list[Value]) -> None:
        """Write one batch, into the next segment if this one has no room for it."""
        self._slots.announce_segment(self._fs)
        batch = encode_batch(self._serial, self._end, values)
        if self._end + len(batch) > self._size:
            repeated = current_state(self._hard_state, self._mark)
            self._begin_segment(FirstBatch(self._serial, self._end, self._slots.next_index, repeated + values))
            return
        assert self._file is not None, "a log in use has a segment in use"
        self._file.pwritev([batch], self._end)
        self._slots.write(self._file, self._serial)
        self._file.datasync()
        self._end += len(batch)

    def _begin_segment(self, first: FirstBatch) -> None:
        """Write the header and the first batch of the next segment, and make it the one in use."""
        serial = self._next.serial
        size = self._next.size
        header = msgspec.structs.replace(
            self._identity,
            serial=serial,
            previous_serial=first.previous_serial,
            previous_end=first.previous_end,
            first_index=first.first_index,
            recycled=self._next.recycled,
        )
        batch = encode_batch(serial, BLOCK_BYTES, first.values)
        file = self._next.finish()
        if self._file is not None:
            self._file.close()
        self._file = file
        self._serial = serial
        previous_serial = self.segments[-1].serial if self.segments else 0
        file.pwritev([self._slots.first_block(encode_header(header), serial, previous_serial), batch], 0)
        file.datasync()
        self._end = BLOCK_BYTES + len(batch)
        self._size = max(size, self._end)
        # A truncation in the first batch lets the segment hold entries before `first_index`.
        lowest_index = min(
            [value.index for value in first.values if isinstance(value, Truncate)], default=first.first_index
        )
        self.segments.append(SegmentStart(serial, min(lowest_index, first.first_index)))
        self._next = NextSegment(self._fs, serial + 1, self._segment_bytes)
        self._recycler.supply(self._next)

    def _begin_after(self, snapshot: Snapshot) -> None:
        """Retire what is no longer needed, now that the log durably begins after `snapshot`."""
        self.snapshots.drop_before(snapshot)
        # The oldest segment is no longer needed if the second one has all entries after the snapshot.
        while len(self.segments) > 1 and self.segments[1].first_index <= snapshot.last.index + 1:
            self._recycler.retire(self.segments.pop(0).serial)

    def _with_snapshots[Result](self, act: Callable[[], Result]) -> Result:
        """Return `act()`, which works on snapshots or on files that they made superfluous; a disk failure is final."""
        self._raise_failure()
        try:
            return act()
        except OSError as error:
            raise self._fail("keep a snapshot in", error) from error

    def _fail(self, what: str, error: OSError) -> StorageError:
        """Record a disk failure, so that all later calls raise it, and return it."""
        self._failure = failures.system_error(what, error, str(self._fs))
        return self._failure

    def _raise_failure(self) -> None:
        if self._failure is not None:
            raise type(self._failure)(str(self._failure))


class Tail:
    """The last entry of the log, without the entries: it remembers only where each term begins.

    The log begins after `base`, which is (0, 0) if it begins at index 1.
    """

    def __init__(self, base: EntryId) -> None:
        self.last = base
        """The last entry; `base` if the log is empty."""
        self._starts: list[EntryId] = [base]
        """The base, and the first entry of each term after it."""

    def append(self, entries: Sequence[Entry]) -> None:
        """Add entries that follow the last one."""
        if not entries:
            return
        # Terms never fall along a log. So if the first and the last entry have the same term, so have those between
        # them, and the loop can skip them.
        if entries[0].term == entries[-1].term:
            entries = (entries[0], entries[-1]) if len(entries) > 1 else entries
        for entry in entries:
            if entry.term != self.last.term:
                self._starts.append(entry.id)
            self.last = entry.id

    def truncate(self, index: Index) -> None:
        """Remove the entries from `index` on, which is after the base."""
        if index > self.last.index:
            return
        while len(self._starts) > 1 and self._starts[-1].index >= index:
            self._starts.pop()
        self.last = EntryId(self._starts[-1].term, index - 1)

    def begin_after(self, base: EntryId) -> None:
        """Let the log begin after `base`; drop all of it unless it holds that entry (paper §7)."""
        if self.term_at(base.index) != base.term:
            self.last = base
            self._starts = [base]
            return
        self._starts = [base, *(start for start in self._starts if start.index > base.index)]

    def term_at(self, index: Index) -> Term | None:
        """Return the term of the entry at `index`; None if there is none."""
        if not self._starts[0].index <= index <= self.last.index:
            return None
        return self._starts[bisect_right(self._starts, index, key=lambda start: start.index) - 1].term


class SlotWriter:
    """Tracks what is durable, and writes it to the slots one batch later.

    `newest` is the newest slot when the directory was opened; it is written again. `lost` is the last entry that the
    node had acknowledged, if the log no longer reaches it; else (0, 0).

    After each batch, `note_durable` makes a slot for it *due*. `write` stores that slot in the segment in use, in the
    two places alternately. When a new segment begins, `first_block` puts the newest slot into it instead, and after the
    first batch `announce_segment` writes to the segment before.
    """

    def __init__(self, tail: Tail, newest: Slot | None, lost: EntryId) -> None:
        self._tail = tail
        self._lost = lost
        self._due = newest
        """The slot to write with the next batch; None if it is written already."""
        self._newest = newest
        """The newest slot, written or not."""
        self._place = 0
        """Which of the two slots of the segment is written next: 0 or 1."""
        self._unannounced = 0
        """The serial number of the previous segment, until `announce_segment` has written a slot to it; else 0."""
        self.committed = self._recorded = _NONE if newest is None else newest.committed
        """The last committed entry. `committed` goes into the next slot; `_recorded` is what `write` stored last."""

    @property
    def is_settled(self) -> bool:
        """Whether the slots describe all that is durable."""
        return self._due is None and not self._unannounced

    @property
    def next_index(self) -> Index:
        """The index that the next entry written must have."""
        return self._tail.last.index + 1

    def note_durable(self, writes: Sequence[Write], serial: int, end: int, hard_state: HardState) -> None:
        """Record that `writes` are durable, in a batch that ends at `end` of segment `serial`."""
        tail = self._tail
        for write in writes:
            if write.truncate_from is not None:
                tail.truncate(write.truncate_from)
            if write.begins_after is not None:
                tail.begin_after(write.begins_after.last)
            if write.entries:
                tail.append(write.entries)
            if write.lost is not None:
                self._lost = max(self._lost, write.lost)
        if tail.last >= self._lost:
            self._lost = _NONE
        self._newest = self._due = Slot(sequence(serial, end), hard_state, max(tail.last, self._lost), self.committed)

    def repeat_for_commit(self) -> None:
        """Make the newest slot due again if the commit index has risen since it was written."""
        if self.committed != self._recorded:
            self._due = self._newest

    def write(self, file: File, serial: int) -> None:
        """Write the slot that is due, if any, to segment `serial`. The caller syncs the file."""
        if self._due is not None:
            offset = SLOT_OFFSETS[self._place]
            self._recorded = self.committed
            self._newest = self._due = msgspec.structs.replace(self._due, committed=self._recorded)
            file.pwritev([encode_slot(self._due, serial, offset)], offset)
            self._due, self._place = None, 1 - self._place

    def first_block(self, block: bytes, serial: int, before: int) -> bytes:
        """Return the first block of the new segment `serial`, which follows segment `before`; 0 if it follows none.

        The block contains the newest slot, also if an old segment has it too: that segment may be removed.
        """
        assert not self._unannounced, "a segment begun, and the one before it is not announced"
        self._place = 0
        self._due = None
        self._unannounced = before
        if self._newest is None:
            return block
        self._place = 1
        return with_first_slot(block, self._newest, serial)

    def announce_segment(self, fs: FileSystem) -> None:
        """Write the slot for the first batch of the segment in use to the segment before; once per segment.

        This happens before the second batch. All other slots for a segment are in that segment, and would be lost with
        it. Without this slot, a log that lost its last file, and the votes in it, would look complete.
        """
        serial = self._unannounced
        if not serial:
            return
        assert self._newest is not None, "a durable batch was not noted"
        file = fs.open(segment_name(serial))
        try:
            offset = older_slot(file.pread(SLOTS_END, 0), serial)
            file.pwritev([encode_slot(self._newest, serial, offset)], offset)
            file.datasync()
        finally:
            file.close()
        self._unannounced = 0


class _Batch(NamedTuple):
    """A batch before it is written."""

    values: list[Value]
    """Its records, in order; empty if there is nothing to write."""
    hard_state: HardState
    """The term and vote after the batch."""
    mark: SnapshotMark | None
    """The newest snapshot mark after the batch."""
    lowest_index: Index
    """The lowest index at which the batch writes an entry, or could."""


def _to_batch(writes: Sequence[Write], next_index: Index, hard_state: HardState, mark: SnapshotMark | None) -> _Batch:
    """Return `writes` as one batch, checked against the log that it follows.

    The next entry of that log is `next_index`; `hard_state` and `mark` are its current ones.
    """
    values: list[Value] = []
    lowest_index = next_index
    for write in writes:
        if write.truncate_from is not None:
            assert write.truncate_from <= next_index, f"no entry {write.truncate_from} to truncate: {next_index} is due"
            next_index = write.truncate_from
            lowest_index = min(lowest_index, next_index)
            values.append(Truncate(next_index))
        if write.begins_after is not None:
            snapshot = write.begins_after
            mark = SnapshotMark(snapshot.last, snapshot.time_ms, encode_membership(snapshot.membership))
            next_index = max(next_index, mark.last.index + 1)
            values.append(mark)
        if write.entries:
            first = write.entries[0].index
            last = write.entries[-1].index
            assert first == next_index, f"a gap in the log: {first} where {next_index} is due"
            assert last - first + 1 == len(write.entries), f"a gap within entries {first} to {last}"
            next_index = last + 1
            values += write.entries
        if write.hard_state is not None:
            assert write.hard_state.term >= hard_state.term, f"the term falls: {hard_state} -> {write.hard_state}"
            hard_state = write.hard_state
            values.append(hard_state)
    return _Batch(values, hard_state, mark, lowest_index)
