"""APScheduler and Celery beat run each job once."""

import asyncio
import shutil
import signal
import subprocess
import threading
from concurrent.futures import Future
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
import redis
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.schedulers.blocking import BlockingScheduler
from celery import Celery
from kombu.transport import filesystem

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.ports import free_port
from zraft import AsyncClient
from zraft.contrib import celery, rounds
from zraft.contrib.apscheduler import run_as_singleton
from zraft.errors import ConfigError, OutcomeUnknown

pytestmark = pytest.mark.processes
NEVER_TOO_LATE = {"timezone": "America/New_York", "job_defaults": {"misfire_grace_time": None, "coalesce": False}}


def test_no_kind_of_job_is_repeated_at_a_handover(zraft_client):
    runs, pulses, jobs, due = [], [], [], datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=3)
    daily = {"hour": due.hour, "minute": due.minute, "second": due.second, "timezone": "UTC"}
    with ExitStack() as stack:
        for worker in range(3):
            scheduler, soon = BackgroundScheduler(**NEVER_TOO_LATE), datetime.now(UTC).replace(microsecond=worker + 1)
            for name in ("cron", "twin"):
                scheduler.add_job(runs.append, "cron", [name], **daily)
            scheduler.add_job(runs.append, "cron", ["jitter"], id="j" * 5_000, jitter=0.2, **daily)
            scheduler.add_job(runs.append, "interval", ["interval"], days=1, start_date=soon + timedelta(seconds=3))
            scheduler.add_job(runs.append, "date", ["date"], run_date=due)
            scheduler.add_job(runs.append, args=["now"])
            scheduler.add_job(runs.append, "date", [f"own {worker}"], run_date=soon)
            scheduler.add_job(
                runs.append, "interval", ["moved"], id="m", days=1, start_date=due - timedelta(days=worker)
            )
            scheduler.add_job(pulses.append, "interval", [worker], seconds=0.1)
            jobs.append(run_as_singleton(zraft_client, "s", scheduler, grace_s=0.2))
            stack.callback(scheduler.shutdown)
            eventually("it has queued", lambda: len(zraft_client.locks()) == len(jobs))
        for worker, job in enumerate(jobs):
            eventually(lambda: str(runs), lambda worker=worker: len(runs) >= 8 + worker and pulses.count(worker) >= 3)
            job.close()
    assert sorted(runs) == [
        "cron",
        "date",
        "interval",
        "jitter",
        "moved",
        "now",
        "own 0",
        "own 1",
        "own 2",
        "twin",
    ] and pulses == sorted(pulses)


def test_restart_repeats_no_dated_job_and_a_lost_answer_skips_none(zraft_client, monkeypatch):
    runs, due, swap = [], datetime.now(UTC).replace(microsecond=0), zraft_client.kv.submit_compare_and_set
    lost = set()

    def lose_answer(key, revision, value, **options):
        answer = swap(key, revision, value, **options)
        if value not in lost and answer.result():
            lost.add(value)
            (answer := Future()).set_exception(OutcomeUnknown("no answer"))
        return answer

    monkeypatch.setattr(zraft_client.kv, "submit_compare_and_set", lose_answer)
    for count in (2, 3):
        scheduler = BlockingScheduler(**NEVER_TOO_LATE)
        scheduler.add_job(runs.append, "date", ["dated"], run_date=due)
        scheduler.add_job(runs.append, args=["start"])
        run = partial(run_as_singleton, zraft_client, "s", scheduler, grace_s=0.2)
        (thread := threading.Thread(target=run, daemon=True)).start()
        eventually("the jobs have run", lambda count=count, own=scheduler: len(runs) >= count and not own.get_jobs())
        scheduler.shutdown()
        thread.join()
        eventually("the shutdown ends the turn", lambda: not zraft_client.locks())
    assert sorted(runs) == ["dated", "start", "start"]


def test_coroutine_job_ends_before_the_handover(zraft_config):
    async def scenario():
        scheduler, began, ended = AsyncIOScheduler(**NEVER_TOO_LATE), asyncio.Event(), asyncio.Event()

        async def work():
            began.set()
            await asyncio.sleep(0.3)
            ended.set()

        scheduler.add_job(work)
        async with AsyncClient() as client, run_as_singleton(client, "s", scheduler):
            await began.wait()
        assert ended.is_set()

    asyncio.run(asyncio.wait_for(scenario(), PATIENCE_S))


@pytest.fixture
def beat(zraft_config, tmp_path, monkeypatch):
    """Make beats whose entries are daily, and due once."""
    monkeypatch.setattr(celery, "LOOK_S", 0.02)
    monkeypatch.setattr(rounds, "FAILING_S", 0.5)

    def make(*names, broker="filesystem://localhost/", folder=".", settings=(), **more):
        app = Celery("t" * 5_000, broker=broker, set_as_current=False)
        folders = ("data_folder_in", "data_folder_out")
        app.conf.broker_transport_options = dict.fromkeys(folders, str(tmp_path / folder)) | {
            "control_folder": tmp_path
        }
        app.conf.update(settings)
        entry = {"task": "t", "schedule": 86_400, "last_run_at": datetime(2020, 1, 1, tzinfo=UTC), **more}
        app.conf.beat_schedule = dict.fromkeys(names, entry)
        return stack.enter_context(closing(celery.Scheduler(app)))

    with ExitStack() as stack:
        yield make


