"""Wrappers of APScheduler's job stores, which give the scheduler only the runs that this process may start.

Each job has a *record* of its last run in the cluster (`job_runs`). A *round* is one pass of the scheduler over the due
jobs of a store, in which the wrapper reads and writes their records. `LocalStore` wraps a store in memory, and
`SharedStore` a database.

A job that is held back stays due in its store, so an outage loses none. In an event loop, a round waits only a moment
for the cluster, and a later round takes the answer.

A round has three steps: `_find_due` asks the store and reads the records, `_admit` yields the jobs that may start, and
the scheduler submits each and then calls `update_job` or `remove_job`.

An *entry* is the key-value entry that holds a record. The *token* is the fencing token of the singleton's lock, or None
while this process may start no run. A *misfire* is a run that APScheduler skips because it is too late. A delay that
zraft has caused is *excused*: it is added to the job's `misfire_grace_time`.
"""

import logging
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any
from weakref import WeakValueDictionary

from apscheduler.jobstores.base import ConflictingIdError
from apscheduler.triggers.date import DateTrigger
from apscheduler.triggers.interval import IntervalTrigger
from apscheduler.util import datetime_repr

from zraft.contrib.due_jobs import DueJob
from zraft.contrib.job_runs import ADDRESS, RANDOM_ID, LastRun, Records, arguments_checksum, last_run, run_after
from zraft.contrib.rounds import Rounds, cause
from zraft.errors import InvalidRequest
from zraft.machines.kv.commands import KeyValue

POLL_S = 0.5
"""How often the active scheduler looks for other processes' changes to a store, and retries after an error."""
MOMENT_S = 0.1
"""How long an event loop waits for an answer, and how soon it looks again."""
_ADDING_S = 1.0
"""How long it may take from the creation of a trigger until its job reaches the store."""
_log = logging.getLogger("zraft.singleton")


class Delay:
    """The time for which zraft has held up the scheduler, in this round and the previous one. It causes no misfire."""

    def __init__(self) -> None:
        self._began = 0.0
        self._current_s = 0.0
        self._previous_s = 0.0

    def measure(self, began: float) -> float:
        """Note that the round that began at this Unix time has lasted until now; return the delay in seconds."""
        if began != self._began:
            self._began = began
            self._previous_s = self._current_s
        self._current_s = max(0.0, time.time() - began)
        return self._previous_s + self._current_s


