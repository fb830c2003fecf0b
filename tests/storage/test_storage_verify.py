"""`verify` reports all damage of a directory, and none in an intact one or after a crash."""

import errno
import os
import struct
import zlib

import msgspec
import pytest

from tests.storage.crashed_runs import every_crash
from tests.storage.crashfs import CrashFS
from tests.storage.grown_log import GROWN, NAMES, outcome
from tests.storage.logmodel import CLUSTER_ID, DISK_ID, NODE, State, entry, lay, open_log, write
from zraft.errors import NotFound, StorageError
from zraft.raft.types import Entry, EntryId, EntryKind, HardState, Membership, encode_membership
from zraft.simulation.plan import POWER_FAULTS
from zraft.storage.data_directory import create_from_snapshot, describe_snapshot
from zraft.storage.records import SnapshotMark, Truncate, encode_batch, read_batches
from zraft.storage.segments import BLOCK_BYTES, SLOT_OFFSETS, Slot, segment_name, sequence
from zraft.storage.segments import encode_slot as encode
from zraft.storage.verify import Findings, verify
from zraft.storage.write_queue import Draft

SOAK = bool(os.environ.get("ZRAFT_SOAK"))

pytestmark = pytest.mark.long

OLDER = Slot(1, HardState(1), EntryId(1, 1))
MEMBERSHIP = Membership(("n1",), disk_ids={"n1": DISK_ID})


def contents(fs: CrashFS) -> dict[str, bytes]:
    return {name: bytes(inode.visible) for name, inode in fs.visible.items()}


def verified(fs: CrashFS) -> Findings:
    before, opened = contents(fs), fs.open_files
    found = verify(fs)
    assert fs.open_files == opened
    assert contents(fs) == before
    return found


def told(found: Findings) -> list[tuple[str, int | None, str]]:
    return [(problem.file, problem.offset, problem.what) for problem in found.damage]


def test_intact_log_is_described() -> None:
    found = verified(GROWN.fs)
    assert told(found) == []
    assert (found.cluster_id, found.node, found.disk_id) == (CLUSTER_ID, NODE, DISK_ID)
    assert (found.hard_state, found.base, found.last) == (HardState(2, "n3"), EntryId(0, 0), EntryId(2, 7))
    used = [segment for segment in found.segments if segment.state == "in use"]
    assert [segment.file for segment in used] == NAMES
    assert [segment.turns for segment in used] == [len(GROWN.batches[name]) for name in NAMES]
    assert used[-1].end == GROWN.batches[GROWN.last][-1].end
    assert sum(segment.entries for segment in used) >= 8 + 3


@pytest.mark.parametrize("name", [segment_name(1), "snapshots/"])
def test_missing_permission_is_not_damage(name: str) -> None:
    """The user would be told that the log is lost, and to replace the node."""

    class Private(CrashFS):
        def may_fail(self, what: str, path: str) -> None:
            if what == "open" and path.startswith(name):
                raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), f"{self}/{path}")

    private, (fs, _) = Private(), with_snapshot()
    private.visible = fs.visible
    with pytest.raises(StorageError, match=f"cannot read /data/n1/{name}.*: Permission denied"):
        verify(private)


def is_damaged(fs: CrashFS) -> bool:
    """Return whether recovery refuses the log, or reports a damaged end."""
    try:
        return bool(open_log(fs).recovered.damage)
    except StorageError:
        return True


@pytest.mark.parametrize("variant", [*POWER_FAULTS, "kill"])
def test_remains_of_crash_are_not_damage(variant: str) -> None:
    for point, run in enumerate(every_crash()):
        for seed in range(1 if variant in ("lose_all", "keep_all", "zeros", "kill") else 4 if SOAK else 2):
            fs = run.fs.after_kill() if variant == "kill" else run.fs.after_power_loss(variant, seed)
            if not any(name.endswith(".wal") for name in fs.visible):
                continue
            found = verified(fs)
            # The script lets its logs begin after snapshots that were never written.
            assert [name for name, _, _ in told(found) if name != "snapshots"] == [], f"point {point}, {variant} {seed}"
            recovered = open_log(fs).recovered
            last = recovered.entries[-1].id if recovered.entries else recovered.base
            assert (found.last, found.hard_state) == (last, recovered.hard_state), f"point {point}, {variant} {seed}"


