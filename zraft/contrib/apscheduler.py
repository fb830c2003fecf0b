"""Runs a scheduler of APScheduler 3 in one process at a time, and repeats no run at a handover.

The scheduler is paused while its process is a standby. `jobstores` decides which runs the active one starts.
"""

import asyncio
import threading
import time
from datetime import UTC, datetime
from typing import Any, overload

from apscheduler import events
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.schedulers.blocking import BlockingScheduler

from zraft.client.asynchronous import AsyncClient
from zraft.client.client import Client
from zraft.client.patterns.asynchronous import AsyncSingleton
from zraft.client.patterns.runs import log
from zraft.client.patterns.singleton import Singleton
from zraft.contrib.jobruns import Records
from zraft.contrib.jobstores import Delay, GuardedStore, LocalStore, SharedStore

_LOOK_S = 0.01
"""How often a stopping scheduler polls its executors. No event tells of a job whose pool has broken."""


@overload
def run_as_singleton(client: Client, name: str, scheduler: Any, **times: Any) -> Singleton: ...
@overload
def run_as_singleton(client: AsyncClient, name: str, scheduler: Any, **times: Any) -> AsyncSingleton: ...
def run_as_singleton(
    client: Client | AsyncClient, name: str, scheduler: Any, **times: Any
) -> Singleton | AsyncSingleton:
    """Start a scheduler that runs its jobs only while this process holds the singleton `name`; return the singleton.

    Call this in place of ``scheduler.start()``; for a ``BlockingScheduler`` it blocks too. `times` are
    `ttl_s`, `grace_s` and `fast_handover`.
    """
    scheduler = getattr(scheduler, "scheduler", scheduler)  # Flask-APScheduler wraps one.
    if scheduler.running:
        scheduler.pause()
    shared = _SharedScheduler(client if isinstance(client, Client) else client._part, name, scheduler)
    blocks = isinstance(scheduler, BlockingScheduler) and not isinstance(scheduler, BackgroundScheduler)
    if not (scheduler.running or blocks):
        scheduler.start(paused=True)
    job: Singleton | AsyncSingleton
    if isinstance(client, Client):
        job = client.singleton(name, shared.resume, shared.pause, run=None, **times)
    else:
        job = client.singleton(name, shared.resume_in_loop, shared.pause_in_loop, run=None, **times)
    scheduler.add_listener(lambda _: job.begin_closing(), events.EVENT_SCHEDULER_SHUTDOWN)
    if scheduler.running:
        shared.attach(job)
    else:
        scheduler.add_listener(lambda _: shared.attach(job), events.EVENT_SCHEDULER_STARTED)
        try:
            scheduler.start(paused=True)
        finally:
            job.begin_closing()
    return job


class _SharedScheduler:
    """Wraps the job stores of a scheduler, and resumes and pauses it for a singleton."""

    _job: Singleton | AsyncSingleton

    def __init__(self, client: Client, name: str, scheduler: Any) -> None:
        self._scheduler, self._records, self._delay = scheduler, Records(client, name, scheduler.get_jobs()), Delay()
        self._created_at, self._attached, self._grace_s = datetime.now(UTC), threading.Event(), 0.0
        scheduler.add_listener(lambda event: self._wrap(event.alias), events.EVENT_JOBSTORE_ADDED)
        for alias in scheduler._jobstores:
            self._wrap(alias)

    def attach(self, job: Singleton | AsyncSingleton) -> None:
        """Take charge of the scheduler, which has started paused."""
        self._job, self._grace_s = job, (job if isinstance(job, Singleton) else job._part)._times.grace_ms / 1_000
        self._attached.set()

    def resume(self) -> None:
        self._load()
        self._scheduler.resume()

    def pause(self) -> None:
        deadline = time.monotonic() + self._grace_s
        self._stop_submitting()
        while self._has_running_jobs() and time.monotonic() < deadline:
            time.sleep(_LOOK_S)
        if self._has_running_jobs():
            log.warning("scheduler hands over after grace_s; a job still runs, and may overlap with the next")

    async def resume_in_loop(self) -> None:
        await asyncio.to_thread(self._load)
        self._scheduler.resume()

    async def pause_in_loop(self) -> None:
        self._stop_submitting()
        while self._has_running_jobs():
            await asyncio.sleep(_LOOK_S)

    def _wrap(self, alias: str) -> None:
        with self._scheduler._jobstores_lock:
            store = self._scheduler._jobstores[alias]
            store = store.store if isinstance(store, GuardedStore) else store
            kind = LocalStore if isinstance(store, MemoryJobStore) else SharedStore
            self._scheduler._jobstores[alias] = kind(store, alias, self._records, self._delay, self._token)

    def _token(self) -> int | None:
        return self._job.token if self._attached.is_set() and self._job.is_active and self._scheduler.running else None

    def _load(self) -> None:
        self._attached.wait()
        handover_began = max(time.time() - self._grace_s, self._created_at.timestamp())
        entries = self._records.load()
        with self._scheduler._jobstores_lock:
            for store in self._scheduler._jobstores.values():
                if isinstance(store, LocalStore):
                    store.catch_up(entries, self._created_at, was_standby=self._job.was_standby)
            self._delay.measure(handover_began)

    def _stop_submitting(self) -> None:
        if self._scheduler.running:
            self._scheduler.pause()
        with self._scheduler._jobstores_lock:  # The scheduler holds this lock while it submits jobs.
            for store in self._scheduler._jobstores.values():
                if isinstance(store, SharedStore):
                    store.take_back_queued()

    def _has_running_jobs(self) -> bool:
        return any(any(each._instances.copy().values()) for each in self._scheduler._executors.copy().values())
