"""A singleton that does no work gives way, and each scheduler class of APScheduler works or is refused."""

import asyncio
import importlib
import logging
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import Future
from contextlib import AsyncExitStack, ExitStack
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import flask
import flask_apscheduler
import pytest
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.schedulers.base import STATE_RUNNING
from apscheduler.schedulers.blocking import BlockingScheduler
from apscheduler.schedulers.gevent import GeventScheduler
from sqlalchemy import event

from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient
from zraft.client.patterns.lifecycle import DELAY_MIN_MS, Facts, Lifecycle, State
from zraft.contrib import rounds
from zraft.contrib.apscheduler import run_as_singleton
from zraft.errors import InvalidRequest, StoreFull, Unavailable

processes = pytest.mark.processes
RUNS = []


def work(name):
    RUNS.append(name)


@pytest.fixture
def new(tmp_path):
    """Make schedulers that share a database, and have a second store in memory."""
    RUNS.clear()

    def make(kind=BackgroundScheduler, store=SQLAlchemyJobStore):
        stores = {"default": (database := store(f"sqlite:///{tmp_path}/jobs")), "memory": MemoryJobStore()}
        scheduler = kind(jobstores=stores, timezone="UTC", job_defaults={"misfire_grace_time": None})
        scheduler.engine = database.engine
        stack.callback(database.engine.dispose)
        stack.callback(lambda: kind is BackgroundScheduler and scheduler.running and scheduler.shutdown())
        return scheduler

    with ExitStack() as stack:
        yield make


@pytest.fixture
def join(zraft_client):
    def start(scheduler):
        job = run_as_singleton(zraft_client, "s", scheduler, grace_s=0.2)
        eventually("it has queued", lambda: job.is_active or job.was_standby)
        return job

    return start


async def soon(condition):
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0.01)


@pytest.mark.parametrize(
    ("outcomes", "gives_way_at"),
    [
        ("xxxxxxx", 5),
        ("xxxx.xxxxx.", None),
        ("ffffff", 5),
        ("uuuuuuuu", None),
        ("xxxNxxxxx", 8),
        ("..!", 2),
    ],
)
def test_rule_for_giving_way(monkeypatch, outcomes, gives_way_at):
    """A round a second: it succeeds, fails, meets a full store or an outage, begins a new holding, or skips a run."""
    errors = {"x": OSError("gone"), "N": OSError("gone"), "f": StoreFull("full"), "u": Unavailable("no leader")}
    found, token, rule = [], 1, rounds.Rounds("the store")
    for second, outcome in enumerate(outcomes):
        monkeypatch.setattr(rounds, "time", SimpleNamespace(monotonic=lambda now=second: now))
        rule.begin(token := token + (outcome == "N"))
        if outcome != ".":
            rule.fail(errors.get(outcome, OSError()), at_once=outcome == "!")
        found += [second] if rule.obstacle(token) else []
        assert not rule.obstacle(token + 1)
    assert next(iter(found), None) == gives_way_at


def test_holder_that_gives_way_returns_without_backoff():
    life, now = Lifecycle(100), 0
    for _ in range(4):
        while life.state is not State.RUNNING:
            life.advance(Facts(now, has_lock=True, may_run_until_ms=now + 1))
        while life.state is not State.RELEASED:
            life.advance(Facts(now, has_lock=True, has_quit=True, gives_way=True))
        now += DELAY_MIN_MS
        assert life.due_ms == now


@processes
@pytest.mark.parametrize("fault", ["fails", "hangs"])
def test_worker_without_its_job_store_gives_way_and_returns(new, join, monkeypatch, caplog, fault):
    """Users of django-apscheduler report a scheduler that lives on, and runs nothing, after it has lost its database."""
    monkeypatch.setattr(rounds, "FAILING_S", 1.0)
    monkeypatch.setattr(rounds, "HANGING_S", 2.0)
    job, standby, is_back = join(first := new()), join(second := new()), threading.Event()

    @event.listens_for(first.engine, "before_cursor_execute")
    def lose(*_):
        if not is_back.wait(PATIENCE_S * (fault == "hangs")):
            raise OSError("no route to the database")

    eventually("the handover", lambda: standby.is_active and not job.is_active)
    assert "gives up its lock" in caplog.text and ("no route" if fault == "fails" else "not answered") in caplog.text
    second.add_job(work, args=["second"])
    eventually("the standby works", lambda: RUNS == ["second"])
    is_back.set(), standby.close()
    second.add_job(work, args=["first"])
    eventually("the first works again", lambda: RUNS == ["second", "first"] and job.is_active)


