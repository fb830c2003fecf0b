"""Reads everything in a data directory, and reports all that is there and all that is damaged: ``zraft log verify``.

It applies the same rules as `recovery`, but goes on after damage: one damaged place does not hide another. It changes
nothing, takes no lock, and holds one segment in memory at a time.

`verify` returns the `Findings`. `_DirectoryCheck` goes through the files, and `RecordChecker` through their records.

* A *segment* is one file of the log, and a *batch* is the records of one write.
* The *chain* is the segments that make up the log. The header of each names the segment before it.
* A *slot* is one of two sectors after a segment's header. It describes a batch that was durable: where the batch ends,
  and the node's term, vote and last entry after it. A log that ends before that batch has lost data.
* A *snapshot mark* is a record which says that the log begins after a snapshot.
"""

from array import array
from collections.abc import Callable

import msgspec

from zraft.errors import NotFound
from zraft.raft.types import Ballot, Entry, EntryId, EntryKind, HardState, Index, NodeId, decode_membership
from zraft.storage import failures, snapshots
from zraft.storage.filesystem import FileSystem
from zraft.storage.records import (
    Damage,
    Kind,
    Record,
    RecordBatch,
    SnapshotMark,
    Truncate,
    find_later_batch,
    read_batches,
)
from zraft.storage.recovery import SlotReader
from zraft.storage.segments import (
    BLOCK_BYTES,
    SECTOR_BYTES,
    Header,
    NoHeader,
    Slot,
    decode_header,
    find_log_trace,
    segment_name,
    sequence,
    serial_of,
    slot_end,
    slot_serial,
)
from zraft.storage.snapshots import DIRECTORY, file_name

# -- the result --------------------------------------------------------------------------------------------------------


class Problem(msgspec.Struct, frozen=True):
    """Damage, or something else worth knowing."""

    file: str
    """Relative to the data directory."""
    offset: int | None
    """Where in the file, in bytes; None for the file as a whole."""
    what: str
    advice: str = ""
    """What to do about it; empty if nothing needs to be done."""


class SegmentFound(msgspec.Struct):
    """One file of the log."""

    file: str
    serial: int
    size: int
    state: str
    """``in use``, ``unused`` (preallocated, recycled, or interrupted at first write), or ``leftover`` (not needed)."""
    first_index: Index | None = None
    """The index that the next entry had when the segment was begun; None if its header is unreadable."""
    turns: int = 0
    """Number of complete batches in it. The name is a key of the JSON output."""
    entries: int = 0
    """Number of entries in these, including those that were truncated later."""
    end: int = 0
    """Where the last batch ends."""


class SnapshotFound(msgspec.Struct):
    """One snapshot file."""

    file: str
    size: int
    last: EntryId | None = None
    """The last entry that it includes; None if its head is unreadable."""
    intact: bool = False


class Findings(msgspec.Struct):
    """The content of a data directory, and its problems."""

    directory: str
    cluster_id: int | None = None
    """The cluster in the newest intact header; None if there is no such header."""
    node: NodeId | None = None
    """The node in that header."""
    disk_id: str | None = None
    """The disk id in that header."""
    hard_state: HardState = HardState()
    """The term and vote at the end of the log."""
    base: EntryId = EntryId(0, 0)
    """The entry right before the log."""
    last: EntryId = EntryId(0, 0)
    """The last entry of the log."""
    acknowledged: Slot | None = None
    """The newest slot; None if none is written."""
    segments: list[SegmentFound] = []
    snapshots: list[SnapshotFound] = []
    damage: list[Problem] = []
    notes: list[Problem] = []
    """Findings that are not damage: incomplete writes, and files that the next start removes."""

    def add_damage(self, file: str, offset: int | None, what: str, advice: str | None = None) -> None:
        """Add damage; without `advice`, the advice for a damaged log applies."""
        self.damage.append(Problem(file, offset, what, self.repair_advice if advice is None else advice))

    def add_note(self, file: str, offset: int | None, what: str) -> None:
        """Add something that is worth knowing."""
        self.notes.append(Problem(file, offset, what))

    @property
    def repair_advice(self) -> str:
        """What to do about a damaged log."""
        return (
            f"put back an intact copy of {self.directory}, or keep it aside, start the node without it,"
            f" and replace this member: {failures.replace_command(self.node or 'NODE')}"
        )


# -- the directory -----------------------------------------------------------------------------------------------------


