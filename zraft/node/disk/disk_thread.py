"""The disk thread: makes writes durable without blocking the event loop.

A node that waited for its own sync would miss heartbeats whenever the disk is slow. So the loop passes its writes to a
thread. Writes that arrive during one sync share the next. A `Bell`, a descriptor that the loop polls, wakes it when
writes are durable. The thread also stores and reads snapshots, between two writes. The node's own snapshot is written
by a forked process (`snapshot_child`); the thread then takes the file over.

A log file has *metadata slots*, which record how far the log is durable; see `zraft.storage.segments`. A write is
recorded there together with the next one. If none follows within `SETTLE_MS`, the thread *settles* the log: it writes
the slot alone.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from threading import Lock, Thread
from typing import Protocol

from zraft.errors import StorageError
from zraft.node.disk.snapshot_child import SnapshotChild
from zraft.node.reporting.counters import NodeCounters
from zraft.node.reporting.sync_times import SyncTimes
from zraft.raft.messages import InstallSnapshot
from zraft.raft.ready import Write
from zraft.raft.types import EntryId, NodeId, Snapshot
from zraft.storage.failures import lacks_memory, out_of_memory
from zraft.storage.segments import SETTLE_MS
from zraft.storage.snapshots import SnapshotFiles
from zraft.storage.write_queue import DiskNews, Draft, State, Unsaved
from zraft.system.clock import boot_ms
from zraft.system.descriptors import Bell, is_readable
from zraft.system.disk import sync_watcher

AWAIT_MS = 1.0
"""How long the loop waits for a small write, if the last write took less."""
SMALL_BYTES_MAX = 64 << 10
"""The largest write that the event loop waits for.

By waiting, a follower acknowledges a batch of short commands before it applies the previous batch. During larger writes
it is better to do other work.
"""

Job = Callable[[], None]
"""Work for the disk thread other than a write of the log. It has nothing to do with the user's job."""


class Store(Protocol):
    """What the thread writes to: `zraft.storage.Storage`."""

    snapshots: SnapshotFiles
    """The snapshot files, for the snapshot process to write. All other access goes through this class's methods."""

    def write(self, writes: Sequence[Write], /) -> None:
        """Make `writes` durable, or raise."""

    def prepare(self) -> bool:
        """Do a piece of background work; return whether there is more."""

    @property
    def is_settled(self) -> bool:
        """Whether the metadata slots on disk record the last durable write."""

    def settle(self) -> None:
        """Record the last write in a metadata slot on disk, since no other write came for a while."""

    def keep(self, draft: Draft, failure: Unsaved | Exception | None) -> None:
        """Take over or remove the file of the snapshot process; raise an error that must stop the node."""

    def receive(self, piece: InstallSnapshot) -> None:
        """Store a piece of the leader's snapshot."""

    def fetch(self, target: NodeId, wanted: InstallSnapshot) -> None:
        """Read a piece of a snapshot for a follower."""

    def note_commit(self, committed: EntryId) -> None:
        """Have the next metadata slot on disk record the commit index. Safe in another thread."""

    def flush_commit(self) -> None:
        """Write the commit index to a metadata slot on disk, unless the last slot has it."""

    def store_generation(self, data: bytes) -> None:
        """Replace the generation file."""

    def take_news(self) -> list[DiskNews]:
        """Return the results of snapshot reads and writes since the last call."""

    def pieces(self, snapshot: Snapshot) -> Iterator[bytes]:
        """Yield the data of a snapshot that is kept. Safe in another thread."""


