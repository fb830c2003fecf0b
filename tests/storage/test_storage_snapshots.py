"""Snapshot files: power loss at every operation, damage, transfers, and files written by another process."""

import errno
import hashlib
import os
import random
import re
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import count

import msgspec
import pytest

from tests.storage.crashfs import CrashFile, CrashFS
from tests.storage.logmodel import CLUSTER_ID, open_log
from zraft.errors import StorageError
from zraft.raft.messages import InstallSnapshot
from zraft.raft.ready import Write
from zraft.raft.types import EntryId, HardState, Membership, Snapshot
from zraft.simulation.disk import Ended
from zraft.simulation.plan import POWER_FAULTS
from zraft.storage.data_directory import start_from
from zraft.storage.snapshots import ARRIVING, SAVING, SnapshotFiles, file_name
from zraft.storage.write_queue import Damaged, DiskNews, Draft, Fetched, Saved, Stored, Unsaved

MEMBERS = Membership(("n1", "n2", "n3"), disk_ids={"n1": "d1"})
BYTES = bytes(range(256)) * 9
PIECE = 700
SOAK = bool(os.environ.get("ZRAFT_SOAK"))
"""Whether to test every bit instead of a sample."""


def drafted(index: int) -> Draft:
    return Draft(EntryId(2, index), index * 10, MEMBERS)


def named(index: int, data: bytes = BYTES) -> Snapshot:
    draft = drafted(index)
    return Snapshot(draft.last, draft.time_ms, MEMBERS, len(data), hashlib.sha256(data).digest())


def opened(fs: CrashFS) -> SnapshotFiles:
    files = SnapshotFiles(fs, CLUSTER_ID, piece_bytes=PIECE)
    files.find()
    files.tidy()
    return files


def cut(data: bytes) -> list[bytes]:
    return [data[offset : offset + PIECE] for offset in range(0, len(data), PIECE)]


class Run:
    """A node takes a snapshot, receives another, and takes a third; `Ended` may end it anywhere.

    Its own are written in steps, or at once and then taken over as from a forked process.
    """

    def __init__(self, fs: CrashFS, *, in_steps: bool) -> None:
        self.fs = fs
        self.in_steps = in_steps
        self.told: list[Snapshot] = []
        """The snapshots reported as durable."""

    def live(self) -> None:
        files = opened(self.fs)
        self._save(files, 3)
        for number, piece in enumerate(cut(BYTES)):
            files.receive(InstallSnapshot(2, named(5), number * PIECE, piece))
            stored = files.take_news()[-1]
            if stored == Stored(named(5), len(BYTES)):
                self.told.append(named(5))
        self._save(files, 8)
        files.drop_before(named(5))
        self.told.remove(named(3))
        while files.step():
            pass
        files.close()

    def _save(self, files: SnapshotFiles, index: int) -> None:
        if self.in_steps:
            save(files, index)
        else:
            files.write(drafted(index), iter(cut(BYTES)))
            files.keep(drafted(index), None)
        assert files.take_news() == [Saved(named(index))]
        self.told.append(named(index))


def save(files: SnapshotFiles, index: int) -> None:
    files.save(drafted(index), iter(cut(BYTES)))
    while files.step():
        pass


def every_crash(*, in_steps: bool) -> list[Run]:
    runs = []
    for point in count(1):
        run = Run(CrashFS(), in_steps=in_steps)
        run.fs.crash_at = point
        try:
            run.live()
        except Ended:
            runs.append(run)
        else:
            return runs
    raise AssertionError("a script without an end")


@cache
def all_runs() -> list[Run]:
    """Return the runs of both ways to write a snapshot, one for each point at which the power may fail."""
    return every_crash(in_steps=True) + every_crash(in_steps=False)


def test_script_has_enough_crash_points() -> None:
    assert len(all_runs()) > 80


