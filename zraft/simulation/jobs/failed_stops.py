"""A scenario in which a follower hook fails as its node stops, and the other nodes then restart and change roles.

No node may start the job until that stop is repaired, or the operator has said that the job is down (I42). After that,
the job must start (L14).
"""

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from zraft.config.job.definition import Mode
from zraft.raft.types import NodeId
from zraft.simulation.cluster import Simulation
from zraft.simulation.faults import OPERATOR
from zraft.simulation.jobs.cluster import job_plan
from zraft.simulation.jobs.model import Setup
from zraft.simulation.node import SimulatedNode
from zraft.simulation.plan import Plan
from zraft.simulation.timeline import SeededRandom, chance, log_uniform
from zraft.simulation.violation import Violation
from zraft.wire.codec import Codec
from zraft.wire.requests import AssumeStopped, MembershipChange, Request, TransferRequest

STEPS = 6
WITHIN_MS = 30_000
"""The limit of each wait, which is far above the handover time."""


class FailedStopTrial:
    """Three voters with a pair of hooks, on a good network."""

    def __init__(self, plan: Plan) -> None:
        plan = replace(job_plan(plan, Setup(Mode.ONESHOT), 3, 0), priorities=(1, 1, 1), follower_retries=False)
        self.simulation = Simulation(plan)
        self.context = self.simulation.context
        self._random = SeededRandom(plan.seed).of("failed stop")
        self._codec = Codec(self.context.cluster_id, OPERATOR.decode(), 1)
        self.context.add_client(OPERATOR, lambda frames: None)
        for node in self.simulation.nodes.values():
            node.start_now()

    def run(self) -> None:
        """Raise `Violation` if the job starts too early, or not at all."""
        tokens = self.context.checker.scripts.tokens
        self._expect_start(0, "at first")
        holder = self.simulation.nodes[self.context.checker.leaders[max(tokens)]]
        others = [each for each in self.simulation.nodes.values() if each is not holder]
        self._fail_stop(holder, absent=others[0] if chance(self._random, 0.5) else None)
        starts = len(tokens)
        for _ in range(STEPS):
            self._step(self._random.choice(others), holder.id)
            self.simulation.run_for(log_uniform(self._random, 100, 6_000))
            self.context.checker.checked["I42"] += 1
            if len(tokens) > starts:
                raise Violation("I42", f"the job starts although its stop has failed on {holder.id}")
        self._end_block(holder)
        self._expect_start(starts, "after the end of the block")

    def _fail_stop(self, holder: SimulatedNode, absent: SimulatedNode | None) -> None:
        """Stop the holder with a broken follower hook. An `absent` node is down meanwhile, so it does not hear that."""
        self.simulation.run_for(1_000)  # The others apply the lease.
        if absent is not None:
            absent.stays_down = True
            absent.kill()
        self.context.broken[holder.id].add("follower")
        self.context.hits["failed_stop"] += 1
        holder.stays_down = True
        assert holder.process is not None and holder.guard is not None, "the holder runs"
        guard = holder.guard
        holder.process.stop()
        self.simulation.run_until(lambda: holder.process is None and not guard.is_busy, WITHIN_MS)
        self.simulation.run_for(1_000)  # The guard repeats its last message.
        if absent is not None:
            absent.stays_down = False
            absent.start_now()

    def _step(self, node: SimulatedNode, holder: NodeId) -> None:
        """Restart a node in some way, or give a command."""
        steps: list[Callable[[], object]] = [
            node.kill,
            partial(node.lose_power, "keep_all"),
            node.kill if node.process is None else node.process.stop,
            partial(self._ask, TransferRequest(1, None)),
            partial(self._ask, MembershipChange(1, remove=(holder,))),
        ]
        self._random.choice(steps)()

    def _end_block(self, holder: SimulatedNode) -> None:
        """Repair the hook and start its node, or give the operator's word."""
        others = [each for each in self.simulation.nodes.values() if each is not holder]
        self.simulation.run_until(lambda: all(each.process for each in others), WITHIN_MS)
        self.simulation.run_for(5_000)  # A leader is established.
        if chance(self._random, 0.5):
            self._ask(AssumeStopped(1, holder.id))
            return
        self.context.broken[holder.id].clear()
        holder.stays_down = False
        holder.start_now()

    def _expect_start(self, starts: int, when: str) -> None:
        self.context.checker.checked["L14"] += 1
        if not self.simulation.run_until(lambda: len(self.context.checker.scripts.tokens) > starts, WITHIN_MS):
            raise Violation("L14", f"the job does not start {when}")

    def _ask(self, request: Request) -> None:
        for leader in self.simulation.leaders():
            self.context.request(OPERATOR, leader.id, self._codec.encode(request))
