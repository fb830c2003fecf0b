"""`zraft cluster partition`, `isolate` and `heal` on real nodes."""

import json

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster

pytestmark = pytest.mark.processes


def equal(shared: Cluster) -> bool:
    """Return whether all nodes follow one leader and have applied the same entries."""
    rows = json.loads(shared.run("status", "--json", code=None).stdout)["nodes"]
    return len({(row["term"], row["leader"], row["last_index"], row["last_applied"]) for row in rows}) == 1


def leads_beside(shared: Cluster, former: str) -> bool:
    """Return whether another node than `former` leads; `former` may still report itself as leader."""
    return any(row["role"] == "leader" for name, row in shared.status().items() if name != former)


def test_minority_rejects_requests_until_heal(shared: Cluster) -> None:
    leader = shared.leader()
    others = [name for name in shared.status() if name != leader]
    said = shared.control_line("partition", leader, ",".join(others))
    assert said == f"partitioned: {leader} | {', '.join(others)}; undo with: zraft cluster heal"
    table = shared.run("status", "--wide").stdout
    assert f"warning: {leader}: fault: partitioned from {', '.join(others)}" in table
    assert f"{' '.join(others)}: fault: partitioned from {leader}" in shared.run("monitor", "--once").stdout
    eventually("another leads", lambda: leads_beside(shared, leader))
    shared.run("kv", "put", "k", "majority")
    late = shared.run("kv", "put", "k", "minority", "--node", leader, "--timeout", "1", code=3)
    assert "nothing happened" in late.stderr
    shared.run("kv", "get", "k", "--node", leader, "--from-follower", "--timeout", "1", code=3)
    assert shared.run("kv", "get", "k", "--node", leader, "--stale", code=None).stdout in ("", "majority")
    assert shared.control_line("heal") == "all links restored"
    eventually("all nodes are equal", lambda: equal(shared))
    assert "fault" not in shared.run("status").stdout
    reads = [shared.run("kv", "get", "k", "--node", name, "--from-follower").stdout for name in shared.status()]
    assert reads == ["majority"] * 3


def test_isolated_follower_changes_no_term(shared: Cluster) -> None:
    """Because of pre-vote its term has not risen, so it does not depose the leader when it returns."""
    leader = shared.leader()
    before = shared.status()[leader]["term"]
    follower = next(name for name in shared.status() if name != leader)
    shared.control_line("isolate", follower)
    eventually("it is a pre-candidate", lambda: shared.status()[follower]["role"] == "pre_candidate")
    shared.control_line("heal")
    eventually("all nodes are equal", lambda: equal(shared))
    assert (shared.leader(), shared.status()[leader]["term"]) == (leader, before)


@pytest.mark.thorough
def test_heal_ignores_stopped_node(shared: Cluster) -> None:
    leader = shared.leader()
    follower = next(name for name in shared.status() if name != leader)
    shared.control_line("stop", follower)
    assert shared.control_line("isolate", "leader").startswith(f"isolated {leader}; all other links are intact; ")
    assert shared.control_line("heal") == f"all links restored ({follower} not running)"
    shared.control_line("start", follower)
    eventually("all nodes are equal", lambda: equal(shared))


@pytest.mark.thorough
def test_heal_reports_paused_node(shared: Cluster) -> None:
    leader = shared.leader()
    follower = next(name for name in shared.status() if name != leader)
    shared.control_line("isolate", follower)
    shared.control_line("pause", follower)
    said = shared.run("cluster", "heal", code=3).stderr
    assert f"{follower} did not answer and may have other links than the rest" in said
    shared.control_line("resume", follower)
    assert shared.control_line("heal") == "all links restored"
    eventually("all nodes are equal", lambda: equal(shared))


@pytest.mark.thorough
def test_restarted_node_stays_isolated(shared: Cluster) -> None:
    leader = shared.leader()
    follower = next(name for name in shared.status() if name != leader)
    shared.control_line("isolate", follower)
    shared.control_line("restart", follower)
    eventually("it is a pre-candidate", lambda: shared.status()[follower]["role"] == "pre_candidate")
    shared.control_line("heal")
    eventually("all nodes are equal", lambda: equal(shared))


def test_one_way_partition_drops_only_sent_messages(shared: Cluster) -> None:
    leader = shared.leader()
    others = [name for name in shared.status() if name != leader]
    said = shared.control_line("partition", leader, "--one-way")
    assert said == f"dropping messages from {leader} to {', '.join(others)}; undo with: zraft cluster heal"
    eventually("another leads", lambda: leads_beside(shared, leader))
    shared.control_line("heal")
    eventually("all nodes are equal", lambda: equal(shared))


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (("partition", "n1,n2", "n9"), "n9: no such node; there are n1, n2, n3"),
        (("partition", "n1", "n1,n2"), "n1: in two groups"),
        (("isolate", "n7"), "n7: no such node"),
    ],
)
def test_invalid_partition_is_refused(shared: Cluster, words: tuple[str, ...], why: str) -> None:
    assert why in shared.run("cluster", *words, code=2).stderr


def test_faults_can_be_disabled(clusters: Cluster) -> None:
    clusters.run("cluster", "up", "--nodes", "1", "--detach", ZRAFT_CLUSTER_FAULTS="disabled")
    clusters.remember()
    try:
        refused = clusters.run("cluster", "heal", code=2).stderr
        assert "faults are not enabled here; start the cluster with cluster.faults: enabled" in refused
    finally:
        clusters.control_line("down")