@pytest.mark.parametrize("variant", POWER_FAULTS)
def test_reported_snapshot_survives_power_loss(variant: str) -> None:
    for number, run in enumerate(all_runs()):
        files = opened(run.fs.after_power_loss(variant, number))
        there = {snapshot.last.index for snapshot in files.kept if not files._damage(snapshot)}
        assert {snapshot.last.index for snapshot in run.told} <= there, f"lost at crash point {number + 1}"


@pytest.mark.parametrize("variant", POWER_FAULTS)
def test_named_snapshot_is_complete_after_power_loss(variant: str) -> None:
    for number, run in enumerate(all_runs()):
        files = opened(run.fs.after_power_loss(variant, number))
        broken = [snapshot.last.index for snapshot in files.kept if files._damage(snapshot)]
        assert not broken, f"named before it was whole, at crash point {number + 1}"
        assert not files.sift()


def test_damaged_snapshot_is_detected() -> None:
    fs = CrashFS()
    save(opened(fs), 3)
    name = f"snapshots/{file_name(named(3).last)}"
    whole = bytes(fs.visible[name].visible)
    assert opened(fs).kept == [named(3)]
    bits = range(8 * len(whole))
    flips = bits if SOAK else random.Random(3).sample(bits, 2_000)
    spoiled = [whole[: bit // 8] + bytes([whole[bit // 8] ^ 1 << bit % 8]) + whole[bit // 8 + 1 :] for bit in flips]
    for content in [*spoiled, *(whole[:size] for size in range(0, len(whole), 1 if SOAK else 7)), whole + b"x"]:
        damaged = fs.after_kill()
        damaged.visible[name].visible[:] = content
        files = opened(damaged)
        assert list(files.sift()) == [file_name(named(3).last)]
        assert files.kept == []


def test_transfer_with_wrong_bytes_starts_again() -> None:
    fs = CrashFS()
    files = opened(fs)
    wanted = named(5)
    for attempt in (bytes(len(BYTES)), BYTES):
        for number, piece in enumerate(cut(attempt)):
            files.receive(InstallSnapshot(2, wanted, number * PIECE, piece))
        news = files.take_news()
        assert news[-1] == Stored(wanted, 0 if attempt != BYTES else len(BYTES))
    assert files.kept == [wanted]
    assert len(fs.list("snapshots")) == 1


@pytest.mark.parametrize(
    "piece",
    [InstallSnapshot(2, named(5), PIECE, BYTES[PIECE : 2 * PIECE]), InstallSnapshot(2, named(5), 2 * PIECE, b"x")],
    ids=["of a transfer that was not begun", "with a gap before it"],
)
def test_piece_out_of_order_restarts_transfer(piece: InstallSnapshot) -> None:
    files = opened(CrashFS())
    if piece.offset > PIECE:
        files.receive(InstallSnapshot(2, named(5), 0, BYTES[:PIECE]))
        files.take_news()
    files.receive(piece)
    assert files.take_news() == [Stored(named(5), 0)]


def test_fetched_piece_equals_written_data() -> None:
    files = opened(CrashFS())
    save(files, 3)
    files.take_news()
    asked = InstallSnapshot(2, named(3), PIECE)
    files.fetch("n2", asked)
    files.fetch("n3", InstallSnapshot(2, named(4), 0))
    with_data = msgspec.structs.replace(asked, data=BYTES[PIECE : 2 * PIECE])
    assert files.take_news() == [Fetched("n2", with_data, 2), Fetched("n3", None, 2)]


def fetched(files: SnapshotFiles, target: str, offset: int) -> list[DiskNews]:
    files.fetch(target, InstallSnapshot(2, named(3), offset))
    return files.take_news()


OFFSETS = range(0, len(BYTES), PIECE)


def test_sender_detects_damage_before_last_piece() -> None:
    fs = CrashFS()
    files = opened(fs)
    save(files, 3)
    files.take_news()
    path = f"snapshots/{file_name(named(3).last)}"
    fs.visible[path].visible[-PIECE - 1] ^= 1
    for offset in (*OFFSETS[:-1], *OFFSETS[1:-1]):  # Pieces that are asked for again change nothing.
        (piece,) = fetched(files, "n2", offset)
        assert isinstance(piece, Fetched) and piece.message is not None
        fetched(files, "n3", 0)
    assert fetched(files, "n2", OFFSETS[-1]) == [Damaged(named(3), f"/data/n1/{path}"), Fetched("n2", None, 2)]
    assert files.kept == opened(fs).kept == []
    assert fs.list("snapshots") == [f"{file_name(named(3).last)}.damaged"]
    assert fetched(files, "n3", PIECE) == [Fetched("n3", None, 2)]


def test_next_transfer_detects_new_damage() -> None:
    fs = CrashFS()
    files = opened(fs)
    save(files, 3)
    files.take_news()
    for spoilt in (0, 1):
        fs.visible[f"snapshots/{file_name(named(3).last)}"].visible[-1] ^= spoilt
        news = [fetched(files, "n2", offset) for offset in OFFSETS]
        assert isinstance(news[-1][0], Damaged) == bool(spoilt)


def test_truncated_snapshot_is_damaged() -> None:
    fs = CrashFS()
    files = opened(fs)
    save(files, 3)
    files.take_news()
    del fs.visible[f"snapshots/{file_name(named(3).last)}"].visible[-len(BYTES) + PIECE :]
    assert isinstance(fetched(files, "n2", PIECE)[0], Damaged)


def test_replacement_of_damaged_snapshot_is_kept() -> None:
    """If nothing was written since, no other snapshot includes the compacted entries."""
    fs = CrashFS()
    files = opened(fs)
    save(files, 3)
    files.drop_before(named(3))
    fs.visible[f"snapshots/{file_name(named(3).last)}"].visible[-1] ^= 1
    for offset in OFFSETS:
        fetched(files, "n2", offset)
    assert files.kept == []
    save(files, 3)
    while files.step():
        pass
    assert files.kept == opened(fs).kept == [named(3)]


class BadSector(CrashFS):
    """A disk that cannot read a sector of one file."""

    bad: tuple[str, int] = ("", 0)

    def open(self, path: str, *, create: bool = False) -> CrashFile:
        file = super().open(path, create=create)
        if path == self.bad[0]:
            whole = file.pread

            def pread(size: int, offset: int) -> bytes:
                if offset <= self.bad[1] < offset + size:
                    raise OSError(errno.EIO, os.strerror(errno.EIO), path)
                return whole(size, offset)

            file.pread = pread  # type: ignore[method-assign]
        return file


@pytest.mark.parametrize("at", [100, 600, 2_000], ids=["head", "membership", "data"])
def test_older_snapshot_replaces_unreadable_one(at: int) -> None:
    fs = BadSector()
    files = opened(fs)
    save(files, 3)
    save(files, 5)
    fs.bad = (f"snapshots/{file_name(named(5).last)}", at)
    files = opened(fs)
    assert files.sift() == {file_name(named(5).last): f"it cannot be read: {os.strerror(errno.EIO)}"}
    assert files.kept == [named(3)]
    assert f"{fs.bad[0]}.damaged" in fs.visible


def test_read_error_in_transfer_does_not_stop_node() -> None:
    fs = BadSector()
    storage = open_log(fs)
    save(storage.snapshots, 3)
    storage.take_news()
    fs.bad = (f"snapshots/{file_name(named(3).last)}", 2_000)
    for offset in OFFSETS:
        storage.fetch("n2", InstallSnapshot(2, named(3), offset))
    assert Damaged(named(3), f"/data/n1/{fs.bad[0]}") in storage.take_news()
    storage.write([Write(1, 3, HardState(3, "n2"))])


def test_only_snapshot_is_used_when_readable_again() -> None:
    """For example after a disk was unreachable for a while. A renamed file would not be read again."""
    fs = BadSector()
    storage = open_log(fs)
    save(storage.snapshots, 3)
    storage.write([Write(1, 3, HardState(3, "n2"), begins_after=named(3))])
    fs.bad = (f"snapshots/{file_name(named(3).last)}", 2_000)
    told: list[str] = []
    with pytest.raises(StorageError, match="starts after entry 3, but no intact snapshot"):
        start_from(open_log(fs), list, told.append)
    assert told == [f"/data/n1/{fs.bad[0]}: damaged: it cannot be read: {os.strerror(errno.EIO)}; it is not used"]
    fs.bad = ("", 0)
    assert start_from(open_log(fs), list, told.append).snapshots == (named(3),)


def test_other_read_errors_are_not_damage() -> None:
    fs = CrashFS()
    save(opened(fs), 3)
    files = opened(fs)
    fs.fail["pread"] = errno.EMFILE
    with pytest.raises(OSError, match=os.strerror(errno.EMFILE)):
        files.sift()


@pytest.mark.parametrize(
    "offsets", [OFFSETS, [*OFFSETS, *OFFSETS], [*OFFSETS[:2], *OFFSETS], OFFSETS[1:], OFFSETS[::2]]
)
def test_intact_snapshot_is_sent_in_any_order(offsets: Sequence[int]) -> None:
    files = opened(CrashFS())
    save(files, 3)
    files.take_news()
    for offset in offsets:
        message = InstallSnapshot(2, named(3), offset, BYTES[offset : offset + PIECE])
        assert fetched(files, "n2", offset) == [Fetched("n2", message, 2)]


def test_outdated_snapshot_is_removed_after_saving() -> None:
    """The leader's snapshot was installed meanwhile, and the log does not continue from the older one."""
    fs = CrashFS()
    files = opened(fs)
    files.save(drafted(3), iter(cut(BYTES)))
    for number, piece in enumerate(cut(BYTES)):
        files.step()
        files.receive(InstallSnapshot(2, named(5), number * PIECE, piece))
    files.drop_before(named(5))
    while files.step():
        pass
    assert Saved(named(3)) in files.take_news(), "the result is reported"
    while files.step():
        pass
    assert files.kept == [named(5)]
    assert len(fs.list("snapshots")) == 1


# -- written by a process, and taken over ------------------------------------------------------------------------------


def contents(fs: CrashFS) -> dict[str, bytes]:
    names = [f"snapshots/{name}" for name in fs.list("snapshots")]
    return {name: fs.open(name).pread(1 << 20, 0) for name in names}


@pytest.mark.parametrize("data", [BYTES, b""], ids=["some", "none"])
def test_process_and_steps_write_identical_files(data: bytes) -> None:
    stepped, whole = CrashFS(), CrashFS()
    files = opened(stepped)
    files.save(drafted(3), iter(cut(data)))
    while files.step():
        pass
    taken_over = opened(whole)
    taken_over.write(drafted(3), iter(cut(data)))
    assert taken_over.kept == [], "it does not count yet"
    taken_over.keep(drafted(3), None)
    assert contents(stepped) == contents(whole)
    assert files.kept == taken_over.kept == [named(3, data)]


@pytest.mark.parametrize("written", [0, 1, 3], ids=["nothing", "the beginning", "some"])
def test_file_of_killed_process_is_removed(written: int) -> None:
    class Ended(BaseException):
        pass

    def until_ended() -> Iterator[bytes]:
        yield from cut(BYTES)[:written]
        raise Ended

    fs = CrashFS()
    files = opened(fs)
    if written:
        with pytest.raises(Ended):
            files.write(drafted(3), until_ended())
        assert fs.exists(SAVING)
    files.keep(drafted(3), Unsaved("it was ended"))
    assert files.take_news() == [Unsaved("it was ended")]
    assert not fs.exists(SAVING)
    files.write(drafted(4), cut(BYTES))
    files.keep(drafted(4), None)
    assert files.take_news() == [Saved(named(4))]


def test_disk_failure_of_process_is_final() -> None:
    storage = open_log(CrashFS())
    refused = f"cannot keep a snapshot in .*: {os.strerror(errno.ENOSPC)}; free some space, and start the node again"
    for _ in range(2):
        with pytest.raises(StorageError, match=refused):
            storage.keep(drafted(3), OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)))
    with pytest.raises(StorageError, match=refused):
        storage.write([])


