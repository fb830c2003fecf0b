"""Foundings in virtual time: empty nodes run `discovery.bootstrap` against a bad name server and a bad network.

While there are faults, the name server gives some nodes a part of the addresses, old ones, or an error. Answers come late,
not at all, or from long ago. Nodes start late, and crash: also between a decision and its write. They keep their disks,
and may come back at another address. Then the faults end, and all nodes must come to belong to one cluster.
"""

from collections import Counter
from functools import partial
from typing import Any, NamedTuple

from zraft.discovery.bootstrap import PATIENCE_MS, Bootstrap, Identity, Terms
from zraft.discovery.lookup import Lookup, Sighting
from zraft.simulation.timeline import SeededRandom, Timeline, chance, log_uniform
from zraft.simulation.violation import Violation

TERMS = Terms("node", 3, "zraft")
NODES_MAX = 2 * TERMS.expect - 1
"""With more, two lists need not share a node."""
SURVEY_EVERY_MS = 500.0
FAULTS_MS_MAX = 120_000.0
LATE_MS_MAX = 2 * PATIENCE_MS
CALM_MS = LATE_MS_MAX + 2 * PATIENCE_MS
"""How long after the last fault all nodes must belong to the cluster."""


class Outcome(NamedTuple):
    """How a founding went."""

    identities: list[Identity]
    """What is on the disks at the end."""
    happened: Counter[str]
    trace: str


def simulate_founding(seed: int, kind: type[Bootstrap] = Bootstrap) -> Outcome:
    """Run one founding with nodes of that `kind`; raise `Violation` if it gives no cluster, or two."""
    return _World(seed, kind).run()


class _Node:
    """A disk, and the process that may run on it."""

    def __init__(self, disk: Identity) -> None:
        self.disk = disk
        self.process: Bootstrap | None = None
        self.shown: list[Sighting] = []
        """Every answer that it has been ready to give, the present one last."""
        self.view: list[str] | None = None
        """The addresses that its name server gives, if these are not the true ones."""
        self.deaf_to: set[str] = set()
        """Addresses from which it gets no answers."""

    def show(self, hello: dict[str, Any]) -> None:
        seen = Sighting(self.disk.node, int(self.disk.cluster or "0", 16), hello)
        if self.shown[-1:] != [seen]:
            self.shown.append(seen)