@pytest.mark.parametrize("name", NAMES)
def test_flipped_bits_are_reported_like_in_recovery(name: str) -> None:
    content = GROWN.content(name)
    refused = 0
    for offset in range(0, len(content), 7):
        fs = GROWN.with_content(
            name, content[:offset] + bytes([content[offset] ^ 1 << offset % 8]) + content[offset + 1 :]
        )
        damage = told(verified(fs))
        if 512 <= offset < BLOCK_BYTES:
            continue  # Slots, which recovery passes over, and the reserve.
        assert bool(damage) == is_damaged(fs), (offset, damage)
        refused += bool(damage)
    assert refused > 300 or name == GROWN.last


@pytest.mark.parametrize("name", NAMES)
def test_truncations_are_reported_like_in_recovery(name: str) -> None:
    content = GROWN.content(name)
    for size in range(0, len(content), 97):
        fs = GROWN.with_content(name, content[:size])
        damage = told(verified(fs))
        assert bool(damage) == is_damaged(fs), (size, damage)


@pytest.mark.parametrize("name", NAMES)
def test_missing_segment_is_reported(name: str) -> None:
    fs = GROWN.fs.after_kill()
    del fs.visible[name]
    damage = told(verified(fs))
    assert isinstance(outcome(fs), str)
    assert damage[0][0] == name
    assert ("missing: entries " if name != GROWN.last else "it is missing, though segment 2 shows") in damage[0][2]


def test_damage_does_not_hide_other_damage() -> None:
    fs = GROWN.fs.after_kill()
    first, second, last = NAMES[0], NAMES[1], NAMES[-1]
    flipped = {(first, GROWN.batches[first][1].offset + 20), (second, GROWN.batches[second][0].offset + 20)}
    flipped |= {(last, GROWN.batches[last][0].offset + 20)}
    for name, offset in flipped:
        fs.visible[name].visible[offset] ^= 1
    damage = told(verified(fs))
    places = {(file, offset) for file, offset, what in damage if what.startswith("no intact write here")}
    assert {(name, offset - 20) for name, offset in flipped} <= places


def test_unreadable_header_does_not_hide_the_rest() -> None:
    fs = GROWN.fs.after_kill()
    fs.visible[NAMES[1]].visible[0] ^= 1
    offset = GROWN.batches[NAMES[0]][1].offset
    fs.visible[NAMES[0]].visible[offset + 20] ^= 1
    damage = told(verified(fs))
    assert (NAMES[1], 0, f"no intact header, though segment {int(NAMES[2][:16])} follows") in damage
    assert any(file == NAMES[0] and at == offset for file, at, _ in damage)


def test_damage_has_advice() -> None:
    fs = GROWN.fs.after_kill()
    fs.visible[NAMES[0]].visible[GROWN.batches[NAMES[0]][1].offset + 20] ^= 1
    assert verified(fs).damage[0].advice == (
        "put back an intact copy of /data/n1, or keep it aside, start the node without it, and replace this member: zraft member replace n1"
    )


def noop(index: int, data: bytes = b"") -> Entry:
    return Entry(1, index, EntryKind.NOOP, 10, data)


