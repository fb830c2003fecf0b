"""A host of the explorer that has a power-off hook, a power switch, and a service that only a successful stop ends.

"Script" in a name means a hook. The *target* of the power-off hook is the host that it turns off. A run is *needless*
if the rules in `_objection_to` forbid it. The service is *in effect* from the start of the leader hook until a follower
hook has succeeded, or the host is off.
"""

from math import inf
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from tests.explorer.host import TICK_MS, Host, Log, Situation, settings_of
from zraft.config.job.definition import Mode
from zraft.config.schema import OnPowerOffFailure
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.guard.protocol import RunOrder
from zraft.hooks.programs import HookSettings, Program
from zraft.raft.types import NodeId, Term
from zraft.wire.fitness import Condition
from zraft.wire.job_stop import Cleanup
from zraft.wire.script_lease import Notice

DUE_AFTER_MS = TICK_MS
"""How long the lease holder must at least have been silent before the power-off hook may start."""
LEASE_WAIT_MS = 4 * TICK_MS
"""The longer silence that is needed if the lease holder has sent nothing at all, or has outlived its term."""


class Heartbeat(NamedTuple):
    """What a heartbeat, or the answer to one, says about the follower hook of its sender."""

    term: Term
    cleanup: str
    is_cleaning: bool


def settings_with_power_off(node: NodeId, on_failure: OnPowerOffFailure) -> HookSettings:
    """Return the settings of a host with a pair of hooks and a power-off hook."""
    settings = settings_of(node, Mode.ONESHOT)
    programs = {**settings.programs, "power_off": Program(("power_off",), timeout_ms=2 * TICK_MS)}
    return replace(settings, programs=programs, must_power_off=on_failure == "block")