class GuardedStore(ABC):
    """A job store whose jobs are due only while `token` returns a fencing token. The scheduler's lock protects it."""

    def __init__(  # noqa: PLR0917
        self,
        store: Any,
        alias: str,
        records: Records,
        delay: Delay,
        token: Callable[[], int | None],
        in_loop: bool = False,
    ) -> None:
        self.store = store
        self._alias = alias
        self._records = records
        self._delay = delay
        self._token = token
        self.rounds = Rounds(f"the job store {alias}")
        self._in_loop = in_loop
        self.calls: set[object] = set()
        """The `DueJob.calls` of all jobs. An asyncio executor that is shut down forgets the threads that still run."""

        # In an event loop, one round may continue the work of the previous one.
        self._reads: dict[tuple[int, bytes], Future[KeyValue | None]] = {}
        """The reads that were still in flight at the end of a round, by token and key. The next round takes them."""
        self._is_waiting = False
        """Whether this round has left requests in flight for the next one."""
        self._was_waiting = False
        """Whether the previous round has done so."""
        self._began = 0.0
        """When this round began. If it continues rounds that left requests in flight, when the first of those began."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self.store, name)

    def get_due_jobs(self, now: datetime) -> Iterator[Any]:
        """Yield the jobs to run. The scheduler submits each, and updates or removes it, before it takes the next."""
        token = self._token()
        # Time spent waiting under an earlier fencing token excuses no misfire.
        self._was_waiting = self._is_waiting and token in (None, self.rounds.token)
        self._is_waiting = False
        self.rounds.begin(token or 0)
        if not self._was_waiting:
            self._began = now.timestamp()
        with self._logging_errors():
            due_jobs = [] if token is None else self._find_due(now, token)
            yield from self._admit(due_jobs, self._began)
        if token is not None:
            self._delay.measure(self._began)

    def get_next_run_time(self) -> Any:
        """Return when the scheduler must look at this store again."""
        if self._is_waiting:
            return _next_poll(MOMENT_S)
        if self._token() is not None and not self.rounds.has_failed:
            with self._logging_errors(), self.rounds.calling():
                return self.store.get_next_run_time()
        return _next_poll()

    def _await(self, answers: Iterable[Future[Any]]) -> bool:
        """Wait for answers; return whether all have come.

        An event loop waits only for `MOMENT_S`. If that was not enough once, it polls without waiting.
        """
        timeout_s = 0.0 if self._was_waiting or self._is_waiting else MOMENT_S
        is_complete = not wait(answers, timeout_s if self._in_loop else None).not_done
        if not is_complete:
            self._is_waiting = True
        return is_complete

    def _with_entries(self, jobs: list[Any], token: int) -> Iterator[tuple[Any, bytes, KeyValue | None]]:
        """Yield each job whose record has been read, with its key and entry. All reads are in flight at once."""
        keys = [self._key(job) for job in jobs]
        earlier = self._reads
        reads = {key: earlier.get((token, key)) or self._records.read(key) for key in keys}
        self._await(reads.values())
        self._reads = {(token, key): read for key, read in reads.items() if not read.done()}
        in_flight = {key for _, key in self._reads.copy()}
        return ((job, key, reads[key].result()) for job, key in zip(jobs, keys, strict=True) if key not in in_flight)

    def _due_in_store(self, now: datetime) -> list[Any]:
        with self.rounds.calling():
            return [*self.store.get_due_jobs(now)]

    def _find_due(self, now: datetime, token: int) -> list[DueJob]:
        """Return the due jobs with runs after their recorded one. Move the other due jobs on to their next run."""
        found = []
        for job, key, entry in self._with_entries(self._due_in_store(now), token):
            last = self._last_run(job, entry)
            due = job._get_run_times(now)
            if times := [each for each in due if last is None or each.astimezone(UTC) > last.at]:
                trigger = self._records.trigger(job, is_local=isinstance(self, LocalStore))
                record = LastRun(times[-1].astimezone(UTC), trigger, token, self._alias, arguments_checksum(job))
                found.append(DueJob(job, times[-1:] if job.coalesce else times, key, entry, record, calls=self.calls))
            elif due:
                _log.info('the run of "%s" at %s is skipped, since it is stored as done', job, due[-1])
                with self._logging_errors():
                    _reschedule(job, run_after(job, due[-1]))
        return found

    @contextmanager
    def _logging_errors(self) -> Iterator[None]:
        """Catch errors, and log the first of a series.

        An error that passed through would end the scheduler's thread, while the process kept the lock.
        """
        try:
            yield
        except Exception as error:  # noqa: BLE001 - each store has errors of its own
            if self.rounds.fail(error):
                _log.warning("scheduler cannot process the job store %s, and retries: %s", self._alias, cause(error))

    @abstractmethod
    def _key(self, job: Any) -> bytes:
        """Return the key of a job's record."""

    @abstractmethod
    def _last_run(self, job: Any, entry: KeyValue | None) -> LastRun | None:
        """Return the run up to which a job is done."""

    @abstractmethod
    def _admit(self, jobs: list[DueJob], began: float) -> Iterator[DueJob]:
        """Yield the jobs that may start, and write their records."""


