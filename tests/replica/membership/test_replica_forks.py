"""A node whose log has forked within its generation says so, and names the repair."""

from msgspec.structs import replace

from tests.replica.virtual_cluster import VirtualCluster
from zraft.admin.observe.findings import Level
from zraft.admin.observe.verdict import judge
from zraft.raft.messages import AppendEntries, Heartbeat
from zraft.raft.types import Entry, EntryId, EntryKind


def lone_leader():
    cluster = VirtualCluster(1, spares=1).start()
    return cluster, cluster.led()


def test_leader_reports_a_second_leader_of_its_term_while_it_hears_that():
    """Two members of one etcd were leaders at once in rancher-archives/rke#2424."""
    cluster, node = lone_leader()
    for number in range(20):
        node.hear("n2", Heartbeat(term=node.term, round=number, commit_index=0))
        cluster.run(100)
    status = node.replica.status()
    verdict = judge({"n1": status})
    assert status.role == "leader" and status.warnings[0].startswith("SPLIT BRAIN")
    assert verdict.level is Level.SPLIT_BRAIN and verdict.advice.endswith("on n2, zraft member replace n1")
    assert sum("SPLIT BRAIN" in line for _, line in node.lines) == 1
    cluster.run(10_000)
    assert judge({"n1": node.replica.status()}).level is Level.OK


def test_contradicted_node_names_its_replacement():
    cluster, node = lone_leader()
    term = node.term + 1
    node.hear(
        "n2",
        AppendEntries(term, EntryId(0, 0), 0, [Entry(index=1, term=term, kind=EntryKind.NOOP, time_ms=0, data=b"")]),
    )
    cluster.run(10)
    assert "on n2, zraft member replace n1" in judge({"n1": node.replica.status()}).advice


def test_emptied_node_that_hears_a_leader_advises_no_recovery():
    cluster, _ = lone_leader()
    empty = cluster.nodes["n2"]
    empty.hear("n1", Heartbeat(term=5, round=1, commit_index=0))
    cluster.run(10)
    assert judge({"n2": empty.replica.status()}).advice.endswith("Try zraft status on the host of n1.")
    cluster.run(10_000)
    assert "hears" not in judge({"n2": empty.replica.status()}).advice


def test_statuses_of_any_two_moments_of_handovers_show_no_split_brain():
    cluster = VirtualCluster(3).start()
    seen = []
    for _ in range(3):
        cluster.settled().replica.raft.transfer(None, cluster.now)
        for _ in range(6):
            seen += [each.replica.status() for each in cluster.running]
            cluster.run(2)
        cluster.run(1_000)
    assert len({each.term for each in seen if each.role == "leader"}) >= 3
    assert Level.SPLIT_BRAIN not in {judge({one.node: one, other.node: other}).level for one in seen for other in seen}


def test_verdict_blames_the_side_that_lacks_the_other_leader():
    cluster = VirtualCluster(3).start()
    leader = cluster.settled().id
    statuses = {each.id: each.replica.status() for each in cluster.running}
    for name in statuses.keys() - {leader}:
        side = replace(statuses[name].side, leader=name, members=(name,))
        alone = replace(statuses[name], role="leader", leader=name, side=side)
        assert judge(statuses | {name: alone}).advice.endswith(f"on {leader}, zraft member replace {name}")
