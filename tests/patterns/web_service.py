"""A FastAPI application with a singleton, and with a shared lock and semaphore in both kinds of dependencies.

All workers append to the file ``records``, so the order of its lines is the order of the events.
"""

import asyncio
import os
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated

from fastapi import Depends, FastAPI, Response

import zraft

client = zraft.Client()
lock = client.lock("report")
semaphore = client.semaphore("gpus", 2)


def record(verb, thing):
    with Path("records").open("a") as records:
        records.write(f"{os.getpid()} {verb} {thing}\n")


async def fail():
    raise ValueError


async def poll():
    """Catch the error of a task group first, which must not count as a cancellation of the task."""
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
    except* ValueError:
        record("takes", "poller")
    try:
        await asyncio.Event().wait()
    finally:
        record("gives", "poller")


@asynccontextmanager
async def lifespan(app):
    async with zraft.AsyncClient() as async_client, async_client.singleton("poller", run=poll):
        app.state.lock = async_client.lock("report")
        app.state.semaphore = async_client.semaphore("gpus", 2)
        yield


app = FastAPI(lifespan=lifespan)


@app.exception_handler(zraft.Unavailable)
@app.exception_handler(zraft.OutcomeUnknown)
async def unavailable(request, error):
    return Response(status_code=503)


def sync_lock():
    with lock:
        yield "lock"


def sync_slot():
    with semaphore as held:
        yield f"slot-{held.slot}"


async def async_lock():
    async with app.state.lock:
        yield "lock"


async def async_slot():
    async with app.state.semaphore as held:
        yield f"slot-{held.slot}"


def add_route(dependency):
    @app.get(f"/{dependency.__name__}")
    async def work(seconds: float, thing: Annotated[str, Depends(dependency)]):
        record("takes", thing)
        await asyncio.sleep(seconds)
        record("gives", thing)
        return os.getpid()


for each in (sync_lock, sync_slot, async_lock, async_slot):
    add_route(each)
