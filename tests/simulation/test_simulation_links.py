"""A single link is cut for minutes of virtual time: the cluster must keep working without repeated elections (L2)."""

import os

import pytest

from tests.simulation.established_cluster import established
from zraft.simulation.cluster import Simulation
from zraft.simulation.network import Pair

pytestmark = pytest.mark.long

CUT_MS = 600_000.0 if os.environ.get("ZRAFT_SOAK") else 60_000.0


def changes_while_cut(cluster: Simulation, cut: list[Pair]) -> int:
    """Cut links for minutes, check that the cluster still works, and return how often the leader changed."""
    before, committed = len(cluster.context.checker.leaders), len(cluster.context.committed)
    mend = cluster.context.network.cut(cut)
    cluster.run_for(CUT_MS)
    changes = len(cluster.context.checker.leaders) - before
    mend()
    for process in cluster.leaders():
        process.call_soon(lambda process=process: process.raft.transfer(None, process.clock.now_ms()))
    assert cluster.run_until(lambda: len(cluster.context.committed) > committed, 20_000)
    return changes


@pytest.mark.parametrize("nodes", [3, pytest.param(5, marks=pytest.mark.thorough)])
@pytest.mark.parametrize("way", ["both", "to the leader", "from the leader", "between followers"])
def test_single_link_cut_changes_leader_at_most_once(nodes: int, way: str) -> None:
    cluster, leader, others = established(nodes)
    one, other = others[0], others[1]
    cut = {
        "both": [(leader, one), (one, leader)],
        "to the leader": [(one, leader)],
        "from the leader": [(leader, one)],
        "between followers": [(one, other), (other, one)],
    }[way]
    changes = changes_while_cut(cluster, cut)
    print(f"\n[single link] {nodes} nodes, {way}: {CUT_MS / 60_000:.0f} minutes, {changes} changes of leader")
    assert changes <= (0 if way in ("between followers", "to the leader") else 1)
