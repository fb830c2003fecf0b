"""Damage to stored data: no changed entry or vote is accepted, and damage that no crash explains is refused."""

import os
import random
from collections.abc import Callable

import pytest

from tests.storage.crashfs import CrashFS
from tests.storage.grown_log import GROWN, NAMES, Grown, outcome
from tests.storage.logmodel import SEGMENT_BYTES, State, entry, lay, open_log, recovered_state, write
from zraft.raft.types import HardState
from zraft.simulation.disk import SECTOR, Ended
from zraft.simulation.plan import POWER_FAULTS
from zraft.storage import Truncate
from zraft.storage.records import Value, read_batches
from zraft.storage.segments import BLOCK_BYTES, SLOTS_END, segment_name, serial_of
from zraft.storage.wal import Storage

pytestmark = pytest.mark.long

SOAK = bool(os.environ.get("ZRAFT_SOAK"))
"""Whether to test every bit instead of a sample."""


SETTLED = Grown(settled=True)


def assert_harmless(grown: Grown, name: str, offset: int, found: State | str) -> None:
    """Check that damage near `offset` is refused, has no effect, or costs only the last batch.

    If it costs the last batch, and a slot describes that, the loss must be known.
    """
    if isinstance(found, str):
        assert found.startswith(f"/data/n1/{name}: "), found
        assert "zraft member replace n1" in found
    elif name == grown.last and offset >= grown.batches[name][-1].offset:
        assert found.entries in (grown.states[-1].entries, grown.states[-2].entries)
        assert grown.keeps_promises(found, grown.told)
    else:
        assert found == grown.states[-1], f"{name} at {offset}"