class LocalStore(GuardedStore):
    """A store in memory, of which each process has its own copy.

    Only the records in the cluster say which runs are done. So a process *claims* a run before it starts it: it writes
    the record, on the condition that no other process has changed it.
    """

    def __init__(self, *arguments: Any, is_standby: Callable[[], bool] = lambda: False) -> None:
        super().__init__(*arguments)
        self._is_standby = is_standby
        self._unanswered: dict[str, tuple[LastRun, LastRun | None]] = {}
        """By job id: a claim that is not confirmed, so that its run has not started, and the record before it."""
        self.claims: dict[str, tuple[DueJob, Future[int | None]]] = {}
        """The claims in flight, by job id. A claim that is dropped from here is made again, as after an error."""

    def catch_up(self, entries: dict[bytes, KeyValue], started_at: datetime, *, was_standby: bool) -> None:
        """At a handover, let each job continue after its last run. A first start schedules as APScheduler does."""
        self.claims.clear()
        for job, key in [(job, self._key(job)) for job in self.store.get_all_jobs()]:
            if (last := self._last_run(job, entries.get(key))) is None or job.next_run_time is None:
                continue
            has_run_meanwhile = last.at >= started_at
            if last.trigger == self._records.trigger(job) and (was_standby or has_run_meanwhile):
                _reschedule(job, run_after(job, last.at))
            elif has_run_meanwhile and not isinstance(job.trigger, DateTrigger):
                # Until now another process has run the job by a different trigger, so this trigger applies from now on.
                _reschedule(job, job.trigger.get_next_fire_time(None, datetime.now(job.next_run_time.tzinfo)))

    def add_job(self, job: Any) -> None:
        """Add a job. A standby refuses a one-off job; a recurring one may be one that each process adds."""
        if isinstance(job.trigger, DateTrigger) and self._is_standby():
            raise InvalidRequest(
                f'cannot add the one-off job "{job.name}": this worker is not active, and no other would know the job; '
                "use a job store in a database, such as SQLAlchemyJobStore, or add the job before run_as_singleton"
            )
        self.store.add_job(job)

    def update_job(self, job: Any) -> None:
        """Store a changed job."""
        if isinstance(job, DueJob):
            job.job.next_run_time = job.next_run_time
            job = job.job
        self.store.update_job(job)
        self.claims.pop(job.id, None)

    def remove_job(self, job_id: str) -> None:
        """Remove a job."""
        self.store.remove_job(job_id)
        self._records.forget(job_id)
        self.claims.pop(job_id, None)

    def remove_all_jobs(self) -> None:
        """Remove all jobs."""
        for job in [*self.store.get_all_jobs()]:
            self.remove_job(job.id)

    def shutdown(self) -> None:
        """End the store, which drops its jobs."""
        self.remove_all_jobs()
        self.store.shutdown()

    def _due_in_store(self, now: datetime) -> list[Any]:
        return [job for job in super()._due_in_store(now) if job.id not in self.claims]

    def _key(self, job: Any) -> bytes:
        return self._records.key(self._records.name(job))

    def _last_run(self, job: Any, entry: KeyValue | None) -> LastRun | None:
        claim, before = self._unanswered.get(job.id, (None, None))
        # If the record is this process's own unconfirmed claim, that run has not started yet.
        last = last_run(entry, self._alias)
        return before if last == claim else last

    def _admit(self, jobs: list[DueJob], began: float) -> Iterator[DueJob]:
        """Send a claim for each job. Then yield the jobs whose claim has succeeded, also those of earlier rounds."""
        to_claim = [] if self._token() is None else jobs
        for due in to_claim:
            self.claims[due.id] = due, self._records.write(due.key, due.entry, due.job, due.record)
            self._unanswered[due.id] = due.record, self._last_run(due.job, due.entry)
        self._await(claim for _, claim in self.claims.values())
        answered = [(due, claim) for due, claim in self.claims.values() if claim.done()]
        for due, claim in answered:
            with self._logging_errors():
                self.claims.pop(due.id, None)
                if claim.result():  # The new revision; None if another process has changed the record.
                    del self._unanswered[due.id]
                    # No other process will start this run, so start it even if the lock was lost meanwhile.
                    # But then the delay is not excused, and may count as a misfire.
                    yield due if self._token() is None else due.excuse(self._delay.measure(began))