class _World:
    """The nodes, their addresses, and the faults of one seed."""

    def __init__(self, seed: int, kind: type[Bootstrap]) -> None:
        self._kind = kind
        self._timeline = Timeline()
        self._random = random = SeededRandom(seed).of("founding")
        count = random.choice([*range(TERMS.expect, NODES_MAX), *[NODES_MAX] * 3])
        self._nodes = [_Node(Identity(f"{number:08x}")) for number in random.sample(range(1 << 31), count)]
        self._at = {f"10.0.0.{number}": node for number, node in enumerate(self._nodes, 1)}
        self._calm_at = random.uniform(0, FAULTS_MS_MAX)
        self._fault_every_ms = log_uniform(random, 200, 10_000)
        self._rates = {fault: random.uniform(0, 0.3) for fault in ("failed", "lost", "stale", "late", "torn")}
        self._happened: Counter[str] = Counter()

    def run(self) -> Outcome:
        timeline = self._timeline
        self._mislead()
        for node in self._nodes:
            timeline.at(min(self._calm_at, log_uniform(self._random, 1, 5_000)), partial(self._start, node))
        timeline.after(0, self._fault)
        while not all(node.disk.cluster for node in self._nodes):
            if timeline.next_at > self._calm_at + CALM_MS:
                waiting = [
                    f"{x.disk.node} is {x.process.waiting}" for x in self._nodes if x.process and not x.disk.cluster
                ]
                raise Violation("L5", "; ".join(waiting))
            timeline.step()
        return Outcome([node.disk for node in self._nodes], self._happened, timeline.trace)

    # -- nodes ---------------------------------------------------------------------------------------------------------

    def _start(self, node: _Node) -> None:
        node.process = self._kind(node.disk, TERMS, self._random.getrandbits)
        self._go_on(node, node.process)

    def _go_on(self, node: _Node, process: Bootstrap) -> None:
        if node.disk.cluster is None:
            node.show(process.hello())
            self._timeline.after(self._random.uniform(0, SURVEY_EVERY_MS), partial(self._lookup, node, process))
        else:
            node.show({"cluster": TERMS.name, "discovery": TERMS.dns})

    def _lookup(self, node: _Node, process: Bootstrap) -> None:
        is_faulty = self._timeline.now < self._calm_at
        addresses = node.view if is_faulty and node.view is not None else list(self._at)
        answers = {each: None if is_faulty and each in node.deaf_to else self._answer(each) for each in addresses}
        lookup = Lookup(self._timeline.events, answers, "no answer" if self._happens("failed") else "")
        delay_ms = log_uniform(self._random, 100, LATE_MS_MAX) if self._happens("late") else 1
        self._timeline.after(delay_ms, partial(self._step, node, process, lookup))

    def _answer(self, address: str) -> Sighting | None:
        node = self._at.get(address)
        if node is None or node.process is None or self._happens("lost"):
            return None
        return self._random.choice(node.shown) if self._happens("stale") else node.shown[-1]

    def _step(self, node: _Node, process: Bootstrap, lookup: Lookup) -> None:
        if node.process is not process:
            return
        process.step(lookup, self._timeline.now)
        is_torn = process.identity != node.disk and self._happens("torn")
        if not is_torn or chance(self._random, 0.5):
            self._store(node, process.identity)
        if is_torn:
            self._crash(node)
        else:
            self._go_on(node, process)

    def _store(self, node: _Node, identity: Identity) -> None:
        before, node.disk = node.disk, identity
        if identity == before:
            return
        self._happened["given up"] += identity.given_up > before.given_up
        self._happened["joined"] += identity.cluster is not None and not identity.initial_voters
        disks = {each.disk.node: each.disk for each in self._nodes}
        if len(clusters := {each.cluster for each in disks.values() if each.cluster}) > 1:
            raise Violation("I27", f"there are the clusters {' and '.join(sorted(clusters))}")
        for founder in (each for each in disks.values() if each.initial_voters):
            if len(founder.initial_voters) < TERMS.expect:
                raise Violation("I28", f"{founder.node} knows only the founders {', '.join(founder.initial_voters)}")
            if others := [name for name in founder.initial_voters if disks[name].pledge != founder.pledge]:
                raise Violation("I28", f"{founder.node} counts on {others[0]}, which has no such pledge")

    # -- faults --------------------------------------------------------------------------------------------------------

    def _happens(self, fault: str) -> bool:
        happens = self._timeline.now < self._calm_at and chance(self._random, self._rates[fault])
        self._happened[fault] += happens
        return happens

    def _fault(self) -> None:
        if self._timeline.now >= self._calm_at:
            return
        node = self._random.choice(self._nodes)
        faults = (self._mislead, self._mislead, partial(self._crash, node), partial(self._deafen, node), self._move)
        self._random.choice(faults)()
        self._timeline.after(self._random.expovariate(1 / self._fault_every_ms), self._fault)

    def _mislead(self) -> None:
        """Let a part of the nodes see only each other, and another part too. The parts may overlap."""
        self._happened["partial"] += 1
        for _ in range(2):
            size = min(len(self._at), TERMS.expect + self._random.choice((-1, 0, 0, 0, 1, 2)))
            part = self._random.sample(list(self._at), size)
            for address in part:
                self._at[address].view = part

    def _deafen(self, node: _Node) -> None:
        node.deaf_to = set(self._random.sample(list(self._at), self._random.randint(0, 2)))

    def _move(self) -> None:
        """Swap the addresses of two nodes, or give one a new address. Those that have a `view` keep the old one."""
        self._happened["moved"] += 1
        one, other = self._random.sample(list(self._at), 2)
        if chance(self._random, 0.5):
            self._at[one], self._at[other] = self._at[other], self._at[one]
        else:
            self._at[f"10.1.0.{self._happened['moved']}"] = self._at.pop(one)

    def _crash(self, node: _Node) -> None:
        if node.process is not None:
            self._happened["crashed"] += 1
            node.process = None
            back_at = self._timeline.now + log_uniform(self._random, 100, 6 * PATIENCE_MS)
            self._timeline.at(min(back_at, self._calm_at), partial(self._start, node))
