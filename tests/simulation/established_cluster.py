"""A simulated cluster that has a leader."""

import msgspec

from zraft.simulation.cluster import Simulation
from zraft.simulation.plan import GRACE_MS, Plan, draw


def plan(nodes: int) -> Plan:
    """Return a plan with the timeouts of production, and without faults."""
    timeouts = {"election_lower_ms": 500.0, "election_upper_ms": 1_000.0, "heartbeat_ms": 100.0}
    pace = {"delay_min_ms": 0.1, "delay_mean_ms": 0.5, "sync_ms": 1.0, "turn_ms": 0.1, "priorities": (1,) * nodes}
    return msgspec.structs.replace(draw(7, nodes=nodes), faults={}, spare=0, grace_ms=GRACE_MS, **timeouts, **pace)


def established(nodes: int, **changes: object) -> tuple[Simulation, str, list[str]]:
    """Return a cluster with a leader, the name of the leader, and the other names."""
    cluster = Simulation(msgspec.structs.replace(plan(nodes), **changes))
    for node in cluster.nodes.values():
        node.start_now()
    assert cluster.run_until(lambda: any(process.raft.is_established for process in cluster.leaders()), 10_000)
    cluster.run_for(2_000)
    (leader,) = cluster.leaders()
    return cluster, leader.id, [id for id in cluster.context.ids if id != leader.id]
