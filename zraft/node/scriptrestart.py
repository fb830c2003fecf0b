"""The node's side of ``zraft job restart``: checks the new release, and has the leader script restarted.

The check reads each `env_file` again, and runs the preflight check. Files may be slow, so it runs in a thread.
"""

import os
import threading
from collections import deque
from collections.abc import Iterator
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from zraft.config import Config
from zraft.config.effective import Report, Setting, settings_of
from zraft.config.schema import scripts_of
from zraft.hooks.checking.jobshell import node_warnings
from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.hooks.scriptenv import ScriptEnvironment
from zraft.node.scripts import HostChecks
from zraft.replica.scripts.placement import Placement
from zraft.wire.requests import HooksRestart, Outcome, Reply

if TYPE_CHECKING:
    from zraft.hooks.checking.preflight import Job

CHECK_MS_MAX = 4_000
"""The command waits a little longer, so it hears of a refusal."""
POLL_MS = 5
_WAITING_MAX = 16


class Release(NamedTuple):
    """What the files of the scripts say now."""

    error: str = ""
    """Why they cannot be used."""
    environments: dict[str, ScriptEnvironment] = {}  # noqa: RUF012 - a named tuple's default, never changed
    job: "Job | None" = None
    job_failure: str = ""
    warnings: tuple[str, ...] = ()
    settings: dict[str, Setting] = {}  # noqa: RUF012 - as above
    """They have a checksum of each `env_file`."""


def read_release(config: Config) -> Release:
    """Read the files of all scripts, and run the preflight check. This may block."""
    from zraft.hooks.checking.preflight import Job, why_cannot_run  # noqa: PLC0415 - nodes start faster without it

    found, event = {}, "leader"
    try:
        for event, script in scripts_of(config.hooks).items():
            found[event] = ScriptEnvironment.of(script, config)
        event, leader = "leader", config.hooks.program("leader")
        job = None if leader is None else Job.of(config, leader)
        warnings = tuple(node_warnings(config, os.environ))
    except ValueError as error:
        return Release(f"hooks.{event}: {error}")
    return Release(
        environments=found,
        job=job,
        job_failure="" if job is None else why_cannot_run(job),
        warnings=warnings,
        settings=settings_of(replace(config, path="")),
    )


def answer(
    request: HooksRestart, release: Release, placement: Placement, scheduler: HookScheduler, checks: HostChecks
) -> Reply:
    """Carry out the request. If it is refused, the script and its variables stay as they are."""
    why = release.error
    if request.term and not why:
        cannot_start = release.job_failure and f"the job could not start again: {release.job_failure}"
        why = placement.why_no_restart(request.term) or cannot_start
    if why:
        return Reply(request.id, Outcome.INVALID, message=why)
    found = release.environments
    programs = {
        event: replace(program, env=found[event].env, path_env=found[event].path_env)
        for event, program in scheduler.settings.programs.items()
    }
    scheduler.settings = replace(scheduler.settings, programs=programs)
    if checks.checkup is not None:
        checks.checkup.set_variables(found["check"].env | found["check"].path_env)
    if checks.preflight is not None and release.job is not None:
        checks.preflight.follow(release.job)
    checks.job_warnings = [*release.warnings]
    placement.asked_to_lead()
    return Reply(request.id, Outcome.DONE, placement.restart_script() if request.term else None)


class _Waiting(NamedTuple):
    client: bytes
    request: HooksRestart
    until_ms: float
    result: list[Release]


class ReleaseChecks:
    """The requests for a restart whose `Release` is being read."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._waiting: deque[_Waiting] = deque()
        self._threads: list[threading.Thread] = []
        """They may outlive their requests, if the file system hangs."""
        self.deadline = inf
        """When to call `finished` next."""

    def begin(self, client: bytes, request: HooksRestart, now_ms: float) -> None:
        """Begin to read the release for a request."""
        result: list[Release] = []
        self._threads = [each for each in self._threads if each.is_alive()]
        if len(self._threads) < _WAITING_MAX:
            thread = threading.Thread(target=lambda: result.append(read_release(self._config)), daemon=True)
            thread.start()
            self._threads.append(thread)
        self._waiting.append(_Waiting(client, request, now_ms + CHECK_MS_MAX, result))
        self.deadline = now_ms

    def finished(self, now_ms: float) -> Iterator[tuple[bytes, HooksRestart, Release]]:
        """Yield the requests that can be answered, with their clients, in the order in which they have arrived."""
        while self._waiting and (self._waiting[0].result or now_ms >= self._waiting[0].until_ms):
            client, request, _, result = self._waiting.popleft()
            slow = Release(f"the job's files could not be read within {CHECK_MS_MAX // 1_000} s; look at their disk")
            yield client, request, result[0] if result else slow
        self.deadline = now_ms + POLL_MS if self._waiting else inf


def with_current_files(report: Report, release: Release) -> Report:
    """Return the settings of a node that has just read each `env_file`."""
    current = release.settings
    files = [key for key in report.settings if key.endswith(".env_file") and key in current]
    changed = {key: replace(report.settings[key], checksum=current[key].checksum) for key in files}
    return replace(report, settings=report.settings | changed)
