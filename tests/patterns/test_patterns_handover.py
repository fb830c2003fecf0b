"""Work that ends within `grace_s` never overlaps, and zraft changes nothing in the program for that."""

import asyncio
import subprocess
import sys
import threading
import time
from contextlib import suppress

import pytest
from fastapi.concurrency import run_in_threadpool

from tests.patterns.jobs import Events, in_line
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient, Client
from zraft.errors import InvalidRequest

pytestmark = pytest.mark.processes
PATIENT = {"ttl_s": 600, "grace_s": 200}
PROGRAM = """
import asyncio, os, signal, subprocess, sys, threading, zraft
client, never, PATIENT = zraft.Client(), threading.Event(), {"ttl_s": 600, "grace_s": 200}

def held(name, work=int, **options):
    started = threading.Event()
    job = client.singleton(name, lambda: (work(), started.set()), **PATIENT, **options)
    started.wait()
    return job

async def held_by_task(name, *, has_other_task=False, has_own_block=False):
    started = asyncio.Event()
    other = has_other_task and asyncio.create_task(asyncio.Event().wait())
    async with zraft.AsyncClient() as client:
        job = client.singleton(name, started.set, **PATIENT)
        await started.wait()
        if has_own_block:
            async with job:
                pass
        if name == "kept awaited":
            await job.close()

with held("free alone"):
    pass
with zraft.Client() as own:
    own.singleton("free client", (started := threading.Event()).set, **PATIENT), started.wait()
held("kept called").close()
job = held("kept handler")
signal.signal(signal.SIGUSR1, lambda *_: job.__exit__(None, None, None))
signal.raise_signal(signal.SIGUSR1)
asyncio.run(held_by_task("kept awaited"))
asyncio.run(held_by_task("free task"))
asyncio.run(held_by_task("free task block", has_own_block=True))
asyncio.run(held_by_task("kept task", has_other_task=True))
held("kept orphan", lambda: os.system("true &")).__exit__(None, None, None)
with subprocess.Popen(["cat"], stdin=subprocess.PIPE):
    held("kept child").__exit__(None, None, None)
(thread := threading.Thread(target=never.wait, name="zraft-of-the-user")).start()
held("kept thread").__exit__(None, None, None)
held("free fast", fast_handover=True).close()
never.set(), thread.join()
import gevent
held("kept gevent").__exit__(None, None, None)
del sys.modules["gevent"]
held("free exit")
"""


def test_key_stays_unless_nothing_else_can_work_and_neither_close_nor_exit_waits(zraft_client):
    subprocess.run([sys.executable, "-c", PROGRAM], timeout=PATIENCE_S, check=True)
    keys = [each.key for each in zraft_client.kv.list()]
    assert [key.split(b"/")[0] for key in keys] == [
        b"kept " + each for each in b"awaited called child gevent handler orphan task thread".split()
    ]
    assert all(200 - PATIENCE_S < zraft_client.kv.time_left(key) <= 200 for key in keys)
    assert not zraft_client.leases.numbers()


@pytest.fixture
def older_thread():
    threading.Thread(target=(over := threading.Event()).wait, daemon=True).start()
    yield
    over.set()


@pytest.mark.parametrize("end", ["close", "client closed by the work", "failure"])
def test_next_holder_starts_a_grace_after_the_stop_began(zraft_client, older_thread, end):
    starts, go = Events(), threading.Event()

    def work():
        go.wait()
        first.close() if end == "client closed by the work" else 1 / (end == "close")

    with Client() as first:
        job = first.singleton("job", work, go.set, ttl_s=600, grace_s=1)
        eventually("the first is active", lambda: job.is_active)
        standby = zraft_client.singleton("job", lambda: starts.put(time.monotonic()))
        eventually("the standby waits", lambda: standby.was_standby)
        began = time.monotonic()
        job.close() if end == "close" else go.set()
        assert starts.next(1)[0] >= began + 1


@pytest.mark.parametrize("fast_handover", [False, True])
def test_run_that_outlasts_grace_and_client_keeps_the_lock(zraft_client, fast_handover, caplog):
    """Kubernetes' leader election has released its lease while the callback still ran."""
    over = threading.Event()
    with Client() as first:
        job = first.singleton("job", run=over.wait, ttl_s=10, grace_s=0.1, fast_handover=fast_handover)
        eventually("the first is active", lambda: job.is_active)
    standby, left = zraft_client.singleton("job"), [in_line(zraft_client, 2)[0].left_s]
    eventually("a renewal", lambda: left.append(in_line(zraft_client, 2)[0].left_s) or left[-1] > left[-2])
    assert not standby.token and "the next waits" in caplog.text
    over.set()
    eventually("the handover", lambda: standby.is_active, within_s=8)


def test_step_in_an_older_thread_of_fastapi_does_not_overlap(zraft_client):
    events, stepping, stopped = Events(), threading.Event(), threading.Event()

    def step():
        stepping.set(), stopped.wait(), time.sleep(0.3), events.put("a ends")

    async def scenario():
        await run_in_threadpool(int)
        async with AsyncClient() as client, client.singleton("job", lambda: run_in_threadpool(step), stopped.set):
            await run_in_threadpool(stepping.wait)
            zraft_client.singleton("job", **events.of("b"))

    asyncio.run(scenario())
    assert events.next(2) == ["a ends", "b starts"]