class SharedStore(GuardedStore):
    """A store in a database, whose rows say which runs are due.

    A run is recorded in the cluster only when it starts, so a record never causes a run to be lost. The record keeps a
    run from repeating if its row could not be updated, or if a new process adds the job again.
    """

    _submitted: Any = None
    """The job that the scheduler is submitting, as it was read."""
    _started_by: Any = None
    """The scheduler that has started this store."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._queued: WeakValueDictionary[int, DueJob] = WeakValueDictionary()
        """The jobs that wait in an executor's queue. One that APScheduler skips drops out by itself."""
        self._queue_lock = threading.Lock()
        self._unrecorded: dict[str, LastRun] = {}
        """By job id: the runs that were in an executor's queue when this round began, and so have no record yet."""
        self._writes: list[Future[int | None]] = []
        """The writes of records that the next round must wait for."""

    def take_back_queued(self) -> None:
        """Make each job that waits in an executor's queue due again in the store, for the next process."""
        with self._queue_lock:
            for due in reversed([*self._queued.values()]):
                with self._logging_errors():  # Then the job stays in the queue.
                    if self._restore_row(due):
                        due.run_times.clear()
                        del self._queued[id(due)]

    def _restore_row(self, due: DueJob) -> bool:
        """Undo the submission of a job; return False if a new one-off job has taken its id since."""
        # The scheduler sets a later run on `due`, and `due.job` keeps the submitted one. After a last run it sets none.
        was_last = _next_run_s(due) == _next_run_s(due.job)
        if (current := self.store.lookup_job(due.id)) is None:
            if was_last:
                self.store.add_job(due.job)
            return True
        if current.next_run_time is None or _next_run_s(current) != _next_run_s(due):  # Paused or rescheduled.
            return not was_last
        current.next_run_time = due.job.next_run_time
        self.store.update_job(current)
        return True

    def _begin(self, due: DueJob) -> bool:
        """Record a run that leaves the executor's queue; return False if `take_back_queued` has cancelled it."""
        with self._queue_lock, self._logging_errors():
            if self._queued.pop(id(due), None) is not None:
                self._writes.append(self._records.write(due.key, due.entry, due.job, due.record))
        return bool(due.run_times)

    def _find_due(self, now: datetime, token: int) -> list[DueJob]:
        with self._queue_lock:
            self._unrecorded = {each.id: each.record for each in self._queued.values()}
            writes = self._writes.copy()
        if writes:
            self._reads = {}  # A read in flight may return the record from before these writes.
        if not self._await(writes):
            return []
        with self._queue_lock:
            del self._writes[: len(writes)]
        for each in writes:
            each.result()
        return super()._find_due(now, token)

    def start(self, scheduler: Any, alias: str) -> None:
        """Start the store. The scheduler then adds the jobs that it was given before its start."""
        self._started_by = scheduler
        self.store.start(scheduler, alias)

    def get_next_run_time(self) -> Any:
        """Return when the scheduler must look at this store again, to which any process may add a job."""
        return min(super().get_next_run_time() or _next_poll(), _next_poll())

    def add_job(self, job: Any) -> None:
        """Add a job. If a standby is about to replace one of the same schedule, keep its next run, or its pause."""
        is_at_start = self._started_by is not None and not self._started_by.running
        keeps_next_run = self._token() is None and (is_at_start or not _has_explicit_next_run(job))
        try:
            self.store.add_job(job)
        except ConflictingIdError:
            if keeps_next_run:
                # The scheduler catches this error if the job has ``replace_existing=True``, and calls `update_job`.
                self._keep_next_run(job, ("start_date", "end_date", *(["run_date"] if is_at_start else [])))
            raise
        if is_at_start and RANDOM_ID.fullmatch(job.id) and not isinstance(job.trigger, DateTrigger):
            _log.warning('each process stores "%s" once more; give it an id and replace_existing=True', job.name)

    def update_job(self, job: Any) -> None:
        """Store a changed job. After a run, keep what another process has changed meanwhile."""
        if not isinstance(job, DueJob):
            self.store.update_job(job)
            return
        with self._logging_errors(), self.rounds.calling():
            if (current := self._still_due()) is not None:
                current.next_run_time = job.next_run_time
                self.store.update_job(current)

    def remove_job(self, job_id: str) -> None:
        """Remove a job. After its last run, keep it if another process has scheduled it again."""
        if self._submitted is None or self._submitted.id != job_id:
            self.store.remove_job(job_id)
            return
        with self._logging_errors(), self.rounds.calling():
            if self._still_due() is not None:
                self.store.remove_job(job_id)

    def _keep_next_run(self, job: Any, dates: tuple[str, ...]) -> None:
        """Give a new job the next run of the stored job that it replaces, if both have the same schedule."""
        try:
            stored = self.store.lookup_job(job.id)
        except (LookupError, ImportError, AttributeError) as error:
            _log.info('the stored job "%s" is replaced, since this program cannot load it: %s', job.id, error)
            return
        if stored is not None and _schedule(stored.trigger, dates) == _schedule(job.trigger, dates):
            job.next_run_time = stored.next_run_time

    def _still_due(self) -> Any:
        """Return the stored version of the job that is being submitted; None if it was removed or rescheduled since."""
        current = self.store.lookup_job(self._submitted.id)
        is_same = current and current.next_run_time and _next_run_s(current) == _next_run_s(self._submitted)
        return current if is_same else None

    def _key(self, job: Any) -> bytes:
        return self._records.key(job.id)

    def _last_run(self, job: Any, entry: KeyValue | None) -> LastRun | None:
        last = self._unrecorded.get(job.id) or last_run(entry, self._alias)
        if (
            last is not None
            and isinstance(job.trigger, DateTrigger)
            and last.arguments not in (None, arguments_checksum(job))
        ):
            return None  # The record is of an earlier one-off job with the same id and date.
        return last if last is not None and last.trigger == self._records.trigger(job, is_local=False) else None

    def _admit(self, jobs: list[DueJob], began: float) -> Iterator[DueJob]:
        for due in jobs:
            if self._token() is None:
                break
            self._submitted = due.job
            due.begin = self._begin
            with self._queue_lock:
                self._queued[id(due)] = due
            try:
                yield due.excuse(self._delay.measure(began) + POLL_S)
            finally:
                self._submitted = None
                if due.is_coroutine:  # It waits in no queue, so it has begun.
                    self._begin(due)


