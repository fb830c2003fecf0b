"""Identical replicas, as ``compose.yaml`` starts them: scaled, paused, moved, made anew, and without their name server."""

import itertools
import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

import msgspec
import pytest

from tests.promises.promises_bridge import Machine, needs_bridge
from tests.promises.promises_compose import Compose, needs_name_server
from tests.support.awaiting import SOON_S, eventually
from tests.support.measuring import LIMIT_S, figures
from zraft import Client, Unavailable, config
from zraft.client.transport.status import ask_all

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * LIMIT_S), needs_bridge, needs_name_server]
REMOVE_AFTER_S = config.Discovery().remove_after_ms / 1_000


class Settled(NamedTuple):
    """A cluster in which nothing is under way."""

    leader: str
    term: int
    containers: dict[str, Machine]
    """By node."""

    @property
    def follower(self) -> Machine:
        return next(container for node, container in self.containers.items() if node != self.leader)


@pytest.fixture
def compose(bridge, place) -> Iterator[Compose]:
    made = Compose(bridge, place)
    made.scale()
    yield made
    print(made.client.output[-30_000:])


def writes(options: dict, variables: dict[str, str]) -> Iterator[float]:
    """Count a key up, and see that no acknowledged write is lost; yield how long each round has taken."""
    os.environ.update(variables)
    with Client(**options) as client:
        for count in itertools.count():
            began = time.monotonic()
            assert (client.kv.get("count") or b"0") == b"%d" % count
            client.kv.put("count", b"%d" % (count + 1))
            yield time.monotonic() - began
            time.sleep(0.01)


def statuses(variables: dict[str, str]) -> Iterator[dict[str, dict]]:
    """Yield the status of each node that answers; a command for each look would take too much of the processor."""
    os.environ.update(variables)
    loaded = config.load(None)
    while True:
        answers = {}
        with suppress(Unavailable):
            answers = ask_all(loaded)[1]
        yield {node: msgspec.to_builtins(status) for node, status in answers.items() if status is not None}
        time.sleep(0.1)


class Watched:
    """What the nodes say of themselves, and a client that writes all the time."""

    def __init__(self, compose: Compose, looks: list[dict[str, dict]]) -> None:
        self._compose, self._looks = compose, looks
        self.rounds: list[float] = []

    def look(self) -> dict[str, dict]:
        """Return statuses that were asked for after this call."""
        known = len(self._looks)
        return eventually("two more looks", lambda: self._looks[known + 1 :], 2 * SOON_S)[-1]

    def settled(self) -> Settled:
        """Wait until the nodes of all running containers, and no others, are voters and follow one leader."""
        by_pid = {process.pid: container for container, process in self._compose.running.items()}

        def agreed() -> Settled | None:
            rows = self.look()
            views = {(row["leader"], row["term"], row["members"].keys() == rows.keys()) for row in rows.values()}
            voting = {row["pid"] for row in rows.values() if row["role"] in ("leader", "follower")}
            if voting != by_pid.keys() or len(views) != 1 or not all(view := views.pop()):
                return None
            return Settled(*view[:2], {node: by_pid[row["pid"]] for node, row in rows.items()})

        return eventually(f"{len(by_pid)} voters follow a leader", agreed, 2 * SOON_S)

    @contextmanager
    def under_load(self, **options) -> Iterator[None]:
        """Write during the block; a request that fails, fails the test."""
        with self._compose.load(writes, options) as self.rounds:
            self.writes_after(0)
            yield
            self.writes_after(0)
        figures("replicas", f"{len(self.rounds)} reads and writes, none failed; longest: {max(self.rounds):.2f} s")

    def writes_after(self, seconds: float) -> None:
        """Let that time pass, in which nothing should happen; the client must write after it."""
        time.sleep(seconds)
        known = len(self.rounds)
        eventually("the client writes", lambda: len(self.rounds) > known + 1, 2 * SOON_S)


@pytest.fixture
def cluster(compose: Compose) -> Iterator[Watched]:
    with compose.load(statuses) as looks:
        yield Watched(compose, looks)


def test_replicas_are_scaled_paused_and_stopped_without_a_failed_request(compose, cluster):
    first = cluster.settled()
    with cluster.under_load():
        compose.scale(5)
        assert cluster.settled()[:2] == first[:2]
        compose.scale(3)
        assert cluster.settled() == first

        compose.signal_all(first.follower, signal.SIGSTOP)
        cluster.writes_after(2)
        compose.signal_all(first.follower, signal.SIGCONT)
        assert cluster.settled() == first
        for container in (first.follower, first.containers[first.leader]):
            compose.stop(container)
            cluster.writes_after(0)
            compose.start(container)
            now = cluster.settled()
            assert (now.containers, now[:2] == first[:2]) == (first.containers, container is first.follower)

    # All are made anew. Of the five directories, those of the three members come back.
    compose.scale(0)
    compose.scale()
    assert cluster.settled().containers.keys() == first.containers.keys()
    assert int(compose.client.zraft("kv", "get", "count")) >= len(cluster.rounds)


def test_replicas_come_back_at_other_addresses(compose, cluster):
    """All addresses are changed, then swapped: first with a restart, then while the nodes run."""
    nodes = cluster.settled().containers
    containers = list(nodes.values())
    with cluster.under_load(timeout_s=2 * SOON_S):
        for stopped, first in ((containers, 101), ([], 111)):
            changed = [f"10.0.0.{first + step}" for step in range(3)]
            for addresses in (changed, changed[1:] + changed[:1]):
                compose.stop(*stopped)
                compose.move(containers, addresses)
                compose.start(*stopped)
                cluster.writes_after(0)
                assert cluster.settled().containers.keys() == nodes.keys()


@pytest.mark.thorough
def test_replicas_remove_nobody_while_the_name_server_is_silent(compose, cluster):
    """There are four, so one could be removed. One is killed, and the name would no longer have its address."""
    cluster.settled()
    compose.scale(4)
    first = cluster.settled()
    with cluster.under_load():
        compose.name_server.send_signal(signal.SIGSTOP)
        compose.signal_all(first.follower, signal.SIGKILL)
        del compose.running[first.follower]
        compose.announce()
        cluster.writes_after(REMOVE_AFTER_S + 3)
        assert cluster.look()[first.leader]["members"].keys() == first.containers.keys()
        compose.name_server.send_signal(signal.SIGCONT)
        assert cluster.settled()[:2] == first[:2]
