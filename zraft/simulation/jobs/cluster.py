"""A simulated cluster with a job, on a good network, and what an operator can ask it."""

from functools import partial
from math import inf

from msgspec.structs import replace

from zraft.raft.types import NodeId
from zraft.simulation.cluster import Simulation
from zraft.simulation.faults import OPERATOR
from zraft.simulation.jobs.host import JobProcess
from zraft.simulation.jobs.model import Service, Setup, Version
from zraft.simulation.plan import Plan
from zraft.wire.codec import Codec
from zraft.wire.requests import Request, Status


class JobCluster:
    """All nodes are started. `plan` gives the seed, the priorities and the settings of the check."""

    def __init__(self, plan: Plan, setup: Setup, nodes: int, spare: int = 0) -> None:
        self.simulation = Simulation(job_plan(plan, setup, nodes, spare))
        self.context = self.simulation.context
        self.service = Service(setup, dict.fromkeys(self.context.ids, Version()))
        self._codec = Codec(self.context.cluster_id, OPERATOR.decode(), 1)
        self.context.add_client(OPERATOR, lambda frames: None)
        for node in self.simulation.nodes.values():
            node.new_process = partial(JobProcess, service=self.service)
            node.start_now()

    def ask(self, request: Request) -> None:
        """Send a request to the leader."""
        for leader in self.simulation.leaders():
            self.context.request(OPERATOR, leader.id, self._codec.encode(request))

    def statuses(self) -> dict[NodeId, Status | None]:
        """Return what ``zraft status`` would get now."""
        nodes = self.simulation.nodes
        return {id: None if each.process is None else each.process.replica.status() for id, each in nodes.items()}


def job_plan(plan: Plan, setup: Setup, nodes: int, spare: int) -> Plan:
    """Return a plan with the election timeouts of production, since the limits of readiness are in seconds."""
    return replace(
        plan,
        nodes=nodes,
        spare=spare,
        # Padded with 1, so that there is a priority for each node.
        priorities=(*plan.priorities, *[1] * (nodes + spare)),
        # This kind gives the nodes a health check. With an infinite interval, the fault itself never happens.
        faults={"check_fails": inf} if setup.check else {},
        election_lower_ms=700.0,
        election_upper_ms=1_000.0,
        heartbeat_ms=230.0,
        delay_min_ms=0.1,
        delay_mean_ms=1.0,
        sync_ms=1.0,
        disk_stall_ms=1_000,
        pause_share=0.0,
        yield_timeouts=1.0,
        leader_mode=setup.mode,
        is_check_required=setup.check == "required",
        check_start_period_ms=setup.start_period_ms,
    )