def _next_poll(after_s: float = POLL_S) -> datetime:
    return datetime.now(UTC) + timedelta(seconds=after_s)


def _next_run_s(job: Any) -> float:
    """Return the next run as a Unix time. In the hour that repeats after DST, ``==`` of datetimes can be wrong."""
    return float(job.next_run_time.timestamp())


def _has_explicit_next_run(job: Any) -> bool:
    """Return whether a new job was given a `next_run_time`, or an interval was given a `start_date` from ``now()``."""
    trigger = job.trigger
    now = datetime.now(UTC)
    if job.next_run_time is None or (usual := trigger.get_next_fire_time(None, now)) is None:
        return True
    if isinstance(trigger, IntervalTrigger) and trigger.start_date.microsecond:
        usual = now + trigger.interval
    return bool(abs(_next_run_s(job) - usual.timestamp()) > _ADDING_S + (getattr(trigger, "jitter", 0) or 0))


def _reschedule(job: Any, following: datetime | None) -> None:
    """Set the next run of a job, or remove the job if there is none."""
    if following is None:
        job.remove()
    else:
        job.modify(next_run_time=following)


def _schedule(trigger: Any, dates: tuple[str, ...]) -> str:
    """Describe a trigger, for a comparison between processes.

    The attributes named in `dates` are left out if they have microseconds, since then they come from ``now()``.
    """
    text = repr(trigger)
    for part in getattr(trigger, "triggers", ()):
        text = text.replace(repr(part), _schedule(part, dates))
    for name in dates:
        if isinstance(date := getattr(trigger, name, None), datetime) and date.microsecond:
            text = text.replace(datetime_repr(date), "")
    return ADDRESS.sub("", text)
