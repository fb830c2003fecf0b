"""The disk thread: order, shared syncs, the descriptor that wakes the loop, and final failures."""

import select
import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import pytest

from zraft.errors import StorageError, TemporaryStorageError
from zraft.node.disk import disk_thread as disk_thread_module
from zraft.node.disk.disk_thread import DiskThread
from zraft.raft.messages import HeartbeatResponse, InstallSnapshot
from zraft.raft.ready import Write
from zraft.raft.types import Entry, EntryId, EntryKind, HardState, Membership, Snapshot

pytestmark = pytest.mark.medium

PATIENCE_S = 10


class GatedDisk:
    """A disk whose syncs wait until the test releases them."""

    def __init__(self) -> None:
        self.batches: list[list[int]] = []
        """The ids that shared a sync, in order."""
        self.begun = threading.Semaphore(0)
        """Released at the beginning of each sync."""
        self.gate = threading.Semaphore(0)
        """The test releases it once for each sync that may end."""

    def write(self, writes: Sequence[Write]) -> None:
        self.batches.append([write.id for write in writes])
        self.begun.release()
        assert self.gate.acquire(timeout=PATIENCE_S)


def write(number: int) -> Write:
    return Write(number, 1, hard_state=HardState(number))


class Store:
    """A `Store` from two functions, which records the calls about snapshots."""

    def __init__(self, write: Callable, prepare: Callable[[], bool] | None = None) -> None:
        self.write = write
        self.prepare = prepare or (lambda: False)
        self.asked: list[Any] = []
        self.is_settled = True
        self.settled = threading.Event()

    def settle(self) -> None:
        self.is_settled = True
        self.settled.set()

    def receive(self, piece: InstallSnapshot) -> None:
        self.asked.append(("receive", piece))

    def fetch(self, target: str, wanted: InstallSnapshot) -> None:
        self.asked.append(("fetch", target, wanted))

    def take_news(self) -> list[Any]:
        news, self.asked = self.asked, []
        return news

    def pieces(self, snapshot: Snapshot) -> Iterator[bytes]:
        yield snapshot.sha256


@contextmanager
def disk_thread(
    write: Callable, prepare: Callable[[], bool] | None = None, now_ms: Callable[[], float] | None = None
) -> Iterator[DiskThread]:
    thread = DiskThread(Store(write, prepare), now_ms)
    try:
        yield thread
    finally:
        thread.close()


def readable(thread: DiskThread, timeout_s: float = PATIENCE_S) -> bool:
    return bool(select.select([thread], [], [], timeout_s)[0])


def wait_for(thread: DiskThread, count: int) -> list[int]:
    """Wait on the descriptor; return the next `count` durable ids."""
    ids: list[int] = []
    while len(ids) < count:
        assert readable(thread), f"the descriptor is not readable: {ids}"
        ids += thread.completed()
    return ids


def test_ids_are_returned_once_and_in_order() -> None:
    seen: list[int] = []
    with disk_thread(lambda writes: seen.extend(write.id for write in writes)) as thread:
        for number in range(1, 1_001):
            thread.submit(write(number))
        assert wait_for(thread, 1_000) == list(range(1, 1_001))
        assert seen == list(range(1, 1_001))
        while readable(thread, 0):  # The last bell may come behind what it tells of; then no other does.
            assert thread.completed() == []


def test_writes_during_a_sync_share_the_next() -> None:
    disk = GatedDisk()
    with disk_thread(disk.write) as thread:
        thread.submit(write(1))
        assert disk.begun.acquire(timeout=PATIENCE_S)
        for number in (2, 3, 4):
            thread.submit(write(number))
        assert thread.completed() == []
        assert not readable(thread, 0)
        disk.gate.release()
        assert wait_for(thread, 1) == [1]
        assert disk.begun.acquire(timeout=PATIENCE_S)
        disk.gate.release()
        assert wait_for(thread, 3) == [2, 3, 4]
    assert disk.batches == [[1], [2, 3, 4]]


def test_write_without_data_waits_only_for_earlier_writes() -> None:
    disk = GatedDisk()
    with disk_thread(disk.write) as thread:
        thread.submit(Write(1, 1))
        assert readable(thread, 0), "nothing ahead: at once, and without the thread"
        assert thread.completed() == [1]
        thread.submit(write(2))
        assert disk.begun.acquire(timeout=PATIENCE_S)
        thread.submit(Write(3, 1))
        assert not readable(thread, 0)
        disk.gate.release(2)
        assert wait_for(thread, 2) == [2, 3]
        thread.submit(Write(4, 1))
        assert thread.completed() == [4]


