"""Runs a scheduler of APScheduler 3 in one process at a time, and repeats no run at a handover.

The active process stores the time of each run before it submits the job, on the condition that no other process has
stored one meanwhile. The next process continues from the stored times. A process that dies between the two steps
skips that run.
"""

import asyncio
import logging
import re
import threading
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import count
from typing import Any, overload

import msgspec
from apscheduler import events
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.schedulers.blocking import BlockingScheduler
from apscheduler.triggers.date import DateTrigger
from apscheduler.triggers.interval import IntervalTrigger

from zraft.client.asynchronous import AsyncClient
from zraft.client.client import Client
from zraft.client.patterns.asynchronous import AsyncSingleton
from zraft.client.patterns.singleton import Singleton
from zraft.contrib.keynames import key_for
from zraft.errors import ClusterReplaced, OutcomeUnknown, SessionExpired, Unavailable
from zraft.machines.kv.commands import LEASE_S_MAX

KEPT_S = 86_400
"""How long a record outlasts the job's next run and its `misfire_grace_time`. So removed jobs are forgotten."""
_RANDOM_ID = re.compile(r"[0-9a-f]{12}4[0-9a-f]{3}[89ab][0-9a-f]{15}")
"""What APScheduler gives a job without an id."""
_ADDRESS = re.compile(r" at 0x\w+")
_AT_START = timedelta(seconds=10)
_log = logging.getLogger("zraft.singleton")


class _LastRun(msgspec.Struct):
    at: datetime
    trigger: str
    token: int


@overload
def run_as_singleton(client: Client, name: str, scheduler: Any, **times: float) -> Singleton: ...
@overload
def run_as_singleton(client: AsyncClient, name: str, scheduler: Any, **times: float) -> AsyncSingleton: ...
def run_as_singleton(
    client: Client | AsyncClient, name: str, scheduler: Any, **times: float
) -> Singleton | AsyncSingleton:
    """Start a scheduler that runs its jobs only while this process holds the singleton `name`; return the singleton.

    Call this in place of ``scheduler.start()``; for a ``BlockingScheduler`` it blocks too. `times` are
    `ttl_s` and `grace_s`.
    """
    shared = _SharedScheduler(client if isinstance(client, Client) else client._part, name, scheduler)
    blocks = isinstance(scheduler, BlockingScheduler) and not isinstance(scheduler, BackgroundScheduler)
    if scheduler.running:
        scheduler.pause()
    elif not blocks:
        scheduler.start(paused=True)
    if isinstance(client, Client):
        shared.job = client.singleton(name, shared.resume, shared.pause, run=None, **times)
    else:
        shared.job = client.singleton(name, shared.resume_in_loop, shared.pause_in_loop, run=None, **times)
    scheduler.add_listener(lambda _: shared.job.begin_closing(), events.EVENT_SCHEDULER_SHUTDOWN)
    if scheduler.running:
        shared.attach()
    else:
        scheduler.add_listener(lambda _: shared.attach(), events.EVENT_SCHEDULER_STARTED)
        try:
            scheduler.start(paused=True)
        finally:
            shared.job.begin_closing()
    return shared.job


class _JobNames:
    """Names the jobs alike in all processes. A job without an id is named by its function, its trigger and a number."""

    def __init__(self, scheduler: Any) -> None:
        self._scheduler = scheduler
        now, dated = datetime.now(UTC), [job for job in scheduler.get_jobs() if isinstance(job.trigger, DateTrigger)]
        self._at_start = {
            job.id for job in dated if job.trigger.run_date.microsecond and abs(job.trigger.run_date - now) < _AT_START
        }
        """The jobs that each process schedules for about its own start."""
        self._numbered: dict[str, tuple[str, int]] = {}
        self._taken: dict[str, set[int]] = {}

    def name(self, job: Any) -> str:
        is_local = isinstance(self._scheduler._jobstores.get(job._jobstore_alias), MemoryJobStore)
        if not (is_local and _RANDOM_ID.fullmatch(job.id)):
            return str(job.id)
        if job.id not in self._numbered:
            arguments = _ADDRESS.sub("", f"{job.args} {job.kwargs}") if isinstance(job.trigger, DateTrigger) else ""
            stem = f"{job.name}{arguments} {self.trigger(job)}"
            taken = self._taken.setdefault(stem, set())
            number = next(each for each in count(0 if len(taken) in taken else len(taken)) if each not in taken)
            taken.add(number)
            self._numbered[job.id] = stem, number
        return "{} {}".format(*self._numbered[job.id])

    def trigger(self, job: Any) -> str:
        """Describe a job's trigger. A time with microseconds comes from ``now()``, and so differs between processes."""
        if isinstance(job.trigger, DateTrigger):
            return "date" if job.id in self._at_start else str(job.trigger.run_date.astimezone(UTC))
        if isinstance(job.trigger, IntervalTrigger) and not job.trigger.start_date.microsecond:
            return f"{job.trigger} from {job.trigger.start_date.astimezone(UTC)}"
        return _ADDRESS.sub("", str(job.trigger))

    def forget(self, event: Any) -> None:
        with self._scheduler._jobstores_lock:
            self._at_start.discard(event.job_id)
            if event.job_id in self._numbered:
                stem, number = self._numbered.pop(event.job_id)
                self._taken[stem].remove(number)
                if not self._taken[stem]:
                    del self._taken[stem]


