"""A simulated cluster: all nodes, and methods that let virtual time pass."""

from collections.abc import Callable, Iterator

from zraft.raft.types import NodeId
from zraft.simulation.context import Context
from zraft.simulation.node import Process, SimulatedNode
from zraft.simulation.observer import Observer, Record, WatchedTimeline
from zraft.simulation.plan import Plan


class Simulation:
    """All nodes of a simulated cluster. None is started yet.

    `record` gets the virtual time and each event of a node; None runs faster, without events.

    Attributes
    ----------
    context : Context
        What the nodes share with clients, faults and checks.
    nodes : dict
        All nodes by name, running or not.
    """

    def __init__(self, plan: Plan, record: Record | None = None) -> None:
        watched = None if record is None else WatchedTimeline()
        self.context = Context(plan, watched)
        self.nodes = {id: SimulatedNode(self.context, id) for id in self.context.ids}
        self.clones: dict[NodeId, SimulatedNode] = {}
        """The copies of nodes that run at another address."""
        self.restoring: NodeId | None = None
        """The node that has lost data, until it has all entries and is a voter again, or is removed.

        Until then no other node loses data and the membership does not change otherwise: the cluster could lose its
        majority for ever.
        """
        if watched is not None and record is not None:
            self.context.observer = Observer(self.nodes, watched, record)

    @property
    def hosts(self) -> list[SimulatedNode]:
        """All nodes and their clones."""
        return [*self.nodes.values(), *self.clones.values()]

    def running(self) -> Iterator[Process]:
        """Yield the running processes, paused ones included."""
        return (node.process for node in self.hosts if node.process is not None)

    def leaders(self) -> Iterator[Process]:
        """Yield the processes that consider themselves leader."""
        return (process for process in self.running() if process.raft.leader == process.id)

    def run_for(self, span_ms: float) -> None:
        """Let `span_ms` of virtual time pass."""
        self.run_until(lambda: False, span_ms)

    def run_until(self, condition: Callable[[], object], within_ms: float) -> bool:
        """Let time pass until `condition` holds, but at most `within_ms`. Return whether it holds."""
        timeline = self.context.timeline
        end = timeline.now + within_ms
        while not condition():
            if timeline.next_at > end:
                timeline.now = end
                return bool(condition())
            timeline.step()
        return True
