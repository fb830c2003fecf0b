"""Two of five nodes can be stopped or suspended without an effect on leader, term and writes."""

import time

import pytest

from tests.support.awaiting import FINE_PAUSE_S, SOON_S, eventually
from tests.support.cluster_rig import NODES, Cluster, Led
from tests.support.measuring import LIMIT_S, figures, median, size
from tests.support.worker import Worker
from zraft import Client

pytestmark = [pytest.mark.processes, pytest.mark.alone, pytest.mark.timeout(LIMIT_S)]

WRITES = size(500, 10_000)
WRITES_PER_S, PER_STEP = 1_000, 20
PUTS = size(200, 2_000)
SLOWER_MAX = size(3.0, 1.5)
CATCH_UP_S = size(5.0, 2.0)
MANY, PAUSES = size(5, 9), size(2, 60)
PAUSED_S, PERIOD_S = 3.0, size(5.0, 10.0)


def two_followers(led: Led) -> list[str]:
    return [node for node in NODES if node != led.node][:2]


class Writes:
    """A writer with a constant rate; none of its puts may fail."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._next_at = time.monotonic()
        self.done = 0

    def step(self) -> None:
        """Put a few values, and wait for them."""
        futures = [self._client.kv.submit_put(f"key{(self.done + n) % 1_000}", b"v" * 256) for n in range(PER_STEP)]
        for future in futures:
            future.result()
        self.done += len(futures)
        self._next_at += PER_STEP / WRITES_PER_S
        time.sleep(max(0.0, self._next_at - time.monotonic()))  # The pace of the load.


@pytest.mark.thorough
def test_two_stopped_followers_catch_up_in_two_seconds(cluster: Cluster):
    cluster.up()
    led = cluster.await_leader()
    away = two_followers(led)
    with cluster.client() as client:
        writes = Writes(client)
        with Worker(writes.step):
            for node in away:
                cluster.control("stop", node)
            before = writes.done
            eventually(f"{WRITES} writes go on", lambda: writes.done >= before + WRITES, 120)
            assert cluster.await_leader(len(NODES) - 2) == led
            while_away = writes.done - before
            seconds = [caught_up(cluster, led, node) for node in away]
            after = writes.done
            eventually("writes go on", lambda: writes.done > after, SOON_S)
    assert cluster.await_leader() == led
    figures(
        "6 stop",
        f"2 of 5 stopped for {while_away:,} writes: leader and term unchanged; caught up"
        f" {' and '.join(f'{s:.2f} s' for s in seconds)} after `start`, while writes went on",
    )
    assert max(seconds) < CATCH_UP_S


def caught_up(cluster: Cluster, led: Led, node: str) -> float:
    """Start a node; return the seconds until it has applied all entries committed before its start."""
    began = time.monotonic()
    with cluster.sandbox.running("cluster", "start", node, "--dir", cluster.directory) as start:
        goal = cluster.statuses(led.node)[led.node].commit_index

        def there() -> bool:
            status = cluster.statuses(node, wait_s=0.05).get(node)
            return status is not None and status.last_applied >= goal

        eventually(f"{node} has caught up", there, SOON_S, pause_s=FINE_PAUSE_S)
        seconds = time.monotonic() - began
        assert start.wait(20) == 0
    return seconds


def test_two_paused_nodes_do_not_slow_writes_down(cluster: Cluster):
    cluster.up()
    led = cluster.await_leader()
    with cluster.client() as client:
        before = put_times(client)
        for node in two_followers(led):
            cluster.control("pause", node)
        during = put_times(client)
        assert cluster.await_leader(len(NODES) - 2) == led
        for node in two_followers(led):
            cluster.control("resume", node)
        assert cluster.await_leader() == led
        after = put_times(client)
    ratio = median(during) / median(before)
    figures(
        "6 two paused",
        f"median of {PUTS} puts: before {median(before) * 1e3:.2f} ms, with 2 of 5 paused {median(during) * 1e3:.2f} ms"
        f" ({ratio:.2f} times; slowest {max(during) * 1e3:.0f} ms), after {median(after) * 1e3:.2f} ms; leader and term unchanged",
    )
    assert ratio < SLOWER_MAX


def put_times(client: Client) -> list[float]:
    times = []
    for number in range(PUTS):
        began = time.perf_counter()
        client.kv.put(f"key{number % 100}", b"v" * 256)
        times.append(time.perf_counter() - began)
    return times


@pytest.mark.thorough
def test_repeatedly_paused_follower_changes_no_leader(cluster: Cluster):
    """After each pause it follows the same leader (leader stickiness, pre-vote) and catches up."""
    cluster.up(nodes=MANY)
    led = cluster.await_leader(MANY)
    follower = next(node.id for node in cluster.config.nodes if node.id != led.node)
    with cluster.client() as client:
        writes = Writes(client)
        with Worker(writes.step):
            for _ in range(PAUSES):
                cluster.control("pause", follower)
                time.sleep(PAUSED_S)  # The length of the pause.
                cluster.control("resume", follower)
                time.sleep(PERIOD_S - PAUSED_S)  # The time between two.
    assert cluster.await_leader(MANY) == led
    figures(
        "4 paused follower",
        f"{MANY} nodes, {writes.done:,} writes, one follower paused {PAUSES} times for {PAUSED_S:.0f} s: leader {led.node}"
        f" and term {led.term} unchanged",
    )
    assert writes.done > PAUSES * PERIOD_S * WRITES_PER_S / 10