@pytest.mark.parametrize(
    ("values", "says"),
    [
        ([HardState(1), entry(2)], "entry 2 where entry 1 is due"),
        ([HardState(2), entry(1, 2), entry(2, 1)], "entry 2 of term 1 after one of term 2"),
        ([HardState(1), entry(1), Entry(1, 2, 1, 3, b"")], "entry 2 of cluster time 3 ms after one of 10 ms"),
        ([HardState(1), noop(1)], "entry 1 of kind 0, which cannot be decoded"),
        ([HardState(1), Entry(1, 1, 9, 0, b"")], "entry 1 of kind 9, which cannot be decoded"),
        ([HardState(1), Entry(1, 1, 3, 0, b"x")], "entry 1 of kind 3, which cannot be decoded"),
        ([HardState(1), Entry(1, 1, 3, 0, encode_membership(Membership(())))], "entry 1 of kind 3"),
        ([HardState(3), HardState(2)], "the term falls from 3 to 2"),
        ([HardState(3, "n1"), HardState(3, "n2")], "the vote in term 3 changes from n1 to n2"),
        ([HardState(1), Truncate(7)], "truncation from 7 of a log from 1 to 0"),
        ([HardState(1), SnapshotMark(EntryId(1, 5), 0, b"x")], "a snapshot_mark whose membership cannot be read"),
    ],
)
def test_contradictory_records_are_reported(values: list, says: str) -> None:
    fs = CrashFS()
    lay(fs, 1, values)
    assert any(says in what for _, _, what in told(verified(fs))), told(verified(fs))


def test_entry_above_current_term_is_reported() -> None:
    fs = CrashFS()
    lay(fs, 1, [HardState(1), entry(1, 2)])
    assert [what for _, _, what in told(verified(fs))] == ["an entry of term 2, though the hard_state is of 1"]


def nonsense(serial: int, offset: int) -> bytes:
    """Return a batch with a correct checksum and an unknown kind of record."""
    batch = bytearray(encode_batch(serial, offset, [HardState(1)]))
    batch[8] = 77
    length = struct.unpack_from("<I", batch, 4)[0]
    seed = (zlib.crc32(struct.pack("<Q", serial)) + offset) % (1 << 32)
    struct.pack_into("<I", batch, 0, zlib.crc32(batch[4 : 12 + length], seed))
    return bytes(batch)


def test_records_after_invalid_one_are_checked() -> None:
    fs = CrashFS()
    end = lay(fs, 1, [HardState(1)], [entry(1)], [entry(2)], [entry(3)], [entry(4)])
    content = fs.visible[segment_name(1)].visible
    (_, second, third, _, _) = list(read_batches(bytes(content), 1))
    content[second.offset : second.end] = nonsense(1, second.offset)
    content[end - 1_024 + 20] ^= 1
    damage = told(verified(fs))
    assert [(offset, what) for _, offset, what in damage] == [
        (second.offset, "a record of 9 bytes and kind 77, which format 1 does not know"),
        (third.offset, "entries 1 to 1 are missing before this one"),
        (end - 1_024, f"no intact write here, though a later one at {end - 512} is intact"),
        (end - 512, "entries 3 to 3 are missing before this one"),
    ]


def test_missing_last_write_of_segment_is_reported() -> None:
    fs = CrashFS()
    end = lay(fs, 1, [HardState(1)], [entry(1)], [HardState(2)])
    lay(fs, 2, [HardState(2), entry(2)], first_index=2, previous_serial=1, previous_end=end)
    assert told(verified(fs)) == []
    fs.visible[segment_name(1)].visible[end - 512] ^= 1
    assert told(verified(fs)) == [
        (segment_name(1), end - 512, f"no intact write here, though the segment was good up to {end}")
    ]


# -- slots -------------------------------------------------------------------------------------------------------------


END = BLOCK_BYTES + 512
TOLD = Slot(sequence(1, END), HardState(2, "n1"), EntryId(2, 3))


def with_slots(*slots: Slot, broken: tuple[int, ...] = ()) -> CrashFS:
    """Return a log with these slots and one write: entries up to 3 of term 2, and a vote for n1 in term 2."""
    fs = CrashFS()
    lay(fs, 1, [HardState(2, "n1"), entry(1), entry(2, 2), entry(3, 2)])
    for number, slot in enumerate(slots):
        offset = SLOT_OFFSETS[number]
        fs.visible[segment_name(1)].visible[offset : offset + 512] = encode(slot, 1, offset)
        if number in broken:
            fs.visible[segment_name(1)].visible[offset + 100] ^= 1
    return fs


