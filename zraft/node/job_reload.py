"""The node's side of ``zraft job set`` and ``zraft job reload``: it takes the section ``hooks`` of its own file.

`read_job` builds the new job with the code of the node's start. `JobReloads` lets it wait while the old job retires
(`zraft.hooks.deciding.retirement`), and then puts it in place. The guard stays: each order carries all that it needs.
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
from zraft.hooks.programs import HookSettings, hook_settings
from zraft.hooks.running.guard_process import GuardProcess
from zraft.job.checking.start_check import check_hooks, with_bundled
from zraft.node.hooks import HostChecks, Scripts


class NewJob(NamedTuple):
    """All that a node derives from ``hooks``. Nothing of it has started."""

    config: Config
    settings: HookSettings
    checks: HostChecks
    shown: dict[str, Setting]
    """The settings under ``hooks``, as the node reports them."""
    path_checksum: int | None


def read_job(running: Config, old: HookSettings, checksum: str) -> NewJob:
    """Return the job in the node's file, if that has this checksum; raise `ConfigError` otherwise. This may block."""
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
    shown = {key: each for key, each in settings_of(written, old.node).items() if _is_of_job(key)}
    return NewJob(config, settings, checks, shown, saved_checksum(config))


def _is_of_job(key: str) -> bool:
    return key.partition(".")[0] == "hooks"


class JobReloads:
    """Keeps the job that waits, and puts it in place when the old one is over."""

    def __init__(self, scripts: Scripts, guard: GuardProcess, *, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._scripts = scripts
        self._guard = guard
        self._waiting: NewJob | None = None

    def accept(self, new: NewJob) -> bool:
        """Let `new` replace the job, and any that waits; return whether it differs from the job in effect."""
        job = self._scripts.job
        report = job.report
        is_same = (
            not any(differences(report.settings, _with_job(report, new).settings))
            and report.path_checksum == new.path_checksum
            and self._scripts.scheduler.settings.programs == new.settings.programs  # An edited sample differs here.
        )
        logger.info("reload: the job {}", "is unchanged" if is_same else "has changed")
        self._waiting = None if is_same else new
        self._scripts.replica.placement.retire(None if is_same else new.settings)
        return not is_same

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
        self._guard.grace_ms = new.settings.grace_ms
        scripts.replica.placement.change_job()
        scripts.deadline = 0.0
        self._on_change()
        logger.info("reload: the new job is in effect")


def _with_job(report: Report, new: NewJob) -> Report:
    """Return the settings of a node that has taken this job."""
    others = {key: each for key, each in report.settings.items() if not _is_of_job(key)}
    return replace(report, settings=others | new.shown, path_checksum=new.path_checksum)
