"""How the hooks of a cluster with a power-off hook are configured, and how well its switches work."""

from typing import NamedTuple

from msgspec.structs import replace

from zraft.hooks.programs import HookSettings, Program
from zraft.raft.types import NodeId
from zraft.simulation.plan import Plan, hook_settings


class Setup(NamedTuple):
    """What a seed has drawn for the hook."""

    blocks: bool
    """Whether ``on_power_off_failure`` is ``block``."""
    failure_share: float
    """The share of the runs of the hook that fail or hang, until the faults end."""
    timeout_ms: int
    """The timeout of the power-off hook."""
    follower_timeout_ms: int
    """The timeout of the follower hook. A long one makes up most of the lease wait."""
    without_hook: NodeId | None
    """The node that lacks the hook, as during a rollout."""

    def hook_settings(self, node: NodeId, plan: Plan) -> HookSettings:
        """Return the hook settings of a node."""
        settings = hook_settings(node, plan)
        programs = dict(settings.programs)
        programs["follower"] = replace(programs["follower"], timeout_ms=self.follower_timeout_ms)
        if node != self.without_hook:
            programs["power_off"] = Program(("/power_off",), timeout_ms=self.timeout_ms)
        return replace(settings, programs=programs, must_power_off=self.blocks)

    def lease_wait_ms(self, plan: Plan) -> int:
        """Return how long a new leader waits for an old lease to expire, without the allowance for clock drift."""
        return self.hook_settings("n1", plan).handover_ms
