"""Runs a scheduler of APScheduler 3 in one process at a time, and repeats no run at a handover.

Each process starts its scheduler paused, and queues for a `Singleton`, which is a lock with callbacks. The lock holder
resumes its scheduler; the other processes are standbys. `job_stores` decides which runs the lock holder starts.

In this package, a *job* is one of APScheduler, and a *run* is one execution of it. The cluster has a *record* of each
job's last run. A *claim* is the write of that record before a run starts, so that no other process starts it too. An
*obstacle* is a reason why the lock holder cannot work, and must hand over. A *part* is the blocking object within an
asynchronous client or singleton.
"""

import asyncio
import importlib
import threading
import time
from datetime import UTC, datetime
from typing import Any, overload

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

_EXECUTOR_POLL_S = 0.01
"""How often a stopping scheduler polls its executors. It must poll, since a job whose pool broke sends no event."""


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
    outer = scheduler  # It may be a wrapper with its own `start`, as in Flask-APScheduler.
    scheduler = getattr(scheduler, "scheduler", scheduler)
    if refusal := _why_unsupported(client, scheduler):
        raise WrongArgument(f"{type(scheduler).__name__} {refusal}")
    if scheduler.running:
        scheduler.pause()
    blocking_client = client if isinstance(client, Client) else client._part
    shared = _SharedScheduler(blocking_client, name, scheduler)
    start = getattr(outer, "start", scheduler.start)
    declined_warning = (
        "singleton %s: the start of %s has declined, so this process runs no job",
        name,
        type(outer).__name__,
    )

    if isinstance(client, AsyncClient):  # In an event loop, `start` returns at once.
        if not scheduler.running:
            start(paused=True)
        if scheduler.running:
            return shared.attach(client.singleton(name, shared.resume_in_loop, shared.pause_in_loop, run=None, **times))
        log.warning(*declined_warning)
        return _Absent(client._part._new_singleton(name, None, None, None, **times))

    singleton = client._new_singleton(name, shared.resume, shared.pause, None, **times)
    client._caller.connection.check_open()  # APScheduler only logs the error of a listener.
    if scheduler.running:
        return shared.attach(singleton).start()

    # The `start` of a BlockingScheduler does not return, so a listener joins the queue once it has started.
    def join(_: object) -> None:
        scheduler.remove_listener(join)
        shared.attach(singleton).start()

    scheduler.add_listener(join, events.EVENT_SCHEDULER_STARTED)
    try:
        start(paused=True)
    except BaseException:
        singleton.begin_closing()
        raise
    if not shared.attached.is_set():
        log.warning(*declined_warning)
    return singleton