@pytest.mark.timeout(900 if SOAK else 120)  # In full, a quarter of a million logs are read.
@pytest.mark.parametrize("grown", [GROWN, SETTLED], ids=["", "settled"])
def test_flipped_bit_is_detected(grown: Grown) -> None:
    every = [(name, bit) for name in NAMES for bit in range(8 * len(grown.content(name)))]
    for name, bit in every if SOAK else random.Random(1).sample(every, 2_500):
        content = bytearray(grown.content(name))
        content[bit // 8] ^= 1 << bit % 8
        assert_harmless(grown, name, bit // 8, outcome(grown.with_content(name, content)))


def test_flipped_bit_before_intact_records_is_located() -> None:
    for name in NAMES:
        for batch in GROWN.batches[name][:-1] if name == GROWN.last else GROWN.batches[name]:
            for record in batch.records:
                content = bytearray(GROWN.content(name))
                content[record.end - 1] ^= 4
                found = outcome(GROWN.with_content(name, content))
                assert isinstance(found, str)
                if batch.offset > BLOCK_BYTES or name != GROWN.last:
                    assert f"{name}: damaged at offset {batch.offset}:" in found


@pytest.mark.parametrize("grown", [GROWN, SETTLED], ids=["", "settled"])
@pytest.mark.parametrize("filling", ["zeros", "noise"])
def test_lost_sector_is_refused_except_in_last_batch(filling: str, grown: Grown) -> None:
    for name in NAMES:
        for offset in range(0, len(grown.content(name)), SECTOR):
            content = bytearray(grown.content(name))
            content[offset : offset + SECTOR] = (
                bytes(SECTOR) if filling == "zeros" else random.Random(2).randbytes(SECTOR)
            )
            assert_harmless(grown, name, offset, outcome(grown.with_content(name, content)))


@pytest.mark.parametrize("grown", [GROWN, pytest.param(SETTLED, marks=pytest.mark.thorough)], ids=["", "settled"])
def test_truncated_last_segment_keeps_complete_batches(
    grown: Grown,
) -> None:
    content, all_batches = grown.content(grown.last), grown.batches[grown.last]
    before = len(grown.states) - len(all_batches)
    for size in range(SLOTS_END):
        found = outcome(grown.with_content(grown.last, content[:size]))
        assert f"{grown.last}: damaged at offset 0: its slots cannot all be read" in found, f"cut to {size}"
    for size in range(SLOTS_END, all_batches[-1].end):
        whole = sum(batch.records[-1].end <= size for batch in all_batches)
        found = outcome(grown.with_content(grown.last, content[:size]))
        assert isinstance(found, State)
        assert found.entries == grown.states[before + whole - 1].entries, f"cut to {size}"
        assert grown.keeps_promises(found, grown.told), f"cut to {size}"


def test_truncated_earlier_segment_is_refused() -> None:
    for name in NAMES[:-1]:
        end = GROWN.batches[name][-1].records[-1].end
        for size in [*range(0, end, 97), end - 1]:
            assert isinstance(outcome(GROWN.with_content(name, GROWN.content(name)[:size])), str)
        assert outcome(GROWN.with_content(name, GROWN.content(name)[:end])) == GROWN.states[-1]


@pytest.mark.parametrize("name", NAMES)
def test_missing_segment_is_refused(name: str) -> None:
    fs = GROWN.fs.after_kill()
    del fs.visible[name]
    found = outcome(fs)
    assert isinstance(found, str)
    assert f"{name}: missing: " in found or f"{name}: damaged at offset 0: it is missing" in found


def test_segment_under_lower_number_is_refused() -> None:
    fs = GROWN.fs.after_kill()
    fs.visible[NAMES[0]], fs.visible[NAMES[1]] = fs.visible[NAMES[1]], fs.visible[NAMES[0]]
    found = outcome(fs)
    assert f"{NAMES[0]}: damaged at offset 0: segment 2 under a wrong name" in found


def test_segment_of_another_directory_is_refused() -> None:
    fs = CrashFS()
    end = lay(fs, 1, [HardState(1)], [entry(1)], disk_id="ff" * 16)
    lay(fs, 2, [HardState(1), entry(2)], previous_serial=1, previous_end=end, first_index=2)
    assert "a segment of another data directory" in outcome(fs)


def test_circular_chain_is_refused() -> None:
    fs = CrashFS()
    lay(fs, 1, [HardState(1)], previous_serial=2)
    lay(fs, 2, [HardState(1)], previous_serial=1, previous_end=BLOCK_BYTES)
    assert "circular" in outcome(fs)


@pytest.mark.parametrize(
    ("group", "complaint"),
    [
        ([entry(4)], "entry 4 where entry 3 is due"),
        ([entry(2)], "entry 2 where entry 3 is due"),
        ([entry(3, 1)], "entry 3 of term 1 after one of term 2"),
        ([HardState(1)], "the term falls from 2 to 1"),
        ([HardState(2, "n2")], "the vote in term 2 changes from n1 to n2"),
        ([HardState(2)], "the vote in term 2 changes from n1 to None"),
        ([Truncate(4)], "truncation from 4 of a log from 1 to 2"),
        ([Truncate(0)], "truncation from 0"),
    ],
)
def test_contradictory_records_are_refused(group: list[Value], complaint: str) -> None:
    fs = CrashFS()
    lay(fs, 1, [HardState(2, "n1")], [entry(1, 2), entry(2, 2)], group)
    found = outcome(fs)
    assert complaint in found
    assert found.startswith(f"/data/n1/{segment_name(1)}: damaged at offset ")


def test_segment_with_wrong_first_index_is_refused() -> None:
    fs = CrashFS()
    end = lay(fs, 1, [HardState(1)], [entry(1)])
    lay(fs, 2, [HardState(1)], previous_serial=1, previous_end=end, first_index=3)
    assert "begins at entry 3, though 2 is due" in outcome(fs)


def recycled_log() -> tuple[CrashFS, Storage, State]:
    """Return a log whose segment in use is a recycled file with old records."""
    fs = GROWN.fs.after_kill()
    old = fs.visible[NAMES[0]].copy()
    fs.visible[segment_name(9)] = fs.durable[segment_name(9)] = old
    storage = open_log(fs)
    assert storage.segments[-1].serial == 10
    assert BLOCK_BYTES + SECTOR < len(old.visible.rstrip(b"\0")), "the old records are still there"
    return fs, storage, GROWN.states[-1]


def test_recycled_segment_ignores_old_records() -> None:
    fs, storage, state = recycled_log()
    for index in range(8, 16):
        batch = write(entry(index, 2, bytes(500)))
        storage.write([batch])
        state = state.after(batch)
        storage_again = open_log(fs.after_kill())
        assert recovered_state(storage_again) == state
        assert storage_again.recovered.trimmed_bytes == 0, "old is not torn"


@pytest.mark.parametrize("variant", POWER_FAULTS)
def test_torn_write_over_old_records_is_trimmed(variant: str) -> None:
    for seed in range(20):
        fs, storage, state = recycled_log()
        batch = write(entry(8, 2, bytes(2_000)))
        fs.crash_at = fs.points + 2
        with pytest.raises(Ended):
            storage.write([batch])
        assert recovered_state(open_log(fs.after_power_loss(variant, seed))) in (state, state.after(batch))


def test_recycled_segment_damaged_in_the_middle_is_refused() -> None:
    fs, storage, _ = recycled_log()
    for index in range(8, 11):
        storage.write([write(entry(index, 2))])
    content = fs.visible[segment_name(10)].visible
    middle = list(read_batches(bytes(content), 10))[-2]
    content[middle.offset + 20] ^= 1
    assert f"damaged at offset {middle.offset}" in outcome(fs)


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        (lambda content: content.__setitem__(0, 0), "damaged at offset 0: unreadable"),
        (lambda content: content.__setitem__(BLOCK_BYTES + 5, 1), f"damaged at offset {BLOCK_BYTES}: unreadable"),
    ],
)
def test_damaged_used_segment_is_not_treated_as_unused(change: Callable[[bytearray], None], complaint: str) -> None:
    content = bytearray(GROWN.content(GROWN.last))
    change(content)
    found = outcome(GROWN.with_content(GROWN.last, content))
    assert complaint in found
    assert "though a later write at" in found


def test_only_segment_without_header_is_refused() -> None:
    fs = CrashFS()
    storage = open_log(fs, segment_bytes=4 * SEGMENT_BYTES)
    for index in range(1, 5):
        storage.write([write(entry(index))])
    fs.visible[segment_name(1)].visible[:SECTOR] = bytes(SECTOR)
    assert "damaged at offset 0" in outcome(fs)


def test_lost_first_batch_is_recovered_from_old_segment() -> None:
    fs = GROWN.fs.after_kill()
    open_log(fs).close()
    newest = max(name for name in fs.list() if serial_of(name))
    fs.visible[newest].visible[BLOCK_BYTES + 20] ^= 1
    assert outcome(fs) == GROWN.states[-1]
