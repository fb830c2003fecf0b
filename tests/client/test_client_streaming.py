"""The recipe's advice for a `StreamingResponse` holds: an asynchronous generator releases its lock at a hang-up."""

import asyncio

import pytest

from tests.client.fake_store import fake_store
from tests.support.awaiting import PATIENCE_S
from zraft import AsyncClient

cluster = pytest.fixture(fake_store)


def test_lock_of_an_asynchronous_generator_is_released_when_the_reader_hangs_up(cluster):
    responses = pytest.importorskip("fastapi.responses")

    async def rows(client):
        async with client.lock("job", 600):
            yield b"first row"
            await asyncio.Event().wait()

    async def main():
        has_read = asyncio.Event()

        async def send(message):
            if message.get("body"):
                has_read.set()

        async def receive():
            await has_read.wait()
            assert await client.kv.list("job/")
            return {"type": "http.disconnect"}

        async with AsyncClient(cluster.config, timeout_s=PATIENCE_S) as client:
            await responses.StreamingResponse(rows(client))({"type": "http"}, receive, send)
            assert await client.lock("job", 600).acquire(PATIENCE_S)

    asyncio.run(main())
