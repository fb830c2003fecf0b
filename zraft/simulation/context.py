"""What all parts of one simulation share: plan, virtual time, randomness, network and invariant checker."""

from collections import Counter
from collections.abc import Callable
from random import Random

from zraft.machines.machine import Applied, StateMachine
from zraft.machines.state import Machines
from zraft.raft.types import Entry, Index, NodeId, Term
from zraft.simulation.invariants import InvariantChecker
from zraft.simulation.machines import create_machines
from zraft.simulation.network import Name, Network
from zraft.simulation.observer import Observer
from zraft.simulation.plan import Plan
from zraft.simulation.run_checker import RunChecker
from zraft.simulation.stop_checker import StopChecker
from zraft.simulation.timeline import SeededRandom, Timeline, chance

CLUSTER_ID = 0x51B


class Context:
    """What nodes, clients, faults and checks of one simulation share.

    Attributes
    ----------
    random : SeededRandom
        All random generators of the run.
    ids, voters : tuple of str
        All nodes, and the voters of the first membership.
    clients : list of bytes
        The names of all clients that have ever been added.
    hits : Counter
        How often each kind of fault has happened.
    answered_at : dict
        Term and index at which each answer was given, by client and body. A request that the network duplicates has two
        answers.
    sync_delay_ms, cpu_wait_ms : float
        What the fault ``all_disks_slow`` adds to each sync, and ``all_starved`` at most to each turn of an event loop.
    healed : bool
        Whether all faults have ended.
    """

    def __init__(self, plan: Plan, timeline: Timeline | None = None) -> None:
        self.plan = plan
        self.cluster_id = CLUSTER_ID
        self.random = SeededRandom(plan.seed)
        self.timeline = timeline or Timeline()
        self.observer: Observer | None = None
        """Gets the events of the nodes; None if the simulation is not observed."""
        self.hits: Counter[str] = Counter()
        self.network = Network(self.timeline, plan, self.random.of("net"), self.hits)
        self.checker = InvariantChecker(plan.digest_entries, self.empty_state)
        self.checker.states.by_value = bool(plan.machine)
        self.stops = StopChecker(self.checker)
        """Checks what ``zraft job stop`` promises."""
        self.runs = RunChecker(self.timeline, self.hits, self.checker.checked)
        """Checks what ``zraft job history`` lists."""
        self.answered_at: dict[tuple[bytes, bytes], tuple[Term, Index]] = {}
        self.ids = tuple(f"n{number}" for number in range(1, plan.nodes + plan.spare + 1))
        self.voters = self.ids[: plan.nodes]
        self.addresses = list(self.ids)
        """Where nodes run: each at its own name, and clones elsewhere."""
        self.broken: dict[NodeId, set[str]] = {id: set() for id in self.ids}
        """The hooks and checks that fail on each node and its clone: ``check``, ``follower``, ``leader_changed``."""
        self.applied_at: dict[Index, float] = {}
        """When each entry was first applied on any node, in true time."""
        self.own_commands: dict[tuple[Index, int], tuple[bytes, Applied]] = {}
        """The commands that the user's machine was given, in order, by their entry and their place in it."""
        self.clients: list[bytes] = []
        self.healed = False
        self.sync_delay_ms = 0.0
        self.cpu_wait_ms = 0.0

    @property
    def now(self) -> float:
        """True time in milliseconds."""
        return self.timeline.now

    @property
    def committed(self) -> list[Entry]:
        """All committed entries, from index 1."""
        return self.checker.committed

    def priority_of(self, node: NodeId) -> int:
        """Return the configured priority of a node."""
        return self.plan.priorities[self.ids.index(node)]

    def mount(self) -> dict[str, StateMachine]:
        """Return new, empty state machines for a node, by name."""
        return create_machines(self.plan.machine)

    def empty_state(self) -> Machines:
        """Return the replicated state before the first entry."""
        return Machines(self.mount(), ttl_ms=self.plan.session_ttl_ms)

    def note(self, text: str) -> None:
        """Add a text to the trace."""
        self.timeline.note(text.encode())

    def add_client(self, name: bytes, deliver: Callable[[list[bytes]], None]) -> None:
        """Call `deliver` with each message to the client `name`, damaged ones included."""

        def receive(source: Name, frames: list[bytes], bad: bool, addressee: Name) -> None:
            deliver(frames)

        self.clients.append(name)
        self.network.attach(name, receive)

    def request(self, client: bytes, node: NodeId, frames: list[bytes]) -> None:
        """Send a client's request to a node."""
        self.network.send(client, node, frames)

    def fault_happens(self, kind: str, random: Random) -> bool:
        """Draw whether a fault of clients or hooks happens now, and count it."""
        if self.healed or not chance(random, self.plan.faults.get(kind, 0.0)):
            return False
        self.hits[kind] += 1
        return True