class _SharedScheduler:
    """Keeps the run times of a scheduler in the cluster."""

    job: Singleton | AsyncSingleton

    def __init__(self, client: Client, name: str, scheduler: Any) -> None:
        self._client, self._prefix, self._scheduler = client, f"{name}.runs/", scheduler
        self._names, self._created_at, self._attached = _JobNames(scheduler), datetime.now(UTC), threading.Event()

    def attach(self) -> None:
        """Take charge of the scheduler, which has started paused."""
        self._scheduler.add_listener(self._names.forget, events.EVENT_JOB_REMOVED)
        self._scheduler.add_listener(lambda event: self._intercept(event.alias), events.EVENT_EXECUTOR_ADDED)
        for alias in self._scheduler._executors:
            self._intercept(alias)
        self._attached.set()

    def resume(self) -> None:
        self._load()
        self._scheduler.resume()

    def pause(self) -> None:
        if self._scheduler.running:
            self._scheduler.pause()
        with self._scheduler._jobstores_lock:  # The scheduler holds this lock while it submits jobs.
            return

    async def resume_in_loop(self) -> None:
        await asyncio.to_thread(self._load)
        self._scheduler.resume()

    async def pause_in_loop(self) -> None:
        self.pause()
        executors = self._scheduler._executors.values()
        if tasks := [task for each in executors for task in getattr(each, "_pending_futures", ())]:
            await asyncio.wait(tasks)

    def _load(self) -> None:
        """At a handover, let each job continue after its stored run. A first start schedules as APScheduler does."""
        self._attached.wait()
        stored = {each.key: _decode(each.value) for each in self._client.kv.list(self._prefix)}
        with self._scheduler._jobstores_lock:
            for job, last in [(job, stored.get(self._key(job))) for job in self._scheduler.get_jobs()]:
                if last is None or job.next_run_time is None:
                    continue
                has_run_meanwhile = last.at >= self._created_at
                if last.trigger == self._names.trigger(job) and (self.job.was_standby or has_run_meanwhile):
                    following = _run_after(job, last.at)
                elif has_run_meanwhile and not isinstance(
                    job.trigger, DateTrigger
                ):  # The other trigger has applied so far.
                    following = job.trigger.get_next_fire_time(None, datetime.now(job.next_run_time.tzinfo))
                else:
                    continue
                job.remove() if following is None else job.modify(next_run_time=following)

    def _intercept(self, alias: str) -> None:
        executor = self._scheduler._executors[alias]
        executor.submit_job = partial(self._submit, executor.submit_job)

    def _submit(self, submit: Callable[[Any, list[datetime]], None], job: Any, run_times: list[datetime]) -> None:
        """Submit the runs that this process can claim. APScheduler logs what this raises."""
        failure: Exception | None = None
        claimed: list[datetime] = []
        while self.job.is_active:
            try:
                entry = self._client.kv.entry(key := self._key(job))
                last = None if entry is None else _decode(entry.value)
                own = _LastRun(run_times[-1].astimezone(UTC), self._names.trigger(job), self.job.token)
                if not (claimed and last == own):  # Otherwise only the answer to the claim was lost.
                    claimed = [each for each in run_times if last is None or each.astimezone(UTC) > last.at]
                    revision, value = None if entry is None else entry.mod_revision, msgspec.json.encode(own)
                    if not claimed:
                        _log.info('the run of "%s" at %s is skipped, since it is stored as done', job, own.at)
                        return
                    if not self._client.kv.compare_and_set(key, revision, value, ttl_s=_kept_s(job, own.at)):
                        continue
            except ClusterReplaced:
                raise
            except (Unavailable, OutcomeUnknown, SessionExpired) as error:
                failure = error
                continue
            submit(job, claimed)
            return
        if failure is not None:
            raise failure

    def _key(self, job: Any) -> bytes:
        return key_for(self._client, self._prefix, self._names.name(job))


def _decode(value: bytes) -> _LastRun:
    return msgspec.json.decode(value, type=_LastRun)


def _run_after(job: Any, last: datetime) -> datetime | None:
    last = last.astimezone(job.next_run_time.tzinfo)
    following: datetime | None = job.trigger.get_next_fire_time(last, last)
    return following


def _kept_s(job: Any, last: datetime) -> float | None:
    if job.misfire_grace_time is None:
        return None
    until_next_s = ((_run_after(job, last) or last) - last).total_seconds()
    return float(min(until_next_s + job.misfire_grace_time + KEPT_S, LEASE_S_MAX))
