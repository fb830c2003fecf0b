"""A snapshot whose client leaves while the gateway fetches it."""

import asyncio
import gc
from types import SimpleNamespace

import pytest

from zraft.errors import Unavailable
from zraft.gateway.etcd import maintenance
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import Code, Failure


class SlowBackend:
    """Fetches a backup only once it is told how that ends."""

    config = node = None

    def __init__(self):
        self.began, self.ending = asyncio.Event(), asyncio.Future()

    async def run(self, function, config, file, **named):
        self.file = file
        self.began.set()
        if error := await self.ending:
            raise error
        return file.write(b"backup")


async def leave_during_fetch(error):
    complaints, sent, backend, room = [], asyncio.Queue(), SlowBackend(), asyncio.Semaphore(1)
    asyncio.get_running_loop().set_exception_handler(lambda _, complaint: complaints.append(complaint))
    member = SimpleNamespace(backend=backend, settings=SimpleNamespace(timeout_s=5))
    call = SimpleNamespace(common=SimpleNamespace(snapshots=room), member=member)
    first = asyncio.create_task(maintenance.snapshot(call, pb.Empty(), sent.put))
    await backend.began.wait()
    first.cancel()
    await asyncio.wait([first])
    assert first.cancelled() and not backend.ending.cancelled() and not backend.file.closed
    with pytest.raises(Failure) as refused:
        await maintenance.snapshot(call, pb.Empty(), sent.put)
    assert refused.value.code == Code.RESOURCE_EXHAUSTED
    backend.ending.set_result(error)
    async with room:
        assert backend.file.closed and sent.empty()
    member.backend = SlowBackend()
    member.backend.ending.set_result(None)
    await maintenance.snapshot(call, pb.Empty(), sent.put)
    assert sent.get_nowait().blob == b"backup"
    assert member.backend.file.closed and not room.locked()
    del first, backend, error
    gc.collect()
    assert complaints == []


@pytest.mark.parametrize("error", [None, Unavailable("no leader")])
def test_fetch_keeps_its_file_and_its_turn_until_it_ends(error):
    asyncio.run(asyncio.wait_for(leave_during_fetch(error), 60))
