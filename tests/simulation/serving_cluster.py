"""A simulated cluster in which a leader script runs."""

from typing import Any

from tests.simulation.established_cluster import established
from zraft.simulation.cluster import Simulation
from zraft.simulation.node import Process
from zraft.simulation.plan import SERVICE_FAULTS

WITH_SERVICE = dict.fromkeys(SERVICE_FAULTS, 1e12)
"""Nodes get a check and a `leader_changed` script."""


def serving(**changes: Any) -> tuple[Simulation, Process, Process]:
    """Return a cluster of three, the process that has the leader script, and a standby."""
    cluster, _, _ = established(3, **({"faults": WITH_SERVICE, "leader_mode": "oneshot"} | changes))
    assert cluster.run_until(lambda: holders(cluster), 10_000)
    *_, standby, holder = sorted(cluster.running(), key=lambda each: each.scripts.serving_term)
    return cluster, holder, standby


def holders(cluster: Simulation) -> list[str]:
    return [each.id for each in cluster.running() if each.scripts.serving_term]
