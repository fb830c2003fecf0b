"""The event file: recorded events are returned, and a failing disk loses only events."""

import errno
import json
import os
import select
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.storage.crashfs import CrashFS
from tests.support.awaiting import eventually
from zraft.node.reporting import event_file as keeper
from zraft.node.reporting.event_file import EventFile
from zraft.storage.filesystem import OsFileSystem
from zraft.system.disk import write_at
from zraft.text import iso
from zraft.wire import events
from zraft.wire.events import Event
from zraft.wire.requests import EventsPage, Outcome, PastEvents, Reply

PATIENCE_MS = 15_000
Make = Callable[[Any], EventFile]


def event(seq: int, kind: str = "role", wall_ms: int = 0, **data: Any) -> Event:
    return Event(1, "c", "n1", "00ff", seq, wall_ms, 3, "leader", kind, data)


class Warnings(list[str]):
    """The warnings of the event file."""


@pytest.fixture
def warnings() -> Warnings:
    return Warnings()


@pytest.fixture
def make(warnings: Warnings) -> Iterator[Make]:
    """Return a function that opens event files; they are closed after the test."""
    opened: list[EventFile] = []

    def make(fs: Any) -> EventFile:
        opened.append(EventFile(fs, warnings.append))
        return opened[-1]

    yield make
    for each in opened:
        if each._thread.is_alive():
            each.close()


def answer(file: EventFile, asked: PastEvents) -> Reply:
    """Send a query, and wait on the descriptor for the reply."""
    file.ask(b"client", asked)
    assert select.select([file], [], [], PATIENCE_MS / 1_000)[0], "no answer"
    ((client, reply),) = file.answers()
    assert (client, reply.id) == (b"client", asked.id)
    return reply


def everything(file: EventFile, **asked: Any) -> list[Event]:
    """Return all events that match the query, page by page."""
    found: list[Event] = []
    page = EventsPage([], 0, 0, True)
    while page.more:
        reply = answer(file, PastEvents(7, serial=page.serial, offset=page.offset, **asked))
        assert reply.outcome == Outcome.DONE
        page = reply.result
        found += map(events.read_json, page.events)
    return found


def test_recorded_events_survive_restart(make: Make, tmp_path: Path) -> None:
    root = tmp_path / "n1" / "events"
    file = make(OsFileSystem(root))
    recorded = [event(1, reason="b\x00 \n\"'", votes=("n1", "n2")), event(2, "vote", 5), event(3, "started", 9)]
    for each in recorded:
        file.record(each)
    assert [(each.seq, each.kind, each.wall_ms) for each in everything(file)] == [
        (1, "role", 0),
        (2, "vote", 5),
        (3, "started", 9),
    ]
    file.close()
    lines = (root / "events-0000000001.jsonl").read_text().splitlines()
    assert [json.loads(line)["seq"] for line in lines] == [1, 2, 3]
    again = make(OsFileSystem(root))
    again.record(event(1, "started", 10))
    assert [each.seq for each in everything(again)] == [1, 2, 3, 1]
    assert everything(again)[0].data == {"reason": "b\x00 \n\"'", "votes": ["n1", "n2"]}
    assert (root.stat().st_mode & 0o777, (root / "events-0000000001.jsonl").stat().st_mode & 0o777) == (0o700, 0o600)


def test_written_events_survive_kill(make: Make) -> None:
    fs = CrashFS()
    file = make(fs)
    file.record(event(1))
    everything(file)  # The thread has taken it: nothing was synced or closed.
    assert [each.seq for each in everything(make(fs.after_kill()))] == [1]


def test_events_older_than_a_second_survive_power_loss(make: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "SYNC_EVERY_S", 0.01)
    fs = CrashFS()
    synced = threading.Event()
    sync_directory = fs.sync_directory
    monkeypatch.setattr(fs, "sync_directory", lambda path="": (sync_directory(path), synced.set()))
    file = make(fs)
    file.record(event(1))
    assert synced.wait(PATIENCE_MS / 1_000)
    assert [each.seq for each in everything(make(fs.after_power_loss("lose_all")))] == [1]


def test_close_syncs_events(make: Make) -> None:
    fs = CrashFS()
    file = make(fs)
    for seq in range(1, 1_001):
        file.record(event(seq))
    file.close()
    assert [each.seq for each in everything(make(fs.after_power_loss("lose_all")))] == list(range(1, 1_001))


