"""`read_log` returns what recovery finds, without locking or changing anything."""

import pytest

from tests.storage.crashfs import CrashFS
from tests.storage.logmodel import entry, open_log, write
from zraft.errors import NotFound, StorageError
from zraft.raft.types import HardState
from zraft.storage.recovery import read_log


def contents(fs: CrashFS) -> dict[str, bytes]:
    return {name: bytes(inode.visible) for name, inode in fs.visible.items()}


def grown() -> CrashFS:
    fs = CrashFS()
    storage = open_log(fs)
    storage.write([write(hard_state=HardState(1, "n1"))])
    for index in range(1, 9):
        storage.write([write(entry(index, data=bytes([index]) * 900))])
    storage.write([write(entry(5, 2), truncate_from=5)])
    return fs


def test_read_log_equals_recovery_and_changes_nothing() -> None:
    fs = grown()
    before = contents(fs)
    found, damage = read_log(fs)
    assert not damage
    assert contents(fs) == before
    recovered = open_log(fs.after_kill()).recovered
    assert (found.entries, found.hard_state, found.base) == (recovered.entries, recovered.hard_state, recovered.base)
    assert [each.index for each in found.entries] == [1, 2, 3, 4, 5]
    assert found.entries[-1].term == 2


def test_directory_without_log_is_not_found() -> None:
    with pytest.raises(NotFound, match="no log in it; name the data directory of a node"):
        read_log(CrashFS())


def test_damaged_log_is_refused() -> None:
    fs = grown()
    name = min(name for name in contents(fs) if name.endswith(".wal"))
    fs.visible[name].visible[4_100] ^= 1
    before = contents(fs)
    with pytest.raises(StorageError, match=rf"{name}: damaged at offset 4096: "):
        read_log(fs)
    assert contents(fs) == before


def test_log_without_intact_header_is_refused() -> None:
    fs = grown()
    for name in [name for name in contents(fs) if name.endswith(".wal")]:
        fs.visible[name].visible[0] ^= 1
    with pytest.raises(StorageError, match="damaged at offset 0"):
        read_log(fs)


def test_owner_is_read_from_any_intact_header() -> None:
    fs = grown()
    names = sorted(name for name in contents(fs) if name.endswith(".wal"))
    fs.visible[names[0]].visible[0] ^= 1
    with pytest.raises(StorageError, match=rf"{names[0]}: damaged at offset 0: no intact header, though segment"):
        read_log(fs)


def test_short_log_is_read_and_reported() -> None:
    fs, name, offset = settled()
    fs.visible[name].visible[offset + 20] ^= 1
    found, damage = read_log(fs)
    assert [each.index for each in found.entries] == [1, 2]
    assert damage == (
        f"/data/n1/{name}: damaged at offset {offset}: no intact write here, though the log once went on to offset"
        f" {offset + 512} of {name}"
    )


def settled() -> tuple[CrashFS, str, int]:
    """Return a log of three entries with all slots written, and the place of the last one."""
    fs = CrashFS()
    storage = open_log(fs)
    for index in range(1, 4):
        name, offset = storage.end
        storage.write([write(entry(index))])
    storage.settle()
    return fs, name, offset
