"""A node recovered without a generation, as by version 0.11, next to old members that come back with their data."""

import pytest

from tests.replica.replies import value_in
from tests.replica.virtual_cluster import CLUSTER_ID, CrashFS, VirtualCluster, VirtualNode
from zraft.cluster.recovery import new_cluster_snapshot
from zraft.machines.kv.commands import Get
from zraft.machines.state import Machines
from zraft.raft.types import Role
from zraft.storage.data_directory import create_from_snapshot
from zraft.wire.requests import Commands, Outcome

LEAP = 1_000_000
NEW_ID = "abcdef0123456789" * 2


def begin_anew(node: VirtualNode, disk_id: str) -> None:
    """Do what ``zraft cluster recover`` does to a node that is down, with the state that it has applied."""
    machines: Machines = node.machines
    snapshot, pieces = new_cluster_snapshot(machines, {node.id: disk_id}, {}, LEAP, keeps_sessions=True)
    node.fs = CrashFS()
    create_from_snapshot(
        node.fs,
        snapshot,
        pieces,
        cluster_id=CLUSTER_ID,
        node=node.id,
        disk_id=disk_id,
        segment_bytes=1 << 16,
    )


@pytest.fixture
def recovered(cluster: VirtualCluster, leader: VirtualNode, session: int) -> VirtualNode:
    """Return a follower that has begun anew, while the other two are down; it has applied ten puts."""
    for number in range(10):
        cluster.answered(cluster.put(leader, session, b"k", b"%d" % number))
    cluster.settled()
    survivor = next(node for node in cluster.running if node is not leader)
    for node in list(cluster.running):
        node.kill()
    begin_anew(survivor, NEW_ID)
    survivor.start()
    cluster.until(lambda: survivor.replica.raft.is_established, "it leads alone")
    return survivor


def test_recovered_node_leads_alone_in_later_term(
    cluster: VirtualCluster, recovered: VirtualNode, session: int
) -> None:
    assert recovered.replica.raft.memberships.current.voters == (recovered.id,)
    assert recovered.term == LEAP + 1
    assert value_in(cluster.answered(cluster.read(recovered, Get(b"k"))).result[0]) == b"9"
    retried = cluster.batch(session, b"not read: it is answered from what is kept", sequence=10)
    reply = cluster.answered(cluster.ask(recovered, Commands(0), retried))
    assert reply.outcome == Outcome.DONE
    assert recovered.machines.store.revision == LEAP, "a retry is answered, and not applied again"
    assert cluster.open_session(recovered) > LEAP


def test_returning_members_do_not_disturb_recovered_node(
    cluster: VirtualCluster, recovered: VirtualNode, session: int
) -> None:
    others = [node for node in cluster.nodes.values() if node is not recovered]
    for node in others:
        node.start()
    term = recovered.term
    cluster.until(lambda: any(node.role == Role.LEADER for node in others), "the old members elect one of them")
    for number in range(20):
        cluster.run(500)
        assert (recovered.role, recovered.term) == (Role.LEADER, term)
        assert max(node.term for node in others) < LEAP
        put = cluster.answered(cluster.put(recovered, session, b"after", b"%d" % number))
        assert put.outcome == Outcome.DONE
    recovered.kill()
    recovered.start()
    cluster.until(lambda: recovered.replica.raft.is_established, "it leads alone again")
    cluster.run(5_000)
    assert recovered.role == Role.LEADER
    assert max(node.term for node in others) < LEAP
    assert value_in(cluster.answered(cluster.read(recovered, Get(b"after"))).result[0]) == b"19"
