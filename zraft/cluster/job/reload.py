"""Has the running nodes of this host take the job in their file, for ``job set``, ``job remove`` and ``job reload``.

A node that has accepted the new job no longer starts the old one. It takes the new one once the old one has ended, and
its follower hook has succeeded. A *report* has the settings with which a node runs.
"""

import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from math import inf
from typing import NamedTuple

from zraft import __version__
from zraft.admin.observe import drift
from zraft.client.observe.finish_watch import OBSTACLE_S
from zraft.client.transport.status import ask_nodes, ask_statuses
from zraft.cluster import floating_ip
from zraft.cluster.faults import rows_of
from zraft.config import Config
from zraft.config.effective import file_checksum
from zraft.config.job.definition import Job
from zraft.errors import ConfigError, ZraftError
from zraft.job.compare import reported_job
from zraft.job.state.finishing import finishing_sentence
from zraft.job.state.job_state import job_state
from zraft.raft.types import NodeId
from zraft.storage.segments import LOCK_NAME
from zraft.supervisor.control import ControlClient, listens
from zraft.system import file_lock
from zraft.system.clock import monotonic
from zraft.wire.requests import JobEffect, JobReload, Outcome, Status

_ANSWER_S = 5.0
_START_S = 10.0
"""How long a node that has a process, but does not answer, may still be starting."""
_POLL_S = 0.05
_NOTICEABLE_MS = 1_000
"""A job that has been finishing for so long gets a note."""
_SLOW_S = 3.0
"""So does a follower hook, when the command has waited for so long."""


class Refused(ConfigError):
    """No node has accepted the job."""


class Accepted(NamedTuple):
    """What the nodes do with a job that they have accepted."""

    changed: list[NodeId]
    """The nodes whose job differs."""
    stopped_on: NodeId | None = None
    """The node whose running job is stopped for the change."""
    is_removal: bool = False
    """Whether that node gets no other job."""

    @property
    def sentence(self) -> str:
        """What happens to the running job, for people; empty if nothing does."""
        if self.stopped_on is None:
            return ""
        return f"{'Stopping and removing' if self.is_removal else 'Restarting'} the job on {self.stopped_on}."


class Reload:
    """The nodes that run on this host with the file of `settings`. `answers` has their statuses, with settings."""

    def __init__(self, settings: Config, answers: drift.Answers) -> None:
        self._settings = settings
        self.answers = answers
        self.reports = drift.local_reports(settings, answers)
        self._statuses = {name: status for name in self.reports if (status := answers[name])}
        self.is_supervised = listens(settings.supervisor.control)

    def check(self) -> None:
        """Raise `ConfigError` if the nodes cannot take a job now."""
        if any(self.answers.values()) and job_state(self.answers).is_paused:
            raise ConfigError("hooks are paused, so no job is ended or started; first run zraft hooks resume")
        for name, status in self._statuses.items():
            if status.version != __version__:
                raise ConfigError(
                    f"{name} runs zraft {status.version}, and this command is of {__version__}; first stop and start"
                    " the nodes of this host"
                )

    def silent_nodes(self) -> list[NodeId]:
        """Return the nodes of this host that have a process, but have not answered."""
        unanswered = [node.id for node in self._settings.nodes if self.answers.get(node.id) is None]
        if unanswered and self.is_supervised:
            rows = rows_of(self._settings)
            return [name for name in unanswered if name in rows and rows[name]["pid"] is not None]
        return [name for name in unanswered if _is_locked(self._settings, name)]

    def nodes_without_rights(self, wanted: Config) -> list[NodeId]:
        """Return the nodes that could not hold the floating IPs of `wanted`. Only a restart gives capabilities."""
        if Job.of(wanted.hooks).floating_ips is None:
            return []
        new = (name for name, report in self.reports.items() if reported_job(report).floating_ips is None)
        return [name for name in new if floating_ip.missing_capabilities(self._statuses[name].pid)]

    def request(self, text: str) -> Accepted:
        """Ask the nodes to take the job in `text`, which is that of their file.

        The node that has the job comes last. Otherwise a standby could start the old job in its place. But it is asked
        first whether it would accept. Raises `Refused` if no node has accepted, and `ZraftError` if only some have.
        """
        holders = [name for name, status in self._statuses.items() if _has_job(status)]
        standbys = [name for name in self._statuses if name not in holders]
        request = partial(JobReload, checksum=file_checksum(text))
        effects = self._try(partial(request, is_trial=True), holders)
        if self.is_supervised:
            self._tell_supervisor()
        accepted: dict[NodeId, bool] = {}
        for group in filter(None, (standbys, holders)):
            replies = ask_nodes(self._settings, request, nodes=group, timeout_s=_ANSWER_S)
            refusals = {name: each.message for name, each in replies.items() if each and each.outcome != Outcome.DONE}
            if len(refusals) == len(group) and not accepted:
                raise Refused(*_by_text(refusals))
            if failures := refusals | {name: "no answer" for name in group if replies[name] is None}:
                raise ZraftError(f"{'; '.join(_by_text(failures))}. To try again: zraft job reload")
            accepted |= {name: bool(each and each.result) for name, each in replies.items()}
        changed = sorted(name for name, differs in accepted.items() if differs)
        stopped_on = next((name for name, each in effects.items() if each != JobEffect.NONE), None)
        return Accepted(changed, stopped_on, JobEffect.REMOVAL in effects.values())

    def _try(self, trial: Callable[[int], JobReload], holders: list[NodeId]) -> dict[NodeId, str]:
        """Return the `JobEffect` on each of these nodes; raise `Refused` unless all of them would accept."""
        replies = ask_nodes(self._settings, trial, nodes=holders, timeout_s=_ANSWER_S) if holders else {}
        effects = {name: each.result for name, each in replies.items() if each and each.outcome == Outcome.DONE}
        refusals = {
            name: each.message if each else "no answer" for name, each in replies.items() if name not in effects
        }
        if refusals:
            raise Refused(*_by_text(refusals))
        return effects

    def _tell_supervisor(self) -> None:
        with ControlClient.of(self._settings) as control:
            try:
                control.ask("reload-job", timeout_s=_ANSWER_S)
            except ZraftError as error:
                raise Refused(str(error)) from error

    def wait(self, nodes: Iterable[NodeId], note: Callable[[str], None]) -> None:
        """Wait until these nodes have the new job; raise `ZraftError` if one keeps the old job."""
        nodes = [*nodes]
        stopping_ms = max((reported_job(self.reports[name]).hooks().stopping_ms for name in nodes), default=0)
        began = monotonic()
        until = began + stopping_ms / 1_000 + 2 * OBSTACLE_S
        blocked_since = inf
        has_noted = False
        while statuses := _unchanged(ask_statuses(self._settings, nodes)):
            nodes = [*statuses]
            obstacles = [*filter(None, (_obstacle(name, status) for name, status in statuses.items()))]
            blocked_since = min(blocked_since, monotonic()) if obstacles else inf
            if monotonic() >= blocked_since + OBSTACLE_S:
                raise ZraftError("\n".join(obstacles))
            if monotonic() >= until:
                raise ZraftError(f"the old job has not ended on {' '.join(nodes)} yet; see zraft job status")
            is_slow = monotonic() >= began + _SLOW_S
            if not has_noted and (sentence := _finishing(statuses) or (is_slow and self._cleaning(statuses))):
                has_noted = True
                note(sentence)
            time.sleep(_POLL_S)  # The change is part of the status.

    def _cleaning(self, statuses: drift.Answers) -> str:
        """Return the sentence on a node whose old job is still being stopped by its hook; empty if there is none."""
        for name, status in statuses.items():
            own = status and status.condition
            if own and own.owes_cleanup and not (own.is_holder or own.follower_failure):
                old = reported_job(self.reports[name])
                limit_ms = (old.follower and old.follower.timeout_ms) or old.timeout_ms
                return (
                    f"waiting for the hook that stops the old job on {name}, which has {limit_ms / 1_000:g} s. If you"
                    f" are sure that the service is down there, run: zraft job start --assume-stopped {name}"
                )
        return ""


