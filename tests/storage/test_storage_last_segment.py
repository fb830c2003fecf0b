"""Loss of a whole segment, especially the last one in use: the log is refused, or the loss is known."""

from collections.abc import Callable, Iterator

import pytest

from tests.storage.crashfs import CrashFS
from tests.storage.logmodel import SEGMENT_BYTES, State, entry, open_log, recovered_state, write
from zraft.errors import NotFound, StorageError
from zraft.raft.types import EntryId, HardState
from zraft.simulation.disk import SECTOR
from zraft.storage import Storage
from zraft.storage.recovery import read_log
from zraft.storage.segments import BLOCK_BYTES, SLOTS_END, segment_name, serial_of
from zraft.storage.verify import verify

Prepare = Callable[[Storage], object]
REPLACE = "zraft member replace n1"


def idle(storage: Storage) -> None:
    """Do nothing between writes."""


def busy(storage: Storage) -> None:
    """Do all background work between writes."""
    while storage.prepare():
        pass


def grown(
    batches: int, prepare: Prepare, *, compacted: bool = False, reopened: bool = False
) -> tuple[CrashFS, Storage, State]:
    """Return a settled log and its state: three segments with so many batches in the last, or one for 0.

    Each batch has an entry and a vote.
    """
    fs = CrashFS()
    storage, state, index = open_log(fs), State(), 0
    left, segments = batches, 3 if batches else 1
    while left or len(storage.segments) < segments:
        index += 1
        size = 2_000 if len(storage.segments) < segments else 200
        batch = write(entry(index, index, bytes(size)), hard_state=HardState(index, "n2"))
        storage.write([batch])
        state = state.after(batch)
        prepare(storage)
        left -= len(storage.segments) == segments
    assert not batches or len(storage.segments) == segments
    if reopened:
        storage.close()
        storage = open_log(fs)
        batch = write(hard_state=HardState(index + 1, "n3"))
        storage.write([batch])
        state = state.after(batch)
    if compacted:
        batch = write(begins_after=EntryId(index, index))
        storage.write([batch])
        state = state.after(batch)
        busy(storage)
    storage.settle()
    storage.close()
    return fs, storage, state


def harmed(fs: CrashFS, name: str) -> Iterator[tuple[str, CrashFS]]:
    """Yield a description and a directory whose segment `name` is missing, truncated, or without its first block."""
    size = len(fs.visible[name].visible)
    gone = fs.after_kill()
    del gone.visible[name]
    yield "gone", gone
    for end in range(0, size, SECTOR):
        cut = fs.after_kill()
        del cut.visible[name].visible[end:]
        yield f"cut to {end}", cut
    for length in (SECTOR, BLOCK_BYTES, 2 * BLOCK_BYTES):
        blank = fs.after_kill()
        blank.visible[name].visible[:length] = bytes(min(length, size))
        yield f"{length} bytes blank", blank


def is_whole(found: State, state: State) -> bool:
    """Return whether nothing is missing, or the loss is known."""
    theirs, ours = state.hard_state, found.hard_state
    known = found.entries == state.entries or (
        found.lost == state.last and found.entries == state.entries[: len(found.entries)]
    )
    return known and ours == theirs


@pytest.mark.medium
@pytest.mark.parametrize("prepare", [idle, busy])
@pytest.mark.parametrize("batches", range(5))
def test_lost_segment_is_always_detected(batches: int, prepare: Prepare) -> None:
    for changed in ({}, {"compacted": True}, {"reopened": True}, {"compacted": True, "reopened": True}):
        fs, storage, state = grown(batches, prepare, **changed)
        for start in storage.segments:
            name = segment_name(start.serial)
            for what, left in harmed(fs, name):
                case = f"{batches} batches, {changed}, {name} {what}"
                problems = [each for each in verify(left).damage if each.file != "snapshots"]
                try:
                    again = open_log(left)
                except StorageError as refusal:
                    assert refusal.exit_code == 5
                    assert REPLACE in str(refusal), case
                    assert problems, case
                else:
                    assert is_whole(recovered_state(again), state), case
                    assert bool(problems) == bool(again.recovered.damage), case


def test_lost_last_segment_message() -> None:
    fs, storage, _ = grown(1, idle)
    last, before = (segment_name(start.serial) for start in storage.segments[:-3:-1])
    cut = fs.after_kill()
    del cut.visible[last].visible[SLOTS_END - 1 :]
    del fs.visible[last]
    says = (
        f"though segment {serial_of(before)} shows that the log went on in it; so it is unknown what this node has"
        " acknowledged there and voted for; nothing was changed: put back an intact copy of /data/n1, or keep it aside,"
        f" start the node without it, and replace this member: {REPLACE}"
    )
    with pytest.raises(StorageError) as caught:
        open_log(fs)
    assert str(caught.value) == f"/data/n1/{last}: damaged at offset 0: it is missing, {says}"
    with pytest.raises(StorageError, match="it is missing"):
        read_log(fs)
    with pytest.raises(StorageError) as caught:
        open_log(cut)
    assert str(caught.value) == f"/data/n1/{last}: damaged at offset 0: its slots cannot all be read, {says}"


@pytest.mark.parametrize("left", ["made ahead", "snapshots", "events"])
def test_directory_with_lost_log_is_not_blank(left: str) -> None:
    fs = CrashFS()
    storage = open_log(fs)
    storage.write([write(entry(1, 1), hard_state=HardState(1, "n2"))])
    if left == "made ahead":
        del fs.visible[segment_name(1)]
        assert verify(fs).damage
    else:
        fs.visible = {f"{left}/something": fs.visible[segment_name(1)]}
        fs.mkdir(left)
        for read in (verify, read_log):
            with pytest.raises(StorageError, match="the log is lost: .* shows that there was one"):
                read(fs)
    with pytest.raises(
        StorageError, match=f"the log is lost: .* acknowledged entries and votes of this node .*{REPLACE}"
    ):
        open_log(fs, new_disk_id=lambda: pytest.fail("a new identity, and the votes of the old one forgotten"))


def test_interrupted_first_opening_leaves_directory_blank() -> None:
    fs = CrashFS()
    fs.open(segment_name(1), create=True).pwritev([bytes(SEGMENT_BYTES)], 0)
    assert not verify(fs).damage
    assert open_log(fs).recovered.blank
    with pytest.raises(NotFound):
        verify(CrashFS())


def test_previous_segment_records_the_next_one() -> None:
    fs = CrashFS()
    storage = open_log(fs)
    index = 0
    while len(storage.segments) < 3:
        index += 1
        del fs.log[:]
        storage.write([write(entry(index, 1, bytes(2_500)), hard_state=HardState(1))])
    _, before, last = (segment_name(start.serial) for start in storage.segments)
    touched = [name for what, name in fs.log if what in ("pwritev", "datasync")]
    assert touched[-2:] == [last, last]
    assert before not in touched[touched.index(last) :], "not before the segment is durable"
    assert not storage.is_settled
    del fs.log[:]
    storage.write([write(entry(index + 1, 1))])
    assert [(what, name) for what, name in fs.log] == [
        ("pwritev", before),
        ("datasync", before),
        ("pwritev", last),
        ("pwritev", last),
        ("datasync", last),
    ]
