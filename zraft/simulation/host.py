"""What a simulated process tells its replica about itself."""

from typing import Any

import msgspec

from zraft.hooks.deciding.health_check import CheckResult
from zraft.raft.types import NodeId
from zraft.replica.membership.addressee import Addressee
from zraft.simulation.context import Context
from zraft.simulation.disk_thread import DiskThread
from zraft.simulation.health_check import SimulatedCheck


class SimulatedHost(msgspec.Struct, frozen=True):
    """Implements `Host`, as `zraft.node.health` does for a real node."""

    id: NodeId
    context: Context
    addressee: Addressee
    disk_thread: DiskThread
    check: SimulatedCheck | None

    def hello(self) -> dict[str, Any]:
        """Return what clients must know of the cluster."""
        return {"cluster": "simulated", "cluster_id": self.context.cluster_id, "nodes": {}, "limits": {}}

    def conflicts(self) -> list[str]:
        """Return no conflict: there is one cluster, and its nodes are listed."""
        return []

    def warnings(self) -> list[str]:
        """Return the warnings about messages for other nodes."""
        return self.addressee.warnings()

    def why_slow(self) -> str:
        """Return no reason for slowness, because only a real process measures its host."""
        return ""

    def check_result(self) -> CheckResult:
        """Return what the health check has found so far."""
        return CheckResult() if self.check is None else self.check.result

    def health(self) -> dict[str, Any]:
        """Return the fields of `Status` that concern the process."""
        cut = self.context.network.cut_off(self.id, self.context.ids)
        healthy = self.disk_thread.failure is None
        return {"endpoint": self.id, "healthy": healthy, "uptime_s": 0.0, "pid": 1, "cut_off_from": cut}
