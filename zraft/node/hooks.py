"""The node's side of its hooks: earlier runs, the guard's reports, the health check and the floating IPs."""

import math
import os
import threading
from collections.abc import Iterable, Mapping
from pathlib import Path

import msgspec
from loguru import logger
from msgspec.structs import replace

from zraft.config import Config
from zraft.config.effective import Report
from zraft.config.job.definition import Job
from zraft.errors import StorageError
from zraft.hooks.checking.preflight import CleanupNeeds
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.deciding.previous_runs import (
    LateReport,
    PreviousRuns,
    has_late_success,
    read_previous_runs,
    take_orphan_reports,
)
from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.programs import HookSettings, hook_settings
from zraft.hooks.running.guard_reports import Failed, GuardReport, Started, Strays
from zraft.job.checking.job_shell import node_warnings
from zraft.node import bootstrap
from zraft.node.boot_record import rebooted_term
from zraft.node.reporting import log_sinks
from zraft.node.reporting.event_file import EventFile
from zraft.node.shutdown_watch import ShutdownWatch
from zraft.raft.types import NodeId, Term
from zraft.replica import log_text
from zraft.replica.environment import Guard
from zraft.replica.replica import Replica
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.events import Publisher
from zraft.wire.fitness import lost_hook_warning, obstacle_warning
from zraft.wire.requests import FloatingIpView
from zraft.wire.script_exit import ExitReason
from zraft.wire.script_lease import HostLoss

LATE_SUCCESS_EVERY_MS = 250
"""How often a node that lacks the hook for a pending cleanup looks whether the previous guard has completed it."""


def new_scheduler(
    config: Config, node_id: NodeId, endpoints: Mapping[NodeId, str], past: PreviousRuns, term: Term = 0
) -> HookScheduler:
    """Return the scheduler of the hooks, which continues after the runs of earlier processes.

    `term` is the stored one.
    """
    settings = hook_settings(config, node_id, endpoints)
    if past.unreadable:
        logger.warning(
            "{} records of earlier hook runs cannot be read; assuming that a cleanup is pending", past.unreadable
        )
    rebooted = rebooted_term(config.data_directory(node_id), term, is_needed=settings.cleanup.blocks)
    rebooted = rebooted if past.term <= rebooted else 0
    scheduler = HookScheduler(
        replace(
            settings, interrupted=past.interrupted, pending=past.pending, rebooted_term=rebooted, job_term=past.term
        )
    )
    if scheduler.cleanups.pending.lost:
        logger.error("{}", lost_hook_warning(node_id))
    return scheduler


def previous_runs(config: Config, node_id: NodeId, event_file: EventFile) -> PreviousRuns:
    """Return what earlier processes of this node have recorded about their hook runs."""
    has_cleanup = any(config.hooks.program(event) for event in CLEANUP_EVENTS)
    return read_previous_runs(event_file.hooks, config.data_directory(node_id), has_cleanup=has_cleanup)


def take_over(past: PreviousRuns, settings: HookSettings, publisher: Publisher, guard: Guard) -> None:
    """Publish what the previous guard did alone, and have the new one end what may be left of the last job."""
    publish_late(past.late, settings, publisher)
    if past.may_have_strays:
        ending = {"stop_signal": settings.leader.stop_signal, "grace_ms": settings.grace_ms}
        guard.tell({"kind": "strays", **ending, "after_cleanup": "follower" in settings.cleanup.before_signal})


def publish_late(reports: Iterable[LateReport], settings: HookSettings, publisher: Publisher) -> None:
    """Publish, log and echo what the previous guard did after its node had exited, each with its own time."""
    bundled = {(event, program.argv[0]) for event, program in settings.programs.items() if program.is_bundled}
    for report in reports:
        event = report.event
        if (event.event, event.hook) in bundled:
            event = replace(event, is_bundled=True)
        publisher.publish(event, nulls=report.nulls)
        level, line = log_text.hook_line(event)
        log_sinks.log_late(level, line, at_ms=event.late_ms, term=event.term, only_file=report.is_said)
        log_sinks.echo_output(event)