def test_start_removes_unfinished_snapshots_on_full_disk() -> None:
    class Filled(CrashFS):
        """A disk that is full until all unfinished files are removed."""

        def may_fail(self, what: str, name: str) -> None:
            super().may_fail(what, name)
            if what in {"create", "pwritev", "truncate"} and any(each in self.visible for each in left):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), name)

    left: list[str] = []
    fs = Filled()
    storage = open_log(fs)
    storage.write([Write(1, 3, HardState(3, "n2"))])
    storage.snapshots.write(drafted(3), cut(BYTES))
    storage.receive(InstallSnapshot(2, named(5), 0, BYTES[:PIECE]))
    left += [SAVING, ARRIVING]
    with pytest.raises(StorageError, match=os.strerror(errno.ENOSPC)):
        storage.write([Write(2, 4, HardState(4))])
    storage.close()
    assert set(left) <= set(fs.visible)
    assert open_log(fs).recovered.hard_state == HardState(3, "n2")


@pytest.mark.parametrize(
    ("offset", "data", "why"),
    [
        (512 + 3, b"!", "the checksum of its head does not match"),
        (1024 + len(BYTES), b"!", "3329 bytes instead of 3328"),
        (0, bytes(512), "no snapshot of format 1"),
    ],
    ids=["damaged", "longer", "blank"],
)
def test_unreadable_written_file_is_not_kept(offset: int, data: bytes, why: str) -> None:
    fs = CrashFS()
    files = opened(fs)
    files.write(drafted(3), cut(BYTES))
    fs.open(SAVING).pwritev([data], offset)
    with pytest.raises(StorageError, match=re.escape(f"{SAVING}: unreadable right after it was written: {why}")):
        files.keep(drafted(3), None)
    assert files.kept == []


