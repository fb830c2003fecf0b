"""A FastAPI application under uvicorn with two workers, through a killed leader and a loss of quorum."""

import asyncio
import re
import sys
import threading
from collections import Counter
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import pytest
from fastapi import Depends, FastAPI, Request

import zraft
from tests.patterns.programs import get
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.ports import free_port
from zraft.supervisor.control import listens

ROUTES = ("sync_lock", "sync_slot", "async_lock", "async_slot")
CALLERS_PER_ROUTE = 3
ANSWERS_PER_PHASE = 20


@pytest.fixture
def zraft_config(three, monkeypatch):
    """Give the programs a cluster that the test may break."""
    monkeypatch.setenv("ZRAFT_CONFIG", str(three.file))


class Load:
    """Concurrent requests to all routes. A request that hangs, or fails with another status than 503, is an error."""

    def __init__(self, url):
        self._url = url
        self._served = []
        self._ends = threading.Event()
        routes = ROUTES * CALLERS_PER_ROUTE
        self._pool = ThreadPoolExecutor(len(routes))
        self._callers = [self._pool.submit(self._call, route, Random(seed)) for seed, route in enumerate(routes)]

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self._ends.set()
        self._pool.shutdown()
        self._raise_errors()

    def await_answers(self):
        """Wait until each route has served further requests, and has done so in both workers."""
        self._served.clear()

        def is_enough():
            self._raise_errors()
            served = self._served.copy()
            counts = Counter(route for route, _ in served)
            return len(set(served)) == 2 * len(ROUTES) and min(counts.values()) >= ANSWERS_PER_PHASE

        eventually(lambda: f"all routes answer: {Counter(self._served.copy())}", is_enough, 2 * PATIENCE_S)

    def _call(self, route, random):
        while not self._ends.is_set():
            seconds = random.choice([0, 0, 0.01, 0.1])  # Short requests must end while long ones work.
            status, worker, _ = get(f"{self._url}/{route}?seconds={seconds}")
            assert status in (200, 503), route
            if status == 200:
                self._served.append((route, worker))

    def _raise_errors(self):
        for caller in self._callers:
            if caller.done():
                caller.result()


def holders(records):
    """Return the worker that holds each thing now; fail if one ever had two holders."""
    held = {}
    for line in records.read_text().split("\n")[:-1]:
        worker, verb, thing = line.split()
        assert thing in ("poller", "lock", "slot-0", "slot-1")
        if verb == "takes":
            assert thing not in held, f"{thing} has two holders"
            held[thing] = int(worker)
        else:
            del held[thing]
    return held


@pytest.mark.processes
@pytest.mark.timeout(600)
def test_fastapi_application_stays_exclusive_and_responsive_through_faults(three, programs):
    records = programs.place / "records"
    records.touch()
    port = free_port()
    options = ("--workers=2", f"--port={port}", "--timeout-worker-healthcheck=40", "--no-access-log")
    server = programs.start(sys.executable, "-m", "uvicorn", *options, "tests.patterns.web_service:app")
    programs.found("Application startup complete", 2)
    eventually("the server listens", lambda: listens(f"tcp://127.0.0.1:{port}"))

    with Load(f"http://127.0.0.1:{port}") as load:
        load.await_answers()
        three.control_line("kill", three.leader())
        load.await_answers()
        eventually("the singleton runs", lambda: "poller" in holders(records))

        three.control_line("partition", "n1", "n2", "n3")
        eventually("the singleton stops without a quorum", lambda: "poller" not in holders(records))
        three.control_line("heal")
        load.await_answers()

    def is_one_singleton_left():
        entries = client.locks()
        holding = [{"poller": each.pid} for each in entries if each.holds]
        return len(entries) == len({each.pid for each in entries}) == 2 and holding == [holders(records)]

    with three.client() as client:
        eventually(lambda: f"one worker polls, and the other waits: {client.locks()}", is_one_singleton_left)
    server.terminate()
    server.wait(PATIENCE_S)
    assert holders(records) == {}
    assert "Traceback" not in programs.output, programs.output


@pytest.mark.processes
def test_dependency_of_the_manual_answers_with_an_error_after_a_lost_lock(zraft_config):
    manual = (Path(zraft.__file__).parent / "docs/python/recipes.md").read_text()
    (example,) = re.findall(r"```py\n(async def locked.*?)```", manual, re.DOTALL)
    app, sent = FastAPI(), []

    async def send(message):
        sent.append(message)

    async def scenario():
        async with zraft.AsyncClient() as client:

            async def lose():
                await client.kv.delete((await client.locks("report"))[0].key)

            app.state.lock = client.lock("report")
            names = {"app": app, "lose": lose, "AsyncIterator": AsyncIterator, "Depends": Depends, "Request": Request}
            exec(example.replace('return "done"', 'await lose(); return "done"'), names)
            request = {"type": "http", "method": "POST", "path": "/report", "headers": [], "query_string": b""}
            with pytest.raises(zraft.LockLost):
                await app(request, asyncio.Event().wait, send)

    asyncio.run(scenario())
    assert sent[0]["status"] == 500
