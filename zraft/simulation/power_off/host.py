"""A simulated process whose hooks start and stop a service, and turn off other hosts.

An *order* tells the guard to run a hook, and its *target* is the host to turn off. The *lease wait* is how long a new
leader waits for an old lease to expire. `hardware.copies` checks that the service is up on one host at most. An event
that has become obsolete returns `STALE`, so that the timeline does not count it. `context.hits` counts notable events,
and `context.healed` is set once all faults have ended.
"""

from collections.abc import Callable, Mapping
from typing import cast

from zraft.hooks.guard.protocol import FINISH, RunOrder
from zraft.hooks.programs import HookSettings
from zraft.raft.types import NodeId, Term
from zraft.simulation.guard import SimulatedGuard
from zraft.simulation.node import Process, SimulatedNode
from zraft.simulation.power_off.checker import TargetChecker
from zraft.simulation.power_off.hardware import Hardware
from zraft.simulation.power_off.setup import Setup
from zraft.simulation.timeline import STALE, chance, log_uniform
from zraft.storage.wal import Storage
from zraft.wire.generations import Generation
from zraft.wire.script_lease import PeerMessage

FAILING_STOPS = (0, 0, 0, 1, 2, 4)
"""After each start of the service, the follower hook fails one of these numbers of times."""
SLOW_STOP_SHARE = 0.2
"""The share of the follower hooks that take up to their whole timeout."""
HANG_SHARE = 0.3
"""The share of the failures of the power-off hook that are a timeout."""
QUEUED_SHARE = 0.3
"""The share of the power-offs that take effect even if the hook has been killed, as a cloud's request does."""


class PowerOffGuard(SimulatedGuard):
    """Runs the hooks on the `Hardware`. The process sets the three attributes."""

    setup: Setup
    hardware: Hardware
    on_power_off_order: Callable[[RunOrder], None]
    _succeeded_seq = 0
    """The number of the newest run of the power-off hook that has succeeded."""

    def tell(self, order: Mapping[str, object]) -> None:
        """Send an order to the guard."""
        if order.get("event") == "power_off":
            self._power_off_ordered(cast("RunOrder", order))
        super().tell(order)

    def _power_off_ordered(self, order: RunOrder) -> None:
        """Check the order, and count the run as failed unless it or a later one succeeds within the lease wait."""
        self.on_power_off_order(order)

        def give_up() -> None:
            if self._succeeded_seq < order["seq"]:
                self.hardware.copies.power_off_failed(_target(order))

        # By true time, since the leader's wait also passes while its host is suspended.
        plan = self._context.plan
        self._context.timeline.after(self.setup.lease_wait_ms(plan) / (1 + plan.clock_drift), give_up)

    def _play(self, order: RunOrder) -> None:
        """Schedule the end of a hook that has just started. A leader hook also brings the service up."""
        is_slow_stop = order["event"] == "follower" and self._happens(SLOW_STOP_SHARE)
        if order["event"] == "leader":
            self.hardware.copies.started(self._node, int(order["env"]["ZRAFT_TERM"]))
            self.hardware.failing_stops[self._node] = self._random.choice(FAILING_STOPS)
        if order["event"] == "power_off":
            self._play_power_off(order)
        elif is_slow_stop:
            self._after(self._random.uniform(0, self.setup.follower_timeout_ms), lambda: self._exit(order))
        else:
            super()._play(order)

    def _play_power_off(self, order: RunOrder) -> None:
        """Schedule what the power-off hook does: it turns its target off and succeeds, or it hangs, or it fails."""
        random = self._random
        runs_ms = log_uniform(random, 5, self.setup.timeout_ms)
        if not self._happens(self.setup.failure_share):
            is_queued = self._happens(QUEUED_SHARE)
            self._after(runs_ms * random.random(), lambda: self._switch(order, is_queued=is_queued))
            self._after(runs_ms, lambda: self._exit_power_off(order, 0))
        elif chance(random, HANG_SHARE):
            self._after(self.setup.timeout_ms, lambda: self._end(order, "timeout", order["grace_ms"]))
        else:
            self._after(runs_ms, lambda: self._exit_power_off(order, 1))

    def _switch(self, order: RunOrder, *, is_queued: bool) -> None:
        """Turn the target off if the hook still runs. A queued request takes effect even if it does not."""
        if self._runs(order) or (is_queued and not self._context.healed):
            self.hardware.turn_off(_target(order))

    def _exit_power_off(self, order: RunOrder, exit_code: int) -> object:
        return self._ended(order, "exit", exit_code) if self._runs(order) else STALE

    def _runs(self, order: RunOrder) -> bool:
        return self._queue.active is order and not self._ending and not self._killed

    def _fails(self, order: RunOrder) -> bool:
        """Return whether a hook fails. A broken follower hook would block the job, so the operator repairs it."""
        if order["event"] != "follower":
            return super()._fails(order)
        if self._context.healed:
            return False
        if self.hardware.failing_stops[self._node]:
            self.hardware.failing_stops[self._node] -= 1
            self._context.hits["stop_failed"] += 1
            return True
        return super()._fails(order)

    def _begin_long_stop(self, stop_grace_ms: int) -> None:
        """Kill the active hook. The job has no stop grace here, so the node orders this only for other hooks."""
        self._end(self._queue.active, FINISH, stop_grace_ms)

    def _ended(self, order: RunOrder, why: str, exit_code: int | None, **more: int) -> object:
        if self._killed or self._queue.active is not order:
            return STALE
        if order["event"] == "follower" and exit_code == 0:
            self.hardware.copies.stopped(self._node)
        elif order["event"] == "power_off":
            self._power_off_ended(order, why, exit_code)
        return super()._ended(order, why, exit_code, **more)

    def _power_off_ended(self, order: RunOrder, why: str, exit_code: int | None) -> None:
        if exit_code == 0:
            self._succeeded_seq = order["seq"]
        elif why in ("exit", "timeout"):
            self._context.hits["power_off_failed"] += 1
            self.hardware.copies.power_off_failed(_target(order))
        else:
            self._context.hits["power_off_killed"] += 1

    def _happens(self, share: float) -> bool:
        """Return True with the probability `share`, until the faults have ended."""
        return not self._context.healed and chance(self._random, share)