def test_wrong_snapshot_is_not_kept() -> None:
    files = opened(CrashFS())
    files.write(drafted(5), cut(BYTES))
    with pytest.raises(AssertionError, match="another snapshot than"):
        files.keep(drafted(6), None)
    assert files.kept == []


def test_outdated_snapshot_of_process_is_removed() -> None:
    fs = CrashFS()
    files = opened(fs)
    files.write(drafted(3), cut(BYTES))
    for number, piece in enumerate(cut(BYTES)):
        files.receive(InstallSnapshot(2, named(5), number * PIECE, piece))
    files.drop_before(named(5))
    files.keep(drafted(3), None)
    assert Saved(named(3)) in files.take_news(), "the result is reported"
    while files.step():
        pass
    assert files.kept == [named(5)]
    assert len(fs.list("snapshots")) == 1


def test_directory_of_first_snapshot_is_durable() -> None:
    fs = CrashFS()
    files = opened(fs)
    save(files, 3)
    assert [each.last.index for each in opened(fs.after_power_loss("lose_all")).kept] == [3]


def test_directory_created_by_killed_process_is_durable() -> None:
    fs = CrashFS()
    files = opened(fs)
    fs.mkdir("snapshots")
    files.keep(drafted(3), Unsaved("it was ended"))
    save(files, 3)
    assert [each.last.index for each in opened(fs.after_power_loss("lose_all")).kept] == [3]


def test_snapshot_is_synced_every_mebibyte() -> None:
    """Syncing a whole snapshot at once would delay a sync of the log as long."""
    fs = CrashFS()
    piece, count_ = bytes(1 << 18), 20
    opened(fs).write(drafted(3), iter([piece] * count_))
    unsynced, most, syncs = 0, 0, 0
    for what, name in fs.log:
        assert name in (SAVING, "snapshots", "")
        unsynced = 0 if what == "datasync" else unsynced + (what == "pwritev")
        most, syncs = max(most, unsynced), syncs + (what == "datasync")
    assert (most, syncs) == (4, 5 + 1), "pieces of a quarter of one each; and the head in the end"