def test_slots_that_match_log_are_accepted() -> None:
    found = verified(with_slots(TOLD, OLDER))
    assert told(found) == []
    assert found.acknowledged == TOLD


def test_log_shorter_than_its_slot_is_reported() -> None:
    newest = Slot(sequence(1, END + 1_024), HardState(3, "n2"), EntryId(2, 4))
    for slots in ([newest, OLDER], [OLDER, newest]):
        ((name, offset, what),) = told(verified(with_slots(*slots)))
        assert (name, offset) == (segment_name(1), END)
        assert f"once went on to offset {END + 1_024} of {name}: to entry 4@2, in term 3 with a vote for n2" in what


def test_earlier_loss_is_noted() -> None:
    found = verified(with_slots(msgspec.structs.replace(TOLD, last=EntryId(2, 7))))
    assert told(found) == []
    assert "entries up to 7@2 were lost; a leader has not sent them again yet" in [note.what for note in found.notes]


def test_one_broken_slot_is_noted_and_two_are_damage() -> None:
    found = verified(with_slots(TOLD, OLDER, broken=(0,)))
    assert told(found) == []
    assert [(note.offset, note.what.partition(":")[0]) for note in found.notes] == [
        (512, "a slot whose checksum does not match")
    ]
    assert found.acknowledged == OLDER
    assert len(told(verified(with_slots(TOLD, OLDER, broken=(0, 1))))) == 2


# -- snapshots ---------------------------------------------------------------------------------------------------------


