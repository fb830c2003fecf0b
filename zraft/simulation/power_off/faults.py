"""Faults that often hit the last lease holder, and last until the power-off hook is due."""

from random import Random

from zraft.simulation.faults import Nemesis
from zraft.simulation.network import between
from zraft.simulation.node import SimulatedNode
from zraft.simulation.timeline import chance

HOLDER_SHARE = 0.6
"""The share of the faults of one host that aim at the lease holder."""
LONGER = 3
"""Faults last this many times as long as in the first cluster."""


class HolderNemesis(Nemesis):
    """Causes the faults of the plan, and prefers the host that has last started the service."""

    def _random_node(self) -> SimulatedNode:
        checker = self._context.checker
        if checker.scripts.tokens and chance(self._random, HOLDER_SHARE):
            # A fencing token is a term, so the leader of the highest one has started the service last.
            return self._simulation.nodes[checker.leaders[max(checker.scripts.tokens)]]
        return super()._random_node()

    def _partition(self, kind: str) -> bool:
        if kind != "isolate":
            return super()._partition(kind)
        victim = self._random_node().id
        others = [id for id in self._context.ids if id != victim]
        return self._undo_later(self._context.network.cut(between([victim], others)))

    def _random_span_ms(self, random: Random | None = None) -> float:
        return LONGER * super()._random_span_ms(random)