@processes
def test_lone_worker_without_one_job_store_goes_on_until_another_waits(new, join, monkeypatch, zraft_client):
    monkeypatch.setattr(rounds, "FAILING_S", 0.1)
    job = join(first := new())
    token = job.token
    zraft_client.kv.put("s/note", "a plain key is no standby")

    @event.listens_for(first.engine, "before_cursor_execute")
    def lose(*_):
        raise OSError("no route to the database")

    first.add_job(work, "interval", ["tick"], seconds=0.1, jobstore="memory")
    eventually("the job in memory has run for seconds", lambda: len(RUNS) > 25)
    assert job.is_active and job.token == token
    zraft_client.kv.delete("s/note")
    standby = join(new())
    eventually("the handover", lambda: standby.is_active)


@processes
def test_lone_worker_whose_job_store_hangs_says_so(new, join, monkeypatch, caplog):
    """No job of any store runs meanwhile, and APScheduler logs nothing."""
    monkeypatch.setattr(rounds, "HANGING_S", 2.0)
    join(first := new())
    is_back = threading.Event()
    event.listen(first.engine, "before_cursor_execute", lambda *_: is_back.wait(PATIENCE_S))
    try:
        eventually("the log names the cause", lambda: "has not answered for 2 s" in caplog.text)
    finally:
        is_back.set()


@processes
def test_stored_job_of_a_starting_worker_runs_once_although_its_row_stays(new, join):
    class Locked(SQLAlchemyJobStore):
        def remove_job(self, job_id):
            raise OSError("database is locked")

    job, second = join(new(store=Locked)), new()
    second.add_job(work, "date", ["mail"], run_date=datetime.now(UTC).replace(microsecond=1), id="mail")
    join(second)
    eventually("it has run", lambda: RUNS)
    job.close()
    eventually("the row has gone", lambda: not second.get_jobs())
    second.shutdown()
    assert RUNS == ["mail"]


@processes
def test_job_that_is_added_again_after_remove_all_jobs_runs_once(new, join):
    """Programs reload their schedule in this way; see the reports on duplicate jobs of APScheduler."""
    first, second = new(), new()
    due = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=1)
    for scheduler in (first, second):
        scheduler.add_job(
            work, "date", ["mail"], run_date=due, jobstore="memory", next_run_time=None if scheduler is first else due
        )
    job = join(first)
    join(second)
    eventually("the first has named its job", lambda: first.state == STATE_RUNNING)
    first.remove_all_jobs()
    first.add_job(work, "date", ["mail"], run_date=due, jobstore="memory")
    eventually("it has run", lambda: RUNS)
    job.close()
    eventually("the standby has dropped its copy", lambda: not second.get_jobs())
    second.shutdown()
    assert RUNS == ["mail"]


def delayed(submit, gate):
    """Return a function that submits at once, but whose answer waits for `gate`."""

    def call(*arguments, **options):
        answer, late = submit(*arguments, **options), Future()
        threading.Thread(target=lambda: (gate(), late.set_result(answer.result())), daemon=True).start()
        return late

    return call


@processes
@pytest.mark.parametrize("store", ["default", "memory"])
def test_event_loop_takes_slow_answers_in_later_rounds(new, zraft_config, monkeypatch, store):
    async def scenario():
        async with AsyncClient() as client, run_as_singleton(client, "s", scheduler := new(AsyncIOScheduler)) as job:
            await soon(lambda: job.is_active and scheduler.state == STATE_RUNNING)
            for name in ("submit_entry", "submit_compare_and_set"):
                monkeypatch.setattr(
                    client._part.kv, name, delayed(getattr(client._part.kv, name), lambda: time.sleep(0.6))
                )
            for name in ("a", "b"):
                scheduler.add_job(work, args=[name], jobstore=store, misfire_grace_time=1)
                await soon(lambda name=name: name in RUNS)

    asyncio.run(scenario())
    assert RUNS == ["a", "b"]


@processes
@pytest.mark.parametrize("then", ["close", "remove"])
def test_claim_in_flight_blocks_no_event_loop(new, zraft_config, monkeypatch, then):
    """Only the loop lets the answer through. A stop still starts the claimed run, and a removed job does not run."""

    async def scenario():
        async with AsyncClient() as client, run_as_singleton(client, "s", scheduler := new(AsyncIOScheduler)) as job:
            kv, asked, answered = client._part.kv, threading.Event(), threading.Event()
            gate = lambda: (asked.set(), answered.wait())
            monkeypatch.setattr(kv, "submit_compare_and_set", delayed(kv.submit_compare_and_set, gate))
            scheduler.add_job(work, args=["claimed"], id="j", jobstore="memory")
            await soon(asked.is_set)
            if then == "close":
                job.begin_closing()
                await soon(lambda: not job.is_active)
                asyncio.get_running_loop().call_later(0.3, answered.set)
            else:
                scheduler.remove_job("j"), answered.set()
                scheduler.add_job(work, args=["later"], jobstore="memory")
                await soon(lambda: RUNS)

    asyncio.run(scenario())
    assert RUNS == ["claimed" if then == "close" else "later"]


