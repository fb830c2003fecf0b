"""A virtual cluster that is found by a name, which the test controls."""

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_environment import CLUSTER_ID
from tests.replica.virtual_members import at
from zraft.discovery.lookup import Lookup, Sighting
from zraft.raft.types import Membership, NodeId
from zraft.replica.membership.autopilot import Discovery

REMOVE_AFTER_MS = 10_000
SURVEY_MS = 1_000


class NamedCluster(VirtualCluster):
    """Replicas as a container engine runs them: the name lists each from its start to its stop, paused or not.

    The founders run at first; `spares` more can be started.
    """

    def __init__(self, count=3, seed=0, *, spares=3, expect=3, manual=False, **more) -> None:
        super().__init__(count, seed, spares=spares, **more)
        self.discovery = Discovery(CLUSTER_ID, expect, REMOVE_AFTER_MS, manual, self._lookup, at)
        self.addresses: dict[str, NodeId] = {}
        """What the name has, and who is there."""
        self.strangers: dict[str, Sighting | None] = {}
        """What else the name has."""
        self.failure = ""
        self.hangs = False
        """No survey ends."""
        self.lookup: Lookup | None = None
        for id in self.ids[:count]:
            self.launch(id)

    def launch(self, id: NodeId, address: str | None = None) -> None:
        self.addresses[address or f"at-{id}"] = id
        self[id].start()

    def stop(self, *ids: NodeId) -> None:
        for id in ids:
            self[id].kill()
            self.unlist(id)

    def unlist(self, id: NodeId) -> None:
        self.addresses = {address: node for address, node in self.addresses.items() if node != id}

    def _lookup(self) -> Lookup | None:
        number = int(self.now // SURVEY_MS)
        if not self.hangs and (self.lookup is None or self.lookup.number != number):
            answers = {address: self._sighting(self[id]) for address, id in self.addresses.items()}
            self.lookup = Lookup(number, answers | self.strangers, self.failure)
        return self.lookup

    def _sighting(self, node: VirtualNode) -> Sighting | None:
        return Sighting(node.id, CLUSTER_ID, node.replica.hello()) if node in self.running else None

    @property
    def membership(self) -> Membership:
        """That of the leader."""
        return self.led().replica.raft.memberships.current

    def until_members(self, voters, learners=(), within_ms: float = 5_000) -> None:
        def found() -> bool:
            raft = self.led().replica.raft
            current = raft.memberships.current
            is_there = ({*current.voters}, {*current.learners}) == ({*voters}, {*learners})
            return is_there and not raft.memberships.open_change(raft.log.commit_index)

        self.until(found, f"voters {voters} and learners {learners}", within_ms)

    def followers(self) -> list[NodeId]:
        return [id for id in self.membership.voters if id != self.led().id]


def said(node: VirtualNode, words: str) -> list[str]:
    """Return the lines of a node's log that have these words, without those of level DEBUG."""
    return [line for level, line in node.lines if words in line and level != "DEBUG"]
