"""What a node knows of its own process, for the status."""

import os
import socket
from typing import Any

import msgspec

from zraft import __version__
from zraft.config import Config
from zraft.config.endpoints import url_for_others
from zraft.discovery.hostnames import with_hosts
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.running.foreign_processes import ForeignProcessWatch
from zraft.hooks.running.guard_process import GuardProcess
from zraft.keys import fingerprint
from zraft.node import bootstrap
from zraft.node.disk.disk_thread import DiskThread
from zraft.node.hooks import CurrentJob
from zraft.node.network.connections import Connections
from zraft.node.reporting import log_sinks
from zraft.node.reporting.event_file import EventFile
from zraft.node.reporting.turn_times import TurnTimes
from zraft.raft.types import FEATURE_LEVEL
from zraft.wire import names
from zraft.wire.confidential import Confidential
from zraft.wire.slowness import describe_slowness

STATUS_EVERY_MS = 1_000
"""How often a node publishes its status and pings its guard."""


class Health(msgspec.Struct, frozen=True):
    """Implements the replica's `Host`. It only reads its sources."""

    config: Config
    connections: Connections
    disk: DiskThread
    event_file: EventFile
    guard: GuardProcess
    foreign_processes: ForeignProcessWatch
    job: CurrentJob
    times: TurnTimes
    started_at: float

    def hello(self) -> dict[str, Any]:
        """Return what a client needs to know of the cluster."""
        config = self.config
        return {
            "cluster": config.cluster.name,
            "cluster_id": config.cluster_id,
            "nodes": dict(self.connections.peers.clients),
            "limits": {
                "value_bytes_max": config.limits.value_bytes_max,
                "key_bytes_max": config.limits.key_bytes_max,
            },
            # Identical replicas also tell their DNS name and their host.
            **(
                {}
                if self.connections.resolver is None
                else {"discovery": config.discovery.dns, "host": socket.gethostname()}
            ),
        }

    def conflicts(self) -> list[str]:
        """Return the warnings about addresses that degrade the cluster."""
        return self.connections.conflicts()

    def warnings(self) -> list[str]:
        """Return the problems that the replica does not know of."""
        connections = self.connections
        others = (*connections.address_warnings(), self.foreign_processes.warning, *self.times.slow_calls.warnings())
        found = [*connections.faulty_links.warnings, *connections.addressee.warnings(), *filter(None, others)]
        return found + self.job.checks.warnings() + self._recording_failures()

    def _recording_failures(self) -> list[str]:
        """Return why the event file and the log file cannot be written, for those that cannot."""
        return [cause for cause in (self.event_file.failure, log_sinks.failure()) if cause]

    def check_result(self) -> CheckResult:
        """Return what the health check has found so far."""
        return self.job.checks.result()

    def why_slow(self) -> str:
        """Return what has slowed this node lately; empty if nothing has."""
        now = self.times.now_ms()
        return describe_slowness(self.disk.syncs.slowest_ms(now), self.times.slow_host.starved_ms(now))

    def health(self) -> dict[str, Any]:
        """Return the fields of `Status` that describe the process."""
        now = self.times.now_ms()
        timeout_ms = self.config.election.timeout_upper_ms
        disk_answers = self.disk.oldest_pending_ms(now) < timeout_ms or self.disk.syncs.still_complete(now, timeout_ms)
        # During a slow call, the answer of the guard could not be read.
        silent_ms = self.guard.silent_ms(now) - self.times.slow_calls.spent_ms
        guard_answers = self.guard.ready and silent_ms < 2 * STATUS_EVERY_MS
        return {
            "endpoint": names.present(self.connections.me.client),
            "http": url_for_others(self.connections.me.http, self.connections.me.peer),
            "version": __version__,
            "python": bootstrap.python_version(),
            "feature_level": FEATURE_LEVEL,
            "healthy": disk_answers and guard_answers and self.times.longest_ms < timeout_ms,
            "uptime_s": round((now - self.started_at) / 1_000, 1),
            "pid": os.getpid(),
            "host_loss": self.job.host_loss,
            "job_changes": self.job.changes,
            "sync_ms": round(self.disk.syncs.slowest_ms(now)),
            "guard_pid": self.guard.pid,
            "cut_off_from": self.connections.faulty_links.cut_off_from,
            "unconnected": self.connections.transport.links.unconnected(),
            "starved_ms": self.times.slow_host.starved_ms(now),
            "secrets": [fingerprint(pair.public) for pair in self.connections.secret],
            # The other nodes for which senders have taken this one.
            "mistaken_for": self.connections.addressee.mistaken_for(),
            "host": socket.gethostname(),
            "hosts": self.connections.hosts(),
            "floating_ips": self.job.checks.floating_ips(),
            "has_service": self.job.checks.job.has_service_behind_ips,
            "unrecorded": self._recording_failures(),
        }

    def log(self, level: str, line: str) -> None:
        """Log a line of the replica. A warning names the hosts of the replicas that it is about."""
        is_advice = level == "WARNING" and not isinstance(line, Confidential)
        log_sinks.log(level, with_hosts(line, self.connections.hosts()) if is_advice else line)
