"""Clusters in virtual time whose nodes lose their data."""

from tests.replica.virtual_cluster import VirtualCluster
from zraft.wire.requests import Outcome

WAIT_MS = 3_000
LONG_MS = 20_000


class Nodes(VirtualCluster):
    """A cluster in which two foundings may have the same terms and indexes."""

    def __init__(self, count=3, seed=0, snapshot_bytes=1 << 10):
        super().__init__(count, seed, snapshot_bytes=snapshot_bytes)
        self.options = {id: {"raft": {"founding_wait_ms": WAIT_MS}} for id in self.ids}

    def _check(self, node):
        pass

    def check_applied(self, entry):
        pass

    def boot(self, *ids):
        for id in ids:
            self[id].start()

    def kill(self, *ids):
        for id in ids:
            self[id].kill()

    def wipe(self, *ids):
        for id in ids:
            self[id].kill()
            self[id].wipe()

    def write(self, count=1):
        leader = self.led()
        self.run(2_000)
        session = self.open_session(leader)
        for number in range(count):
            assert self.answered(self.put(leader, session, b"k%d" % number, b"v" * 200)).outcome == Outcome.DONE
        self.run(1_000)

    def log_of(self, id):
        log = self[id].replica.raft.log
        return log.base, log.slice(log.first_index, log.last_index, 1 << 30), self[id].term

    @property
    def leaders(self):
        return [node.id for node in self.running if node.replica.raft.leader == node.id]

    def has_caught_up(self, id):
        return self[id].replica.raft.log.last == self.led().replica.raft.log.last


def used(count=3, seed=0):
    nodes = Nodes(count, seed).start()
    nodes.write()
    return nodes


def founded_again(count=3, seed=0):
    """Return nodes of which a majority has founded another cluster, and has written enough for snapshots."""
    nodes = used(count, seed)
    emptied = nodes.ids[: count // 2 + 1]
    nodes.kill(*nodes.ids[len(emptied) :])
    nodes.wipe(*emptied)
    nodes.boot(*emptied)
    nodes.write(40)
    return nodes
