"""APScheduler with its real job stores: a database is the truth, and zraft's delays lose no run."""

import asyncio
import json
import os
import sqlite3
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from apscheduler import events
from apscheduler.executors.debug import DebugExecutor
from apscheduler.executors.pool import ProcessPoolExecutor, ThreadPoolExecutor
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.triggers.combining import OrTrigger
from apscheduler.triggers.cron import CronTrigger
from apscheduler.triggers.date import DateTrigger
from apscheduler.triggers.interval import IntervalTrigger

from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient
from zraft.contrib.apscheduler import run_as_singleton
from zraft.contrib.job_stores import Delay, SharedStore
from zraft.errors import InvalidRequest, Unavailable

processes = pytest.mark.processes
PAST, FUTURE = datetime(2020, 1, 1, tzinfo=UTC), datetime(2037, 1, 1, tzinfo=UTC)
RUNS, ACTIONS = [], {}


def work(name):
    ACTIONS.pop(name, int)()
    RUNS.append(name)


def after(**span):
    return (datetime.now(UTC) + timedelta(**span)).replace(microsecond=1)


@pytest.fixture
def new(tmp_path):
    """Make schedulers that share a database, and have a second store in memory."""
    RUNS.clear()

    def make(kind=BackgroundScheduler, **options):
        stores = {"default": SQLAlchemyJobStore(f"sqlite:///{tmp_path}/jobs"), "memory": MemoryJobStore()}
        scheduler = kind(jobstores=stores, timezone="UTC", job_defaults={"misfire_grace_time": None}, **options)
        stack.callback(lambda: scheduler.running and scheduler.shutdown())
        return scheduler

    with ExitStack() as stack:
        yield make


@pytest.fixture
def join(zraft_client):
    def start(scheduler, **options):
        job = run_as_singleton(zraft_client, "s", scheduler, **{"grace_s": 0.2, **options})
        eventually("it has queued", lambda: job.is_active or job.was_standby)
        return job

    return start


def settle(scheduler):
    """Wait until the active scheduler has run all that is due."""
    scheduler.add_job(work, args=["last"])
    eventually(lambda: str(RUNS), lambda: "last" in RUNS)
    RUNS.remove("last")


def sql(tmp_path, statement, *values):
    with closing(sqlite3.connect(tmp_path / "jobs")) as database, database:
        return database.execute(statement, values).fetchall()


@pytest.mark.parametrize(
    ("trigger", "is_same"),
    [
        (lambda n: IntervalTrigger(hours=1, start_date=after(hours=n), end_date=after(days=n)), True),
        (lambda n: OrTrigger([IntervalTrigger(hours=1, start_date=after(hours=n)), CronTrigger(hour=3)]), True),
        (lambda n: DateTrigger(after(hours=n)), True),
        (lambda n: CronTrigger(hour=3, jitter=60), True),
        (lambda n: IntervalTrigger(hours=n), False),
        (lambda n: IntervalTrigger(days=1, start_date=PAST.replace(hour=n)), False),
        (lambda n: CronTrigger(hour=3, timezone=f"Etc/GMT+{n}"), False),
        (lambda n: DateTrigger(FUTURE.replace(day=n)), False),
    ],
)
@pytest.mark.parametrize("next_run", [PAST, None])
def test_new_process_keeps_the_next_run_or_the_pause_unless_the_trigger_differs(new, trigger, is_same, next_run):
    """Users of APScheduler report that a restart postpones stored jobs, and resumes paused ones."""
    first, second = new(), new()
    first.add_job(work, trigger(1), ["old"], id="j", next_run_time=next_run)
    first.start(paused=True)
    second._jobstores["default"] = SharedStore(second._jobstores["default"], "default", None, Delay(), lambda: None)
    second.add_job(work, trigger(2), ["new"], id="j", replace_existing=True)
    second.start(paused=True)
    assert (first.get_job("j").next_run_time == next_run, first.get_job("j").args) == (is_same, ("new",))