class HostChecks:
    """Whether this host is fit for the job: by the health check, the preflight check, and its network links.

    `checkup` runs the user's health check. `preflight` checks that the job could start here. `links` watches the
    network interfaces of the floating IPs. Each is None if the configuration does not need it. They have
    had a first look, and keep watching from `start` until `close`.
    """

    _link_state = "", True
    """Why this host cannot hold its floating IPs, and whether it lacks one, as the replica was last told."""
    _job_failure = ""
    """Why this host could not start the job, as the replica was last told."""
    _cleanup_obstacle = ""
    """The same for a follower hook that blocks."""

    def __init__(self, config: Config, node_id: NodeId) -> None:
        self.job = Job.of(config.hooks)
        self.checkup = bootstrap.health_check(config, node_id)
        self.links = bootstrap.link_watch(config)
        self.preflight = bootstrap.preflight_watch(config, node_id)
        self.shutdown = ShutdownWatch() if (self.job.managed or "").startswith("systemd:") else None
        self.job_warnings = node_warnings(config, os.environ)
        """What the job lacks on this node, as found at the start or when the files were last read."""

    def start(self) -> None:
        """Start the threads that watch the host."""
        for watch in (self.preflight, self.links):
            if watch is not None:
                watch.start()

    def take_preflight(self) -> bool:
        """Record the result of `preflight`; return whether it is new."""
        if self.preflight is None or (failure := self.preflight.failure) == self._job_failure:
            return False
        self._job_failure = failure
        if failure:
            logger.error("this node cannot start the job: {}", failure)
        else:
            logger.info("this node can start the job again")
        return True

    def take_cleanup_obstacle(self) -> bool:
        """Record what `preflight` has found about the follower hook; return whether that is new."""
        if self.preflight is None or (obstacle := self.preflight.cleanup_obstacle) == self._cleanup_obstacle:
            return False
        self._cleanup_obstacle = obstacle
        if obstacle:
            logger.error("this node cannot run the follower hook: {}", obstacle)
        else:
            logger.info("this node can run the follower hook again")
        return True

    def exchange_check(self, new: HostChecks, *, has_job: bool) -> None:
        """Take the health check of `new`. A job that is healthy here counts as such until the new check fails."""
        result = self.result()
        if new.checkup is not None and has_job and not (result.failure or result.is_unchecked):
            new.checkup.presume_fit()
        if self.checkup is not None:  # Ending it may take a moment, so the loop does not wait for that.
            threading.Thread(target=self.checkup.close, daemon=True).start()
        self.checkup = new.checkup

    def exchange_files(self, new: HostChecks) -> None:
        """Watch the files of `new`, which has the same leader hook."""
        self.job = new.job
        self.job_warnings = new.job_warnings
        if self.preflight is not None:
            self.preflight.env_files = () if new.preflight is None else new.preflight.env_files
            self.preflight.file_warnings = [] if new.preflight is None else new.preflight.file_warnings
        elif new.preflight is not None:
            self.preflight = new.preflight
            self.preflight.start()

    def warnings(self) -> list[str]:
        """Return what the job lacks on this node. The cluster's health mentions that only for a standby."""
        # Each text is empty if there is no such problem, and the last line leaves the empty ones out.
        cannot_start = self._job_failure and f"it cannot start the job: {self._job_failure}"
        files = [] if self.preflight is None else self.preflight.file_warnings
        why = "" if self.preflight is None else self.preflight.power_off_failure
        cannot_power_off = why and f"it cannot run the power-off hook: {why}"
        cannot_stop = self._cleanup_obstacle and obstacle_warning(self._cleanup_obstacle)
        return [*filter(None, (cannot_start, cannot_stop, cannot_power_off, *files, *self.job_warnings))]

    def take_link_state(self, state: tuple[str, bool]) -> bool:
        """Record a state of `links`; return whether it is new.

        The state is why this host cannot hold its floating IPs (empty if it can), and whether it lacks one.
        """
        before = self._link_state
        self._link_state = state
        if (failure := state[0]) != before[0]:
            logger.log("ERROR" if failure else "INFO", "floating IP: {}", failure or "this host can hold it again")
        return state != before

    def result(self) -> CheckResult:
        """Return what the health check has found so far."""
        result = CheckResult() if self.checkup is None else self.checkup.result
        if self._job_failure:
            result = result._replace(job_failure=self._job_failure)
        if self._cleanup_obstacle:
            result = result._replace(cleanup_obstacle=self._cleanup_obstacle)
        failure, lacks_address = self._link_state
        return result if self.links is None else result._replace(link_failure=failure, lacks_address=lacks_address)

    def floating_ips(self) -> list[FloatingIpView]:
        """Return the floating IPs, for the status."""
        if self.links is None:
            return []
        # What the watch has last seen: the addresses that this host has, and those that another host claims too.
        sight = self.links.sight
        return [FloatingIpView(each, each in sight.here, each in sight.contested) for each in self.links.addresses]

    def close(self) -> None:
        """End the checks."""
        for each in (self.preflight, self.links, self.checkup):
            if each is not None:
                each.close()


