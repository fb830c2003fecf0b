"""Many open pages and busy programs at one gateway do not disturb the cluster, and cost the gateway no more and more memory."""

import asyncio
import re
import sys
import time
from collections import Counter
from contextlib import suppress

import pytest

from tests.promises.promises_memory import MIB, SECONDS, memory, unanswered
from tests.support.awaiting import PATIENCE_S
from tests.support.cluster_rig import Cluster
from tests.support.measuring import figures, size
from tests.support.sandbox import Sandbox

pytestmark = pytest.mark.processes

PAGES, PROGRAMS = size(20, 200), size(20, 200)
EVERY_S = 0.2
"""Each program sends five requests a second."""
PATHS = ("/nodes", "/api/v1/raft/", "/leaders", "/get_broker/", "/health", "/metrics", "/nodes/position")


class Load:
    """Pages and programs, all in one event loop."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.codes: Counter[str] = Counter()
        """How many answers each status line had."""
        self.scenes = [0] * PAGES
        """How many events each page has got."""
        self.slowest_s = 0.0

    async def run(self) -> None:
        """Keep all busy for the time."""
        tasks = [asyncio.create_task(self.page(number)) for number in range(PAGES)]
        tasks += [asyncio.create_task(self.program(number)) for number in range(PROGRAMS)]
        done, _ = await asyncio.wait(tasks, timeout=SECONDS, return_when=asyncio.FIRST_EXCEPTION)
        for task in tasks:
            task.cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.gather(*tasks)
        for task in done:
            task.result()

    async def page(self, number: int) -> None:
        """Read the stream of one page."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        writer.write(b"GET /live HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b" 200 " in await reader.readline()
        while line := await reader.readline():
            self.scenes[number] += line.startswith(b"data:")
        raise AssertionError("the gateway has ended the stream of a page")

    async def program(self, number: int) -> None:
        """Send requests over one connection, at a steady rate."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        due = time.monotonic() + EVERY_S * number / PROGRAMS
        while True:
            for path in PATHS:
                await asyncio.sleep(max(0.0, due - time.monotonic()))
                due += EVERY_S
                began = time.monotonic()
                writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
                head = await reader.readuntil(b"\r\n\r\n")
                length = re.search(rb"(?i)content-length: (\d+)", head)
                assert length is not None, head
                await reader.readexactly(int(length[1]))
                self.codes[head.split(b" ", 2)[1].decode()] += 1
                self.slowest_s = max(self.slowest_s, time.monotonic() - began)


@pytest.mark.timeout(120 + 2 * SECONDS)
def test_load_on_a_gateway_leaves_the_cluster_alone(cluster: Cluster, place: Sandbox) -> None:
    place.environment["ZRAFT_EVENTS_HEARTBEATS"] = "true"
    cluster.up(nodes=3)
    before = cluster.await_leader(3)
    command = [sys.executable, "-m", "zraft", "gateway", "--listen", "127.0.0.1:0", "--config", str(cluster.file)]
    with place.running_command(command, place.path) as gateway:
        assert gateway.stdout is not None
        load = Load(int(gateway.stdout.readline().rpartition(":")[2]))
        asyncio.run(load.run())  # The first time, the gateway allots what it keeps.
        since_ms, began_bytes = time.time_ns() // 1_000_000, memory(gateway.pid)
        asyncio.run(load.run())
        until_ms, grown = time.time_ns() // 1_000_000 - 1_000, memory(gateway.pid) - began_bytes
        gateway.terminate()
        assert gateway.wait(PATIENCE_S) == 0
    figures(
        "gateway", f"{sum(load.codes.values())} requests, slowest {load.slowest_s:.2f} s; memory +{grown / MIB:.1f} MiB"
    )
    assert set(load.codes) == {"200"}, load.codes
    assert min(load.scenes) > 0
    assert cluster.await_leader(3) == before, "no other leader"
    assert unanswered(cluster, since_ms, until_ms) == []
    assert grown < 20 * MIB