def test_age_of_oldest_write_shows_stalled_disk() -> None:
    disk, now = GatedDisk(), [1_000.0]
    with disk_thread(disk.write, now_ms=lambda: now[0]) as thread:
        assert thread.oldest_pending_ms(5_000) == 0
        thread.submit(write(1))
        now[0] = 1_500.0
        thread.submit(write(2))
        assert thread.oldest_pending_ms(3_000) == 2_000
        disk.gate.release(2)
        assert wait_for(thread, 2) == [1, 2]
        assert thread.oldest_pending_ms(3_000) == 0


def test_first_failure_is_final() -> None:
    written: list[int] = []

    def fail_at_second(writes: Sequence[Write]) -> None:
        if writes[0].id == 2:
            raise StorageError("cannot write /data/n1/x: Input/output error; find the cause")
        written.extend(write.id for write in writes)

    with disk_thread(fail_at_second) as thread:
        thread.submit(write(1))
        assert wait_for(thread, 1) == [1]
        thread.submit(write(2))
        assert readable(thread)
        for number in (3, 4, 5):
            with pytest.raises(StorageError, match="Input/output error; find the cause"):
                thread.completed()
            assert readable(thread, 0), "a failure must wake the loop"
            thread.submit(write(number))
        assert thread.oldest_pending_ms(1e15) > 0
    assert written == [1]


def test_unexpected_exception_in_thread_is_raised() -> None:
    def broken(writes: Sequence[Write]) -> None:
        raise AssertionError("a gap in the log")

    with disk_thread(broken) as thread:
        thread.submit(write(1))
        assert readable(thread)
        with pytest.raises(StorageError, match="the disk thread failed: AssertionError"):
            thread.completed()


def test_lack_of_memory_is_temporary() -> None:
    def broken(writes: Sequence[Write]) -> None:
        raise MemoryError

    with disk_thread(broken) as thread:
        thread.submit(write(1))
        assert readable(thread)
        with pytest.raises(TemporaryStorageError, match="^not enough memory; free some"):
            thread.completed()


def test_preparation_continues_between_writes() -> None:
    steps: list[int] = []
    idle = threading.Event()

    def prepare() -> bool:
        steps.append(1)
        if len(steps) == 10:
            idle.set()
        if len(steps) > 10:
            raise StorageError("cannot prepare a segment: No space left on device; free some space")
        return len(steps) < 10

    with disk_thread(lambda writes: None, prepare) as thread:
        assert idle.wait(PATIENCE_S), "all steps are taken while nothing waits"
        thread.submit(write(1))
        assert readable(thread)
        with pytest.raises(StorageError, match="No space left"):
            while True:
                assert readable(thread)
                thread.completed()


def test_slot_is_written_when_idle_and_at_close() -> None:
    order: list[str] = []

    class Telling(Store):
        def settle(self) -> None:
            if not self.is_settled:
                order.append("settled")
            super().settle()

    def wrote(writes: list[Write]) -> None:
        store.is_settled = False
        order.append("write")

    store = Telling(wrote)
    thread = DiskThread(store)

    def made_durable(number: int) -> None:
        thread.submit(write(number))
        while thread.completed() != [number]:  # It may be so at once, and then there is no signal.
            assert readable(thread)

    for number in range(1, 4):
        made_durable(number)
    assert store.settled.wait(PATIENCE_S)
    assert order.count("settled") <= 3
    assert order[-1] == "settled"
    made_durable(4)
    thread.close()
    assert order[-2:] == ["write", "settled"]


@pytest.mark.parametrize("work", ["jobs", "preparation"])
def test_slot_is_written_in_time_under_load(work: str) -> None:
    now = [1_000.0]
    done: list[float] = []
    """When each piece of work was done, in milliseconds after the write."""

    class Busy(Store):
        def take(self) -> bool:
            """Do 10 ms of work; return whether there is more, which is so until the write is told of, or long after."""
            if not written.is_set() or self.settled.is_set() or len(done) >= 50:
                return False
            now[0] += 10
            done.append(now[0] - 1_000)
            return True

        def fetch(self, target: str, wanted: InstallSnapshot) -> None:
            if self.take():
                thread.fetch(target, wanted)  # So the queue is never empty.

    def wrote(writes: Sequence[Write]) -> None:
        store.is_settled = False
        written.set()

    written = threading.Event()
    store = Busy(wrote)
    if work == "preparation":
        store.prepare = store.take
    thread = DiskThread(store, lambda: now[0])
    thread.submit(write(1))
    if work == "jobs":
        thread.fetch("n2", InstallSnapshot(1, Snapshot(EntryId(1, 1), 0, Membership(("n1",)), 1, b"sum"), 0))
    assert store.settled.wait(PATIENCE_S)
    thread.close()
    assert done == [10, 20, 30, 40, 50]