class CurrentJob(msgspec.Struct):
    """What a node has derived from ``hooks``, apart from its scheduler. A reload changes all fields."""

    config: Config
    checks: HostChecks
    host_loss: HostLoss | None
    """How long the job would pause if the host of the leader were lost."""
    report: Report
    """The settings that the node reports."""
    changes: int = 0
    """How often the job was replaced by another."""


class Scripts(msgspec.Struct):
    """Tells the replica what its hooks have done. The replica itself sends its orders to the guard."""

    replica: Replica
    scheduler: HookScheduler
    job: CurrentJob
    publisher: Publisher
    directory: Path
    job_life: str = ""
    """The earlier process of this node that has last had the job."""
    deadline: float = 0.0
    """When to call `take` next."""
    _previous_guard_may_run: bool = True
    """Whether the guard of an earlier process of this node may still run hooks, and write reports."""
    _look_at: float = 0.0
    """When to look for the success of that guard's cleanup next."""
    _running: dict[int, HookEvent] = msgspec.field(default_factory=dict)
    """The first event of each run that has not ended, by the number of the run."""

    def take(self, reports: list[GuardReport], now: float) -> None:
        """Handle the reports of the guard, and run the checks that are due."""
        for report in reports:
            self.reported(report)
        checks = self.job.checks
        checkup = checks.checkup
        links = checks.links
        if checkup is not None:
            context = self.scheduler.node_condition.check_context
            if checks.shutdown is not None:
                context = checks.shutdown.context_for(context, checkup.result, now)
            if checkup.turn(now, context):
                self.replica.placement.fitness_changed()
        if links is not None and checks.take_link_state(links.state):
            self.replica.placement.fitness_changed()
        if reports:  # A run that starts or ends may change the release of the next cleanup.
            self.watch_cleanup()
        if checks.preflight is not None and checks.take_preflight() | checks.take_cleanup_obstacle():
            self.replica.placement.fitness_changed()
        self.deadline = math.inf if checkup is None else checkup.deadline
        if self._previous_guard_may_run and self.scheduler.cleanups.pending.lost:
            # If the new job has no hook to run, no report tells when the previous guard has finished its cleanup.
            if now >= self._look_at:
                self._look_at = now + LATE_SUCCESS_EVERY_MS
                self._publish_late_reports(awaits_success=True)
            self.deadline = min(self.deadline, self._look_at)

    @property
    def cleanup_needs(self) -> CleanupNeeds | None:
        """What the next run of the follower hook needs; None if that hook does not block."""
        return CleanupNeeds.of(self.job.config, self.scheduler.settings, self.scheduler.cleanups.pending.links)

    def watch_cleanup(self) -> None:
        """Have the preflight check look at the follower hook in the release in which it would run now."""
        if self.job.checks.preflight is not None:
            self.job.checks.preflight.follow_cleanup(self.cleanup_needs)

    def reported(self, report: GuardReport) -> None:
        """Handle one report of the guard."""
        if self._previous_guard_may_run and isinstance(report, Started | Failed):
            # A guard runs hooks only while it holds the node's lock, so the previous one has finished.
            self._previous_guard_may_run = False
            self._publish_late_reports()
        if isinstance(report, Strays):
            logger.warning("{}", report.text)
        elif (event := self.replica.guard_reported(report)) is not None:
            log_sinks.echo_output(event)
            if event.state == HookState.STARTED:
                self._running[event.seq] = event
            elif event.is_over:
                self._running.pop(event.seq, None)

    def guard_died(self, at_ms: int) -> None:
        """Publish the end of the runs whose guard can no longer report it."""
        for event in self._running.values():
            end = replace(event, state=HookState.KILLED, reason=ExitReason.GUARD_DIED, at_ms=at_ms)
            end = self.scheduler.stop_progress.with_cause(end)
            self.publisher.publish(end)
            self.replica.placement.recorder.observe(end)

    def _publish_late_reports(self, *, awaits_success: bool = False) -> None:
        """Publish what the previous guard did after this process had started, such as the end of a slow hook."""
        try:
            is_due = not awaits_success or has_late_success(self.directory)
            reports = take_orphan_reports(self.directory) if is_due else []
        except StorageError as error:
            self._previous_guard_may_run = False
            logger.warning("the history of hooks may lack runs: {}", error)
            return
        readable = [report for report in reports if report.is_readable]
        if len(readable) < len(reports):
            logger.warning("the history of hooks may lack runs: a report of the previous guard cannot be read")
        publish_late(readable, self.scheduler.settings, self.publisher)
        self.replica.placement.recorder.observe_late((report.event for report in readable), self.job_life)
        self.replica.placement.is_stale = True
        for report in readable:
            if report.is_clean_stop and report.event.life == self.job_life:
                self.scheduler.cleaned_up_late(report.event.event)
                self.replica.placement.fitness_changed()