def verify(fs: FileSystem) -> Findings:
    """Read the data directory `fs`.

    Raises
    ------
    NotFound
        There is no log in it.
    StorageError
        The directory cannot be read, or the user has no permission to read its files.
    """
    with failures.as_storage_error("read", str(fs)):
        names = fs.list()
        serials = [serial for name in names if (serial := serial_of(name)) is not None]
        snapshot_names = fs.list(DIRECTORY) if fs.exists(DIRECTORY) else []
    trace = find_log_trace(names)
    if not serials and trace is not None:
        raise failures.log_missing(str(fs), trace, "NODE")
    if not serials:
        raise NotFound(f"{fs}: no log in it; name the data directory of a node (storage.directory/NODE)")
    with failures.as_storage_error("read", str(fs)):
        return _DirectoryCheck(fs, sorted(serials), snapshot_names, trace).run()


class _Segment:
    """What is known of a segment file before its records are checked."""

    def __init__(self, serial: int) -> None:
        self.serial = serial
        self.name = segment_name(serial)
        self.size = 0
        self.header: Header | None = None
        """None if it has no intact header with its serial number."""
        self.is_used = False
        """Whether it was written to, as far as its own content shows."""
        self.broken: list[int] = []
        """The offsets of its damaged slots."""


class _DirectoryCheck:
    """One pass over a data directory, which collects the `Findings`."""

    def __init__(self, fs: FileSystem, serials: list[int], snapshot_names: list[str], trace: str | None) -> None:
        self._fs = fs
        self._segments = {serial: _Segment(serial) for serial in serials}
        self._snapshot_names = snapshot_names
        self._found = Findings(str(fs))
        self._trace = trace
        """The name of a file which proves that the directory once had a log; None if there is no such file."""
        self._slots = SlotReader()
        self._checker = RecordChecker()
        self._last_at_slot: EntryId | None = None
        """The last entry after the batch that the newest slot describes; None if the log does not reach that batch."""

    def run(self) -> Findings:
        """Check the directory, and return the findings.

        The steps are: read all headers and slots; find the chain; check its segments, oldest first; check that nothing
        is missing before or after them; check the snapshots; list the segments outside the chain.
        """
        for segment in self._segments.values():
            self._inspect(segment)
        self._found.acknowledged = self._slots.newest
        self._identify()
        chain = self._chain()
        for number, segment in enumerate(chain):
            following = chain[number + 1] if number + 1 < len(chain) else None
            self._check_segment(segment, following, first=number == 0)
        found = self._found
        checker = self._checker
        found.hard_state, found.base, found.last = checker.hard_state, checker.base, checker.last
        if chain:
            self._check_beginning(chain[0])
        self._check_end(chain)
        _check_snapshots(self._fs, found, self._snapshot_names)
        self._list_others(chain)
        found.segments.sort(key=lambda each: each.serial)
        return found

    def _read(self, name: str) -> bytes:
        """Return a file's content; if it cannot be read, add damage and return no bytes."""
        try:
            file = self._fs.open(name)
            try:
                return file.pread(file.size(), 0)
            finally:
                file.close()
        except PermissionError:
            raise  # Missing permission says nothing about damage.
        except OSError as error:
            self._found.add_damage(name, None, f"cannot be read: {error.strerror or error}")
            return b""

    def _inspect(self, segment: _Segment) -> None:
        """Read header and slots of a segment, and find out whether it is in use."""
        data = self._read(segment.name)
        segment.size = len(data)
        header = decode_header(data)
        if header is NoHeader.VERSION:
            what = "written in a format that this zraft does not know"
            self._found.add_damage(segment.name, 0, what, "check it with the version of zraft that wrote it")
        elif isinstance(header, Header) and header.serial > segment.serial:
            self._found.add_damage(segment.name, 0, f"segment {header.serial} under a wrong name")
        elif isinstance(header, Header) and header.serial == segment.serial:
            segment.header = header
        segment.broken = self._slots.read(data[:BLOCK_BYTES], segment.serial)
        # As in recovery: header and first batch are one write. If either is missing, the segment is unused, unless
        # batches follow.
        has_first_write = segment.header is not None and _has_first_batch(data, segment.serial)
        segment.is_used = has_first_write or find_later_batch(data, segment.serial, BLOCK_BYTES) is not None

    def _identify(self) -> None:
        """Set the owner of the directory from the newest intact header."""
        found = self._found
        headers = [segment.header for segment in self._segments.values() if segment.header is not None]
        if not headers:
            return
        newest = headers[-1]
        found.cluster_id, found.node, found.disk_id = newest.cluster_id, newest.node, newest.disk_id
        for header in headers:
            if (header.cluster_id, header.node, header.disk_id) != (newest.cluster_id, newest.node, newest.disk_id):
                found.add_damage(
                    segment_name(header.serial),
                    0,
                    f"a segment of cluster {header.cluster_id:016x}, node {header.node}, disk_id {header.disk_id},"
                    f" among those of cluster {newest.cluster_id:016x}, node {newest.node}, disk_id {newest.disk_id}",
                )

    def _chain(self) -> list[_Segment]:
        """Return the segments of the log, oldest first, by going back from the last segment in use."""
        used = [segment for segment in self._segments.values() if segment.is_used]
        if not used:
            newest = max(self._segments.values(), key=lambda segment: segment.serial)
            if self._trace is not None:
                what = (
                    f"no write in any segment is intact, though {self._trace!r} shows that there was a log: it is lost"
                )
                self._found.add_damage(newest.name, BLOCK_BYTES, what)
            elif self._slots.newest is None:
                what = "no write in any segment is complete: the log was begun, and never used"
                self._found.add_note(newest.name, BLOCK_BYTES, what)
            return []
        chain = [used[-1]]
        while (before := self._previous_segment(chain[-1])) is not None:
            chain.append(before)
        return chain[::-1]

    def _previous_segment(self, segment: _Segment) -> _Segment | None:
        """Return the segment before this one in the chain; None if the chain begins here."""
        header = segment.header
        if header is None:
            # Without a header, the previous segment is unknown. Assume that it is the segment in use with the next
            # lower serial number, so that the older segments are checked too.
            lower_serials = [
                serial for serial, each in self._segments.items() if serial < segment.serial and each.is_used
            ]
            return self._segments[lower_serials[-1]] if lower_serials else None
        if header.previous_serial >= segment.serial:
            self._found.add_damage(segment.name, 0, "the chain of segments is circular")
            return None
        return self._segments.get(header.previous_serial)

    def _check_segment(self, segment: _Segment, following: _Segment | None, *, first: bool) -> None:
        """Check the header, slots and batches of a segment of the log.

        `following` is the next segment of the chain; None for the last. `first` says that this is the oldest one.
        """
        found = self._found
        checker = self._checker
        data = self._read(segment.name)
        summary = SegmentFound(segment.name, segment.serial, segment.size, "in use", end=BLOCK_BYTES)
        found.segments.append(summary)
        self._check_header(segment, following, first=first)
        if segment.header is not None:
            summary.first_index = segment.header.first_index
        self._check_slots(segment)
        # The header of the next segment says where this one ends. Later bytes do not count.
        expected_end = None if following is None or following.header is None else following.header.previous_end
        self._check_batches(segment, data if expected_end is None else data[:expected_end], summary)
        if expected_end is not None and summary.end != expected_end:
            found.add_damage(
                segment.name, summary.end, f"no intact write here, though the segment was good up to {expected_end}"
            )
            checker.has_gap = True
        tail = data[summary.end :].rstrip(b"\0")
        # In a recycled file, the bytes after the last batch are old content, and not an incomplete write.
        if following is None and tail and not (segment.header is not None and segment.header.recycled):
            what = (
                f"{len(tail)} bytes of an incomplete write, probably interrupted by a crash; the next start drops them"
            )
            found.add_note(segment.name, summary.end, what)

    def _check_header(self, segment: _Segment, following: _Segment | None, *, first: bool) -> None:
        """Check that the segment begins where the one before it ends."""
        checker = self._checker
        header = segment.header
        if header is None:
            why = "writes in it are intact" if following is None else f"segment {following.serial} follows"
            self._found.add_damage(segment.name, 0, f"no intact header, though {why}")
            checker.has_gap = True
            checker.accepts_any_index = first
        elif first:
            checker.begin(header.first_index)
        elif header.first_index != checker.next_index:
            due = checker.next_index
            what = f"begins at entry {header.first_index}, though {due} is due"
            if checker.has_gap and header.first_index > due:
                what = f"entries {due} to {header.first_index - 1} are missing before this segment"
            # After a gap, a lower index is no new damage: the unreadable records may have truncated the log.
            if not checker.has_gap or header.first_index > due:
                self._found.add_damage(segment.name, 0, what)
            checker.continue_at(header.first_index)
        else:
            checker.has_gap = False

    def _check_slots(self, segment: _Segment) -> None:
        """Report broken slots. A crash can break one of the two, so only two broken ones are damage."""
        what = "a slot whose checksum does not match"
        for offset in segment.broken:
            if len(segment.broken) == 1:
                note = f"{what}: a crash may have interrupted its write, and the other slot is used"
                self._found.add_note(segment.name, offset, note)
            else:
                self._found.add_damage(segment.name, offset, what)

    def _check_batches(self, segment: _Segment, data: bytes, shown: SegmentFound) -> None:
        """Check every complete batch, and count it in `shown`.

        Each round of the loop reads batches until there is no intact one, and then searches for a later batch to go on
        from.
        """
        offset: int | None = BLOCK_BYTES
        while offset is not None:
            stopped_at = offset
            is_reported = False
            try:
                for batch in read_batches(data, segment.serial, offset):
                    self._check_batch(segment, batch, shown)
                    stopped_at = batch.end
            except Damage as damage:
                self._found.add_damage(segment.name, damage.offset, damage.reason)
                self._checker.has_gap = True
                is_reported = True
                stopped_at = max(stopped_at, damage.offset // SECTOR_BYTES * SECTOR_BYTES)
            offset = find_later_batch(data, segment.serial, stopped_at)
            if offset is not None:
                self._checker.has_gap = True
            if offset is not None and not is_reported:
                what = f"no intact write here, though a later one at {offset} is intact"
                self._found.add_damage(segment.name, stopped_at, what)

    def _check_batch(self, segment: _Segment, batch: RecordBatch, shown: SegmentFound) -> None:
        """Check the records of a batch, count it in `shown`, and note whether the log has reached the newest slot."""

        def report(offset: int, what: str) -> None:
            self._found.add_damage(segment.name, offset, what)

        shown.turns += 1
        shown.end = batch.end
        shown.entries += sum(record.kind == Kind.ENTRY for record in batch.records)
        for record in batch.records:
            self._checker.check(record, report)
        slot = self._found.acknowledged
        if slot is not None and self._last_at_slot is None and sequence(segment.serial, batch.end) >= slot.sequence:
            self._last_at_slot = self._checker.last

    def _check_beginning(self, oldest: _Segment) -> None:
        """Check that no entry is missing between the snapshot and the log."""
        checker = self._checker
        header = oldest.header
        if checker.log_start > checker.base.index + 1:
            if header is not None and header.previous_serial:
                missing_file = segment_name(header.previous_serial)
            else:
                missing_file = oldest.name
            what = f"missing: entries {checker.base.index + 1} to {checker.log_start - 1} were in it or before it"
            self._found.add_damage(missing_file, None, what)

    def _check_end(self, chain: list[_Segment]) -> None:
        """Compare the end of the log with the term, and with what the newest slot says was acknowledged."""
        found = self._found
        newest_file = chain[-1].name if chain else segment_name(max(self._segments))
        if found.last.term > found.hard_state.term:
            what = f"an entry of term {found.last.term}, though the hard_state is of {found.hard_state.term}"
            found.add_damage(newest_file, None, what)
        slot = found.acknowledged
        last_at_slot = self._last_at_slot
        if slot is None:
            return
        # If the log ends too early, only the slots know what is lost. First report a file whose slots are unreadable.
        file_and_problem = self._slots.find_unreadable() if last_at_slot is None else None
        if file_and_problem is not None:
            found.add_damage(file_and_problem[0], 0, file_and_problem[1])
        elif last_at_slot is None:
            upto = f"offset {slot_end(slot)} of {segment_name(slot_serial(slot))}"
            vote = f"a vote for {slot.hard_state.voted_for}" if slot.hard_state.voted_for else "no vote"
            # The last argument is the advice. Without any segment in use it is None, the advice for a damaged log.
            found.add_damage(
                newest_file,
                found.segments[-1].end if chain else BLOCK_BYTES,
                f"the log ends here, though it once went on to {upto}: to entry {_format_id(slot.last)}, in term"
                f" {slot.hard_state.term} with {vote}",
                None
                if not chain
                else "start the node: a leader sends the lost entries,"
                " and until then the node votes for no candidate that lacks them; or put back an intact copy",
            )
        elif last_at_slot != slot.last and found.last < slot.last:
            # The log is intact, but the slot names a later entry: it remembers a loss from before the last start.
            what = f"entries up to {_format_id(slot.last)} were lost; a leader has not sent them again yet"
            found.add_note(newest_file, None, what)

    def _list_others(self, chain: list[_Segment]) -> None:
        """List the segment files that are not part of the log."""
        linked = {segment.serial for segment in chain}
        last = max(linked, default=0)
        for segment in self._segments.values():
            if segment.serial not in linked:
                state = "unused" if segment.serial > last else "leftover"
                header = segment.header
                index = None if header is None else header.first_index
                self._found.segments.append(SegmentFound(segment.name, segment.serial, segment.size, state, index))


def _has_first_batch(data: bytes, serial: int) -> bool:
    """Return whether the first batch is complete, or damaged in a way that no crash explains."""
    try:
        return next(read_batches(data, serial), None) is not None
    except Damage:
        return True


def _format_id(id: EntryId) -> str:
    return f"{id.index}@{id.term}"


# -- the records -------------------------------------------------------------------------------------------------------

Report = Callable[[int, str], None]
"""Takes the offset of a record, and what is wrong with it."""


class RecordChecker:
    """Checks the records of a log by the rules of `recovery.Replay`, but reports problems instead of stopping.

    After a problem it continues from the next record. So one damaged place is reported once, and what follows is
    checked too.

    `has_gap` and `accepts_any_index` keep unreadable bytes from being reported again as a wrong index. Only
    `_DirectoryCheck` sets them to True, when it skips such bytes. They are reset as soon as the position in the log is
    known again: by this class at the next entry or in `continue_at`, and by `_DirectoryCheck` at a segment header that
    has the expected index.
    """

    def __init__(self) -> None:
        self.hard_state = HardState()
        self.base = EntryId(0, 0)
        """The last entry of the newest snapshot_mark."""
        self.first_index: Index = 1
        """Index of the first entry since the last gap, or of the next entry if there is none."""
        self.log_start: Index = 1
        """Where the log begins, gaps or not."""
        self.has_gap = False
        """Whether unreadable records were skipped, so that the next entry may have another index than expected."""
        self.accepts_any_index = False
        """Whether the oldest segment's header is unreadable, so that the next entry defines where the log begins."""
        self._terms = array("Q")
        """The terms of the log's entries; eight bytes each, so that a long log fits into memory."""
        self._times = array("Q")
        """The cluster times of the same entries."""

    @property
    def next_index(self) -> Index:
        """The index that the next entry must have."""
        return self.first_index + len(self._terms)

    @property
    def last(self) -> EntryId:
        """The last entry of the log."""
        return EntryId(self._terms[-1], self.next_index - 1) if self._terms else self.base

    def begin(self, index: Index) -> None:
        """Begin the log at `index`."""
        self.log_start = index
        self.continue_at(index)

    def continue_at(self, index: Index) -> None:
        """Expect entry `index` next, regardless of earlier entries."""
        self.first_index = index
        self.has_gap = False
        self.accepts_any_index = False
        del self._terms[:], self._times[:]

    def check(self, record: Record, report: Report) -> None:
        """Check and apply the next record."""
        value = record.value
        if isinstance(value, Entry):
            self._check_entry(record.offset, value, report)
        elif isinstance(value, HardState):
            self._check_hard_state(record.offset, value, report)
        elif isinstance(value, Truncate):
            self._check_truncation(record.offset, value.index, report)
        else:
            self._check_mark(record.offset, value, report)

    def _check_entry(self, offset: int, entry: Entry, report: Report) -> None:
        expected_index = self.next_index
        if entry.index != expected_index:
            if not self.has_gap:
                report(offset, f"entry {entry.index} where entry {expected_index} is due")
            elif entry.index > expected_index and not self.accepts_any_index:
                report(offset, f"entries {expected_index} to {entry.index - 1} are missing before this one")
            if self.accepts_any_index:
                self.log_start = entry.index
            self.continue_at(entry.index)
        self.has_gap = False
        self.accepts_any_index = False
        last_term = self._terms[-1] if self._terms else self.base.term
        if entry.term < last_term:
            report(offset, f"entry {entry.index} of term {entry.term} after one of term {last_term}")
        if self._times and entry.time_ms < self._times[-1]:
            report(offset, f"entry {entry.index} of cluster time {entry.time_ms} ms after one of {self._times[-1]} ms")
        if not _is_readable(entry):
            report(offset, f"entry {entry.index} of kind {entry.kind}, which cannot be decoded")
        self._terms.append(entry.term)
        self._times.append(entry.time_ms)

    def _check_hard_state(self, offset: int, new: HardState, report: Report) -> None:
        old = self.hard_state
        if new.term < old.term:
            report(offset, f"the term falls from {old.term} to {new.term}")
        elif new.term == old.term and old.voted_for not in (None, new.voted_for):
            report(offset, f"the vote in term {old.term} changes from {old.voted_for} to {new.voted_for}")
        self.hard_state = new

    def _check_truncation(self, offset: int, index: Index, report: Report) -> None:
        if not self.has_gap and not self.base.index < index <= self.next_index:
            report(offset, f"truncation from {index} of a log from {self.base.index + 1} to {self.next_index - 1}")
        self.log_start, self.first_index = min(self.log_start, index), min(self.first_index, index)
        kept_count = max(0, index - self.first_index)
        del self._terms[kept_count:], self._times[kept_count:]

    def _check_mark(self, offset: int, mark: SnapshotMark, report: Report) -> None:
        """Apply a snapshot mark. Later entries stay only if the log has the marked entry (paper §7)."""
        if mark.last.index < self.base.index or mark.last.term < self.base.term:
            report(offset, f"the snapshot goes back from {_format_id(self.base)} to {_format_id(mark.last)}")
        try:
            decode_membership(mark.membership)
        except msgspec.MsgspecError, UnicodeDecodeError:
            report(offset, "a snapshot_mark whose membership cannot be read")
        self.base = mark.last
        self.log_start = max(self.log_start, mark.last.index + 1)
        covered_count = mark.last.index + 1 - self.first_index
        if covered_count < 1:
            return
        if covered_count <= len(self._terms) and self._terms[covered_count - 1] == mark.last.term:
            del self._terms[:covered_count], self._times[:covered_count]
            self.first_index = mark.last.index + 1
        else:
            self.continue_at(mark.last.index + 1)


_KINDS = frozenset(EntryKind)
_decode_ballot = msgspec.msgpack.Decoder(Ballot).decode


def _is_readable(entry: Entry) -> bool:
    """Return whether an entry is of a known kind, and whether its membership or ballot, if any, can be decoded."""
    try:
        if entry.kind == EntryKind.MEMBERSHIP:
            return bool(decode_membership(entry.data).voters)
        if entry.kind == EntryKind.NOOP:
            return bool(_decode_ballot(entry.data).leader)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return False
    return entry.kind in _KINDS


# -- the snapshots -----------------------------------------------------------------------------------------------------


def _check_snapshots(fs: FileSystem, found: Findings, names: list[str]) -> None:
    """Add the snapshot files `names` to `found`, and whether the log can go on from the intact ones."""
    for name in names:
        path = f"{DIRECTORY}/{name}"
        if name.endswith(".part"):
            found.add_note(path, None, "an unfinished snapshot; the next start removes it")
        elif name.endswith(".damaged"):
            found.add_note(path, None, "set aside as damaged by an earlier start; it can be removed")
        elif name.endswith(".snap"):
            _check_snapshot(fs, found, path, name)
    intact = [each.last for each in found.snapshots if each.intact and each.last is not None]
    if found.base.index and max((last.index for last in intact), default=0) < found.base.index:
        what = f"the log starts after entry {found.base.index}, but no intact snapshot covers it"
        found.add_damage(DIRECTORY, None, what)
    slot_term = found.acknowledged.hard_state.term if found.acknowledged is not None else 0
    term = max(found.hard_state.term, slot_term)
    for last in intact:
        if last.term > term:
            what = f"is of term {last.term}, but the log knows no term above {term}: the end of the log is lost"
            found.add_damage(f"{DIRECTORY}/{file_name(last)}", None, what)


def _check_snapshot(fs: FileSystem, found: Findings, path: str, name: str) -> None:
    """Read one snapshot file, and add it and any damage to `found`."""
    summary = SnapshotFound(path, 0)
    found.snapshots.append(summary)
    advice = "the next start sets it aside and uses an older snapshot, if one is intact"
    try:
        file = fs.open(path)
        try:
            summary.size = file.size()
            cluster_id, snapshot = snapshots.examine(file)
        finally:
            file.close()
    except PermissionError:
        raise
    except (OSError, ValueError) as error:
        what = f"cannot be read: {error.strerror or error}" if isinstance(error, OSError) else str(error)
        found.add_damage(path, None, what, advice)
        return
    summary.last = snapshot.last
    if found.cluster_id is not None and cluster_id != found.cluster_id:
        found.add_damage(path, None, f"a snapshot of cluster {cluster_id:016x}", "move it away")
    elif file_name(snapshot.last) != name:
        what = f"the snapshot at entry {_format_id(snapshot.last)} under a wrong name"
        found.add_damage(path, None, what, advice)
    else:
        summary.intact = True
