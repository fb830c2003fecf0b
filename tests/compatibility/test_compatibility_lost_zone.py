"""Nodes whose states differ, because the snapshots of zraft 0.10 have lost the zone of a time, come to agree."""

from datetime import UTC, tzinfo

import pytest

from tests.compatibility import agenda
from tests.compatibility.archives import HERE, unpack_project
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster


@pytest.mark.processes
@pytest.mark.parametrize(("leader", "zone"), [("n1", agenda.BERLIN), ("n2", UTC)], ids=["kept", "lost"])
def test_nodes_take_the_leaders_state(leader: str, zone: tzinfo) -> None:
    """Only n1 has the zone. The second start replays the migration, on top of the old snapshots."""
    with temporary_cluster("zk") as cluster:
        unpack_project(HERE / "lost-zone-0.10.0.tar.xz", cluster.place)
        text = cluster.file.read_text()
        for node in {"n1", "n2", "n3"} - {leader}:
            text = text.replace(f"id: {node},", f"id: {node}, priority: 0,")
        cluster.file.write_text(text)

        def has_warned() -> bool:
            return any("agenda had diverged" in each for row in cluster.reports().values() for each in row["warnings"])

        cluster.run("cluster", "up", "--detach")
        eventually("a node has taken the leader's state", has_warned)
        check_agenda(cluster, zone)
        cluster.run("cluster", "down")
        cluster.run("cluster", "up", "--detach")
        check_agenda(cluster, zone)
        cluster.run("cluster", "down")


def check_agenda(cluster: Cluster, zone: tzinfo) -> None:
    assert cluster.run("verify").stdout.startswith("all 3 nodes agree")
    with cluster.client() as client:
        meetings, local = client.machine(agenda.Agenda).every()
    assert meetings == [agenda.meeting(number, 6) for number in range(6)]
    assert (local, local.tzinfo) == (agenda.FIRST, zone)
