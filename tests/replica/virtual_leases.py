"""Clusters whose leaders acquire the script lease, and functions to inspect them."""

from typing import Any

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.raft.types import Term
from zraft.wire.script_lease import ScriptLease

YIELD_AFTER_MS = 1_000
HANDOVER_MS = YIELD_AFTER_MS + 10 + 10 + 2 * 500
"""The grace period, the follower hook's timeout, and a margin for each of the two hooks."""
STRETCHED_MS = HANDOVER_MS * 1.1 / 0.9
AT_ONCE_MS = 40
"""Time for some messages and syncs."""


def others(cluster: VirtualCluster, node: VirtualNode) -> list[VirtualNode]:
    return [each for each in cluster.running if each is not node]


def held(node: VirtualNode) -> ScriptLease:
    script_lease = node.machines.lease_state.held
    assert script_lease is not None
    return script_lease.lease


def entrusted(node: VirtualNode) -> dict[str, Any]:
    """Return the lease that the guard got with the newest `leader` order."""
    return next(order for order in reversed(node.guard.orders) if order.get("event") == "leader")["script_lease"]


def secret(node: VirtualNode, name: str) -> bytes:
    return bytes.fromhex(entrusted(node)[name])


def runs(node: VirtualNode, event: str) -> list[Term]:
    """Return the terms of all runs ordered for an event."""
    return [int(order["env"]["ZRAFT_TERM"]) for order in node.guard.orders if order.get("event") == event]


def successor(cluster: VirtualCluster, old: VirtualNode) -> VirtualNode:
    """Isolate the holder, and wait until another node has won and applied its no-op."""
    cluster.isolate(old.id)
    return cluster.led(other_than=old.id)


def script_lease_after(cluster: VirtualCluster, node: VirtualNode) -> float:
    """Wait until the guard of a leader is ordered to run its script; return how long that took."""
    began = cluster.now
    cluster.until(lambda: "leader" in node.guard.told, "it acquires the lease")
    return cluster.now - began
