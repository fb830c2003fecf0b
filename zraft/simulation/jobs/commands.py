"""A scenario in which an operator gives random commands during partitions. The job must never run twice at once (I23).

The operator follows the warnings of the real commands: after a warning, the operator either turns the host off or does
not give the command.

I23 is the number of that invariant. The first argument of each request is its id, which is always 1, because the
operator ignores the answers.
"""

from collections.abc import Callable
from functools import partial

from zraft.admin.job.removal import has_ended_script, overlap_warning, unbounded_lease
from zraft.raft.leader import Leader
from zraft.raft.membership import Change, Refused
from zraft.raft.types import NodeId
from zraft.simulation.jobs.cluster import JobCluster
from zraft.simulation.jobs.model import Setup
from zraft.simulation.network import between
from zraft.simulation.node import Process, endpoints_at
from zraft.simulation.plan import Plan
from zraft.simulation.timeline import SeededRandom, chance, log_uniform
from zraft.wire.requests import DrainRequest, HooksPause, TransferRequest

STEPS = 45
LEARNS_WITHIN_MS = 10_000
"""How long the operator waits for a removed node to end its job, before turning its host off."""


class CommandTrial(JobCluster):
    """Three voters with a healthy job, and two spare nodes."""

    def __init__(self, plan: Plan, setup: Setup | None = None) -> None:
        self._random = SeededRandom(plan.seed).of("commands")
        setup = setup or Setup(self._random.choice(("service", "service", "oneshot", None)))
        super().__init__(plan, setup, 3, spare=2)
        self._heals: list[Callable[[], None]] = []
        self._spares = list(self.context.ids[3:])

    def run(self) -> None:
        """Raise `Violation` if the job runs on two nodes at once."""
        random = self._random
        self.simulation.run_for(3_000)
        for _ in range(STEPS):
            # Most commands aim at the node that runs the job.
            job_nodes = [each.id for each in self.simulation.running() if each.scripts.serving_term]
            self._step(random.choice((*job_nodes * 8, *self.context.ids)))
            self.context.hits["operator_commands"] += 1
            # The next command follows almost at once, or after the cluster has had time to react.
            low_ms, high_ms = random.choice(((0.1, 10), (300, 4_000)))
            self.simulation.run_for(log_uniform(random, low_ms, high_ms))
        self.ask(HooksPause(1, False))
        self.simulation.run_for(6_000)

    def _step(self, node: NodeId) -> None:
        """Give one command, drawn by weight. Those that need a target aim at `node`."""
        random = self._random
        steps: list[tuple[float, Callable[[], object]]] = [
            (4, partial(self.ask, HooksPause(1, True))),
            (4, partial(self.ask, HooksPause(1, False))),
            (2, self.restart_script),
            (1, partial(self.ask, DrainRequest(1, node, chance(random, 0.5)))),
            (2, partial(self.ask, TransferRequest(1, None))),
            (3, partial(self.cut, node)),
            (2, self.heal),
            (1, partial(self.remove, node)),
            (1, partial(self.remove, node, is_replaced=True)),
            (1, self.promote),
            (0.5, partial(self.change_limits, node)),
        ]
        (chosen,) = random.choices([step for _, step in steps], [weight for weight, _ in steps])
        chosen()

    def cut(self, node: NodeId) -> None:
        """Cut one node off, in place of an earlier cut."""
        self.heal()
        self._heals.append(self.context.network.cut(between([node], (id for id in self.context.ids if id != node))))

    def heal(self) -> None:
        """End the partition."""
        while self._heals:
            self._heals.pop()()

    def restart_script(self) -> None:
        """Do what ``zraft job restart`` does, at each node that considers itself leader."""
        for leader in self.simulation.leaders():
            leader.call_soon(partial(_restart_script, leader))

    def change_limits(self, node: NodeId) -> None:
        """Restart a node with other values of ``grace_ms`` and ``yield_after_ms``."""
        self.service.limits[node] = self._random.choice((20, 900, 3_000)), self._random.choice((700, 1_000, 3_000))
        if (process := self.simulation.nodes[node].process) is not None:
            process.stop()

    def remove(self, node: NodeId, *, is_replaced: bool = False) -> None:
        """Do what ``zraft member remove`` does, or ``member replace --manual``.

        During a pause of the hooks, the node may have a lease without a deadline, and so keep running its job. If the
        command warns of that, the operator gives up or turns the host off. Otherwise the operator waits for the node to
        end its job, and turns the host off if that takes too long.
        """
        self.simulation.run_for(50)  # The last command has returned, or its leader is cut off.
        leader = max(self.simulation.leaders(), key=lambda each: each.raft.term, default=None)
        if leader is None or not isinstance(role := leader.raft.role, Leader) or not leader.raft.is_established:
            return
        # A replacement needs a spare node, and a removal needs at least three voters.
        if (is_replaced and not self._spares) or (not is_replaced and not leader.raft.memberships.current.voters[2:]):
            return
        lease = unbounded_lease(self.statuses(), [node])
        is_answering = node == leader.id or role.reconfiguration.answers(node)
        if overlap_warning(lease, answers=is_answering, is_later=is_replaced):
            if chance(self._random, 0.5):
                return
            self._turn_off(node)
        new = self._spares.pop() if is_replaced else ""
        replacement = Change(add={new: endpoints_at(new)}, replacing={new: node}, manual=True)
        leader.call_soon(partial(_change, leader, replacement if is_replaced else Change(remove=(node,))))
        self.simulation.run_for(50)
        until = self.context.now + LEARNS_WITHIN_MS
        while lease and not self.simulation.nodes[node].stays_down and not has_ended_script(self.statuses()[node]):
            self.simulation.run_for(500)
            if self.context.now > until:
                self._turn_off(node)

    def promote(self) -> None:
        """Complete the replacements, as the leader does by itself when a learner has caught up."""
        for leader in self.simulation.leaders():
            leader.call_soon(partial(_change, leader, Change(promote=leader.raft.memberships.current.learners)))

    def _turn_off(self, node: NodeId) -> None:
        host = self.simulation.nodes[node]
        self.simulation.run_until(lambda: host.stays_down or host.process, 10_000)
        host.stays_down = True
        host.lose_power("keep_all")


def _restart_script(leader: Process) -> None:
    if not leader.replica.placement.why_no_restart(leader.raft.term):
        leader.replica.placement.restart_script()


def _change(leader: Process, change: Change) -> None:
    try:
        leader.raft.change_membership(change, leader.clock.now_ms())
    except Refused as refused:
        leader.context.note(f"{leader.id} refuses: {refused}")