def test_delay_covers_this_round_and_the_previous_one():
    delay, now = Delay(), time.time()
    assert [delay.measure(now - ago) // 100 for ago in (400, 400, 200, 0)] == [4, 4, 6, 2]


@processes
def test_neither_a_standby_nor_a_handover_changes_the_rows(new, join, tmp_path, caplog):
    def worker():
        scheduler = new(executors={"default": DebugExecutor()})
        scheduler.add_job(work, "interval", ["early"], id="e", days=9_000, next_run_time=PAST, replace_existing=True)
        scheduler.add_job(work, "date", ["dated"], id="d", run_date=PAST, replace_existing=True)
        job = join(scheduler)
        scheduler.add_job(work, "interval", ["late"], id="l", hours=1, replace_existing=True)
        settle(scheduler)
        return scheduler, job

    first, job = worker()
    first.modify_job("e", next_run_time=FUTURE)
    rows = sql(tmp_path, query := "select id, next_run_time from apscheduler_jobs order by id")
    second, _ = worker()
    job.close()
    settle(second)
    eventually("the rows are as before", lambda: sql(tmp_path, query) == rows)
    assert sorted(RUNS) == ["dated", "early"] and "scheduler cannot" not in caplog.text


@processes
def test_standby_moves_a_reminder_and_uses_its_id_again(new, join):
    join(new())
    join(standby := new())
    for name, due in (("moved", after(days=1)), ("first", after(days=-1)), ("second", after(days=-2))):
        standby.add_job(work, "date", [name], id="r", run_date=due, replace_existing=True)
        settle(standby)
    eventually(lambda: str(RUNS), lambda: RUNS == ["first", "second"])


@processes
def test_new_release_replaces_a_job_whose_function_is_gone_and_warns_of_one_without_an_id(new, join, tmp_path, caplog):
    (old := new()).start(paused=True)
    old.add_job(work, "interval", ["old"], id="j", days=1)
    ((state,),) = sql(tmp_path, "select job_state from apscheduler_jobs")
    sql(tmp_path, "update apscheduler_jobs set job_state = ?", state.replace(b":work", b":gone"))
    (scheduler := new()).add_job(work, "interval", ["new"], id="j", days=1, replace_existing=True)
    scheduler.add_job(work, "interval", ["anonymous"], days=1)
    join(SimpleNamespace(scheduler=scheduler))  # As Flask-APScheduler's object.
    assert scheduler.get_job("j").args == ("new",) and caplog.text.count("give it an id") == 1


@processes
@pytest.mark.parametrize("store", ["default", "memory"])
def test_job_stays_due_in_an_outage(new, join, zraft_client, caplog, store):
    def refuse(_):
        raise Unavailable("no leader")

    join(scheduler := new())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(zraft_client.kv, "submit_entry", refuse)
        scheduler.add_job(work, args=["mail"], jobstore=store)
        eventually("it has tried", lambda: "no leader" in caplog.text)
        assert len(scheduler.get_jobs()) == 1 and not RUNS
    eventually("it runs", lambda: RUNS == ["mail"] and not scheduler.get_jobs())


@processes
def test_database_that_refuses_writes_neither_ends_the_scheduler_nor_repeats_a_run(new, join, tmp_path, caplog):
    """Users of APScheduler report that its thread ends at an error of the database. Here it would keep the lock."""
    join(scheduler := new())
    for verb in ("update", "delete"):
        sql(tmp_path, f"create trigger no_{verb} before {verb} on apscheduler_jobs begin select raise(fail, 'ro'); end")
    scheduler.add_job(work, "interval", ["daily"], days=1, next_run_time=after(hours=-1))
    scheduler.add_job(work, args=["once"])
    eventually("both have run", lambda: len(RUNS) == 2 and "cannot process the job store default" in caplog.text)
    for verb in ("update", "delete"):
        sql(tmp_path, f"drop trigger no_{verb}")
    settle(scheduler)
    assert sorted(RUNS) == ["daily", "once"]


@processes
def test_changes_by_a_standby_during_a_submission_stay(new, join, caplog):
    join(active := new(executors={"default": DebugExecutor()}))
    join(standby := new())
    ACTIONS.update(
        paused=lambda: standby.pause_job("paused"),
        removed=lambda: standby.remove_job("removed"),
        moved=lambda: standby.reschedule_job("moved", trigger=DateTrigger(FUTURE)),
    )
    for name in ("paused", "removed"):
        active.add_job(work, "interval", [name], id=name, days=1, next_run_time=after(hours=-1))
    active.add_job(work, args=["moved"], id="moved")
    settle(active)
    assert {job.id: job.next_run_time for job in active.get_jobs()} == {"paused": None, "moved": FUTURE}
    assert "scheduler cannot" not in caplog.text


@processes
def test_stop_in_the_middle_of_a_round_leaves_the_rest_to_the_next(new, join):
    first = new(executors={"default": DebugExecutor()})
    job = join(first)
    settle(first)
    ACTIONS["a"] = lambda: (job.begin_closing(), eventually("it stops", lambda: not job.is_active))
    first.pause()
    for name in "ab":
        first.add_job(work, args=[name], id=name)
    first.resume()
    eventually("the first has run", lambda: RUNS)
    assert [each.id for each in first.get_jobs()] == ["b"]
    join(new())
    eventually("the second has run", lambda: RUNS == ["a", "b"])


@processes
def test_jobs_due_together_are_claimed_together_and_a_slow_claim_is_no_misfire(new, join, zraft_client, monkeypatch):
    scheduler, swap, runs_at_claim = new(), zraft_client.kv.submit_compare_and_set, []

    def claim(*arguments, **options):
        time.sleep(0 if runs_at_claim else 3)  # A slow cluster.
        runs_at_claim.append(len(RUNS))
        return swap(*arguments, **options)

    monkeypatch.setattr(zraft_client.kv, "submit_compare_and_set", claim)
    scheduler.add_job(work, "date", ["too late"], run_date=after(minutes=-1), jobstore="memory", misfire_grace_time=3)
    options = {"days": 1, "next_run_time": datetime.now(UTC), "jobstore": "memory", "misfire_grace_time": 3}
    for number in range(200):
        scheduler.add_job(work, "interval", [number], **options)
    join(scheduler)
    eventually("all have run", lambda: set(RUNS) == set(range(200)))
    assert set(runs_at_claim) == {0} and {job.misfire_grace_time for job in scheduler.get_jobs()} == {3}


@processes
def test_run_that_falls_due_in_a_clean_handover_is_no_misfire(new, join):
    job = join(new(), grace_s=3)
    join(standby := new(), grace_s=3)
    job.close()
    standby.add_job(work, args=["mail"], misfire_grace_time=2)
    eventually("it runs", lambda: RUNS)


@processes
def test_each_record_expires_and_ids_are_apart_between_stores(new, join, zraft_client):
    zraft_client.kv.put("s.runs/of 0.12", json.dumps({"at": PAST.isoformat(), "trigger": "date", "token": 1}))
    join(scheduler := new())
    scheduler.add_jobstore("memory", "later")
    for store, name in (("default", "a"), ("memory", "a"), ("later", "b"), ("default", "c"), ("memory", "of 0.12")):
        scheduler.add_job(work, "date", [name], id=name, run_date=PAST, jobstore=store)
    eventually(lambda: str(RUNS), lambda: not scheduler.get_jobs() and sorted(RUNS) == [*"aabc"])
    assert [zraft_client.kv.time_left(each.key) // 86_401 for each in zraft_client.kv.list("s.runs/")] == [30] * 4


@processes
def test_close_waits_for_a_job_in_a_thread(new, join):
    began, paused, scheduler = threading.Event(), threading.Event(), new()
    scheduler.add_listener(lambda _: paused.set(), events.EVENT_SCHEDULER_PAUSED)
    ACTIONS["slow"] = lambda: (began.set(), paused.wait(PATIENCE_S), time.sleep(0.3))
    scheduler.add_job(work, args=["slow"])
    with join(scheduler, grace_s=3, fast_handover=True):
        assert began.wait(PATIENCE_S)
    assert RUNS == ["slow"]


@processes
def test_asyncio_scheduler_runs_a_job_of_another_process_in_a_process_pool(new, zraft_config):
    async def scenario():
        scheduler, pids = new(AsyncIOScheduler, executors={"default": ProcessPoolExecutor(1)}), []
        scheduler.add_listener(lambda event: pids.append(event.retval), events.EVENT_JOB_EXECUTED)
        async with AsyncClient() as client, run_as_singleton(client, "s", scheduler):
            (other := new()).start(paused=True)
            for count in (1, 2):
                other.add_job("os:getppid")
                await asyncio.to_thread(eventually, "it runs", lambda count=count: pids == [os.getpid()] * count)
            scheduler.shutdown()

    asyncio.run(scenario())


@processes
def test_active_worker_restarts_an_interval_that_it_replaces(new, join):
    join(scheduler := new())
    scheduler.add_job(work, "interval", ["timer"], id="t", hours=1, next_run_time=FUTURE)
    scheduler.add_job(work, "interval", ["timer"], id="t", hours=1, replace_existing=True)
    assert scheduler.get_job("t").next_run_time < after(hours=2)


@processes
def test_restart_within_grace_runs_the_job_of_its_start(new, join):
    for count in (1, 2):
        (scheduler := new()).add_job(work, args=["start"], jobstore="memory", misfire_grace_time=2)
        with join(scheduler, grace_s=3):
            eventually("it runs", lambda count=count: len(RUNS) == count)


@processes
def test_handover_returns_the_jobs_in_the_executors_queue_to_the_store(new, join):
    first, go = new(executors={"default": ThreadPoolExecutor(1)}), threading.Event()
    ACTIONS["running"] = lambda: go.wait(PATIENCE_S)
    job = join(first)
    first.add_job(work, args=["running"])
    eventually("the only thread is busy", lambda: "running" not in ACTIONS)
    first.add_job(work, args=["once"], id="once")
    for name in ("daily", "removed"):
        first.add_job(work, "interval", [name], id=name, days=1, next_run_time=after(hours=-1))
    eventually("all are queued", lambda: all(each.next_run_time > after() for each in first.get_jobs()))
    first.remove_job("removed")
    job.close()
    go.set()
    first.shutdown()
    assert RUNS == ["running"]
    join(second := new(executors={"default": DebugExecutor()}))
    settle(second)
    assert sorted(RUNS) == ["daily", "once", "running"]


@pytest.mark.parametrize(
    ("given", "in_hours"),
    [({}, 5), ({"start_date": 24}, 24), ({"next_run_time": 2}, 2), ({"next_run_time": None}, None)],
)
def test_running_standby_applies_a_next_run_that_the_program_names(new, given, in_hours):
    standby = new()
    standby._jobstores["default"] = SharedStore(standby._jobstores["default"], "default", None, Delay(), lambda: None)
    standby.start(paused=True)
    standby.add_job(work, "interval", ["j"], id="j", hours=1, next_run_time=after(hours=5))
    times = {name: hours and after(hours=hours) for name, hours in given.items()}
    standby.add_job(work, "interval", ["j"], id="j", hours=1, replace_existing=True, **times)
    found = standby.get_job("j").next_run_time
    assert (found and round((found - after()) / timedelta(hours=1))) == in_hours


@processes
def test_one_off_job_with_a_used_id_and_date_runs_if_its_arguments_differ(new, join):
    join(scheduler := new(executors={"default": DebugExecutor()}))
    for name in "aab":
        scheduler.add_job(work, "date", [name], id="j", run_date=PAST)
        settle(scheduler)
    assert RUNS == ["a", "b"]


@processes
def test_one_off_job_with_a_used_id_and_arguments_runs_if_its_date_differs(new, join):
    join(scheduler := new(executors={"default": DebugExecutor()}))
    for due in (PAST, PAST - timedelta(days=1)):
        scheduler.add_job(work, "date", ["a"], id="j", run_date=due)
        settle(scheduler)
    assert RUNS == ["a", "a"]


@processes
def test_only_a_standby_refuses_a_one_off_job_in_memory(new, zraft_client):
    run_as_singleton(zraft_client, "s", active := new(), grace_s=0.2)
    active.add_job(work, args=["active"], jobstore="memory")
    (standby := new()).add_job(work, "date", ["before"], run_date=FUTURE, jobstore="memory")
    run_as_singleton(zraft_client, "s", standby, grace_s=0.2)
    with pytest.raises(InvalidRequest, match="job store in a database"):
        standby.add_job(work, args=["lost"], jobstore="memory")
    standby.add_job(work, "interval", ["recurring"], days=1, jobstore="memory")
    assert sorted(job.args[0] for job in standby.get_jobs()) == ["before", "recurring"]
    eventually("it runs", lambda: RUNS == ["active"])


@processes
@pytest.mark.parametrize("stop", ["close", "close in the job", "shutdown"])
def test_planned_stop_keeps_the_lock_for_a_running_job_and_causes_no_misfire(new, join, zraft_client, stop):
    job, standby = join(first := new()), join(second := new())
    began, go = threading.Event(), threading.Event()
    ACTIONS["slow"] = lambda: (stop == "close in the job" and job.close(), began.set(), go.wait(PATIENCE_S))
    first.add_job(work, args=["slow"], jobstore="memory")
    assert began.wait(PATIENCE_S)
    if stop == "shutdown":
        eventually(
            "APScheduler has removed the job, which fails after a shutdown", lambda: not first.get_jobs("memory")
        )
        threading.Thread(target=first.shutdown).start()
        eventually("it starts no more jobs", lambda: not first.running)
    else:
        job.close()
    second.add_job(work, args=["meanwhile"], misfire_grace_time=1)
    time.sleep(2.5)  # Longer than `grace_s` and the job's grace time together.
    was_active = standby.is_active
    go.set()
    assert not was_active
    eventually(lambda: str(RUNS), lambda: RUNS == ["slow", "meanwhile"])
    assert zraft_client.kv.get("s.runs/") is None, "the stop would excuse a later handover too"


@processes
def test_lost_lock_does_not_wait_for_a_running_job(new, join, zraft_client, caplog):
    job, go = join(scheduler := new()), threading.Event()
    token = job.token
    ACTIONS["slow"] = lambda: go.wait(PATIENCE_S)
    scheduler.add_job(work, args=["slow"])
    eventually("it runs", lambda: "slow" not in ACTIONS)
    zraft_client.kv.delete(zraft_client.locks("s")[0].key)
    eventually("it is active again", lambda: job.token > token)
    assert not RUNS and "may overlap" in caplog.text
    go.set()


SLOW_JOB = """
import asyncio, sys, threading, zraft
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler
from zraft.contrib.apscheduler import run_as_singleton
began = threading.Event()
def start(client, scheduler):
    scheduler.add_job(lambda: (began.set(), print(flush=True), sys.stdin.read()), misfire_grace_time=None)
    run_as_singleton(client, "s", scheduler, grace_s=0.2, ttl_s=600)
    return scheduler
async def main(end):
    async with zraft.AsyncClient() as client:
        scheduler = start(client, AsyncIOScheduler())
        await asyncio.to_thread(began.wait)
        end(scheduler)
"""


@processes
@pytest.mark.parametrize(
    "program",
    [
        "start(zraft.Client(), BackgroundScheduler()); began.wait()",
        "with zraft.Client() as client: start(client, BackgroundScheduler()); began.wait()",
        "asyncio.run(main(id))",
        "asyncio.run(main(AsyncIOScheduler.shutdown))",
    ],
)
def test_exit_hands_over_when_the_job_in_a_thread_has_ended(zraft_client, program):
    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", SLOW_JOB + program], **pipes) as worker:
        assert worker.stdout.readline()
        lock = zraft_client.lock("s")
        assert not lock.acquire(1.5)
        worker.stdin.close()
        assert lock.acquire(PATIENCE_S) and worker.wait(PATIENCE_S) == 0
