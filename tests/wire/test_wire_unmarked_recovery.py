"""A recovery by version 0.11 left no mark in the data, so only the terms show that its old members serve beside it."""

from tests.replica.virtual_cluster import CLUSTER_ID, CrashFS, VirtualCluster
from zraft.cluster.recovery import new_cluster_snapshot
from zraft.storage.data_directory import create_from_snapshot
from zraft.wire.sides import LEAP_MIN, rival_sides

DISK_ID = "abcdef0123456789" * 2


def test_old_members_beside_a_node_recovered_without_a_generation_are_a_split_brain() -> None:
    cluster = VirtualCluster(3).start()
    leader = cluster.led()
    cluster.settled()

    def sides() -> list[str | None]:
        return [side.leader for side in rival_sides({each.id: each.replica.status() for each in cluster.running})]

    assert sides() == []
    survivor = next(node for node in cluster.running if node is not leader)
    survivor.kill()
    snapshot, pieces = new_cluster_snapshot(
        survivor.machines, {survivor.id: DISK_ID}, {}, LEAP_MIN, keeps_sessions=True
    )
    survivor.fs = CrashFS()
    create_from_snapshot(
        survivor.fs, snapshot, pieces, cluster_id=CLUSTER_ID, node=survivor.id, disk_id=DISK_ID, segment_bytes=1 << 16
    )
    survivor.start()
    cluster.until(lambda: sides() == [survivor.id, leader.id], "both sides are found")