def test_query_filters_by_kind_and_time(make: Make) -> None:
    file = make(CrashFS())
    for seq, kind in enumerate(["role", "vote", "heartbeat", "hook", "vote"], 1):
        file.record(event(seq, kind, wall_ms=100 * seq))
    assert [each.seq for each in everything(file)] == [1, 2, 4, 5]
    assert [each.seq for each in everything(file, heartbeats=True)] == [3]
    assert [each.seq for each in everything(file, kinds=["vote", "hook"])] == [2, 4, 5]
    assert [each.seq for each in everything(file, since_ms=400)] == [4, 5]
    assert [each.seq for each in everything(file, since_ms=300, kinds=["role"])] == []


def test_heartbeats_do_not_displace_other_events(make: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    file = make(CrashFS())
    for ring in file._rings.values():
        monkeypatch.setattr(ring, "_file_bytes", 1_000)
    file.record(event(1, "candidacy"))
    for seq in range(2, 1_000):
        file.record(event(seq, "heartbeat", what="sent"))
    assert [each.seq for each in everything(file)] == [1]
    beats = [each.seq for each in everything(file, heartbeats=True)]
    assert beats == list(range(beats[0], 1_000))
    assert beats[0] > 2


def test_pages_are_limited_and_continue(make: Make) -> None:
    file = make(CrashFS())
    for seq in range(1, 5_001):
        file.record(event(seq, reason="x" * 300))
    first = answer(file, PastEvents(1)).result
    assert sum(map(len, first.events)) <= keeper.SCAN_BYTES_MAX
    assert first.more
    assert [each.seq for each in everything(file)] == list(range(1, 5_001))


@pytest.mark.parametrize("serial", [0, 1, 2, (1 << 63) - 1])
@pytest.mark.parametrize("offset", [0, 1, (1 << 63) - 1])
def test_any_cursor_is_accepted(make: Make, serial: int, offset: int) -> None:
    file = make(CrashFS())
    file.record(event(1))
    file.record(event(2))
    page = answer(file, PastEvents(1, serial=serial, offset=offset)).result
    assert {events.read_json(line).seq for line in page.events} <= {1, 2}
    assert not page.more


def test_invalid_lines_are_skipped(make: Make) -> None:
    fs = CrashFS()
    file = make(fs)
    file.record(event(1))
    file.close()
    (inode,) = fs.visible.values()
    inode.visible += b'\xff\xff\n{"kind": 7}\n' + bytes(40) + b"\n[[[\n"
    again = make(fs)
    again.record(event(2))
    assert [each.seq for each in everything(again)] == [1, 2]


def test_full_disk_is_logged_once_until_it_has_space(make: Make, warnings: Warnings) -> None:
    fs = CrashFS()
    fs.full = True
    file = make(fs)
    for seq in (1, 2, 3):
        file.record(event(seq))
        answer(file, PastEvents(1))
    assert warnings == [
        f"/data/n1: events can't be recorded: {os.strerror(errno.ENOSPC)}; the node goes on without them"
    ]
    assert file.lost == 3
    fs.full = False
    file.record(event(4))
    assert [(each.seq, each.kind) for each in everything(file)] == [(3, "log"), (4, "role")]
    assert warnings[1:] == ["/data/n1: events are recorded again; 3 were lost"]
    file.record(event(5))
    assert [each.seq for each in everything(file)] == [3, 4, 5]
    assert len(warnings) == 2


def test_idle_file_recovers_and_records_the_hole(make: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "RETRY_S", 0.01)
    fs = CrashFS()
    fs.full = True
    file = make(fs)
    for seq in (1, 2):
        file.record(event(seq, wall_ms=seq))
        answer(file, PastEvents(1))
    assert file.failure == "cannot write its event file in /data/n1: No space left on device"
    fs.full = False
    eventually("the failure ends", lambda: not file.failure)
    (hole,) = everything(make(fs.after_power_loss("lose_all")))
    assert hole.data["message"] == f"events were lost from {iso(1)} to {iso(2)}: No space left on device"


def test_failed_rotation_lasts_until_a_file_can_be_made(make: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    """After https://github.com/systemd/systemd/issues/3968, where a failed rotation needed a restart."""
    fs = CrashFS()
    file = make(fs)
    file._rings["events"]._file_bytes = 1_000
    file.record(event(1))
    file.record(event(2, "heartbeat"))
    everything(file)
    open_file = fs.open

    def open_existing(path: str, *, create: bool = False) -> Any:
        if create:
            raise OSError(errno.ENOSPC, "No space left on device")
        return open_file(path)

    monkeypatch.setattr(fs, "open", open_existing)
    for each in (event(3, reason="x" * 1_000), event(4, "heartbeat"), event(5)):
        file.record(each)
        everything(file)
        assert file.failure
    monkeypatch.undo()
    file.record(event(6))
    assert [each.kind for each in everything(file)] == ["role", "log", "role"]
    assert not file.failure


def test_missing_directory_loses_only_events(make: Make, warnings: Warnings, tmp_path: Path) -> None:
    (tmp_path / "events").write_text("in the way")
    file = make(OsFileSystem(tmp_path / "events"))
    file.record(event(1))
    reply = answer(file, PastEvents(1))
    assert (reply.outcome, "can't be read" in reply.message) == (Outcome.INVALID, True)
    assert (len(warnings), file.lost) == (1, 1)


def test_failed_sync_is_logged(make: Make, warnings: Warnings, monkeypatch: pytest.MonkeyPatch) -> None:
    fs = CrashFS()
    file = make(fs)
    fs.fail = {"datasync": errno.EIO}
    file.record(event(1))
    file.close()
    assert warnings == [f"/data/n1: events can't be recorded: {os.strerror(errno.EIO)}; the node goes on without them"]


class Stalled(CrashFS):
    """A disk on which every write blocks."""

    def __init__(self) -> None:
        super().__init__()
        self.reached, self.go_on = threading.Event(), threading.Event()

    def may_fail(self, what: str, name: str) -> None:
        if what == "pwritev":
            self.reached.set()
            assert self.go_on.wait(PATIENCE_MS / 1_000)


def test_stalled_disk_limits_the_queue(make: Make, warnings: Warnings, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "QUEUE_MAX", 5)
    fs = Stalled()
    file = make(fs)
    file.record(event(1))
    assert fs.reached.wait(PATIENCE_MS / 1_000)
    for seq in range(2, 11):
        file.record(event(seq))
    assert file.lost == 4
    reply = answer(file, PastEvents(1))
    assert (reply.outcome, reply.message) == (Outcome.REFUSED, "the event file is busy; ask again")
    fs.go_on.set()
    while answer(file, PastEvents(2)).outcome == Outcome.REFUSED:
        pass
    assert [each.seq for each in everything(file)] == [1, 2, 3, 4, 5, 6]
    assert warnings == ["/data/n1: events are recorded again; 4 were lost"]


def test_hung_disk_does_not_block_close(make: Make, warnings: Warnings, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "_CLOSE_S", 0.05)
    fs = Stalled()
    file = make(fs)
    file.record(event(1))
    assert fs.reached.wait(PATIENCE_MS / 1_000)
    file.close()
    assert warnings == ["/data/n1: the disk does not respond; the last events may not be recorded"]
    fs.go_on.set()
    file._thread.join()


def test_unencodable_event_is_lost_alone(make: Make) -> None:
    file = make(CrashFS())
    for each in (event(1, reason="\ud800"), event(3, long="x" * 40_000), event(4, odd={1, 2})):
        file.record(each)
    assert [each.seq for each in everything(file)] == [4]
    assert file.lost == 2


def test_unexpected_exception_is_logged(make: Make, warnings: Warnings, monkeypatch: pytest.MonkeyPatch) -> None:
    file = make(CrashFS())

    def broken(found: list[Event]) -> None:
        raise KeyError("ours")

    monkeypatch.setattr(file, "_write", broken)
    file.record(event(1))
    file._thread.join(PATIENCE_MS / 1_000)
    assert warnings == ["/data/n1: events are no longer recorded: KeyError('ours'); restart the node"]
    assert "until it is restarted" in file.failure


def test_events_are_recorded_again_when_there_is_memory(
    make: Make, warnings: Warnings, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = make(CrashFS())
    ring = file._rings["events"]

    def fail(lines: list[bytes]) -> int:
        monkeypatch.undo()
        raise MemoryError

    monkeypatch.setattr(ring, "append", fail)
    file.record(event(1))
    assert everything(file, kinds=["role"]) == []
    file.record(event(2))
    assert [each.seq for each in everything(file, kinds=["role"])] == [2]
    assert warnings == [
        "/data/n1: events can't be recorded: not enough memory; the node goes on without them",
        "/data/n1: events are recorded again; 1 were lost",
    ]


def test_room_for_one_line_does_not_end_the_failure(
    make: Make, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write_first_block(fd: int, buffers: list[memoryview], offset: int) -> int:
        if offset + sum(map(len, buffers)) > 4_096:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write_at(fd, buffers, offset)

    monkeypatch.setattr("zraft.storage.filesystem.write_at", write_first_block)
    file = make(OsFileSystem(tmp_path))
    for each in (event(1, reason="x" * 5_000), event(2)):
        file.record(each)
        assert everything(file) == []
        assert file.failure