class DiskThread:
    """Implements `WriteQueue` with a thread, and a descriptor that is readable when there are results.

    The thread calls `Store.prepare` after each write, and as long as nothing else waits.

    A write goes this way: `submit` puts it into `_queue` and `_pending`. The thread writes it, moves its id to
    `_durable`, and rings the bell. The loop then gets the id from `completed`. As a shortcut for a small write on a
    fast disk, `submit` waits on the lock `_write_done`, and no bell is needed.
    """

    def __init__(
        self,
        store: Store,
        now_ms: Callable[[], float] | None = None,
        counters: NodeCounters | None = None,
    ) -> None:
        self._store = store
        self._now_ms = now_ms or boot_ms
        self.syncs = SyncTimes(self._now_ms)
        self._counters = counters or NodeCounters("")
        # What passes between the loop and the thread.
        self._queue: SimpleQueue[Write | Job | None] = SimpleQueue()
        """Writes and other jobs for the thread; None ends it."""
        self._pending: deque[tuple[int, float]] = deque()
        """Id and time of each write that is not durable yet; the loop appends, the thread removes."""
        self._durable: deque[int] = deque()
        """Ids of durable writes; the thread appends, the loop removes."""
        self._news: deque[DiskNews] = deque()
        """Results about snapshots; the thread appends, the loop removes."""
        # The timing of the last write.
        self._is_fast = False
        """Whether the last write took less than `AWAIT_MS`."""
        self._wrote_ms = 0.0
        """When the last write was durable."""
        self._settle_in_ms = SETTLE_MS
        """How long the thread may wait before it records the last write in a metadata slot."""
        # The shortcut for small writes.
        self._awaited = False
        """Whether the event loop waits in `submit`. The loop sets it; the thread or the loop clears it."""
        self._write_done = Lock()
        """Released by the thread when the awaited write is durable."""
        self._write_done.acquire()
        # Failure, and waking the loop.
        self._failure: StorageError | None = None
        """The first failure, set by the thread; nothing becomes durable after it."""
        self._failure_raised = False
        """Whether the failure was raised in the loop."""
        self._signalled = False
        """Whether a wakeup is pending: set right after ringing `_bell`, and reset right before clearing it."""
        self._bell = Bell()
        """Wakes the event loop when there are results, and when the snapshot process has exited."""
        self._child: tuple[Draft, SnapshotChild] | None = None
        """The description of a snapshot and the process that writes it, if one runs; only the loop uses it."""
        self._thread = Thread(target=self._run, name="disk", daemon=True)
        self._thread.start()

    def fileno(self) -> int:
        """Return the descriptor that is readable while `completed` or `news` has results."""
        return self._bell.fileno()

    def submit(self, write: Write) -> None:
        """Queue `write`. It is durable at once if it has nothing for the disk and no earlier write is pending.

        If the disk is idle and fast, the loop waits for a small write, for at most a millisecond. That costs less than
        another turn of the loop, and the thread does not have to compete for the interpreter.
        """
        if not self._pending and not write.touches_disk:
            self._durable.append(write.id)
            self._signal_loop()
            return
        awaited = self._is_fast and not self._pending and _is_small(write)
        if awaited:
            self._write_done.acquire(blocking=False)  # The last awaited write may have released it too late.
            self._awaited = True
        self._pending.append((write.id, self._now_ms()))
        self._queue.put(write)
        if awaited:
            self._write_done.acquire(timeout=AWAIT_MS / 1_000)
            self._awaited = False

    def give_way(self, for_ms: float) -> None:
        """Yield the GIL to the disk thread for up to `for_ms`, if a write has been pending for that long.

        The thread needs the GIL after each system call. Beside a busy loop, a sound disk would seem to stall.
        """
        if self.oldest_pending_ms(self._now_ms()) > for_ms:
            is_readable(self._bell.fileno(), for_ms / 1_000)

    def completed(self) -> list[int]:
        """Return the ids durable since the last call, in order. The descriptor stays readable if `news` has work.

        Raises
        ------
        StorageError
            The disk has failed. This is raised at every call from then on.
        """
        self._raise_failure()  # Before clearing the bell, so that it stays readable and the loop does not sleep.
        if self._signalled or self._child is not None:
            self._signalled = False
            self._bell.clear()
            if self._news or (self._child is not None and self._child[1].has_ended()):
                self._signal_loop()
        self._raise_failure()  # The failure may be why the bell rang.
        return [self._durable.popleft() for _ in range(len(self._durable))]

    def save(self, draft: Draft, state: State) -> None:
        """Fork a process that writes a snapshot of the state as it is now. Only for the main thread."""
        assert self._child is None, "two snapshots at a time"
        began = self._now_ms()
        try:
            child = SnapshotChild(lambda: self._store.snapshots.write(draft, state()), bell=self._bell)
        except OSError as error:
            self._counters.snapshots["failed"] += 1
            unsaved = Unsaved(f"cannot start the snapshot process: {error.strerror}")
            # If the process was forked but could not be watched, it may have left a file.
            self._queue.put(lambda: self._store.keep(draft, unsaved))
            return
        self._counters.snapshot_pauses.add((self._now_ms() - began) / 1_000)
        self._child = draft, child

    def receive(self, piece: InstallSnapshot) -> None:
        """Store a piece of the leader's snapshot, after the writes submitted before."""
        self._queue.put(lambda: self._store.receive(piece))

    def fetch(self, target: NodeId, wanted: InstallSnapshot) -> None:
        """Read a piece of a snapshot for a follower."""
        self._queue.put(lambda: self._store.fetch(target, wanted))

    def note_commit(self, committed: EntryId) -> None:
        """Have a later write store the commit index."""
        self._store.note_commit(committed)

    def flush_commit(self) -> None:
        """Store the commit index, unless a write has done so."""
        self._queue.put(self._store.flush_commit)

    def store_generation(self, data: bytes) -> None:
        """Replace the generation file, before later writes."""
        self._queue.put(lambda: self._store.store_generation(data))

    def news(self) -> list[DiskNews]:
        """Return the new results of snapshot reads and writes. Call it whenever the descriptor is readable."""
        if self._child is not None and self._child[1].has_ended():
            self._take_over(*self._child)
        return [self._news.popleft() for _ in range(len(self._news))]

    def pieces(self, snapshot: Snapshot) -> Iterator[bytes]:
        """Yield the data of a snapshot that is kept; the caller's thread reads it."""
        return self._store.pieces(snapshot)

    def oldest_pending_ms(self, now_ms: float) -> float:
        """Return how long the oldest pending write has been waiting; 0 if there is none."""
        try:
            return max(0.0, now_ms - self._pending[0][1])
        except IndexError:  # Checking the length first would race with the thread.
            return 0.0

    def close(self) -> None:
        """Finish the submitted writes, unless the disk has failed, and end the thread; kill the snapshot process.

        Raises
        ------
        StorageError
            The disk has failed, and this was not raised before. Everything is closed nevertheless.
        """
        if self._child is not None:
            self._child[1].close()
            self._child = None
        self._queue.put(None)
        self._thread.join()
        self._bell.close()
        if not self._failure_raised:
            self._raise_failure()

    def _take_over(self, draft: Draft, child: SnapshotChild) -> None:
        """Let the thread take over the file of the snapshot process, after all writes submitted before it exited."""
        self._child = None
        failure = child.outcome()
        self._counters.snapshots["written" if failure is None else "failed"] += 1
        child.close()
        self._signalled = True  # The child's exit has rung the bell.
        self._queue.put(lambda: self._store.keep(draft, failure))

    def _run(self) -> None:
        """Run the thread: write each batch, do the job that follows it, and report the results, until closed."""
        sync_watcher.set(self.syncs)
        try:
            while (work := self._next_work()) is not None:
                batch, job = work
                if batch:
                    began = self._now_ms()
                    self._store.write(batch)
                    self._wrote_ms = self._now_ms()
                    self._settle_in_ms = SETTLE_MS
                    self._is_fast = self._wrote_ms - began < AWAIT_MS
                    self._report_durable(batch)
                    self._counters.log_writes.add((self._wrote_ms - began) / 1_000)
                if job is not None:
                    job()
                    self._settle_if_due()
                self._report_news()
            self._store.settle()
        except Exception as error:  # noqa: BLE001 - the loop raises the error that ended this thread.
            self._failure = _as_storage_error(error)
            self._signal_loop()

    def _next_work(self) -> tuple[list[Write], Job | None] | None:
        """Return all waiting writes up to the next other job, and that job; None when the thread must end."""
        queue = self._queue
        batch: list[Write] = []
        while self._store.prepare() and queue.empty():
            # `prepare` runs at least once after each write, so that its work is also done under constant load.
            self._report_news()
            self._settle_if_due()
        self._report_news()
        while (item := self._wait()) is not None:
            if not isinstance(item, Write):
                return batch, item
            batch.append(item)
            if queue.empty():
                return batch, None
        if batch:
            queue.put(None)  # The batch comes first, so the next call must find the request to end again.
        return (batch, None) if batch else None

    def _wait(self) -> Write | Job | None:
        """Block for the next write or job. If none comes in time, first record the last write in a metadata slot."""
        if not self._store.is_settled:
            with suppress(Empty):
                return self._queue.get(timeout=self._settle_in_ms / 1_000)
            self._store.settle()
        return self._queue.get()

    def _settle_if_due(self) -> None:
        """Record the last write in a metadata slot once it is `SETTLE_MS` old. Called after any other work."""
        if self._store.is_settled:
            return
        self._settle_in_ms = max(0.0, self._wrote_ms + SETTLE_MS - self._now_ms())
        if not self._settle_in_ms:
            self._store.settle()

    def _report_news(self) -> None:
        """Pass results about snapshots to the loop."""
        news = self._store.take_news()
        if news:
            self._news.extend(news)
            self._signal_loop()

    def _report_durable(self, batch: list[Write]) -> None:
        """Report to the loop that `batch` is durable."""
        for write in batch:
            self._durable.append(write.id)
            # Pop only now: `submit` assumes that all ids are in `_durable` if `_pending` is empty.
            self._pending.popleft()
        if self._awaited:
            self._awaited = False
            self._write_done.release()  # The loop is awake and checks `_durable` next, without a signal.
        else:
            self._signal_loop()

    def _signal_loop(self) -> None:
        self._bell.ring()
        self._signalled = True

    def _raise_failure(self) -> None:
        if self._failure is not None:
            self._failure_raised = True
            raise type(self._failure)(str(self._failure)) from self._failure


def _as_storage_error(error: Exception) -> StorageError:
    """Return the error that the loop raises because of `error`."""
    if isinstance(error, StorageError):
        return error
    failed = out_of_memory() if lacks_memory(error) else StorageError(f"the disk thread failed: {error!r}")
    failed.__cause__ = error
    return failed


def _is_small(write: Write) -> bool:
    return sum(len(entry.data) for entry in write.entries) <= SMALL_BYTES_MAX
