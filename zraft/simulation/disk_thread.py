"""The disk thread of a simulated process: the production log on a simulated disk, in virtual time.

Writes that arrive during a sync share the next one. The log is written when its sync ends. If the process ends before
that, it is written up to some disk operation (`interrupt`). So no write is durable too early, and a crash can happen
between any two operations.

A *job* here is any other task of this thread, and has nothing to do with the user's job. A *slot* is a sector in which
the log records that a write was durable; to *settle* is to write it when no further write follows. An event that has
become obsolete returns `STALE`, so that the timeline does not count it.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from random import Random

from zraft.errors import StorageError
from zraft.raft.messages import InstallSnapshot
from zraft.raft.ready import Write
from zraft.raft.types import EntryId, NodeId, Snapshot
from zraft.simulation.disk import Disk, Ended
from zraft.simulation.durable import Durable
from zraft.simulation.plan import Plan
from zraft.simulation.timeline import STALE, Timeline
from zraft.storage.segments import SETTLE_MS
from zraft.storage.wal import Storage
from zraft.storage.write_queue import DiskNews, Draft, State

Job = Callable[[], None]
"""A task of the thread other than a write of the log, such as work on a snapshot or a slot."""
PREPARE_STEPS: int = 4
"""Steps of preparation, such as for the next segment, after each write."""
CATCH_UP_SHARE = 0.2
"""Probability that an immediate write also finishes all earlier ones, and snapshots, before `submit` returns."""
NOT_STARTED_SHARE = 0.3
"""Probability that a process ends before the first disk operation of the current writes."""


class DiskThread:
    """The disk thread of one process; implements `WriteQueue`.

    `ring` is called when `completed` or `news` has new results.

    Writes and jobs wait in `_queue`. `_begin` moves the first writes to `_batch`. After the time of a sync, `_finish`
    calls `_write`, which really writes them, and begins the next work. An *immediate* write skips that delay. During a
    *stall*, `_finish` is put off until the stall ends.

    Attributes
    ----------
    failure : StorageError or None
        The first failure. From then on, each call of `completed` raises it.
    slowness_ms : float
        Additional mean time of each sync.
    """

    def __init__(
        self,
        storage: Storage,
        disk: Disk,
        durable: Durable,
        *,
        timeline: Timeline,
        plan: Plan,
        random: Random,
        ring: Callable[[], None],
        shared_delay_ms: Callable[[], float],
    ) -> None:
        self.failure: StorageError | None = None
        self.slowness_ms = 0.0
        self.steady_delay_ms = 0.0
        """Added to the time of each write; unlike `slowness_ms`, without variation."""
        self._storage = storage
        self._disk = disk
        self._durable = durable
        self._timeline = timeline
        self._plan = plan
        self._random = random
        self._ring = ring
        self._shared_delay_ms = shared_delay_ms
        self._queue: list[Write | Job] = []
        self._batch: list[Write] = []
        """The writes of the current sync."""
        self._busy = False
        """Whether a batch or job has begun; `_finish` ends it."""
        self._news: list[DiskNews] = []
        self._stalled = False
        self._is_finish_overdue = False
        """Whether the current sync is due and waits for the end of a stall."""
        self._done: list[int] = []
        """The ids of the durable writes that `completed` has not returned yet."""
        self._written_at = 0.0
        """When the last write ended."""
        self._settling = False
        """Whether a call of `_settle` is planned."""
        self._ended = False

    # -- the interface WriteQueue --------------------------------------------------------------------------------------

    def submit(self, write: Write) -> None:
        """Queue `write`. If it does not touch the disk and the queue is empty, it is complete at once."""
        idle = not self._busy and not self._queue
        if idle and not write.touches_disk:
            self._done.append(write.id)
            return
        self._queue.append(write)
        if self.failure is not None:
            return
        is_slow = self._stalled or self.slowness_ms or self.steady_delay_ms or self._shared_delay_ms()
        immediate = not is_slow and self._random.random() < self._plan.immediate_writes
        if not idle:
            if immediate and self._random.random() < CATCH_UP_SHARE:
                self._catch_up()
            return
        self._begin()
        if immediate:
            if self._write():
                self._begin_later()
            self._settle_later()
        else:
            self._timeline.after(self._delay_ms, self._finish)

    def _catch_up(self) -> None:
        """Finish the whole queue before `submit` returns, like a thread that had almost finished it."""
        has_more_preparation = False
        while (self._busy or self._queue) and self.failure is None:
            if not self._busy:
                self._begin()
            has_more_preparation = self._write()
        if has_more_preparation and self.failure is None:
            self._begin_later()
        self._settle_later()

    def completed(self) -> list[int]:
        """Return the ids of newly durable writes; after the first failure, always raise `StorageError`."""
        if self.failure is not None:
            raise self.failure
        done = self._done
        self._done = []
        return done

    def save(self, draft: Draft, state: State) -> None:
        """Write a snapshot of this node, piece by piece between writes. A real node does this in a child process."""
        pieces = state()
        self._add_job(lambda: self._storage.save(draft, pieces))

    def receive(self, piece: InstallSnapshot) -> None:
        """Write a piece of the leader's snapshot."""
        self._add_job(lambda: self._storage.receive(piece))

    def fetch(self, target: NodeId, wanted: InstallSnapshot) -> None:
        """Read a piece of a snapshot for a follower."""
        self._add_job(lambda: self._storage.fetch(target, wanted))

    def note_commit(self, committed: EntryId) -> None:
        """Have a later write store the commit index."""
        self._storage.note_commit(committed)

    def flush_commit(self) -> None:
        """Store the commit index, unless a write has done so."""
        self._add_job(self._storage.flush_commit)

    def store_generation(self, data: bytes) -> None:
        """Replace the generation file, before later writes."""
        self._add_job(lambda: self._storage.store_generation(data))

    def news(self) -> list[DiskNews]:
        """Return the results of snapshot work since the last call."""
        news = self._news
        self._news = []
        return news

    def pieces(self, snapshot: Snapshot) -> Iterator[bytes]:
        """Yield the content of a stored snapshot."""
        return self._storage.pieces(snapshot)

    @property
    def is_settled(self) -> bool:
        """Whether the thread is idle and the slots of the log cover all durable writes."""
        return not self._busy and not self._queue and self._storage.is_settled

    def _add_job(self, job: Job) -> None:
        idle = not self._busy and not self._queue
        self._queue.append(job)
        if idle and self.failure is None:
            self._begin_later()

    # -- faults --------------------------------------------------------------------------------------------------------

    def stall(self) -> Callable[[], None]:
        """Let no sync end from now on. Return a function that ends the stall."""
        self._stalled = True

        def resume() -> None:
            self._stalled = False
            if self._is_finish_overdue:
                self._is_finish_overdue = False
                self._finish()

        return resume

    def interrupt(self) -> list[Write]:
        """End the thread during its current work.

        Returns the writes of that work. On the disk they are complete or missing.
        """
        self._ended = True
        batch = self._batch
        self._batch = []
        if not self._busy or self.failure is not None or self._random.random() < NOT_STARTED_SHARE:
            return batch
        # The disk raises `Ended` after this many operations. The value -1 below turns that off again.
        self._disk.end_at = self._random.choice((0, 1, 1, 2, 2, 3, 5, 8))
        with suppress(Ended, StorageError):
            self._storage.write(batch)
            self._do_jobs()
            self._prepare()
        self._disk.end_at = -1
        return batch

    # -- work ----------------------------------------------------------------------------------------------------------

    @property
    def _delay_ms(self) -> float:
        drawn_ms = self._random.expovariate(1 / (self._plan.sync_ms + self.slowness_ms))
        return drawn_ms + self.steady_delay_ms + self._shared_delay_ms()

    def _begin(self) -> None:
        """Take the queued writes, up to the next job."""
        write_count = next((at for at, task in enumerate(self._queue) if not isinstance(task, Write)), len(self._queue))
        self._batch = [task for task in self._queue[:write_count] if isinstance(task, Write)]
        del self._queue[:write_count]
        self._busy = True

    def _begin_later(self) -> None:
        """Begin the next work, and schedule its end after the time of a sync."""
        self._begin()
        self._timeline.after(self._delay_ms, self._finish)

    def _finish(self) -> object:
        """End the current sync unless the disk is stalled, report the results, and begin the next work."""
        if self._ended or self.failure is not None or not self._busy:
            return STALE
        if self._stalled:
            self._is_finish_overdue = True
            return STALE
        has_more_preparation = self._write()
        self._ring()
        self._settle_later()
        if (self._queue or has_more_preparation) and self.failure is None:
            self._begin_later()
        return None

    def _settle_later(self) -> None:
        """Plan to write the slot of the last write, unless another write comes first."""
        if not self._settling and not self._storage.is_settled:
            self._settling = True
            self._timeline.at(self._written_at + SETTLE_MS, self._settle)

    def _settle(self) -> object:
        """Queue the write of the slot that describes the last batch, if no write has come for `SETTLE_MS`."""
        self._settling = False
        if self._ended or self.failure is not None or self._storage.is_settled:
            return STALE
        if self._timeline.now < self._written_at + SETTLE_MS:
            self._settle_later()
            return STALE
        self._add_job(self._storage.settle)
        return None

    def _write(self) -> bool:
        """Carry out the current batch and the jobs behind it. Return whether preparation is left to do."""
        self._busy = False
        has_more_preparation = False
        try:
            if self._batch:
                self._storage.write(self._batch)
                self._durable.add(self._batch)
                self._written_at = self._timeline.now
                self._done += [write.id for write in self._batch]
                self._batch = []
            self._do_jobs()
            has_more_preparation = self._prepare()
            self._news += self._storage.take_news()
        except StorageError as error:
            self.failure = error
            self._ring()
        return has_more_preparation

    def _do_jobs(self) -> None:
        """Carry out the jobs before the next write."""
        while self._queue and not isinstance(job := self._queue[0], Write):
            del self._queue[0]
            job()

    def _prepare(self) -> bool:
        """Do some steps of preparation. Return whether more are left."""
        return all(self._storage.prepare() for _ in range(PREPARE_STEPS))
