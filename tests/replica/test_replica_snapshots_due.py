"""When a node takes a snapshot: at its own positions in the log, right after a heartbeat."""

from collections.abc import Callable
from itertools import pairwise

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_state import BYTES, grow


def begun(cluster: VirtualCluster, log_bytes: int, key: Callable[[int], bytes]) -> dict[str, list[int]]:
    """Write one value per heartbeat until so much log has gone by; return how much had when each node began its snapshots."""
    leader = cluster.led()
    session = cluster.open_session(leader)
    gone_by: dict[int, int] = {}
    while leader.machines.log_bytes < log_bytes:
        cluster.answered(cluster.put(leader, session, key(len(gone_by)), bytes(200)))
        cluster.run(100)
        gone_by[leader.machines.index] = leader.machines.log_bytes
    cluster.settled()
    return {id: [gone_by[index] for index in saved(node)] for id, node in cluster.nodes.items()}


def without_history() -> VirtualCluster:
    """Start nodes whose snapshots have no older entries, so that their size does not grow."""
    cluster = VirtualCluster(snapshot_bytes=BYTES)
    cluster.options = {id: {"limits": {"history_bytes_max": 0}} for id in cluster.ids}
    return cluster.start()


def saved(node: VirtualNode) -> list[int]:
    """Return the last index of every snapshot that a node began."""
    return [effect[1].last.index for effect in node.effects if effect[0] == "save"]


def test_nodes_take_snapshots_a_third_of_period_apart() -> None:
    cluster = without_history()
    for number, marks in enumerate(begun(cluster, 10 * BYTES, lambda _: b"k").values()):
        assert len(marks) == 10
        for at, next_at in pairwise(marks):
            assert next_at // BYTES == at // BYTES + 1
        assert all((at + BYTES * number // 3) % BYTES < 400 for at in marks), "at the first entry behind each mark"


@pytest.mark.medium
def test_period_grows_to_size_of_newest_snapshot() -> None:
    cluster = without_history()
    leader = cluster.led()
    cluster.answered(cluster.put(leader, cluster.open_session(leader), b"large", bytes(10 * BYTES)))
    first, *marks = begun(cluster, 40 * BYTES, lambda _: b"k")["n1"]
    newest = cluster["n1"].replica.raft.snapshots.newest
    assert newest is not None
    period = BYTES
    while period < newest.size:
        period += period // 2
    assert first < period, "nothing was known of the size then"
    assert [mark // period for mark in marks] == [1, 2, 3]
    assert all(mark % period < 400 for mark in marks)


@pytest.mark.medium
@pytest.mark.parametrize(("size", "period"), [(0.5, 2.25), (1.5, 5.0625), (4, 5.0625)])
def test_small_state_gets_a_period_of_several_sizes(size: float, period: float) -> None:
    cluster = without_history()
    leader = cluster.led()
    cluster.answered(cluster.put(leader, cluster.open_session(leader), b"large", bytes(int(size * BYTES))))
    *_, before, last = begun(cluster, 20 * BYTES, lambda _: b"k")["n1"]
    assert last - before == pytest.approx(period * BYTES, abs=400)


def test_single_node_does_not_wait_for_heartbeat() -> None:
    cluster = VirtualCluster(1, snapshot_bytes=BYTES).start()
    grow(cluster, 20)
    cluster.until(lambda: cluster["n1"].replica.raft.snapshots.kept, "a snapshot")


def test_installed_snapshot_delays_next_one() -> None:
    cluster = VirtualCluster(snapshot_bytes=BYTES).start()
    leader = cluster.led()
    away = next(node for node in cluster.nodes.values() if node is not leader)
    away.kill()
    begun(cluster, 10 * BYTES - BYTES * cluster.ids.index(leader.id) // 3, lambda _: b"k")
    away.start()
    cluster.settled()
    cluster.run(1_000)
    assert away.replica.raft.snapshots.kept
    assert saved(away) == []
