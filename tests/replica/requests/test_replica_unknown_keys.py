"""A follower rejects a key that it lacks only after a linearizable read."""

from tests.replica.virtual_cluster import VirtualCluster
from zraft.machines.keys.commands import MACHINE
from zraft.machines.keys.store import Keys


def test_follower_rejects_a_key_once_its_read_is_confirmed() -> None:
    cluster = VirtualCluster(mount=lambda: {MACHINE: Keys()}).start()
    leader = cluster.settled()
    follower = next(node for node in cluster.running if node is not leader)
    access = follower.replica.pending.access
    assert access.admits("unknown", cluster.now, to_events=False) is None
    follower.turn()
    cluster.run(50)
    assert access.admits("unknown", cluster.now, to_events=False) is False
