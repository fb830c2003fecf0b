"""Runs a scheduler of APScheduler 3 in one process at a time, and repeats no run at a handover.

Each process starts its scheduler paused, and queues for a `Singleton`, which is a lock with callbacks. The lock holder
resumes its scheduler; the other processes are standbys. `job_stores` decides which runs the lock holder starts.

In this package, a *job* is one of APScheduler, and a *run* is one execution of it. The cluster has a *record* of each
job's last run. A *claim* is the write of that record before a run starts, so that no other process starts it too. An
*obstacle* is a reason why the lock holder cannot work, and must hand over. A *part* is the blocking object within an
asynchronous client or singleton.
"""

import asyncio
import atexit
import importlib
import threading
import time
from datetime import UTC, datetime
from functools import partial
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
from zraft.errors import WrongArgument, ZraftError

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

    singleton = client._new_singleton(name, None, shared.stop, shared.run, **times)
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
        """How long an unplanned handover waits for running jobs; taken from the singleton in `attach`."""
        self._joined_by = time.monotonic() + client.timeout_s
        """When this process should know whether it is active or a standby."""
        self._seen_running_at = time.time()
        """When the lock holder last found its scheduler running. A `shutdown` sends its event only after the jobs."""
        self._stopping = threading.Condition()
        self._stopped_token = 0
        """The fencing token of the last `run` that was told to end."""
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

    def run(self) -> None:
        """Let the scheduler run jobs until `stop`, and wait for their end. The singleton keeps its lock meanwhile.

        In `stop`, that wait would also hold up `Singleton.close`, which a job may be calling.
        """
        token = self._singleton.token
        self._catch_up()
        self._scheduler.resume()
        with self._stopping:
            self._stopping.wait_for(lambda: self._stopped_token == token)
        at_exit = partial(self._join_if_idle, threading.current_thread())
        atexit.register(at_exit)
        try:
            self._pause()
        finally:
            atexit.unregister(at_exit)

    def stop(self) -> None:
        """Tell `run` to end."""
        with self._stopping:
            self._stopped_token = self._singleton.token
            self._stopping.notify()

    def _pause(self) -> None:
        """Stop starting jobs, and wait for the claimed and running ones; beyond `grace_s` only in a planned stop."""
        deadline = time.monotonic() + self._grace_s
        self._note_planned_stop()
        while self._has_claims() and time.monotonic() < deadline:
            time.sleep(_EXECUTOR_POLL_S)
        self._stop_submitting()
        while self._has_running_jobs():
            if time.monotonic() >= deadline and not self._is_stop_planned():
                log.warning("scheduler hands over after grace_s; a job still runs, and may overlap with the next")
                return
            time.sleep(_EXECUTOR_POLL_S)

    def _join_if_idle(self, runner: threading.Thread) -> None:
        """At the exit, let `run` notice that the last job has ended. Otherwise the lock would stay until it expires."""
        if not self._has_running_jobs():
            runner.join(POLL_S)

    async def resume_in_loop(self) -> None:
        """Do the same as the beginning of `run`, without blocking the event loop."""
        await asyncio.to_thread(self._catch_up)
        self._scheduler.resume()

    async def pause_in_loop(self) -> None:
        """Do the same as `_pause`, without blocking the event loop, and without a deadline of its own."""
        self._note_planned_stop()
        while self._has_claims():
            await asyncio.sleep(_EXECUTOR_POLL_S)
        self._stop_submitting()
        try:
            await self._await_running_jobs()
        except asyncio.CancelledError:  # The loop shuts down, and cancels the jobs too; but those in threads go on.
            await self._await_running_jobs()
            raise

    async def _await_running_jobs(self) -> None:
        while self._has_running_jobs():
            await asyncio.sleep(_EXECUTOR_POLL_S)

    @property
    def _part(self) -> Singleton:
        """The blocking singleton, which an `AsyncSingleton` wraps."""
        return self._singleton if isinstance(self._singleton, Singleton) else self._singleton._part

    def _is_stop_planned(self) -> bool:
        """Return whether the singleton is closing, and has not given up its lock for a failure."""
        run = self._part._run
        return self._part._closing.is_set() and run is not None and not run.has_quit

    def _note_planned_stop(self) -> None:
        """Tell the next lock holder since when runs have been held up, so that it takes none for a misfire."""
        if self._is_stop_planned():
            try:
                self._records.note_stop(time.time() if self._scheduler.running else self._seen_running_at)
            except ZraftError as error:
                log.warning("scheduler cannot record its stop, so the next may skip runs as misfires: %s", error)

    def _is_standby(self) -> bool:
        """Return whether this process is in the queue, and not active. Just after it has joined, wait to learn it."""
        if not self.attached.is_set():
            return False
        while not (self._part.token or self._part.was_standby) and time.monotonic() < self._joined_by:
            time.sleep(_EXECUTOR_POLL_S)
        return self._token() is None

    def _wrap_store(self, alias: str) -> None:
        """Replace one of the scheduler's job stores by a `GuardedStore` around it."""
        with self._scheduler._jobstores_lock:
            store = self._scheduler._jobstores[alias]
            store = store.store if isinstance(store, GuardedStore) else store
            is_local = isinstance(store, MemoryJobStore)
            wrap = partial(LocalStore, is_standby=self._is_standby) if is_local else SharedStore
            in_loop = not isinstance(self._scheduler, BlockingScheduler)  # A BackgroundScheduler is one too.
            self._scheduler._jobstores[alias] = wrap(store, alias, self._records, self._delay, self._token, in_loop)

    def _stores(self) -> list[GuardedStore]:
        return [each for each in self._scheduler._jobstores.copy().values() if isinstance(each, GuardedStore)]

    def _obstacle(self, token: int) -> str:
        """Return why this process must hand the lock over; empty if it keeps the lock.

        If a store fails and there is no standby, the process keeps the lock, since the jobs of its other stores still
        run. If a store hangs, no job runs at all. Then it hands over in any case, which logs the reason.
        """
        if self._scheduler.running:
            self._seen_running_at = time.time()
        reasons = (each.rounds.obstacle(token) for each in self._stores())
        why = next(filter(None, reasons), "")  # The first reason that is not empty.
        lock_holder = self._part._holder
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
        created_at = self._created_at.timestamp()
        handover_began = max(time.time() - self._grace_s, created_at)
        entries = self._records.load()
        if (stopped_at := self._records.take_stop(entries)) is not None:  # It may have waited longer for its jobs.
            # Unless this process has waited for that, the time before its start is an ordinary downtime.
            held_up_since = stopped_at if self._singleton.was_standby else max(stopped_at, created_at)
            handover_began = min(handover_began, held_up_since)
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
        is_submitted = any(any(executor._instances.copy().values()) for executor in executors)
        return is_submitted or any(store.calls for store in self._stores())