class FailingAtTheEnd(Store):
    """A store whose `settle` always fails."""

    def settle(self) -> None:
        self.settled.set()
        raise StorageError("cannot write /data/n1: Input/output error")


def test_failure_during_close_is_raised() -> None:
    thread = DiskThread(FailingAtTheEnd(lambda writes: None))
    thread.submit(write(1))
    assert wait_for(thread, 1) == [1]
    with pytest.raises(StorageError, match="Input/output error"):
        thread.close()
    assert not any(each.name == "disk" for each in threading.enumerate())


def test_failure_already_raised_is_not_raised_by_close() -> None:
    store = FailingAtTheEnd(lambda writes: None)
    store.is_settled = False
    thread = DiskThread(store)
    assert readable(thread)
    assert store.settled.is_set()
    with pytest.raises(StorageError):
        thread.completed()
    thread.close()


def test_preparation_delays_write_by_one_step_at_most() -> None:
    order: list[str] = []
    stepping, go_on = threading.Semaphore(0), threading.Semaphore(0)

    def prepare() -> bool:
        order.append("step")
        stepping.release()
        assert go_on.acquire(timeout=PATIENCE_S)
        return len(order) < 6

    with disk_thread(lambda writes: order.append("write"), prepare) as thread:
        assert stepping.acquire(timeout=PATIENCE_S)
        thread.submit(write(1))
        go_on.release()
        assert wait_for(thread, 1) == [1]
        assert order[:2] == ["step", "write"]
        go_on.release(20)


def test_close_finishes_submitted_writes() -> None:
    seen: list[int] = []
    thread = DiskThread(Store(lambda writes: seen.extend(write.id for write in writes)))
    for number in range(50):
        thread.submit(write(number))
    thread.close()
    assert seen == list(range(50))
    assert not any(each.name == "disk" for each in threading.enumerate())


def test_small_write_to_fast_disk_is_awaited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(disk_thread_module, "AWAIT_MS", 1_000.0 * PATIENCE_S)  # So that a busy machine proves nothing.
    with disk_thread(lambda writes: None, None, lambda: 0.0) as thread:
        thread.submit(write(1))  # Nothing is known of the disk yet.
        assert wait_for(thread, 1) == [1]
        for number in range(2, 50):
            thread.submit(write(number))
            assert thread.completed() == [number]


def test_slow_disk_and_large_write_are_not_awaited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(disk_thread_module, "AWAIT_MS", 1_000.0 * PATIENCE_S)
    clock = iter(range(0, 10**9, 2 * 1_000 * PATIENCE_S))
    gated = GatedDisk()
    with disk_thread(gated.write, None, lambda: float(next(clock))) as thread:
        for number in (1, 2):  # By the clock, each takes longer than the loop waits.
            thread.submit(write(number))
            assert thread.completed() == []
            gated.gate.release()
            assert wait_for(thread, 1) == [number]
    with disk_thread(gated.write, None, lambda: 0.0) as thread:
        thread.submit(write(1))
        gated.gate.release()
        assert wait_for(thread, 1) == [1]
        data = bytes(disk_thread_module.SMALL_BYTES_MAX + 1)
        thread.submit(Write(2, 1, entries=[Entry(1, 1, EntryKind.COMMAND, 0, data)]))
        assert thread.completed() == [], "it must not wait for the gate"
        gated.gate.release()
        assert wait_for(thread, 1) == [2]


def test_write_after_wait_timeout_is_reported_later() -> None:
    gated = GatedDisk()
    with disk_thread(gated.write, None, lambda: 0.0) as thread:
        for number in range(1, 20):
            thread.submit(write(number))  # Awaited from the second on, until AWAIT_MS have passed.
            assert thread.completed() == []
            gated.gate.release()
            assert wait_for(thread, 1) == [number]


