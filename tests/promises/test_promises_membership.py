"""Membership changes and leadership transfers under load: no request fails, and no write is lost."""

import time
from contextlib import ExitStack

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.measuring import LIMIT_S, figures, percentile, size
from tests.support.worker import Worker
from zraft import Client
from zraft.raft.types import NodeId

pytestmark = [pytest.mark.processes, pytest.mark.thorough, pytest.mark.timeout(2 * LIMIT_S)]

SMALL = 3
LARGE, REPLACED, TRANSFERS = size((5, 1, 3), (7, 7, 20))
"""Largest number of nodes, number of replaced nodes, and number of leadership transfers."""
WRITERS, PUTS_PER_S = 4, 50
"""Number of clients, and the rate of each."""
STEP_S = 60


class Load:
    """The writes of one client, which reads an earlier key after each."""

    def __init__(self, client: Client, name: str) -> None:
        self._client, self._name = client, name
        self._next_at = 0.0
        self.written = 0
        self.took_s: list[float] = []
        """How long each put took."""

    def step(self) -> None:
        """Put the next key, and read an earlier one."""
        time.sleep(max(0.0, self._next_at - time.monotonic()))  # The pace of the load.
        self._next_at = time.monotonic() + 1 / PUTS_PER_S
        began = time.monotonic()
        self._client.kv.put(self._key(self.written), str(self.written).encode())
        self.took_s.append(time.monotonic() - began)
        self.written += 1
        earlier = (self.written - 1) // 2
        found = self._client.kv.get(self._key(earlier))
        assert found == str(earlier).encode(), f"{self._key(earlier)} is {found!r}"

    def _key(self, number: int) -> str:
        return f"{self._name}/{number:06}"

    def check(self, client: Client) -> None:
        """Check that all keys are there, each written once."""
        entries = client.kv.list(f"{self._name}/")
        assert [(entry.value, entry.version) for entry in entries] == [
            (str(number).encode(), 1) for number in range(self.written)
        ]


def voters(client: Client) -> list[NodeId]:
    """Wait until no membership change is in progress; return the voters."""

    def settled() -> list[NodeId] | None:
        known = client.members.list()
        votes = [each.node for each in known.members if each.role == "voter"]
        return votes if not known.changing and len(votes) == len(known.members) else None

    return eventually("no change is under way", settled, STEP_S)


def change(cluster: Cluster, client: Client) -> None:
    """Add nodes, replace some, and remove nodes again."""
    cluster.control("add", str(LARGE - SMALL), "--timeout", str(STEP_S))
    assert len(voters(client)) == LARGE
    for old in voters(client)[:REPLACED]:
        cluster.control("add", "--timeout", str(STEP_S))
        cluster.control("remove", old, "--timeout", str(STEP_S))
        left = voters(client)
        assert old not in left and len(left) == LARGE
    while len(left := voters(client)) > SMALL:
        cluster.control("remove", "leader" if len(left) % 2 else left[0], "--timeout", str(STEP_S))
    assert set(cluster.status()) == set(left)


def move(cluster: Cluster, client: Client) -> None:
    """Transfer leadership from node to node."""
    moved = 0
    while moved < TRANSFERS:
        for node in voters(client):
            if client.members.list().leader == node:
                continue
            done = cluster.run("leader", "--transfer", node, "--config", cluster.file, code=None)
            if done.returncode == 1:  # The node did not catch up in time, which is allowed.
                continue
            assert done.returncode == 0, done
            moved += 1


def test_cluster_is_resized_and_renewed_under_load(cluster: Cluster) -> None:
    began = time.monotonic()
    cluster.up("--leader-script", "/bin/true", "--follower-script", "/bin/true", nodes=SMALL)
    with ExitStack() as stack:
        clients = [stack.enter_context(cluster.client(timeout_s=20)) for _ in range(WRITERS)]
        loads = [Load(client, f"w{number}") for number, client in enumerate(clients)]
        operator = stack.enter_context(cluster.client())
        with ExitStack() as under_load:
            for load in loads:
                under_load.enter_context(Worker(load.step))
            change(cluster, operator)
            move(cluster, operator)
        for load in loads:
            load.check(clients[0])
        took_ms = [1_000 * took for load in loads for took in load.took_s]
    figures(
        "membership",
        f"{SMALL} to {LARGE}, {REPLACED} replaced, back to {SMALL}, {TRANSFERS} transfers in"
        f" {time.monotonic() - began:.0f} s: {len(took_ms)} puts, as many gets, none failed or lost; a put took"
        f" {percentile(took_ms, 50):.0f} ms (median), {percentile(took_ms, 99):.0f} (99 %), {max(took_ms):.0f} at most",
    )
