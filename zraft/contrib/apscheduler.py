"""Runs a scheduler of APScheduler 3 in one process at a time, and repeats no run at a handover.

The scheduler is paused while its process is a standby. `job_stores` decides which runs the active one starts.
"""

import asyncio
import importlib
import threading
import time
from datetime import UTC, datetime
from typing import Any, TypeVar, overload

from apscheduler import events
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers.base import STATE_RUNNING
from apscheduler.schedulers.blocking import BlockingScheduler

from zraft.client.asynchronous import AsyncClient
from zraft.client.client import Client
from zraft.client.patterns.asynchronous import AsyncSingleton
from zraft.client.patterns.runs import log
from zraft.client.patterns.singleton import Singleton
from zraft.contrib.job_runs import Records
from zraft.contrib.job_stores import POLL_S, Delay, GuardedStore, LocalStore, SharedStore
from zraft.errors import WrongArgument

Job = TypeVar("Job", Singleton, AsyncSingleton)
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
    `ttl_s`, `grace_s` and `fast_handover`. If the `start` of a wrapper declines, this process joins no queue.
    """
    outer, scheduler = scheduler, getattr(scheduler, "scheduler", scheduler)  # Flask-APScheduler wraps one.
    if refusal := _refusal(client, scheduler):
        raise WrongArgument(f"{type(scheduler).__name__} {refusal}")
    if scheduler.running:
        scheduler.pause()
    shared = _SharedScheduler(client if isinstance(client, Client) else client._part, name, scheduler)
    start = getattr(outer, "start", scheduler.start)
    declined = "singleton %s: the start of %s has declined, so this process runs no job", name, type(outer).__name__
    if isinstance(client, AsyncClient):
        if not scheduler.running:
            start(paused=True)
        if scheduler.running:
            return shared.attach(client.singleton(name, shared.resume_in_loop, shared.pause_in_loop, run=None, **times))
        log.warning(*declined)
        return _Absent(client._part._new_singleton(name, None, None, None, **times))
    job = client._new_singleton(name, shared.resume, shared.pause, None, **times)
    client._caller.connection.check_open()  # APScheduler only logs the error of a listener.
    if scheduler.running:
        return shared.attach(job).start()

    def join(_: object) -> None:
        scheduler.remove_listener(join)
        shared.attach(job).start()

    scheduler.add_listener(join, events.EVENT_SCHEDULER_STARTED)
    try:
        start(paused=True)
    except BaseException:
        job.begin_closing()
        raise
    if not shared.attached.is_set():
        log.warning(*declined)
    return job


class _Absent(AsyncSingleton):
    """The singleton of a process that takes no part. `part` is never started."""

    def __init__(self, part: Singleton) -> None:
        self._part = part
        self._run = None
        self.loop = None
        self.on_start = None
        self.on_stop = None

    def _begin(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop


def _refusal(client: Client | AsyncClient, scheduler: Any) -> str:
    """Return why a scheduler would run no job; empty if it would."""
    modules = {kind.__module__.removeprefix("apscheduler.schedulers.") for kind in type(scheduler).__mro__}
    if "qt" in modules:
        return "cannot be resumed from another thread; take a BackgroundScheduler, and send Qt signals from its jobs"
    if "gevent" in modules and not importlib.import_module("gevent.monkey").is_module_patched("threading"):
        return "needs gevent.monkey.patch_all() at the start of the program"
    if isinstance(client, AsyncClient) and "blocking" in modules and "background" not in modules:
        return "needs a Client, not an AsyncClient"
    return ""


class _SharedScheduler:
    """Wraps the job stores of a scheduler, and resumes and pauses it for a singleton."""

    _job: Singleton | AsyncSingleton

    def __init__(self, client: Client, name: str, scheduler: Any) -> None:
        self._scheduler = scheduler
        self._records = Records(client, name, scheduler.get_jobs())
        self._delay = Delay()
        self._created_at = datetime.now(UTC)
        self.attached = threading.Event()
        self._grace_s = 0.0
        scheduler.add_listener(lambda event: self._wrap(event.alias), events.EVENT_JOBSTORE_ADDED)
        for alias in scheduler._jobstores:
            self._wrap(alias)

    def attach(self, job: Job) -> Job:
        """Take charge of the scheduler, which has started paused; return the singleton."""
        part = job if isinstance(job, Singleton) else job._part
        self._job, self._grace_s, part._obstacle = job, part._times.grace_ms / 1_000, self._obstacle
        self._scheduler.add_listener(lambda _: job.begin_closing(), events.EVENT_SCHEDULER_SHUTDOWN)
        self.attached.set()
        return job

    def resume(self) -> None:
        self._load()
        self._scheduler.resume()

    def pause(self) -> None:
        deadline = time.monotonic() + self._grace_s
        while self._has_claims() and time.monotonic() < deadline:
            time.sleep(_LOOK_S)
        self._stop_submitting()
        while self._has_running_jobs() and time.monotonic() < deadline:
            time.sleep(_LOOK_S)
        if self._has_running_jobs():
            log.warning("scheduler hands over after grace_s; a job still runs, and may overlap with the next")

    async def resume_in_loop(self) -> None:
        await asyncio.to_thread(self._load)
        self._scheduler.resume()

    async def pause_in_loop(self) -> None:
        while self._has_claims():
            await asyncio.sleep(_LOOK_S)
        self._stop_submitting()
        while self._has_running_jobs():
            await asyncio.sleep(_LOOK_S)

    def _wrap(self, alias: str) -> None:
        with self._scheduler._jobstores_lock:
            store = self._scheduler._jobstores[alias]
            store = store.store if isinstance(store, GuardedStore) else store
            kind = LocalStore if isinstance(store, MemoryJobStore) else SharedStore
            in_loop = not isinstance(self._scheduler, BlockingScheduler)  # The others run in an event loop.
            self._scheduler._jobstores[alias] = kind(store, alias, self._records, self._delay, self._token, in_loop)

    def _stores(self) -> list[GuardedStore]:
        return [each for each in self._scheduler._jobstores.copy().values() if isinstance(each, GuardedStore)]

    def _obstacle(self, token: int) -> str:
        """Return why this worker gives way. A lone worker stays, since the jobs of its other stores still run."""
        why = next(filter(None, (each.rounds.obstacle(token) for each in self._stores())), "")
        holder = (self._job if isinstance(self._job, Singleton) else self._job._part)._holder
        hangs = any(each.rounds.hangs for each in self._stores())  # Then no job runs, and the handover logs why.
        return why if why and (hangs or (holder is not None and holder.poll_standby())) else ""

    def _has_claims(self) -> bool:
        """Return whether a run may be claimed, which only this scheduler can start."""
        is_claiming = any(isinstance(each, LocalStore) and each.claims for each in self._stores())
        return is_claiming and self._scheduler.state == STATE_RUNNING

    def _token(self) -> int | None:
        return self._job.token if self.attached.is_set() and self._job.is_active and self._scheduler.running else None

    def _load(self) -> None:
        self.attached.wait()
        handover_began = max(time.time() - self._grace_s, self._created_at.timestamp())
        entries = self._records.load()
        with self._scheduler._jobstores_lock:
            for store in self._stores():
                if isinstance(store, LocalStore):
                    store.catch_up(entries, self._created_at, was_standby=self._job.was_standby)
            self._delay.measure(handover_began)

    def _stop_submitting(self) -> None:
        if self._scheduler.running:
            self._scheduler.pause()
        # The scheduler holds this lock while it submits jobs, and while a store hangs.
        while not self._scheduler._jobstores_lock.acquire(timeout=POLL_S):
            if any(each.rounds.hangs for each in self._stores()):
                return
        try:
            for store in self._stores():
                if isinstance(store, SharedStore):
                    store.take_back_queued()
        finally:
            self._scheduler._jobstores_lock.release()

    def _has_running_jobs(self) -> bool:
        return any(any(each._instances.copy().values()) for each in self._scheduler._executors.copy().values())
