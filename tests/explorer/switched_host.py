"""A host of the explorer that has a power-off hook and a power switch.

"Script" in a name means a hook. The *target* of the power-off hook is the host that it turns off. A run is *needless*
if the rules in `_objection_to` forbid it.
"""

from math import inf

from msgspec.structs import replace

from tests.explorer.blocking_host import BlockingHost, Heartbeat
from tests.explorer.host import TICK_MS, Situation, settings_of
from zraft.config.job.definition import Mode
from zraft.config.schema import OnPowerOffFailure
from zraft.hooks.guard.protocol import RunOrder
from zraft.hooks.programs import HookSettings, Program
from zraft.raft.types import NodeId, Term
from zraft.wire.script_lease import Notice

DUE_AFTER_MS = TICK_MS
"""How long the lease holder must at least have been silent before the power-off hook may start."""
LEASE_WAIT_MS = 3 * TICK_MS
"""The longer silence that is needed if the lease holder has sent nothing at all, or has outlived its term."""


def settings_with_power_off(node: NodeId, mode: Mode, on_failure: OnPowerOffFailure) -> HookSettings:
    """Return the settings of a host with a pair of hooks and a power-off hook."""
    settings = settings_of(node, mode, blocks=True)
    programs = {**settings.programs, "power_off": Program(("power_off",), timeout_ms=2 * TICK_MS)}
    return replace(settings, programs=programs, must_power_off=on_failure == "block")


class SwitchedHost(BlockingHost):
    """Adds the events that concern the power-off hook, and checks that no run of that hook is needless."""

    def __init__(self, settings: HookSettings) -> None:
        self.is_suspended = False
        """Whether the whole host is frozen. Its service counts as in effect, since it resumes with the host."""
        self.has_switched = False
        """Whether the running power-off hook has turned its target off."""
        self.has_failed_power_off = False
        """Whether a run has failed here with ``wait``. From then on, an overlap is the user's choice."""
        self._heard_at = -inf
        """When this process last received a message from the other host; minus infinity for never."""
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
        super().lose_power()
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

    def hear(self, heartbeat: Heartbeat) -> None:
        """Deliver a report of the other node, which is also a sign of life."""
        self._heard(heartbeat.term)
        super().hear(heartbeat)

    def hear_guard(self, sign: Notice) -> None:
        """Deliver a sign of life of the other host's guard, which is past the term that it names."""
        self._heard(sign.term + 1)
        super().hear_guard(sign)

    def receive(self, notice: Notice) -> None:
        """Deliver a notice of the other host, which is also a sign of life."""
        self._heard(0)
        super().receive(notice)

    def end_script(self, exit_code: int | None) -> None:
        """Let the hook end."""
        assert self.script is not None, "no script runs"
        event = self.script.order["event"]
        reason = self.script.reason
        has_failed = reason == "timeout" or (exit_code != 0 and not reason)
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
        if self.node is None or self.is_frozen:
            return
        if self._is_powering_off and self._heard_at == self._now_ms:
            self.objection = "its target has just been heard"
        if self._is_powering_off and not self.node.raft.is_established:
            self.objection = "this node no longer leads"

    # -- what the other host can hear ----------------------------------------------------------------------------------

    @property
    def heartbeat(self) -> Heartbeat | None:
        """What the node reports now; None if it is silent."""
        return None if self.is_suspended else super().heartbeat

    @property
    def signs_of_life(self) -> frozenset[Notice]:
        """What the guards say now, while they are still stopping the service."""
        return frozenset() if self.is_suspended else super().signs_of_life

    def _heard(self, term: Term) -> None:
        """Pass on that the other host, which has reached `term`, has given a sign of life."""
        assert self.node is not None, "the node is down"
        self._heard_at = self._now_ms
        self.node.lease.power_off.heard(self.node.raft.peers[0], term, self._now_ms)
        if self._is_powering_off:
            self.reached |= {Situation.CANCELLED_POWER_OFF}

    # -- the guards ----------------------------------------------------------------------------------------------------

    @property
    def _is_powering_off(self) -> bool:
        return self.script is not None and self.script.order["event"] == "power_off" and not self.script.reason

    def _begin_script(self, order: RunOrder) -> None:
        super()._begin_script(order)
        if order["event"] == "power_off":
            self.objection = self.objection or self._objection_to(order["env"]["ZRAFT_TARGET"])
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
        super()._kill_script()
        self.has_switched = False
