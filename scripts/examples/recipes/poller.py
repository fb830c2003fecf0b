"""A background task of FastAPI in one worker only:  uvicorn --workers 4 poller:app."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI

import zraft


async def poll_forever() -> None:
    """Stand in for the work."""
    while True:
        print(f"poll by {os.getpid()}", flush=True)
        await asyncio.sleep(1)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Compete for the task while the app serves."""
    async with zraft.AsyncClient() as client, client.singleton("poller", run=poll_forever):
        yield


app = FastAPI(lifespan=lifespan)