class _Absent(AsyncSingleton):
    """The singleton that is returned if the scheduler has declined to start. `part` never queues for the lock."""

    def __init__(self, part: Singleton) -> None:
        self._part = part
        self._run = None
        self.loop = None
        self.on_start = None
        self.on_stop = None

    def _begin(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop


def _why_unsupported(client: Client | AsyncClient, scheduler: Any) -> str:
    """Return why this kind of scheduler would run no job with this client; empty if it is supported."""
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

    _singleton: Singleton | AsyncSingleton

    def __init__(self, client: Client, name: str, scheduler: Any) -> None:
        self._scheduler = scheduler
        self._records = Records(client, name, scheduler.get_jobs())
        self._delay = Delay()
        self._created_at = datetime.now(UTC)
        """When this process began to take part. A later run in the records was made by another process meanwhile."""
        self.attached = threading.Event()
        """Set once `attach` has connected the scheduler with its singleton."""
        self._grace_s = 0.0
        """How long a handover waits for running jobs; taken from the singleton in `attach`."""
        scheduler.add_listener(lambda event: self._wrap_store(event.alias), events.EVENT_JOBSTORE_ADDED)
        for alias in scheduler._jobstores:
            self._wrap_store(alias)

    def attach[Job: (Singleton, AsyncSingleton)](self, job: Job) -> Job:
        """Connect the scheduler, which has started paused, with its singleton; return that singleton."""
        part = job if isinstance(job, Singleton) else job._part  # An AsyncSingleton wraps a blocking one.
        # Here `job` is the singleton. Its thread calls `_obstacle` to learn whether it must hand over.
        self._singleton, self._grace_s, part._obstacle = job, part._times.grace_ms / 1_000, self._obstacle
        self._scheduler.add_listener(lambda _: job.begin_closing(), events.EVENT_SCHEDULER_SHUTDOWN)
        self.attached.set()
        return job

    def resume(self) -> None:
        """Let the scheduler run jobs. The singleton calls this when it has acquired the lock."""
        self._catch_up()
        self._scheduler.resume()

    def pause(self) -> None:
        """Stop starting jobs before a handover, and wait up to `grace_s` for the claimed and the running ones."""
        deadline = time.monotonic() + self._grace_s
        while self._has_claims() and time.monotonic() < deadline:
            time.sleep(_EXECUTOR_POLL_S)
        self._stop_submitting()
        while self._has_running_jobs() and time.monotonic() < deadline:
            time.sleep(_EXECUTOR_POLL_S)
        if self._has_running_jobs():
            log.warning("scheduler hands over after grace_s; a job still runs, and may overlap with the next")

    async def resume_in_loop(self) -> None:
        """Do the same as `resume`, without blocking the event loop."""
        await asyncio.to_thread(self._catch_up)
        self._scheduler.resume()

    async def pause_in_loop(self) -> None:
        """Do the same as `pause`, without blocking the event loop, and without a deadline of its own."""
        while self._has_claims():
            await asyncio.sleep(_EXECUTOR_POLL_S)
        self._stop_submitting()
        while self._has_running_jobs():
            await asyncio.sleep(_EXECUTOR_POLL_S)

    def _wrap_store(self, alias: str) -> None:
        """Replace one of the scheduler's job stores by a `GuardedStore` around it."""
        with self._scheduler._jobstores_lock:
            store = self._scheduler._jobstores[alias]
            store = store.store if isinstance(store, GuardedStore) else store
            wrapper_class = LocalStore if isinstance(store, MemoryJobStore) else SharedStore
            in_loop = not isinstance(self._scheduler, BlockingScheduler)  # A BackgroundScheduler is one too.
            self._scheduler._jobstores[alias] = wrapper_class(
                store, alias, self._records, self._delay, self._token, in_loop
            )

    def _stores(self) -> list[GuardedStore]:
        return [each for each in self._scheduler._jobstores.copy().values() if isinstance(each, GuardedStore)]

    def _obstacle(self, token: int) -> str:
        """Return why this process must hand the lock over; empty if it keeps the lock.

        If a store fails and there is no standby, the process keeps the lock, since the jobs of its other stores still
        run. If a store hangs, no job runs at all. Then it hands over in any case, which logs the reason.
        """
        reasons = (each.rounds.obstacle(token) for each in self._stores())
        why = next(filter(None, reasons), "")  # The first reason that is not empty.
        singleton = self._singleton if isinstance(self._singleton, Singleton) else self._singleton._part
        lock_holder = singleton._holder
        hangs = any(each.rounds.hangs for each in self._stores())
        must_hand_over = why and (hangs or (lock_holder is not None and lock_holder.poll_standby()))
        return why if must_hand_over else ""

    def _has_claims(self) -> bool:
        """Return whether a claim is in flight. No other process would start that run, so a handover waits for it."""
        is_claiming = any(isinstance(each, LocalStore) and each.claims for each in self._stores())
        return is_claiming and self._scheduler.state == STATE_RUNNING

    def _token(self) -> int | None:
        """Return the fencing token if this process may start runs now; otherwise None."""
        is_active = self.attached.is_set() and self._singleton.is_active and self._scheduler.running
        return self._singleton.token if is_active else None

    def _catch_up(self) -> None:
        """Read the last runs from the cluster, and let the jobs in memory continue after them."""
        self.attached.wait()
        # The previous lock holder may have stopped starting jobs up to `grace_s` ago. That delay is no misfire.
        handover_began = max(time.time() - self._grace_s, self._created_at.timestamp())
        entries = self._records.load()
        with self._scheduler._jobstores_lock:
            for store in self._stores():
                if isinstance(store, LocalStore):
                    store.catch_up(entries, self._created_at, was_standby=self._singleton.was_standby)
            self._delay.measure(handover_began)

    def _stop_submitting(self) -> None:
        """Pause the scheduler, and return the jobs that still wait in an executor's queue to their database."""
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
        executors = self._scheduler._executors.copy().values()  # Copied, since other threads change these dicts.
        return any(any(executor._instances.copy().values()) for executor in executors)
