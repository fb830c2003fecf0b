"""The last step of the liveness phase: checks that the cluster comes to rest under one permanent fault (L9).

One node gets a fault that does not end, while another could run the job. Hooks may then start a few more times, but the
job must not keep moving or restarting.

L9 is the number of that invariant. A process's `scripts.serving_term` is the term in which it runs the job, or 0.
`context.broken` has, for each node, the hooks and checks that fail there.
"""

from collections.abc import Callable
from functools import partial

from zraft.hooks.guard.reports import CHECK
from zraft.raft.types import EntryKind
from zraft.simulation.cluster import Simulation
from zraft.simulation.node import Process
from zraft.simulation.violation import Violation

WATCHED_TIMEOUTS = 30
"""How long the cluster is watched under the fault, in election timeouts."""
WATCHED_MS = 10_000
"""A fixed time that is added to `WATCHED_TIMEOUTS`."""
STARTS_MAX = 3
"""How often a hook may start in that time: when the job moves away, tries the faulty node again, and leaves it."""
WRITE_EVERY_TIMEOUTS = 3


class Rest:
    """Causes a permanent fault. `fit` are two or more voters that could run the job, and one of them runs it."""

    def __init__(self, simulation: Simulation, fit: list[Process]) -> None:
        self._simulation = simulation
        self._context = simulation.context
        self._fit = fit
        self._preferred = max(fit, key=lambda each: (self._context.priority_of(each.id), each.scripts.serving_term))
        """The node with the highest priority; among equals, the one that runs the job."""

    def checks(self) -> list[Callable[[], None]]:
        """Return the checks that the plan allows."""
        plan = self._context.plan
        can_fail_check = plan.has_check and plan.is_check_required and "role_script_fails" in plan.faults
        checks: list[Callable[[], None]] = [self.check_failing_script, self.check_slow_disk]
        if can_fail_check:
            checks.append(self.check_role_script)
        return checks

    def check_failing_script(self) -> None:
        """Let the leader hook always fail on the preferred node."""
        victim = self._preferred
        self._context.broken[victim.id].add("leader")
        for leader in self._simulation.leaders():
            leader.call_soon(partial(_transfer, leader, None if leader is victim else victim.id))
        # Count only once another node runs the job. Before that the faulty node may rightly try again, because the
        # others may be in the backoff of an earlier failure.
        if self._simulation.run_until(lambda: self._other_serves(victim), self._watched_ms):
            self._watch(victim, "leader", "its leader hook always fails")

    def check_slow_disk(self) -> None:
        """Keep the disk of the preferred node slower than the limit at which a leader steps down."""
        self._preferred.disk_thread.steady_delay_ms = 1.2 * self._context.plan.disk_stall_ms
        self._watch(self._preferred, "leader", "its disk stays slow")

    def check_role_script(self) -> None:
        """Let each run of `leader_changed` on a standby make its check fail for a while."""
        victim = next(each for each in self._fit if not each.scripts.serving_term)
        plan = self._context.plan
        broken = self._context.broken[victim.id]

        def fail_for_a_while(event: str) -> None:
            if event == "leader_changed":
                broken.add(CHECK)
                self._context.timeline.after(
                    3 * plan.check_timeouts * plan.election_upper_ms, lambda: broken.discard(CHECK)
                )

        victim.scripts.on_end = fail_for_a_while
        fail_for_a_while("leader_changed")  # As if the standby's database had restarted.
        self._watch(victim, "leader_changed", "that script makes its check fail for a while")

    @property
    def _watched_ms(self) -> float:
        return WATCHED_TIMEOUTS * self._context.plan.election_upper_ms + WATCHED_MS

    def _other_serves(self, victim: Process) -> bool:
        return any(each.scripts.serving_term for each in self._fit if each is not victim)

    def _watch(self, victim: Process, event: str, fault: str) -> None:
        """Let time pass with occasional writes, and raise `Violation` if the hook for `event` starts too often."""
        context = self._context
        watched = self._fit if event == "leader" else [victim]
        before = _starts(watched, event)
        until = context.now + self._watched_ms
        while context.now < until:
            for leader in self._simulation.leaders():
                leader.call_soon(partial(_write, leader))
            self._simulation.run_for(WRITE_EVERY_TIMEOUTS * context.plan.election_upper_ms)
        context.checker.checked["L9"] += 1
        if (starts := _starts(watched, event) - before) > STARTS_MAX:
            raise Violation("L9", f"the {event} script starts {starts} times; on {victim.id}, {fault}")


def _starts(processes: list[Process], event: str) -> int:
    return sum(each.scripts.starts[event] for each in processes)


def _transfer(leader: Process, target: str | None) -> None:
    leader.raft.transfer(target, leader.clock.now_ms())


def _write(leader: Process) -> None:
    leader.raft.propose(EntryKind.TICK, b"", leader.clock.now_ms())