def with_snapshot(size: int = 700_000) -> tuple[CrashFS, str]:
    """Return a directory whose log begins after a snapshot, and the path of the snapshot."""
    fs = CrashFS()
    data = bytes(range(256)) * (size // 256)
    snapshot = describe_snapshot(Draft(EntryId(4, 400), 9, MEMBERSHIP), [data])
    create_from_snapshot(fs, snapshot, [data], cluster_id=CLUSTER_ID, node=NODE, disk_id=DISK_ID, segment_bytes=8_192)
    return fs, "snapshots/0000000000000400-4.snap"


def test_directory_created_from_snapshot_is_intact() -> None:
    fs, path = with_snapshot()
    found = verified(fs)
    assert told(found) == []
    assert [(each.file, each.last, each.intact) for each in found.snapshots] == [(path, EntryId(4, 400), True)]
    assert (found.base, found.last, found.hard_state) == (EntryId(4, 400), EntryId(4, 400), HardState(4))
    recovered = open_log(fs).recovered
    assert (recovered.base, recovered.hard_state, recovered.disk_id) == (found.base, found.hard_state, DISK_ID)


@pytest.mark.thorough
def test_flipped_bit_after_restore_is_not_a_crash() -> None:
    fs, _ = with_snapshot(2_560)
    log, last = segment_name(1), EntryId(4, 400)
    size = len(fs.visible[log].visible.rstrip(b"\0"))
    known = 0
    for bit in range(0, 8 * size, 3):
        flipped = fs.after_kill()
        flipped.visible[log].visible[bit // 8] ^= 1 << bit % 8
        damage = told(verified(flipped))
        try:
            recovered = open_log(flipped).recovered
        except StorageError:
            assert damage, bit
            continue
        assert recovered.hard_state == HardState(4), bit
        assert last in (recovered.base, recovered.acknowledged), bit
        assert not recovered.damage or damage, bit
        known += recovered.acknowledged == last
    assert known > 400, "its one write is lost, and that is known"


def test_log_older_than_its_snapshot_is_refused() -> None:
    """No crash causes this: the term is durable before the snapshot is stored."""
    fs, path = with_snapshot(2_560)
    older = CrashFS()
    storage = open_log(older)
    storage.write([write(entry(1, 3), hard_state=HardState(3))])
    storage.close()
    older.mkdir("snapshots")
    older.visible[path] = fs.visible[path]
    older.visible["snapshots/arriving.part"] = fs.visible[path].copy()
    says = "is of term 4, but the log knows no term above 3: the end of the log is lost"
    assert told(verified(older)) == [(path, None, says)]
    before = contents(older)
    with pytest.raises(StorageError, match=f"/data/n1/{path}: {says}, .*zraft member replace n1"):
        open_log(older)
    assert contents(older) == before


def test_damage_to_only_snapshot_is_reported() -> None:
    fs, path = with_snapshot()
    size = len(fs.visible[path].visible)
    for offset in [*range(0, 700, 13), *range(700, size, 40_009)]:
        if 92 <= offset < 512 and offset % 2:
            continue
        fs.visible[path].visible[offset] ^= 1
        damage = told(verified(fs))
        fs.visible[path].visible[offset] ^= 1
        assert [(file, what) for file, _, what in damage[1:]] == [
            ("snapshots", "the log starts after entry 400, but no intact snapshot covers it")
        ], offset
        assert damage[0][0] == path
    assert told(verified(fs)) == []


def test_misplaced_snapshot_is_reported() -> None:
    fs, path = with_snapshot(2_560)
    fs.visible["snapshots/0000000000000500-4.snap"] = fs.visible[path].copy()
    other = describe_snapshot(Draft(EntryId(9, 900), 9, MEMBERSHIP), [b"x"])
    stranger = CrashFS()
    create_from_snapshot(stranger, other, [b"x"], cluster_id=7, node=NODE, disk_id=DISK_ID, segment_bytes=8_192)
    fs.visible["snapshots/0000000000000900-9.snap"] = stranger.visible["snapshots/0000000000000900-9.snap"]
    fs.visible["snapshots/saving.part"] = fs.visible[path].copy()
    fs.visible["snapshots/0000000000000300-4.snap.damaged"] = fs.visible[path].copy()
    found = verified(fs)
    assert told(found) == [
        ("snapshots/0000000000000500-4.snap", None, "the snapshot at entry 400@4 under a wrong name"),
        ("snapshots/0000000000000900-9.snap", None, "a snapshot of cluster 0000000000000007"),
    ]
    assert [note.file.rpartition(".")[2] for note in found.notes] == ["damaged", "part"]


def test_only_needed_segments_are_reported_missing() -> None:
    mark = SnapshotMark(EntryId(1, 4), 0, msgspec.msgpack.encode(MEMBERSHIP))
    for first in (3, 5, 6):
        fs, path = with_snapshot(2_560)
        fs.visible = {"snapshots/0000000000000400-4.snap": fs.visible[path]}
        fs.mkdir("snapshots")
        lay(fs, 9, [HardState(4), mark, *([entry(5)] if first <= 5 else [])], first_index=first, previous_serial=8)
        assert (not told(verified(fs))) == isinstance(outcome(fs), State), first


def test_directory_without_log_is_not_found() -> None:
    with pytest.raises(NotFound, match="no log in it; name the data directory of a node"):
        verify(CrashFS())


def test_unreadable_file_does_not_hide_the_others() -> None:
    fs = GROWN.fs.after_kill()
    fs.fail["pread"] = 5
    found = verified(fs)
    assert (NAMES[0], None, f"cannot be read: {os.strerror(errno.EIO)}") in told(found)
    assert found.last == EntryId(2, 7)


def test_log_is_intact_after_every_write() -> None:
    fs = CrashFS()
    storage = open_log(fs)
    for index in range(1, 30):
        storage.write([write(entry(index, data=bytes(700)), hard_state=HardState(1, "n1") if index == 1 else None)])
        storage.prepare()
        assert told(verified(fs)) == []
        assert verify(fs).last == EntryId(1, index)