def after_starts(ask: Callable[[], Reload]) -> Reload:
    """Return the nodes that `ask` finds, once those that are just starting, as after a crash, answer."""
    until = monotonic() + _START_S
    while (nodes := ask()).silent_nodes() and monotonic() < until:
        time.sleep(_POLL_S)
    return nodes


def _is_locked(settings: Config, node: NodeId) -> bool:
    """Return whether a process has the data directory of a node."""
    with suppress(FileNotFoundError, PermissionError):  # The node is on another host, or belongs to another user.
        return file_lock.is_held(settings.data_directory(node) / LOCK_NAME)
    return False


def _has_job(status: Status) -> bool:
    """Return whether a node has a job of the user, and runs it or is about to."""
    return bool(status.has_job) and status.leader == status.node


def _by_text(texts: Mapping[NodeId, str]) -> list[str]:
    return [f"{names}: {text}" for text, names in drift.by_text({name: [each] for name, each in texts.items()}).items()]


def _unchanged(statuses: drift.Answers) -> drift.Answers:
    """Return the statuses of the nodes that are not known to have the new job."""
    return {name: each for name, each in statuses.items() if not (each and each.condition) or _is_changing(each)}


def _is_changing(status: Status | None) -> bool:
    return status is not None and status.condition is not None and status.condition.is_changing_job


def _finishing(statuses: drift.Answers) -> str:
    """Return the progress of a job that takes a while to finish; empty if none does."""
    for name, status in statuses.items():
        finishing = status and status.script and status.script.finishing
        if finishing and finishing.elapsed_ms >= _NOTICEABLE_MS:
            return finishing_sentence(name, finishing)
    return ""


def _obstacle(name: NodeId, status: Status | None) -> str:
    """Return why waiting may not bring a node the new job; empty if nothing says so."""
    if status is None or status.condition is None:
        return f"{name} does not answer; see zraft status"
    own = status.condition
    if status.script_lease is not None and status.script_lease.paused:
        return f"{name} keeps the old job while hooks are paused. Run: zraft hooks resume"
    if own.is_holder or not (own.to_repair and own.follower_failure):
        return ""
    return (
        f"{name} keeps the old job, since the hook that stops it has failed ({own.follower_failure}). That hook is"
        f" retried, so repair it in {own.to_repair}, or set another one together with the old leader hook. Or make"
        f" sure yourself that the service is down there. Run: zraft job start --assume-stopped {name}"
    )
