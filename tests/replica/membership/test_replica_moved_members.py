"""A member that has moved counts only at its new address, since a clone may still run at the old one."""

from tests.replica.virtual_cluster import VirtualCluster
from zraft.raft.messages import HeartbeatResponse
from zraft.raft.types import Endpoints, EntryId
from zraft.wire.moves import AddressClaim

NEW = Endpoints("tcp://new:1", "tcp://new:2", "tcp://new:3")


def test_answer_to_a_heartbeat_counts_only_from_the_new_address():
    cluster = VirtualCluster(3, 0)
    cluster.options = {
        id: {"raft": {"endpoints": Endpoints(*(f"tcp://{id}:{n}" for n in "123"))}} for id in cluster.ids
    }
    leader = cluster.start().led()
    follower = next(node for node in cluster.running if node is not leader)
    replica, term, disk_id = leader.replica, leader.term, follower.replica.raft.settings.disk_id
    replica.receive(follower.id, AddressClaim(term + 1, NEW, disk_id, EntryId(term + 1, 100)), NEW.peer)
    answer = HeartbeatResponse(term + 1, 0, disk_id)
    replica.receive(follower.id, answer, f"tcp://{follower.id}:1")
    assert replica.raft.term == term
    replica.receive(follower.id, answer, NEW.peer)
    assert replica.raft.term == term + 1