PROGRAMS = {
    "gevent": """
from gevent import monkey; monkey.patch_all()
from apscheduler.schedulers.gevent import GeventScheduler
start(GeventScheduler(), zraft.Client())
time.sleep(600)
""",
    "twisted": """
from apscheduler.schedulers.twisted import TwistedScheduler
from twisted.internet import reactor
start(TwistedScheduler(), zraft.Client())
reactor.run()
""",
    "tornado": """
from apscheduler.schedulers.tornado import TornadoScheduler
async def main():
    async with start(TornadoScheduler(), zraft.AsyncClient()):
        await asyncio.Event().wait()
asyncio.run(main())
""",
}
START = """
import asyncio, time, zraft
from zraft.contrib.apscheduler import run_as_singleton
def start(scheduler, client):
    scheduler.add_job(lambda: print("runs", flush=True), "interval", seconds=0.1, id="tick")
    return run_as_singleton(client, "s", scheduler, fast_handover=True)
"""


@processes
@pytest.mark.parametrize("kind", PROGRAMS)
def test_scheduler_of_another_event_loop_runs_its_jobs_only_as_the_holder(zraft_client, kind):
    """The maintainer of Flask-APScheduler advises a GeventScheduler under gevent's workers."""
    _, first, rest = PROGRAMS[kind].split("\n", 2)
    with zraft_client.singleton("s", fast_handover=True) as ahead:
        eventually("the test holds the lock", lambda: ahead.is_active)
        with subprocess.Popen([sys.executable, "-c", first + START + rest], stdout=subprocess.PIPE) as program:
            try:
                eventually("it queues", lambda: len(zraft_client.locks()) == 2)
                assert not zraft_client.kv.list("s.runs/")
                ahead.close()
                assert [program.stdout.readline() for _ in range(3)] == [b"runs\n"] * 3
            finally:
                program.send_signal(signal.SIGKILL)


@processes
def test_scheduler_that_would_run_nothing_is_refused_by_name(zraft_client, monkeypatch):
    monkeypatch.setitem(sys.modules, "PySide6.QtCore", SimpleNamespace(QTimer=None))
    qt, client = importlib.import_module("apscheduler.schedulers.qt").QtScheduler, AsyncClient()
    for own, kind in ((zraft_client, qt), (zraft_client, GeventScheduler), (client, BlockingScheduler)):
        with pytest.raises(InvalidRequest, match=f"^{kind.__name__} "):
            run_as_singleton(own, "s", kind())
    asyncio.run(client.close())


@processes
@pytest.mark.parametrize("hosts", [["*"], ["another.example"]])
@pytest.mark.parametrize("kind", [BackgroundScheduler, AsyncIOScheduler])
def test_start_of_the_wrapper_decides_whether_the_host_takes_part(zraft_client, caplog, hosts, kind):
    async def scenario():
        app = flask.Flask("app")
        app.config["SCHEDULER_ALLOWED_HOSTS"] = hosts
        wrapper, runs = flask_apscheduler.APScheduler(kind(), app), []
        wrapper.add_job("j", runs.append, args=[1], misfire_grace_time=None)
        async with AsyncClient() as client, AsyncExitStack() as stack:
            job = run_as_singleton(client if kind is AsyncIOScheduler else zraft_client, "s", wrapper)
            await stack.enter_async_context(job) if kind is AsyncIOScheduler else stack.enter_context(job)
            if hosts == ["*"]:
                await soon(lambda: runs and not wrapper.get_jobs())  # APScheduler cannot remove a job after a shutdown.
                wrapper.shutdown()
            else:
                assert "has declined" in caplog.text and not (wrapper.running or job.is_active or await client.locks())

    asyncio.run(scenario())


@processes
@pytest.mark.parametrize(("given", "warns"), [("task", True), ("task and stop", False), ("function", False)])
def test_async_on_start_that_returns_gets_a_warning(zraft_config, caplog, given, warns):
    """A watch of Kubernetes' Python client has ended in silence while its program stayed the leader."""

    async def scenario():
        returned = asyncio.Event()

        async def task():
            returned.set()

        on_start, on_stop = returned.set if given == "function" else task, int if "stop" in given else None
        async with AsyncClient() as client, client.singleton("poller", on_start, on_stop):
            await returned.wait()

    with caplog.at_level(logging.WARNING):
        asyncio.run(scenario())
    assert ("run=" in caplog.text) is warns


@processes
@pytest.mark.parametrize(("holder", "code"), [("key", 125), ("lock", 124), ("once", 0)])
def test_once_without_waiting_succeeds_only_if_another_does_the_work(zraft_client, holder, code):
    """Users of Consul report names of locks that collide with plain keys."""
    with ExitStack() as stack:
        if holder == "key":
            zraft_client.kv.put("report/title", "x")
        else:
            stack.enter_context(getattr(zraft_client, holder)("report"))
        words = [sys.executable, "-m", "zraft", "once", "-n", "report", "--", "echo", "runs"]
        ended = subprocess.run(words, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout, "comes first" in ended.stderr) == (code, "", code == 124)