@pytest.mark.parametrize("end", ["close", "lost lock", "end of the loop"])
def test_task_that_outlasts_its_cancellation_gets_on_stop(zraft_client, end):
    """From anyio 4.17 on, a cancelled task waits for its thread, which only `on_stop` may end."""
    calls = []

    async def scenario():
        started, cancelled, stopped, ended = (asyncio.Event() for _ in range(4))

        async def work():
            started.set()
            asyncio.get_running_loop().call_later(PATIENCE_S, stopped.set)
            while not stopped.is_set():
                try:
                    await stopped.wait()
                except asyncio.CancelledError:
                    cancelled.set()
            calls.append("ends"), ended.set()

        times = PATIENT if end == "end of the loop" else {"ttl_s": 6, "grace_s": 0.2}
        job = client.singleton("job", work, lambda: (calls.append("on_stop"), stopped.set()), **times)
        await started.wait()
        zraft_client.leases.end(zraft_client.locks()[0].lease) if end == "lost lock" else job.begin_closing()
        await cancelled.wait()
        if end != "end of the loop":
            await ended.wait()
            await job.close()

    client = AsyncClient()
    asyncio.run(scenario())
    asyncio.run(client.close())
    assert calls[:3] == ["on_stop", "ends", "on_stop"]


def test_overdue_task_keeps_the_lock_while_its_loop_shuts_down(zraft_client):
    events = Events()

    async def scenario():
        started, stopped = asyncio.Event(), asyncio.Event()

        async def work():
            started.set()
            for _ in ("the stop", "the end of the loop"):
                with suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()
            await asyncio.sleep(0.5)  # Time for a standby that starts too early.
            events.put("a ends")

        async with AsyncClient() as client, client.singleton("job", work, stopped.set, grace_s=0.1):
            await started.wait()
            zraft_client.singleton("job", **events.of("b"))
        await stopped.wait()

    asyncio.run(scenario())
    assert events.next(2) == ["a ends", "b starts"]


def test_cancelled_close_still_hands_over(zraft_client):
    """Trillian has kept its lease at a shutdown, since the release got a cancelled context."""

    async def scenario():
        client, started = AsyncClient(), asyncio.Event()
        client.singleton("job", started.set, **PATIENT, fast_handover=True)
        await started.wait()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await client.close()

    asyncio.run(scenario())
    eventually("the key is gone", lambda: not [*zraft_client.kv.list()])


UNTOUCHED = """
import _posixsubprocess, os, posix, subprocess, sys, threading
hooks = []
sys.addaudithook(lambda event, _: event == "sys.addaudithook" and hooks.append(event))
owners = (os, posix, subprocess, subprocess.Popen, _posixsubprocess, threading, threading.Thread)
before = [dict(vars(each)) for each in owners]
import zraft
with zraft.Client() as client, client.lock("lock"):
    for is_fast in (False, True):
        with client.singleton(f"job {is_fast}", (started := threading.Event()).set, fast_handover=is_fast):
            started.wait()
            assert [dict(vars(each)) for each in owners] == before and not hooks
    subprocess.Popen = type("FakePopen", (), {})
    with client.singleton("faked", (started := threading.Event()).set):
        started.wait()
"""


def test_client_lock_and_singleton_leave_the_standard_library_as_it_was(zraft_config):
    subprocess.run([sys.executable, "-c", UNTOUCHED], timeout=PATIENCE_S, check=True)


def test_clients_block_raises_the_error_of_a_singleton_unless_the_program_has_read_it(zraft_client):
    async def scenario():
        async with AsyncClient() as client:
            client.singleton("job")

    zraft_client.kv.put("job/count", "1")
    with pytest.raises(InvalidRequest, match="job/count"), Client() as client:
        client.singleton("job")
    with pytest.raises(InvalidRequest, match="job/count"):
        asyncio.run(scenario())
    with pytest.raises(KeyError), Client() as client:
        raise KeyError(client.singleton("job"))
    with Client() as client:
        job = client.singleton("job")
        eventually("the error", lambda: job.error)
    with Client() as client:
        job = client.singleton("job")
        eventually("the singleton is blocked", lambda: job.was_standby)
        zraft_client.kv.delete("job/count")
        eventually("the start", lambda: job.is_active)


OVERDUE = """
import asyncio, zraft
async def main():
    async def work():
        try:
            started.set(), await asyncio.Event().wait()
        finally:
            await asyncio.Event().wait()
    started = asyncio.Event()
    async with zraft.AsyncClient() as client, client.singleton("job", work, ttl_s=600, grace_s=0.1):
        await started.wait()
asyncio.run(main())
"""


def test_exit_releases_the_lock_of_an_overdue_task_that_has_ended_with_its_loop(zraft_client):
    subprocess.run([sys.executable, "-c", OVERDUE], timeout=PATIENCE_S, check=True)
    assert not zraft_client.kv.list()


def test_program_can_still_clear_the_error(zraft_client):
    zraft_client.kv.put("job/count", "1")
    with Client() as client, client.singleton("job") as job:
        job.close()
        assert isinstance(job.error, InvalidRequest)
        job.error = None