def test_snapshot_jobs_run_after_earlier_writes() -> None:
    order: list[str] = []
    snapshot = Snapshot(EntryId(1, 1), 0, Membership(("n1",)), 1, b"sum")
    piece = InstallSnapshot(1, snapshot, 0, b"x")
    with disk_thread(lambda writes: order.append("write")) as thread:
        thread.submit(write(1))
        thread.receive(piece)
        thread.fetch("n2", piece)
        news: list[Any] = []
        while len(news) < 2:
            assert readable(thread), f"the descriptor is not readable: {news}"
            thread.completed()
            news += thread.news()
        assert [each[0] for each in news] == ["receive", "fetch"]
        assert order == ["write"]
        assert list(thread.pieces(snapshot)) == [b"sum"]
        while readable(thread, 0):
            assert thread.completed() == thread.news() == []


def test_write_keeps_the_wakeup_for_a_snapshot_result() -> None:
    """After a write, the loop calls only `completed`. It calls `news` when the descriptor is readable."""
    piece = InstallSnapshot(1, Snapshot(EntryId(1, 1), 0, Membership(("n1",)), 1, b"sum"), 0)
    disk = GatedDisk()
    with disk_thread(disk.write) as thread:
        thread.fetch("n2", piece)
        thread.submit(write(1))
        assert disk.begun.acquire(timeout=PATIENCE_S)  # So the thread has reported the piece.
        assert thread.completed() == []
        was_readable = readable(thread, 0)
        assert thread.news() == [("fetch", "n2", piece)]
        assert thread.completed() == []
        is_readable = readable(thread, 0)
        disk.gate.release()
    assert was_readable and not is_readable


def test_snapshot_failure_is_final() -> None:
    """A disk that cannot store a snapshot cannot be trusted with the log either."""

    class Broken(Store):
        def receive(self, piece: InstallSnapshot) -> None:
            raise StorageError("the disk is full")

    thread = DiskThread(Broken(lambda writes: None))
    try:
        thread.receive(InstallSnapshot(1, Snapshot(EntryId(1, 1), 0, Membership(("n1",)), 1, b""), 0, b"x"))
        assert readable(thread)
        with pytest.raises(StorageError, match="the disk is full"):
            thread.completed()
    finally:
        thread.close()


class PausedQueue(deque[Any]):
    """Lets the loop run right after the disk thread has removed a write, as the interpreter may."""

    def __init__(self) -> None:
        super().__init__()
        self.removed, self.go_on = threading.Event(), threading.Event()

    def popleft(self) -> Any:
        found = super().popleft()
        self.removed.set()
        assert self.go_on.wait(PATIENCE_S)
        return found


def test_write_with_responses_alone_never_overtakes_another() -> None:
    disk = DiskThread(Store(lambda _: None))
    disk._pending = pending = PausedQueue()
    try:
        disk.submit(write(1))
        assert pending.removed.wait(PATIENCE_S)
        disk.submit(
            Write(2, 1, responses=[("n2", HeartbeatResponse(1, 1, "n1"))])
        )  # Nothing to write: it only waits its turn.
        pending.go_on.set()
        done: list[int] = []
        while len(done) < 2:
            assert select.select([disk.fileno()], [], [], PATIENCE_S)[0]
            done += disk.completed()
        assert done == [1, 2]
    finally:
        pending.go_on.set()
        disk.close()


def test_failure_at_the_moment_of_waking_is_raised(monkeypatch: pytest.MonkeyPatch) -> None:
    """The signal for it is read by then, so no other one wakes the loop."""
    disk = DiskThread(Store(lambda _: None))
    clear = disk._bell.clear

    def fail_meanwhile() -> None:
        disk._failure = StorageError("the disk failed")
        clear()

    disk.submit(Write(1, 1, responses=[("n2", HeartbeatResponse(1, 1, "n1"))]))
    monkeypatch.setattr(disk._bell, "clear", fail_meanwhile)
    with pytest.raises(StorageError, match="the disk failed"):
        disk.completed()
    disk.close()


def test_busy_loop_waits_only_for_a_write_that_is_late(monkeypatch: pytest.MonkeyPatch) -> None:
    disk, now, waits = GatedDisk(), [0.0], []
    monkeypatch.setattr(
        disk_thread_module, "is_readable", lambda _descriptor, timeout_s: waits.append((now[0], timeout_s))
    )
    with disk_thread(disk.write, now_ms=lambda: now[0]) as thread:
        thread.submit(write(1))
        for at in (19.0, 21.0):
            now[0] = at
            thread.give_way(20)
        disk.gate.release()
        assert wait_for(thread, 1) == [1]
        thread.give_way(20)
    assert waits == [(21.0, 0.02)]
