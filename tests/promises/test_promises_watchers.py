"""A thousand watches see every change in order while the cluster is written to, and a client that reads nothing harms no one."""

import time
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
import zmq

from tests.promises.promises_memory import MIB, memory, unanswered
from tests.support.cluster_rig import Cluster
from tests.support.measuring import figures, size
from tests.support.sandbox import Sandbox
from tests.support.worker import Worker
from zraft.client.watches import Watch
from zraft.machines.kv import commands as kv
from zraft.wire.codec import Codec, new_boot_id
from zraft.wire.requests import From, Queries
from zraft.wire.sockets import SocketFactory, send

pytestmark = [pytest.mark.processes, pytest.mark.alone]

CONNECTIONS, WATCHES = size((4, 20), (10, 100))
RATE, SECONDS = size((300, 6), (1_000, 30))


class Deaf:
    """A connection that asks again and again, and never reads an answer."""

    def __init__(self, cluster: Cluster) -> None:
        self._factory = SocketFactory()
        endpoint = cluster.config.nodes[0].client
        self._socket = self._factory.to_server(endpoint, None, {zmq.IMMEDIATE: 1})
        self._socket.connect(endpoint)
        self._socket.set(zmq.RCVHWM, 1)
        self._codec = Codec(cluster.config.cluster_id, "deaf", new_boot_id())
        self.count = 0

    def ask(self) -> None:
        """Ask for everything from the beginning."""
        self.count += 1
        query = kv.encode(kv.Watch(0, [(b"", b"")]))
        try:
            send(self._socket, self._codec.encode(Queries(self.count, kv.CHANGES, [query], From.STALE)))
        except zmq.Again:
            self.count -= 1
        time.sleep(0.01)  # The rate is what is tested.

    def close(self) -> None:
        """Close the connection."""
        self._factory.close()


def write(cluster: Cluster, prefixes: int) -> int:
    """Write at a steady rate, each prefix in turn; return how many values."""
    with cluster.client() as client:
        began, count = time.monotonic(), 0
        futures = []
        while (now := time.monotonic()) < began + SECONDS:
            while count < RATE * (now - began):
                futures.append(client.kv.submit_put(f"p{count % prefixes}/k", b"%d" % count))
                count += 1
            time.sleep(0.002)  # The pace of the load.
        for future in futures:
            future.result()
    return count


def values(watch: Watch, until: int) -> Iterator[int]:
    """Yield the values that a watch shows, up to the last one."""
    while True:
        change = watch.take(30)
        assert change is not None, "a change is missing"
        yield int(change.entry.value)
        if int(change.entry.value) >= until:
            return


@pytest.mark.timeout(120 + 4 * SECONDS)
def test_every_watch_sees_all_changes(cluster: Cluster, place: Sandbox) -> None:
    place.environment |= {"ZRAFT_EVENTS_HEARTBEATS": "true", "ZRAFT_LIMITS_HISTORY_BYTES_MAX": str(20 * MIB)}
    cluster.up(nodes=3)
    led = cluster.await_leader(3)
    prefixes = CONNECTIONS * WATCHES
    pids = [status.pid for status in cluster.statuses(wait_s=5).values()]
    deaf = Deaf(cluster)
    with ExitStack() as stack:
        clients = [stack.enter_context(cluster.client()) for _ in range(CONNECTIONS)]
        everything = stack.enter_context(clients[0].kv.watch(prefix=""))
        own = [
            stack.enter_context(clients[number % CONNECTIONS].kv.watch(prefix=f"p{number}/"))
            for number in range(prefixes)
        ]
        since_ms, before = time.time_ns() // 1_000_000, sum(map(memory, pids))
        with Worker(deaf.ask):
            count = write(cluster, prefixes)
        until_ms, grown = time.time_ns() // 1_000_000 - 1_000, (sum(map(memory, pids)) - before) / len(pids)
        assert [*values(everything, count - 1)] == [*range(count)]
        for number, watch in enumerate(own):
            wanted = [*range(number, count, prefixes)]
            assert [*values(watch, wanted[-1])] == wanted
    deaf.close()
    assert cluster.await_leader(3) == led, "no other leader"
    lost = unanswered(cluster, since_ms, until_ms)
    figures(
        "20 watches",
        f"{prefixes + 1} watches on {CONNECTIONS} connections, {count / SECONDS:.0f} puts a second for {SECONDS} s: nothing missed;"
        f" {len(lost)} heartbeats lost; a node grew by {grown / MIB:.0f} MiB; {deaf.count} questions whose answers were not read",
    )
    assert lost == []
    assert grown < 60 * MIB, "no more than the history, and what the log and a snapshot need"
