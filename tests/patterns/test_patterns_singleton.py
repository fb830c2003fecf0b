"""A singleton starts, stops and moves as its page says."""

import asyncio
import multiprocessing
import subprocess
import sys
import threading
import time

import pytest

from tests.patterns.jobs import Events, in_line
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient, Client
from zraft.errors import ConfigError, WrongArgument

pytestmark = pytest.mark.processes


def test_close_hands_over_with_a_higher_token(zraft_client):
    events, other, began_ms = Events(), Client(), time.time() * 1_000 - 1
    first = other.singleton("job", **events.of("a"))
    assert events.next(1) == ["a starts"]
    with zraft_client.singleton("job", **events.of("b")) as second:
        assert [(each.kind, each.holds) for each in in_line(zraft_client, 2)] == [("singleton", n) for n in (1, 0)]
        assert first.is_active and not second.is_active and second.token == 0
        closed_ms = time.time() * 1_000 - 1
        other.close()
        assert events.next(2) == ["a stops", "b starts"] and second.token > first.token > 0
        assert second.is_active and not first.is_active and in_line(zraft_client, 1)[0].since_ms >= closed_ms > began_ms
    assert events.next(1) == ["b stops"] and not zraft_client.locks()


def test_it_stops_and_queues_again_when_its_lock_is_taken_away(zraft_client):
    events = Events()
    zraft_client.singleton("job", **events.of("a"))
    assert events.next(1) == ["a starts"]
    zraft_client.leases.end(in_line(zraft_client, 1)[0].lease)
    assert events.next(2) == ["a stops", "a starts"]


def test_failure_is_logged_and_the_delay_grows(zraft_client, caplog):
    starts, stops = Events(), Events()

    def fail():
        starts.put(time.monotonic())
        sys.exit("no database")

    with zraft_client.singleton("job", fail, lambda: stops.put(1), fast_handover=True):
        first, second, third = starts.next(3)
        assert second - first >= 1 and third - second >= 2 and stops.qsize() >= 2 and "no database" in caplog.text
        with zraft_client.singleton("job") as other:
            eventually("another gets its turn", lambda: other.is_active)


def test_start_that_outlasts_the_stop_is_stopped_again_before_the_next_begins(zraft_client):
    events, may_return = Events(), threading.Event()

    def start():
        events.put("a begins")
        may_return.wait(PATIENCE_S)
        events.put("a has begun")

    job = zraft_client.singleton("job", start, lambda: (events.put("a stops"), may_return.set()), fast_handover=True)
    assert events.next(1) == ["a begins"]
    zraft_client.singleton("job", **events.of("b"))
    job.close()
    assert events.next(4) == ["a stops", "a has begun", "a stops", "b starts"]


def test_callback_may_close_it(zraft_client):
    jobs, events = Events(), Events()

    def close():
        jobs.next(1)[0].close()

    jobs.put(zraft_client.singleton("job", close, lambda: events.put("stops")))
    assert events.next(1) == ["stops"]
    eventually("it has left the line", lambda: not zraft_client.locks())


def test_mistakes_are_refused_at_the_call(zraft_client):
    with pytest.raises(ConfigError, match=r"ttl_s 5 is too short for grace_s 3.*give 9.1"):
        zraft_client.singleton("job", ttl_s=5)
    with pytest.raises(WrongArgument, match="AsyncClient"):
        zraft_client.singleton("job", asyncio.sleep)
    with pytest.raises(WrongArgument, match="without"):
        zraft_client.singleton("job", print, 5)


PROGRAM = """
import os, sys, threading, zraft
started = threading.Event()
job = zraft.Client().singleton("job", started.set, lambda: print("stops", flush=True))
started.wait()
if os.fork() == 0:
    sys.exit(print("child", job.is_active, flush=True))
os.wait()
print("parent", job.is_active, flush=True)
"""


def test_fork_leaves_it_alone_and_a_clean_exit_hands_over(zraft_client):
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout == "child False\nparent True\nstops\n" and not zraft_client.locks()


def test_key_that_blocks_it_is_named_without_a_setup_of_logging(zraft_client):
    zraft_client.kv.increment("job/count")
    program = "import sys, zraft; zraft.Client().singleton('job'); sys.stdin.read()"
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stderr=subprocess.PIPE) as child:
        assert b"waits for the key job/count" in child.stderr.readline()


def hold_briefly():
    started = threading.Event()
    Client().singleton("job", started.set)
    started.wait()


def test_child_of_multiprocessing_hands_over_at_its_end(zraft_client):
    (child := multiprocessing.get_context("fork").Process(target=hold_briefly)).start()
    child.join(PATIENCE_S)
    assert child.exitcode == 0 and not zraft_client.locks()


def test_task_has_ended_before_the_next_begins_and_a_failed_one_moves(zraft_config, caplog):
    async def scenario():
        events = asyncio.Queue()

        async def work():
            try:
                await events.put("a starts")
                await asyncio.Event().wait()
            finally:
                await client.kv.put("last", b"words")
                await events.put("a ends")

        async def fail():
            await events.put("b starts")
            raise KeyError("broken")

        async with AsyncClient() as client:
            async with client.singleton("job", work, fast_handover=True) as job:
                assert await events.get() == "a starts" and job.is_active and job.token
                client.singleton("job", fail, lambda: events.put("b stops"), fast_handover=True)
            assert [await events.get() for _ in range(4)] == ["a ends", "b starts", "b stops", "b starts"]

    asyncio.run(asyncio.wait_for(scenario(), PATIENCE_S))
    assert "broken" in caplog.text


def test_loop_that_ends_without_a_close_hands_over(zraft_client):
    async def forget():
        started = asyncio.Event()
        AsyncClient().singleton("job", started.set)
        await started.wait()

    asyncio.run(forget())
    eventually("the lock is free", lambda: not zraft_client.locks())


def test_it_outlasts_an_election_and_stops_a_grace_before_the_lease_can_end(three):
    events, stopped = Events(), Events()
    with Client(three.file) as client:
        job = client.singleton("job", lambda: events.put("starts"), lambda: stopped.put(time.monotonic()))
        assert events.next(1) == ["starts"]
        three.control_line("stop", leader := three.leader())
        eventually("there is another leader", lambda: three.leader() != leader)
        three.control_line("start", leader)
        assert job.is_active and stopped.empty()
        three.control_line("partition", "n1", "n2", "n3")
        cut = time.monotonic()
        assert stopped.next(1)[0] - cut < 10 * 0.9 / 1.1 - 3 + 0.5 and not job.is_active
        three.control_line("heal")
        assert events.next(1) == ["starts"]
