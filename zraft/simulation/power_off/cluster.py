"""The plan and the nodes of a cluster with a power-off hook."""

from functools import partial

from msgspec.structs import replace

from zraft.config.job.definition import Mode
from zraft.simulation.cluster import Simulation
from zraft.simulation.plan import CLEANUP_MS, COPY_FAULTS, FAULTS, LASTING_FAULTS, MESSAGE_FAULTS, Plan
from zraft.simulation.power_off.checker import CopyChecker
from zraft.simulation.power_off.hardware import Hardware
from zraft.simulation.power_off.host import PowerOffProcess
from zraft.simulation.power_off.setup import Setup
from zraft.simulation.timeline import chance

FAULT_INTERVAL_FACTOR = 8
"""The seed's own faults are this many times rarer than in the first cluster, so that the job gets to run."""
HOST_FAULT_TIMEOUTS = {"suspend": 20, "isolate": 25, "lose_all": 40, "kill": 40, "clean_stop": 40, "transfer": 30}
"""The mean time between two faults of each kind that every such cluster has, in election timeouts."""
NODES_MIN = 3
EVENTS_MAX = 12_000
MIXED_SHARE = 0.15
"""The share of the clusters in which one host lacks the hook."""


class PowerOffCluster(Simulation):
    """All nodes of a cluster with the hook. None is started yet. `plan` is that of the seed's first cluster."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(_power_off_plan(plan))
        self.setup = self._draw_setup()
        copies = CopyChecker(self.context, self.setup)
        hardware = Hardware(self, copies)
        for node in self.nodes.values():
            node.new_process = partial(PowerOffProcess, setup=self.setup, hardware=hardware)

    def _draw_setup(self) -> Setup:
        random = self.context.random.of("power off/setup")
        upper_ms = self.context.plan.election_upper_ms
        return Setup(
            blocks=chance(random, 0.5),
            failure_share=random.choice((0.0, 0.3, 0.7)),
            timeout_ms=int(upper_ms * random.choice((1, 4))),
            follower_timeout_ms=random.choice((CLEANUP_MS, int(5 * upper_ms))),
            without_hook=random.choice(self.context.voters) if chance(random, MIXED_SHARE) else None,
        )


def _power_off_plan(plan: Plan) -> Plan:
    """Return a plan with a pair of hooks, fewer of the same faults, and frequent faults of hosts."""
    left_out = (*LASTING_FAULTS, *COPY_FAULTS)
    faults = {
        kind: rate * FAULT_INTERVAL_FACTOR if kind in FAULTS and kind not in MESSAGE_FAULTS else rate
        for kind, rate in plan.faults.items()
        if kind not in left_out
    }
    faults |= {kind: timeouts * plan.election_upper_ms for kind, timeouts in HOST_FAULT_TIMEOUTS.items()}
    return replace(
        plan,
        nodes=max(plan.nodes, NODES_MIN),
        priorities=(*plan.priorities, *[1] * (NODES_MIN - plan.nodes)),
        faults=faults,
        leader_mode=Mode.ONESHOT,
        events=min(plan.events, EVENTS_MAX),
        # With few requests and heartbeats, these events cover more time.
        clients=1,
        client_think_ms=3 * plan.election_upper_ms,
        heartbeat_ms=plan.election_lower_ms / 3,
    )
