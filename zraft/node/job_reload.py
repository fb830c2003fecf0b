"""The node's side of ``zraft job set`` and ``zraft job reload``: it takes the section ``hooks`` of its own file.

`read_job` builds the new job with the code of the node's start. `JobReloads` lets it wait while the old job retires
(`zraft.hooks.deciding.retirement`), and then puts it in place. The guard stays: each order carries all that it needs.

The running job never sees the health check and the hooks that only notify, so a change of only those ends no job.
"""

import threading
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from loguru import logger
from msgspec.structs import replace

from zraft.config import Config, load
from zraft.config.effective import Report, Setting, differences, file_checksum, settings_of
from zraft.config.environment import read_text
from zraft.config.job.job_record import saved_checksum
from zraft.errors import ConfigError
from zraft.hooks.checking.host_loss import host_loss
from zraft.hooks.checking.manager_check import service_fault
from zraft.hooks.checking.preflight import CleanupNeeds
from zraft.hooks.deciding.retirement import passes_failure_on
from zraft.hooks.programs import HookSettings, hook_settings
from zraft.hooks.running.guard_process import GuardProcess
from zraft.job.checking.start_check import check_hooks, with_bundled
from zraft.job.compare import EXCHANGED_IN_PLACE, part_of
from zraft.node.hooks import HostChecks, Scripts
from zraft.node.preflight_watch import cleanup_obstacle
from zraft.wire.fitness import obstacle_refusal
from zraft.wire.requests import JobEffect


class NewJob(NamedTuple):
    """All that a node derives from ``hooks``. Nothing of it has started."""

    config: Config
    settings: HookSettings
    checks: HostChecks
    shown: dict[str, Setting]
    """The settings under ``hooks``, as the node reports them."""
    path_checksum: int | None
    cleanup_obstacle: str
    """Why its follower hook could not take over the pending cleanup of the old job; empty if it could."""


def read_job(running: Config, old: HookSettings, checksum: str, links: str) -> NewJob:
    """Return the job in the node's file, if that has this checksum; raise `ConfigError` otherwise. This may block.

    `links` are those of the pending cleanup.
    """
    if not running.path:
        raise ConfigError("it has no configuration file")
    text = read_text(Path(running.path), "the configuration")
    if file_checksum(text) != checksum:
        raise ConfigError(f"{running.path} is not what the command has read; try again")
    written = load(running.path, text=text)
    origins = {key: origin for key, origin in running.origins.items() if not _is_of_job(key)}
    origins |= {key: origin for key, origin in written.origins.items() if _is_of_job(key)}
    config = with_bundled(replace(running, hooks=written.hooks, origins=origins))
    errors, _ = check_hooks(config)
    if errors:
        raise ConfigError(*errors)
    settings = hook_settings(config, old.node, old.endpoints)
    checks = HostChecks(config, old.node)
    has_other_command = settings.programs.get("leader") != old.programs.get("leader")
    if has_other_command and checks.preflight is not None and checks.preflight.failure:
        raise ConfigError(f"the job could not start: {checks.preflight.failure}")
    if has_other_command and (fault := service_fault(config, old.node)):
        raise ConfigError(f"hooks.managed: {fault}")
    shown = {key: each for key, each in settings_of(written, old.node).items() if _is_of_job(key)}
    obstacle = cleanup_obstacle(CleanupNeeds.of(config, settings, links))
    return NewJob(config, settings, checks, shown, saved_checksum(config), obstacle)


def _is_of_job(key: str) -> bool:
    return key.partition(".")[0] == "hooks"


