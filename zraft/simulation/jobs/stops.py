"""An operator also stops and starts the job, between the other commands (I35, L10).

The invariant I35 says that no job runs after a stop is *proved*, that is after a leader knows that it runs nowhere. L10
says that a start brings the job back. The first argument of each request is its id, which does not matter here.
"""

from zraft.raft.types import NodeId
from zraft.simulation.jobs.commands import CommandTrial
from zraft.simulation.jobs.model import Setup
from zraft.simulation.plan import Plan
from zraft.simulation.timeline import SeededRandom, chance, log_uniform
from zraft.simulation.violation import Violation
from zraft.wire.requests import DrainRequest, HooksPause, JobStopRequest, Request

SETUPS = (Setup(), Setup("oneshot"), Setup(None), *[Setup(has_follower_script=False)] * 3)
"""Only without a follower hook can time alone prove a stop."""
STOP_SHARE = 0.3
"""The share of the commands that are a stop or a start."""
RETURNS_WITHIN_MS = 60_000


class StopTrial(CommandTrial):
    """A `CommandTrial` with stops and starts, after which the job must come back."""

    def __init__(self, plan: Plan, setup: Setup | None = None) -> None:
        self._stop_random = SeededRandom(plan.seed).of("stops")
        super().__init__(plan, setup or self._stop_random.choice(SETUPS))

    def run(self) -> None:
        """Raise `Violation` if the job runs twice at once, runs after a proved stop, or does not come back."""
        super().run()
        self.heal()
        until = self.context.now + RETURNS_WITHIN_MS
        while self.context.stops.is_stopped() or not self._job_runs():
            if self.context.now > until:
                self._expect_obstacle()
                return
            self._allow_job()
        self.context.checker.checked["L10"] += 1

    def _job_runs(self) -> bool:
        is_finishing = any(each.guard.is_finishing for each in self.simulation.running())
        return bool(self.context.checker.scripts.in_effect()) and not is_finishing

    def _step(self, node: NodeId) -> None:
        if not chance(self._stop_random, STOP_SHARE):
            super()._step(node)
            return
        self.ask(HooksPause(1, False))  # A stop during a pause is refused.
        self.simulation.run_for(log_uniform(self._stop_random, 1, 500))
        self.ask(JobStopRequest(1, not self.context.stops.is_stopped()))
        self.context.hits["job_stop"] += 1

    def _allow_job(self) -> None:
        """Start the job, resume the hooks, and end all drains."""
        requests: list[Request] = [JobStopRequest(1, False), HooksPause(1, False)]
        requests += [DrainRequest(1, node, False) for node in self.context.ids]
        for request in requests:
            self.ask(request)
            self.simulation.run_for(200)

    def _expect_obstacle(self) -> None:
        """Raise `Violation` unless there is a valid reason why the job does not run.

        The reasons are that no leader or no eligible voter is left after hosts were turned off, or that the last lease
        has no deadline.
        """
        for leader in self.simulation.leaders():
            last_lease = leader.machines.lease_state.held
            may_serve = any(map(self.context.priority_of, self._running_voters(leader.raft.memberships.current.voters)))
            if may_serve and not (last_lease is not None and last_lease.unbounded):
                raise Violation("L10", f"{leader.id} leads, and no job runs {RETURNS_WITHIN_MS} ms after the start")

    def _running_voters(self, voters: tuple[NodeId, ...]) -> list[NodeId]:
        return [each.id for each in self.simulation.running() if each.id in voters]
