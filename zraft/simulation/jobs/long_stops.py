"""Jobs whose stop grace is far above the handover time. Their stops must neither overlap (I23) nor hang (L7, L10, L11).

The *handover time* is how long a new leader waits for an old lease to expire. A job is *finishing* while it uses its
stop grace.

Each seed runs two such clusters. In `LongStopTrial`, commands and faults aim at the job's node. The cluster of
`long_stop_plan` has the faults of the seed's plan instead, including those of networks, disks and clocks.

The codes are the numbers of invariants: the job runs on one node at a time (I23), it runs on a node that can run it
(L7), it comes back after a stop and a start (L10), and a clean stop waits no longer than the stop grace (L11).
"""

from functools import partial

from msgspec.structs import replace

from zraft.config.job.definition import Mode
from zraft.raft.types import NodeId
from zraft.simulation.jobs.host import JobProcess
from zraft.simulation.jobs.model import Setup
from zraft.simulation.jobs.stops import StopTrial
from zraft.simulation.plan import FAULTS, LASTING_FAULTS, MESSAGE_FAULTS, Plan, hook_settings
from zraft.simulation.timeline import SeededRandom, chance, log_uniform

SETUPS = (Setup(), Setup(has_follower_script=False), Setup(has_address=True), Setup("any"), Setup(None))
STOP_GRACE_MS = 30_000
HARMS = ("kill", "kill_guard", "power", "freeze", "link", "clean_stop")
"""The faults that `LongStopTrial.harm` can cause on a node."""
HARM_SHARE = 0.3
"""The share of the steps during a planned stop that harm the job's node."""
CLEAN_STOP_SHARE = 0.05
"""The share of the other steps that stop a node cleanly."""
STOP_GRACE_HANDOVERS = 10
"""The stop grace in `long_stop_plan`, as a multiple of the handover time."""
FAULT_INTERVAL_FACTOR = 2
"""Faults are this many times rarer than in the first cluster, so that the job gets to run."""
PLANNED_STOP_TIMEOUTS = {"transfer": 2, "clean_stop": 20, "drain": 80, "job_stop": 80}
"""The mean time between two commands of each kind, in election timeouts."""
EVENTS_MAX = 6_000


class LongStopTrial(StopTrial):
    """A `StopTrial` with a stop grace, clean stops, and faults of the node whose job is finishing."""

    def __init__(self, plan: Plan, setup: Setup | None = None) -> None:
        self._harm_random = SeededRandom(plan.seed).of("long stops")
        super().__init__(replace(plan, stop_grace_ms=STOP_GRACE_MS), setup or self._harm_random.choice(SETUPS))

    def _step(self, node: NodeId) -> None:
        random = self._harm_random
        finishing = [each.id for each in self.simulation.running() if each.guard.is_finishing]
        if finishing and chance(random, HARM_SHARE):
            self.harm(finishing[0], random.choice(HARMS), log_uniform(random, 300, 8_000))
        elif chance(random, CLEAN_STOP_SHARE):
            self.harm(node, "clean_stop")
        else:
            super()._step(node)

    def harm(self, node: NodeId, kind: str, lasts_ms: float = 0) -> None:
        """Give a running node one of the `HARMS`. A freeze or a failed link ends after `lasts_ms`."""
        host = self.simulation.nodes[node]
        process = host.process
        if not isinstance(process, JobProcess):
            return
        match kind:
            case "kill":
                host.kill()
            case "kill_guard":
                process.guard.kill()
                host.kill()
            case "power":
                host.lose_power("lose_all")
            case "freeze":
                process.paused = True
                self.context.timeline.after(lasts_ms, process.resume)
            case "link":
                _set_link_failure(process, "eth0 is down")
                self.context.timeline.after(lasts_ms, partial(_set_link_failure, process, ""))
            case "clean_stop":
                process.stop()


def long_stop_plan(plan: Plan) -> Plan:
    """Return a plan with fewer of the same faults, a service with a stop grace, and frequent planned stops."""
    faults = {
        kind: rate * FAULT_INTERVAL_FACTOR if kind in FAULTS and kind not in MESSAGE_FAULTS else rate
        for kind, rate in plan.faults.items()
        if kind not in LASTING_FAULTS and kind != "long_stops"
    }
    faults |= {kind: timeouts * plan.election_upper_ms for kind, timeouts in PLANNED_STOP_TIMEOUTS.items()}
    service_plan = replace(
        plan,
        faults=faults,
        leader_mode=Mode.SERVICE,
        events=min(plan.events, EVENTS_MAX),
        # With few requests and heartbeats, these events cover more time.
        clients=1,
        client_think_ms=3 * plan.election_upper_ms,
        heartbeat_ms=plan.election_lower_ms / 3,
    )
    return replace(service_plan, stop_grace_ms=STOP_GRACE_HANDOVERS * hook_settings("n1", service_plan).handover_ms)


def _set_link_failure(process: JobProcess, failure: str) -> None:
    process.guard.link_failure = failure
    process.call_soon(process.replica.placement.fitness_changed)
