"""A singleton inside real programs: their pools, threads, servers and exits."""

import asyncio
import json
import logging
import os
import socket
import socketserver
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.patterns.jobs import Events, in_line
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.ports import free_port
from zraft import AsyncClient, Client, run_node
from zraft.admin.key_file import create_key_file
from zraft.errors import AccessDenied, InvalidRequest, TooLarge, WrongArgument

pytestmark = pytest.mark.processes
PATIENT = {"ttl_s": 200, "grace_s": 60}
POOL = """
import multiprocessing, sys, threading, zraft
multiprocessing.set_start_method("fork")  # Otherwise the pool cannot find `loop`.
started, stop = threading.Event(), multiprocessing.get_context("fork").Event()
def loop():
    stop.wait()
job = zraft.Client().singleton("job", started.set, lambda: (print("stops", flush=True), stop.set()))
started.wait()
import concurrent.futures
pool = getattr(concurrent.futures, sys.argv[1])(1)
pool.submit(loop)
if sys.argv[2:]:
    threading.Thread(target=lambda: (stop.wait(1.2), print(job.is_active, flush=True))).start()
"""


@pytest.mark.parametrize("words", ["ThreadPoolExecutor", "ProcessPoolExecutor", "ThreadPoolExecutor lives-on"])
def test_exit_stops_the_work_before_pools_are_joined_but_after_own_threads(zraft_client, words):
    command = [sys.executable, "-c", POOL, *words.split()]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=True)
    assert (done.stdout, done.stderr) == ("True\n" * (" " in words) + "stops\n", "") and not zraft_client.locks()


def test_async_handover_waits_for_slow_cleanup(zraft_config, tmp_path, caplog):
    async def scenario():
        started = asyncio.Event()

        async def work():
            try:
                asyncio.get_running_loop().call_later(0.01, started.set)
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0.5)
                (tmp_path / "done").touch()

        async with AsyncClient() as client, client.singleton("job", work, **PATIENT, fast_handover=True):
            await started.wait()
        assert (tmp_path / "done").exists() and "grace_s" not in caplog.text

    asyncio.run(scenario())


@pytest.mark.parametrize("is_async", [False, True])
def test_blocking_server_serves_again_after_a_lost_lock_and_after_its_own_end(zraft_client, is_async):
    stops = []

    def use(job):
        for end in (lambda: zraft_client.leases.end(in_line(zraft_client, 1)[0].lease), server.shutdown, None):
            with socket.create_connection(server.server_address, PATIENCE_S) as connection:
                assert connection.recv(1) == b""
            if end is not None:
                token = job.token
                end()
                eventually("the next turn", lambda token=token: job.token > token)

    async def scenario():
        async with AsyncClient() as client, client.singleton("job", **callbacks) as job:
            await asyncio.to_thread(use, job)

    with socketserver.TCPServer(("127.0.0.1", 0), socketserver.BaseRequestHandler) as server:
        callbacks = {"run": lambda: server.serve_forever(0.01), "on_stop": lambda: stops.append(server.shutdown())}
        callbacks["fast_handover"] = True
        if is_async:
            asyncio.run(scenario())
        else:
            with zraft_client.singleton("job", **callbacks) as job:
                use(job)
    assert len(stops) == 3


def test_coroutine_that_returns_ends_its_turn(zraft_config):
    async def scenario():
        stopped, started = asyncio.Event(), asyncio.Event()
        async with (
            AsyncClient() as client,
            client.singleton("job", run=lambda: asyncio.sleep(0), on_stop=stopped.set, grace_s=0.5),
        ):
            await stopped.wait()
            client.singleton("job", started.set)
            await started.wait()

    asyncio.run(asyncio.wait_for(scenario(), PATIENCE_S))


def test_blocking_on_start_is_told_of_run_and_a_standby_names_the_holder_once(zraft_client, caplog):
    caplog.set_level(logging.INFO, "zraft.singleton")
    stop = threading.Event()
    with zraft_client.singleton("job", stop.wait, stop.set, fast_handover=True) as first:
        eventually("the first is active", lambda: first.is_active)
        with zraft_client.singleton("job") as second:
            eventually("the second waits", lambda: second.was_standby)
            third = zraft_client.singleton("job")
            eventually("the third waits", lambda: third.was_standby)
    eventually("the third is active", lambda: third.is_active)
    assert caplog.text.count(f"waits for pid {os.getpid()} on") == 2 and caplog.text.count("as run=") == 1


def test_singleton_that_cannot_start_says_why(zraft_client):
    with pytest.raises(TooLarge):
        zraft_client.singleton("j" * zraft_client.limits.key_bytes_max)
    with pytest.raises(WrongArgument, match="either"):
        zraft_client.singleton("job", print, run=print)
    zraft_client.kv.put("job/count", "1")
    with zraft_client.singleton("job") as job:
        assert "job/count" in str(eventually("the error", lambda: job.error))
        zraft_client.kv.delete("job/count")
        eventually("the turn", lambda: job.is_active)


def test_name_outside_the_prefix_is_raised_at_the_end_of_the_block(tmp_path):
    async def scenario():
        async with AsyncClient(key) as client, client.singleton("job"):
            pass

    ends = {end: f"tcp://127.0.0.1:{free_port()}" for end in ("peer", "client", "events")}
    subprocess.run([sys.executable, "-m", "zraft", "secret", "create", tmp_path / "secret"], check=True)
    (file := tmp_path / "cluster.yaml").write_text(
        json.dumps({"nodes": [{"id": "n1", **ends}], "security": {"secret_file": "secret"}})
    )
    with run_node(file, "n1") as node:
        create_key_file(node.config, key := tmp_path / "key", "app", "write", prefix=b"app/", timeout_s=PATIENCE_S)
        with Client(key, timeout_s=PATIENCE_S) as client:
            with pytest.raises(AccessDenied), client.singleton("job"):
                pass
            with pytest.raises(AccessDenied), Client(key, timeout_s=PATIENCE_S) as other:
                other.singleton("job")
            with pytest.raises(KeyError), client.singleton("job") as job:
                raise KeyError(eventually("the error", lambda: job.error))
        with pytest.raises(AccessDenied):
            asyncio.run(scenario())


def test_endless_wait_for_the_own_name_is_an_error_inside_the_work(zraft_client, caplog):
    outcomes = Events()

    def work():
        for block in (zraft_client.once("job"), zraft_client.lock("job"), zraft_client.semaphore("job", 2)):
            with pytest.raises(InvalidRequest, match="its own name"), block:
                pass
        outcomes.put(zraft_client.lock("job").acquire(0.01))

    async def scenario():
        async with AsyncClient() as client, client.singleton("job", lambda: asyncio.to_thread(work), grace_s=1):
            assert await asyncio.to_thread(outcomes.next, 1) == [False]

    asyncio.run(scenario())
    with ThreadPoolExecutor(1) as pool:
        with zraft_client.singleton("job", work, grace_s=0):
            assert outcomes.next(1) == [False]
            eventually("on_start has returned", lambda: "zraft-singleton job," not in str(threading.enumerate()))
            outside = pool.submit(zraft_client.lock("job").acquire)
            eventually("the warning", lambda: "gives up its singleton job" in caplog.text)
        assert outside.result()
