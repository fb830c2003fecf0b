"""Pausing scripts goes through the log and is answered once it applies."""

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.wire.requests import HooksPause, Outcome


def test_pause_is_answered_after_apply_on_all_nodes(cluster: VirtualCluster, leader: VirtualNode) -> None:
    for paused in (True, True, False):
        assert cluster.call(leader, HooksPause(0, paused)).outcome == Outcome.DONE
        assert leader.machines.lease_state.paused is paused
        cluster.settled()
        assert [node.machines.lease_state.paused for node in cluster.running] == [paused] * 3


def test_pause_survives_restart_of_all_nodes(cluster: VirtualCluster, leader: VirtualNode) -> None:
    assert cluster.call(leader, HooksPause(0, True)).outcome == Outcome.DONE
    cluster.settled()
    for node in list(cluster.nodes.values()):
        node.kill()
    for node in list(cluster.nodes.values()):
        node.start()
    cluster.led()
    cluster.settled()
    assert [node.machines.lease_state.paused for node in cluster.running] == [True] * 3


def test_follower_refuses_pause(cluster: VirtualCluster, leader: VirtualNode) -> None:
    other = next(node for node in cluster.running if node is not leader)
    last = other.replica.raft.log.last_index
    reply = cluster.call(other, HooksPause(0, True))
    assert (reply.outcome, reply.leader) == (Outcome.REFUSED, leader.id)
    assert other.replica.raft.log.last_index == last


def test_pause_of_isolated_leader_is_unknown(cluster: VirtualCluster, leader: VirtualNode) -> None:
    cluster.isolate(leader.id)
    asked = cluster.ask(leader, HooksPause(0, True))
    assert cluster.answered(asked).outcome == Outcome.UNKNOWN
    assert not leader.machines.lease_state.paused
