"""The chores of a node between its turns: above all the status that it publishes every second."""

from collections.abc import Callable

import msgspec
from loguru import logger

from zraft.hooks.running.foreign_processes import ForeignProcessWatch
from zraft.hooks.running.guard_process import GuardProcess
from zraft.machines.state import Machines
from zraft.node.clean_stop import CleanStop
from zraft.node.health import STATUS_EVERY_MS
from zraft.node.hooks import CurrentJob
from zraft.node.network.connections import Connections
from zraft.node.reporting import log_sinks, memory
from zraft.node.reporting.failure_log import FailureLog
from zraft.node.reporting.turn_times import TurnTimes
from zraft.replica import log_text
from zraft.replica.reminders import Reminders
from zraft.replica.replica import Replica

STATUS_SLACK_MS = 120
"""How long the periodic status may wait for a turn that comes anyway, as with the next heartbeat."""


class Housekeeping(msgspec.Struct):
    """Does the periodic work of a node, which no message triggers."""

    job: CurrentJob
    replica: Replica
    machines: Machines
    connections: Connections
    guard: GuardProcess
    foreign_processes: ForeignProcessWatch
    times: TurnTimes
    why_slow: Callable[[], str]
    stop: CleanStop
    failure_log: FailureLog
    line_every_s: float | None
    """How often to log a line of status; None for never."""
    on_voting: Callable[[], None] | None
    """Called every second while this node is a voter and has a leader."""
    deadline: float = 0.0
    """When to call `turn` next."""
    _status_at: float = 0.0
    """When to publish the status next."""
    _line_at: float = 0.0
    """When to log a line of status next."""
    _quota_log: memory.QuotaLog = msgspec.field(default_factory=memory.QuotaLog)
    _reminders: Reminders = msgspec.field(default_factory=lambda: Reminders(logger.warning))

    def turn(self, now: float) -> None:
        """Check the guard, and do the chores that are due."""
        self.stop.look_after_guard(now, self.job.config.hooks.kill_margin_ms)
        self.connections.follow_name()
        if now < self._status_at and not self.line_every_s:
            return
        if self.line_every_s and now >= self._line_at:
            self._line_at = now + self.line_every_s * 1_000
            logger.info("status {}", log_text.status_line(self.replica.status()))
        if now >= self._status_at:
            # Keep the rhythm if this turn is within the slack. After a longer delay, do not catch up on missed
            # statuses.
            self._status_at = max(now - STATUS_SLACK_MS, self._status_at) + STATUS_EVERY_MS
            self._check_members(now)
            self.replica.publish_status()
            self._check_process(now)
        status_by = self._status_at + STATUS_SLACK_MS
        self.deadline = min(status_by, self._line_at) if self.line_every_s else status_by

    def _check_members(self, now: float) -> None:
        """Update the connections to the members, and log the problems with their addresses."""
        connections = self.connections
        raft = self.replica.raft
        connections.look(raft, now)
        self._reminders.log(connections.conflicts() + connections.address_warnings(), now)
        connections.peers.renew_addresses()
        if raft.leader is None:
            connections.transport.check_own_address()
        elif self.on_voting is not None and raft.is_voter:
            self.on_voting()

    def _check_process(self, now: float) -> None:
        """Log the warnings that are due about this process, and ping the guard."""
        self.times.slow_host.log(self.why_slow(), now)
        self.connections.transport.split_brain = self.replica.generations.split_brain()
        self._quota_log.look(self.machines.quota, now)
        self.replica.lease_holder.notices.remind()
        self.times.start_over(self.job.config.heartbeat.interval_ms)
        # Log what the rate limits have held back.
        self.connections.rejected.log_rest()
        self.failure_log.log_rest()
        self.guard.ping(now)
        self.foreign_processes.look_if_due(now)
        log_sinks.publish_pending()