class JobReloads:
    """Keeps the job that waits, and puts it in place when the old one is over."""

    def __init__(self, scripts: Scripts, guard: GuardProcess, *, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._scripts = scripts
        self._guard = guard
        self._waiting: NewJob | None = None

    def refusal(self, new: NewJob) -> str:
        """Return why the running job must not be stopped for `new`; empty if it may be, or need not be."""
        old = self._scripts.scheduler.settings
        obstacle = self._scripts.replica.placement.condition.cleanup_obstacle
        if not obstacle or self.effect(new) is JobEffect.NONE:
            return ""
        # After a repair, the new follower hook does what the old one cannot.
        return obstacle_refusal(old.node, new.cleanup_obstacle if passes_failure_on(old, new.settings) else obstacle)

    def effect(self, new: NewJob) -> JobEffect:
        """Return what `accept` would do to a job that runs here."""
        scheduler = self._scripts.scheduler
        if not (scheduler.life.is_holder and scheduler.settings.has_job) or self._changes(new) <= EXCHANGED_IN_PLACE:
            return JobEffect.NONE
        return JobEffect.RESTART if new.settings.has_job else JobEffect.REMOVAL

    def accept(self, new: NewJob) -> bool:
        """Let `new` replace the job, and any that waits; return whether it differs from the job in effect."""
        changes = self._changes(new)
        differs = bool(changes) or self._scripts.job.report.path_checksum != new.path_checksum
        logger.info("reload: the job {}", "has changed" if differs else "is unchanged")
        must_wait = not changes <= EXCHANGED_IN_PLACE
        self._waiting = new if must_wait else None
        self._scripts.replica.placement.retire(new.settings if must_wait else None)
        if differs and not must_wait:
            self._exchange(new, changes)
        return differs

    def _changes(self, new: NewJob) -> set[str]:
        """Return the keys directly below ``hooks`` in which `new` differs from the job in effect."""
        report = self._scripts.job.report
        changes = {part_of(key) for key, _, _ in differences(report.settings, _with_job(report, new).settings)}
        if report.path_checksum != new.path_checksum and new.checks.checkup is not None:
            changes.add("check")
        # An edited sample, or another saved PATH, shows only in the programs. A timeout may follow from the check.
        old = self._scripts.scheduler.settings
        for event in {*old.programs, *new.settings.programs}:
            if replace(old.program(event), timeout_ms=None) != replace(new.settings.program(event), timeout_ms=None):
                changes.add(event)
        return changes

    def _exchange(self, new: NewJob, changes: set[str]) -> None:
        """Take the health check and the hooks that only notify from `new`, beside the job."""
        scripts = self._scripts
        job = scripts.job
        scripts.scheduler.exchange_hooks(new.settings)
        if "check" in changes:
            job.checks.exchange_check(new.checks, has_job=scripts.scheduler.life.is_holder)
        job.checks.exchange_files(new.checks)
        job.config = new.config
        job.report = _with_job(job.report, new)
        scripts.replica.placement.fitness_checked()
        scripts.deadline = 0.0
        self._on_change()
        logger.info("reload: the new hooks are in effect")

    def turn(self) -> None:
        """Replace the job if nothing of the old one is left."""
        scripts = self._scripts
        new = self._waiting
        if new is None or not scripts.replica.lease_holder.may_change_job:
            return
        self._waiting = None
        job = scripts.job
        # Ending the old check may take a moment, so the loop does not wait for it.
        threading.Thread(target=job.checks.close, daemon=True).start()
        new.checks.start()
        job.config = new.config
        job.checks = new.checks
        job.host_loss = host_loss(new.settings, new.config.election.timeout_upper_ms)
        job.report = _with_job(job.report, new)
        job.changes += 1
        self._guard.grace_ms = new.settings.grace_ms
        scripts.replica.placement.change_job()
        scripts.watch_cleanup()
        scripts.deadline = 0.0
        self._on_change()
        logger.info("reload: the new job is in effect")


def _with_job(report: Report, new: NewJob) -> Report:
    """Return the settings of a node that has taken this job."""
    others = {key: each for key, each in report.settings.items() if not _is_of_job(key)}
    return replace(report, settings=others | new.shown, path_checksum=new.path_checksum)