def until_idle(scheduler):
    eventually("nothing is due", lambda: scheduler.tick() > 1)


@pytest.mark.parametrize("fault", ["refused", "unmounted", "no answer"])
def test_beat_that_cannot_send_hands_over_and_the_run_is_sent_once(beat, zraft_client, tmp_path, caplog, fault):
    faults = {"refused": {"broker": f"amqp://127.0.0.1:{free_port()}"}, "unmounted": {"folder": "gone"}}
    first, put = beat("e" * 6_000, **faults.get(fault, {})), filesystem.Channel._put
    eventually("the first has queued", zraft_client.locks)
    second = beat("e" * 6_000)
    eventually("the second has queued", lambda: len(zraft_client.locks()) == 2)

    def put_and_fail(*arguments, **options):
        raise ConnectionResetError(put(*arguments, **options))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(filesystem.Channel, "_put", put_and_fail)
        eventually("the first gives up", lambda: first.tick() >= 0 and "gives up its lock" in caplog.text)
    until_idle(second)
    assert len([*tmp_path.glob("*.msg")]) == 1


def test_entry_that_no_beat_can_send_does_not_end_the_turn(beat, caplog):
    until_idle(beat("a", args=[object()]))
    assert caplog.text.count("Message Error") == 1 and "gives up" not in caplog.text


def test_standby_of_another_project_exits_unless_it_has_a_name(beat):
    until_idle(active := beat("a", "b"))
    for standby in (beat("b", "c"), beat(), beat("x", settings={"zraft_beat_name": active._name})):
        eventually("it waits", lambda standby=standby: standby._job.was_standby)
        assert {standby.tick() for _ in range(15)} == {0}
    standby = beat("x")
    eventually("it waits", lambda: standby._job.was_standby)
    assert {standby.tick() for _ in range(11)} == {0}, "the lock of a killed beat lasts for ten ticks"
    with pytest.raises(ConfigError, match="zraft_beat_name"):
        standby.tick()


def test_removed_entries_are_forgotten(beat, zraft_client):
    until_idle(active := beat("a", "b"))
    active.close()
    until_idle(beat("b"))
    assert {each.key.partition(b".runs/")[2] for each in zraft_client.kv.list()} == {
        b"",
        b"b",
        b"celery.backend_cleanup",
    }


@pytest.fixture
def redis_server(tmp_path):
    if not shutil.which("redis-server"):
        pytest.skip("needs redis-server; a beat with a silent broker is untested")
    port = free_port()
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE) as server:
        try:
            assert any(b"Ready to accept" in line for line in server.stdout)
            yield server, f"redis://127.0.0.1:{port}/0"
        finally:
            server.kill()


def test_beat_with_a_silent_redis_hands_over_and_the_run_is_sent_once(beat, redis_server, zraft_client, caplog):
    server, url = redis_server
    first = beat("a", broker=url, settings={"result_backend": url})
    eventually("the first has queued", zraft_client.locks)
    second = beat("a", broker=url, settings={"result_backend": url})
    eventually("the second has queued", lambda: len(zraft_client.locks()) == 2)
    server.send_signal(signal.SIGSTOP)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(celery, "BROKER_TIMEOUT_S", 0.2)
        eventually("the first gives up", lambda: first.tick() >= 0 and "gives up its lock" in caplog.text)
    server.send_signal(signal.SIGCONT)
    until_idle(second)
    with redis.Redis.from_url(url) as broker:
        assert broker.llen("celery") == 1


def test_beat_does_not_wait_for_a_silent_result_backend(beat, redis_server, tmp_path):
    server, url = redis_server
    server.send_signal(signal.SIGSTOP)
    until_idle(beat("a", settings={"result_backend": url}))
    assert len([*tmp_path.glob("*.msg")]) == 1


def test_beat_keeps_the_timeouts_of_the_app(beat):
    settings = {"broker_transport_options": {"socket_timeout": 60}}
    scheduler = beat(broker=f"redis://127.0.0.1:{free_port()}", settings=settings)
    assert scheduler.connection.transport_options == {"socket_timeout": 60, "socket_connect_timeout": 5}
    assert scheduler.app.conf.broker_transport_options == {"socket_timeout": 60}


def test_beat_warns_if_it_replaces_a_configured_scheduler(beat, caplog):
    beat()
    for own in (
        "zraft.contrib.celery:Scheduler",
        "zraft.contrib:Scheduler",
        "celery.beat.PersistentScheduler",
        celery.Scheduler,
    ):
        beat(settings={"beat_scheduler": own})
    assert "beat_scheduler" not in caplog.text
    beat(settings={"beat_scheduler": "django_celery_beat.schedulers:DatabaseScheduler"})
    assert "DatabaseScheduler" in caplog.text and "zraft lock" in caplog.text