class PowerOffProcess(Process):
    """The process of a node that may have the hook."""

    guard: PowerOffGuard
    guard_type = PowerOffGuard

    def __init__(self, node: SimulatedNode, storage: Storage, setup: Setup, hardware: Hardware) -> None:
        self._setup = setup
        self._targets = TargetChecker(node.context, setup, node.id)
        self._counted_term: Term = 0
        """The last term for which `_count_end_of_wait` has counted."""
        super().__init__(node, storage)
        self.guard.setup = setup
        self.guard.hardware = hardware
        self.guard.on_power_off_order = self._check_order
        hardware.guards[self.id].append(self.guard)

    def _hook_settings(self) -> HookSettings:
        return self._setup.hook_settings(self.id, self.context.plan)

    def deliver(self, source: NodeId, message: PeerMessage, address: str, generation: Generation) -> None:
        """Show the message of a peer to the checker, and then to the replica."""
        self._targets.heard(source, message, self.clock.now_ms())
        super().deliver(source, message, address, generation)

    def _check_order(self, order: RunOrder) -> None:
        self._targets.ordered(_target(order), self.raft.term, self.machines.index, self.clock.now_ms())

    def _turn(self) -> object:
        result = super()._turn()
        if result is not STALE and self.raft.leader == self.id:
            self._targets.leads(self.raft.term, self.clock.now_ms())
            self._count_end_of_wait()
        return result

    def _count_end_of_wait(self) -> None:
        """Count what has shown this leader that another node's service is down. No invariant relies on that."""
        lease_holder = self.replica.lease_holder
        last_lease = self.machines.lease_state.held
        is_new = self.raft.is_established and self._counted_term != self.raft.term
        if not (is_new and lease_holder.last_holder.is_down) or last_lease is None or last_lease.lease.node == self.id:
            return
        self._counted_term = self.raft.term
        if last_lease.lease.term == lease_holder.last_holder.powered_off_term:
            self.context.hits["wait_ended_by_power_off"] += 1
        elif last_lease.lease.term == lease_holder.notices.shown:
            self.context.hits["wait_ended_by_notice"] += 1
        else:
            self.context.hits["wait_ended_by_report"] += 1


def _target(order: RunOrder) -> NodeId:
    return order["env"]["ZRAFT_TARGET"]