class SwitchedHost(Host):
    """A `Host` with the events that concern the power-off hook. It also checks that no run of that hook is needless."""

    def __init__(self, settings: HookSettings) -> None:
        self.is_suspended = False
        """Whether the whole host is frozen. Its service counts as in effect, since it resumes with the host."""
        self.has_switched = False
        """Whether the running power-off hook has turned its target off."""
        self.has_failed_power_off = False
        """Whether a run has failed here with ``wait``. From then on, an overlap is the user's choice."""
        self.clean_heartbeats: frozenset[Heartbeat] = frozenset()
        """The reports of a successful follower hook that this host has sent. They may arrive at any later time."""
        self.needless_run = ""
        """Why the power-off hook should not be running."""
        self._heard_at = -inf
        """When this process last received a message from the other host; minus infinity for never."""
        self._elected_at = inf
        """When this node last learned of a new term."""
        self._has_run_hook = False
        """Whether this process has started the power-off hook."""
        super().__init__(settings)

    # -- events --------------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Boot if the host is off, and start a process of the node, which has received no message yet."""
        self._heard_at = -inf
        self._has_run_hook = False
        super().start()

    def lose_power(self) -> None:
        """End the node, its guards, their hooks and the service."""
        self.node = None
        self.script = None
        self.late_reports = None
        self._reports = []
        self._queues = []
        self.is_in_effect = False
        self.is_frozen = False
        self.is_suspended = False
        self.has_switched = False

    def suspend(self) -> None:
        """Freeze the whole host, as a hypervisor can."""
        self.is_suspended = True

    def resume(self) -> None:
        """Let a frozen host continue."""
        self.is_suspended = False

    def switch(self) -> None:
        """Note that the running hook has turned the other host off. It may exit much later, and even fail."""
        self.has_switched = True

    def learn(self, term: Term, leader: NodeId, log: Log) -> None:
        """Let the node win or follow in `term`, and apply the committed entries."""
        assert self.node is not None, "the node is down"
        if term > self.node.raft.term:
            self._elected_at = self._now_ms
        super().learn(term, leader, log)

    def hear(self, heartbeat: Heartbeat | None) -> None:
        """Deliver a message of the other node, or with None a sign of life of its guard, as `Replica` does."""
        assert self.node is not None, "the node is down"
        lease = self.node.lease
        other = self.node.raft.peers[0]
        self._heard_at = self._now_ms
        lease.power_off.heard(other, 0 if heartbeat is None else heartbeat.term, self._now_ms)
        if heartbeat is not None:
            condition = Condition(cleanup=heartbeat.cleanup, is_cleaning=heartbeat.is_cleaning, has_power_off=True)
            lease.last_holder.reported(other, heartbeat.term, msgspec.to_builtins(condition), self._now_ms)
        if self._is_powering_off:
            self.reached |= {Situation.CANCELLED_POWER_OFF}

    def receive(self, notice: Notice) -> None:
        """Deliver a notice of the other host, which is also a sign of life."""
        self.hear(None)
        super().receive(notice)

    def end_script(self, exit_code: int | None) -> None:
        """Let the hook end. Only a follower hook that exits with 0 by itself has stopped the service."""
        assert self.script is not None, "no script runs"
        event = self.script.order["event"]
        reason = self.script.reason
        has_failed = reason == "timeout" or (exit_code != 0 and not reason)
        if event == "follower" and exit_code == 0 and not reason:
            self.is_in_effect = False
        if event == "follower" and has_failed and self.is_in_effect:
            self.reached |= {Situation.FAILED_STOP}
        if event == "power_off" and has_failed:
            self.has_failed_power_off = not self._settings.must_power_off
            self.reached |= {Situation.FAILED_POWER_OFF}
        super().end_script(exit_code)

    def tick(self) -> None:
        """Let a second pass. On a frozen host, only the clock notices."""
        if self.is_suspended:
            self._now_ms += TICK_MS
        else:
            super().tick()

    def settle(self) -> None:
        """Let guards and node react, and check that the node has killed a hook whose target it has just heard."""
        if self.is_suspended:
            return
        super().settle()
        heartbeat = self.heartbeat
        if heartbeat is None:
            return
        if heartbeat.term and heartbeat.cleanup == Cleanup.DONE and not heartbeat.is_cleaning:
            self.clean_heartbeats |= {heartbeat}
        assert self.node is not None, "only a running node has a heartbeat"
        if self._is_powering_off and self._heard_at == self._now_ms:
            self.needless_run = "its target has just been heard"
        if self._is_powering_off and not self.node.raft.is_established:
            self.needless_run = "this node no longer leads"

    # -- what the other host can hear ----------------------------------------------------------------------------------

    @property
    def heartbeat(self) -> Heartbeat | None:
        """What the node reports now; None if it is silent."""
        if self.node is None or self.is_frozen or self.is_suspended:
            return None
        condition = self.node.scheduler.node_condition.condition(CheckResult(), 0, is_drained=False)
        return Heartbeat(self.node.raft.term, condition.cleanup, condition.is_cleaning)

    @property
    def gives_signs_of_life(self) -> bool:
        """Whether a guard tells the other host that it is still stopping the service."""
        return not self.is_suspended and any(queue.stopping_term is not None for queue in self._queues)

    # -- the guards ----------------------------------------------------------------------------------------------------

    @property
    def _is_powering_off(self) -> bool:
        return self.script is not None and self.script.order["event"] == "power_off" and not self.script.reason

    def _begin_script(self, order: RunOrder) -> None:
        super()._begin_script(order)
        if order["event"] == "power_off":
            self.needless_run = self._objection_to(order["env"]["ZRAFT_TARGET"])
            self._has_run_hook = True

    def _objection_to(self, target: NodeId) -> str:
        """Return why the hook must not start against `target` now. This does not ask the code that has ordered it."""
        if self.node is None or not self.node.raft.is_established:
            return "this node does not lead"
        raft = self.node.raft
        last_lease = raft.lease_state.held
        if last_lease is None or last_lease.lease.node != target or target == raft.id:
            return "its target is not another host with the last lease"
        if raft.lease_state.paused:
            return "scripts are paused"
        was_lost_before_election = -inf < self._heard_at < self._elected_at
        may_be_off_again = self._has_run_hook and self._heard_at > -inf
        silence_ms = DUE_AFTER_MS if was_lost_before_election or may_be_off_again else LEASE_WAIT_MS
        if raft.confirmed_at < max(self._heard_at, self._elected_at) + silence_ms:
            return "no quorum has answered since the hook became due"
        return "" if raft.confirmed_at == self._now_ms else "the quorum is not fresh"

    def _kill_script(self) -> None:
        self.script = None
        self.has_switched = False
