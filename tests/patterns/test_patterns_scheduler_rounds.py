"""Single rounds of the schedulers, with a dict in place of the cluster."""

from concurrent.futures import Future
from datetime import UTC, datetime, timedelta, timezone
from types import SimpleNamespace

import msgspec
import pytest
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from celery import Celery

from zraft.contrib.celery import Scheduler
from zraft.contrib.job_runs import Records
from zraft.contrib.job_stores import Delay, LocalStore, SharedStore
from zraft.machines.kv.commands import KeyValue


class Cluster:
    """A client whose answers come at once, unless `is_slow`."""

    limits = SimpleNamespace(key_bytes_max=4_096)

    def __init__(self):
        self.kv = self
        self.entries = {}
        self.is_slow = False

    def answer(self, result):
        future = Future()
        if not self.is_slow:
            future.set_result(result)
        return future

    def list(self, prefix):
        return [*self.entries.values()]

    def submit_entry(self, key):
        return self.answer(self.entries.get(key))

    def submit_compare_and_set(self, key, expected, value, ttl_s):
        self.entries[key] = KeyValue(key, value, 1, 1, 1)
        return self.answer(1)


@pytest.fixture
def scheduler():
    made = BackgroundScheduler(jobstores={"default": MemoryJobStore()}, timezone="UTC")
    made.start(paused=True)
    yield made
    made.shutdown()


def guarded(kind, scheduler, cluster, token=1):
    return kind(scheduler._jobstores["default"], "default", Records(cluster, "s", []), Delay(), lambda: token, True)


def due_in(store):
    return list(store.get_due_jobs(datetime.now(UTC)))


@pytest.mark.parametrize("kind", [LocalStore, SharedStore])
@pytest.mark.parametrize("grace_s", [None, 60])
def test_round_yields_a_due_job_only_to_the_lock_holder(scheduler, kind, grace_s):
    scheduler.add_job(int, id="j", misfire_grace_time=grace_s)
    assert due_in(guarded(kind, scheduler, Cluster(), token=None)) == []
    (due,) = due_in(guarded(kind, scheduler, Cluster()))
    assert due.misfire_grace_time is None if grace_s is None else due.misfire_grace_time >= grace_s


@pytest.mark.parametrize(("trigger", "remaining"), [({}, 0), ({"trigger": "interval", "hours": 1}, 1)])
def test_recorded_run_moves_its_job_on_or_removes_it(scheduler, trigger, remaining):
    cluster = Cluster()
    scheduler.add_job(int, id="j", next_run_time=datetime.now(UTC), **trigger)
    assert [len(due_in(guarded(LocalStore, scheduler, cluster))) for _ in range(2)] == [1, 0]
    assert [job.next_run_time > datetime.now(UTC) for job in scheduler.get_jobs()] == [True] * remaining


def test_round_in_an_event_loop_continues_the_one_that_still_waits(scheduler):
    cluster = Cluster()
    cluster.is_slow = True
    scheduler.add_job(int, id="j")
    store = guarded(LocalStore, scheduler, cluster)
    assert due_in(store) == []
    began = store._began
    assert (due_in(store), store._began) == ([], began)


@pytest.mark.parametrize(("zone", "offset"), [(timezone(timedelta(hours=2)), timedelta(0)), (None, None)])
def test_beat_loads_the_last_run_in_the_zone_of_its_schedule(zone, offset):
    beat = Scheduler(Celery("app", set_as_current=False), lazy=True)
    beat._client = cluster = Cluster()
    beat._lock_name = "beat"
    beat.merge_inplace({"entry": {"task": "task", "schedule": 60}})
    at = datetime(2020, 1, 1, tzinfo=zone)
    key = beat._key("entry")
    cluster.entries[key] = KeyValue(key, msgspec.json.encode({"at": at, "count": 3}), 1, 1, 1)
    beat._load()
    entry = beat.schedule["entry"]
    assert (entry.last_run_at, entry.last_run_at.utcoffset(), entry.total_run_count) == (at, offset, 3)
