"""The hosts of a cluster with a power-off hook: their power switches, and their services."""

from collections import Counter
from functools import partial

from zraft.raft.types import NodeId
from zraft.simulation.cluster import Simulation
from zraft.simulation.guard import SimulatedGuard
from zraft.simulation.plan import POWER_FAULTS
from zraft.simulation.power_off.checker import CopyChecker
from zraft.simulation.timeline import log_uniform

OFF_TIMEOUTS_MAX = 10
"""A host that was powered off boots within so many election timeouts."""


class Hardware:
    """Turns hosts off. Any loss of power ends the host's service, and all its guards."""

    def __init__(self, simulation: Simulation, copies: CopyChecker) -> None:
        self._nodes = simulation.nodes
        self._context = simulation.context
        self._random = self._context.random.of("power off/hardware")
        self.copies = copies
        self.guards: dict[NodeId, list[SimulatedGuard]] = {id: [] for id in self._nodes}
        """The guards that each host has started since it booted."""
        self.failing_stops: Counter[NodeId] = Counter()
        """How many more runs of the follower hook fail on each host."""
        for id, node in self._nodes.items():
            node.on_power_loss = partial(self._lost_power, id)

    def turn_off(self, id: NodeId) -> None:
        """Cut the power of a host, whether its node runs or not. The host boots again later."""
        node = self._nodes[id]
        self._context.hits["power_off"] += 1
        self._context.note(f"{id} is powered off")
        node.start_after(self._context.plan.election_upper_ms * log_uniform(self._random, 0.1, OFF_TIMEOUTS_MAX))
        if not node.lose_power(self._random.choice(POWER_FAULTS)):
            self._lost_power(id)

    def _lost_power(self, id: NodeId) -> None:
        while self.guards[id]:
            self.guards[id].pop().kill()
        self.copies.stopped(id)
