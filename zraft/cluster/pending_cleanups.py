"""Finds the services that a stop, a restart or a removal of nodes may leave up.

A *cleanup* is the run of the follower or stop hook that stops what the leader hook has started. Until it succeeds, it
is *pending*.

A node reports its pending cleanups only while it runs and is a member, so the command that stops or removes it must
tell the user. For a node that has exited, the command reads the recorded runs of its hooks, as the node does at its
next start. That needs nothing from the supervisor, which may run the previous release.

A `Report` is the settings of a node, and `status.condition` is what it says about its job. There, `is_holder` means
that it has started the job and not given it up, and `owes_cleanup` that a cleanup is pending.
"""

import os
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from zraft.admin.job.kills import Kills
from zraft.admin.observe import drift
from zraft.client.observe.ready_wait import POLL_S, is_involved
from zraft.client.transport.status import ask_statuses
from zraft.cluster.faults import rows_of
from zraft.cluster.job.stop_command import stop_advice
from zraft.cluster.local_records import LocalRecords
from zraft.config import Config
from zraft.config.effective import Report, settings_of
from zraft.errors import StorageError, ZraftError
from zraft.files import Release
from zraft.hooks.deciding.previous_runs import LOCK, read_pending_cleanups
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.pending_cleanups import PendingCleanup
from zraft.job import bundled
from zraft.job.compare import reported_job
from zraft.raft.types import NodeId, Term
from zraft.supervisor.node_state import State
from zraft.system.clock import monotonic
from zraft.wire import events
from zraft.wire.decoding import convert
from zraft.wire.event_reading import data_as
from zraft.wire.event_types import HookEvent
from zraft.wire.events import Event
from zraft.wire.requests import Status

_ANSWER_S = 5.0
"""How long a running node may fail to answer, as on a busy host."""


class Progress(Enum):
    """How far the cleanup of a run of the leader hook has come."""

    FAILED = auto()
    UNFINISHED = auto()
    UNREACHABLE = auto()
    """Unknown, because the node does not answer."""
    UNREADABLE = auto()
    """Unknown, because the node's files cannot be read."""


_WHY = {
    Progress.FAILED: "its {hook} hook failed",
    Progress.UNFINISHED: "its {hook} hook did not finish",
    Progress.UNREACHABLE: "that node is unreachable, and cannot report on its {hook} hook",
    Progress.UNREADABLE: "the result of its {hook} hook cannot be read",
}


class ServiceLeft(NamedTuple):
    """A node on which the user's service may still be up."""

    node: NodeId
    progress: Progress
    hook: str
    """The user's hooks that stop the service, such as ``follower``."""
    advice: str = ""
    """How to stop the service, with the command; empty if the release in which it was started is unknown."""
    error: str = ""
    """Why the node's files cannot be read."""

    @property
    def text(self) -> str:
        """What has happened, and what to do."""
        why = _WHY[self.progress].format(hook=self.hook)
        error = f" ({self.error})" if self.error else ""
        advice = self.advice or "Check that host, and stop the service there"
        return f"the service may still be up on {self.node}, because {why}{error}. {advice}"


def cleanup_hook(report: Report) -> str:
    """Return which of the user's own hooks undo the user's own leader hook; empty if none does."""
    job = reported_job(report)
    if not bundled.is_own(job.leader):
        return ""
    return " or ".join(event for event in CLEANUP_EVENTS if bundled.is_own(job.scripts.get(event)))


def settings_by_node(settings: Config, answers: drift.Answers, nodes: Collection[NodeId]) -> dict[NodeId, Report]:
    """Return the settings of each node. One that is down gets those of another, since flags may override the file."""
    reports = drift.reports(answers)
    default = next(iter(reports.values()), None)
    if default is None:
        default = Report(settings.path, settings_of(replace(settings, path="")))
    return {node: reports.get(node, default) for node in nodes}


# -- nodes that have exited --------------------------------------------------------------------------------------------


def of_stopped_node(node: NodeId, report: Report, within_s: float = 0) -> list[ServiceLeft]:
    """Return what a node of this host has left. The guard of a killed node gets `within_s` to finish its cleanup."""
    hook = cleanup_hook(report)
    if not hook:
        return []
    directory = data_directory(node, report)
    try:
        runs = _recorded_runs(directory)
        pending = read_pending_cleanups(runs, directory)
        if pending and within_s:
            # The guard holds this lock until it exits.
            Release(directory / LOCK).wait(within_s)
            pending = read_pending_cleanups(_recorded_runs(directory), directory)
    except (OSError, StorageError) as error:
        return [ServiceLeft(node, Progress.UNREADABLE, hook, error=str(error))]
    return _of_pending(node, report, pending, max((run.term for run in runs), default=0))


def data_directory(node: NodeId, report: Report) -> Path:
    """Return the data directory of a node with these settings."""
    return Path(report.settings["storage.directory"].value, node)


def _recorded_runs(directory: Path) -> list[Event]:
    """Return the `hook` events in the event files of a data directory."""
    folder = directory / "events"
    try:
        names = sorted(name for name in os.listdir(folder) if name.startswith("hooks-"))
    except FileNotFoundError:
        return []  # The node has never run.
    return [event for name in names for event in events.read_lines((folder / name).read_bytes().splitlines())]


def _of_pending(node: NodeId, report: Report, pending: Collection[PendingCleanup], term: Term) -> list[ServiceLeft]:
    return [
        ServiceLeft(
            node=node,
            progress=Progress.FAILED if cleanup.has_failed else Progress.UNFINISHED,
            hook=cleanup_hook(report),
            advice=stop_advice(node, report, cleanup.links, term),
        )
        for cleanup in pending
    ]


# -- nodes that run ----------------------------------------------------------------------------------------------------


def of_running_node(node: NodeId, report: Report, status: Status | None) -> list[ServiceLeft]:
    """Return the pending cleanup that a node reports. The run of a node that has the job is not pending."""
    hook = cleanup_hook(report)
    if not hook:
        return []
    if status is None:
        return [ServiceLeft(node, Progress.UNREACHABLE, hook)]
    own = status.condition
    if own is None or not own.owes_cleanup:
        return []
    # `to_repair` names the file in which a cleanup has failed.
    has_failed = bool(own.to_repair or own.follower_failure)
    return [ServiceLeft(node, Progress.FAILED if has_failed else Progress.UNFINISHED, hook)]


def of_removed_node(node: NodeId, report: Report, status: Status | None) -> list[ServiceLeft]:
    """Return the pending cleanup of a node that is no member any more. If it still has the job, that counts too."""
    hook = cleanup_hook(report)
    if hook and status is not None and status.condition is not None and status.condition.is_holder:
        return [ServiceLeft(node, Progress.UNFINISHED, hook)]
    return of_running_node(node, report, status)


def of_restarted_node(node: NodeId, before: Report, status: Status | None) -> list[ServiceLeft]:
    """Return what remains of the runs from before a restart, once the node has retried their cleanup.

    `before` has its settings before the restart. A cleanup counts if it is still pending, also if its hook is gone, and
    if the node runs the job again although its last cleanup has failed.
    """
    if status is None or not cleanup_hook(before):
        return [*of_running_node(node, before, None)]
    pending = _pending_at_start(status)
    if not pending:
        return []
    after = convert(status.settings, Report)
    if left := of_running_node(node, before, status):
        has_failed = left[0].progress is Progress.FAILED
        pending = [replace(each, has_failed=each.has_failed or has_failed) for each in pending]
        return [*_of_pending(node, before, pending, status.term)]
    has_job_again = status.condition is not None and status.condition.is_holder
    if has_job_again and _has_last_cleanup_failed(data_directory(node, after)):
        return [ServiceLeft(node, Progress.FAILED, cleanup_hook(before))]
    return []


def _has_last_cleanup_failed(directory: Path) -> bool:
    """Return whether the last cleanup has left a run pending. A new run takes that over, so the status hides it."""
    runs = [data_as(event, HookEvent) for event in _recorded_runs(directory)]
    cleanups = [run for run in runs if run is None or (run.event in CLEANUP_EVENTS and run.is_over)]
    if not cleanups:
        return False
    # `owed` lists the cleanups that were still pending after that run.
    return cleanups[-1] is None or bool(cleanups[-1].owed)  # A record that cannot be decoded proves no success.


def is_retrying_at_startup(status: Status) -> bool:
    """Return whether a restarted node is still at its first try to undo the runs of its earlier processes."""
    own = status.condition
    is_first_try = own is not None and own.owes_cleanup and own.is_cleaning and not own.follower_failure
    return is_first_try and bool(_pending_at_start(status))


def _pending_at_start(status: Status) -> list[PendingCleanup]:
    """Return the cleanups that were pending when the node's present process started."""
    return convert(convert(status.settings, Report).pending_at_start, list[PendingCleanup]) if status.settings else []


def is_giving_job_up(status: Status) -> bool:
    """Return whether a node still has the job, or is at its first try of the cleanup."""
    own = status.condition
    return is_involved(status) and own is not None and (own.is_holder or not own.follower_failure)


def status_after(settings: Config, node: NodeId, is_busy: Callable[[Status], bool], within_s: float) -> Status | None:
    """Return the status of a node once it is no longer busy, or after `within_s`; None if it does not answer."""
    began = answered_at = monotonic()
    while True:
        status = ask_statuses(settings, [node], settings=True)[node]
        now = monotonic()
        if status is None and now >= answered_at + _ANSWER_S:
            return None
        if status is not None and (not is_busy(status) or now >= began + within_s):
            return status
        answered_at = answered_at if status is None else now
        time.sleep(POLL_S)  # The pending cleanups are part of the status, and no event tells of them.


def cleanup_s(report: Report) -> float:
    """Return how long a node with these settings may take to end its leader hook, and to run its cleanup."""
    return reported_job(report).hooks().short_stopping_ms / 1_000 + _ANSWER_S


# -- the nodes of a supervisor -----------------------------------------------------------------------------------------


class CleanupCheck:
    """Notes the hooks of a supervisor's nodes before a command, and says afterwards what these nodes have left."""

    def __init__(self, settings: Config) -> None:
        self._settings = settings
        self._rows = rows_of(settings)
        self._kills = Kills()
        reports = settings_by_node(settings, self._ask_running_nodes(), self._rows)
        self._reports: Mapping[NodeId, Report] = {node: each for node, each in reports.items() if cleanup_hook(each)}

    @property
    def has_hooks(self) -> bool:
        """Whether any of the nodes has a cleanup hook of the user."""
        return bool(self._reports)

    def _ask_running_nodes(self) -> drift.Answers:
        listed = [node.id for node in self._settings.nodes]
        running = [node for node, row in self._rows.items() if row["state"] == State.RUNNING and node in listed]
        try:
            return ask_statuses(self._settings, running, settings=True)
        except ZraftError:  # Nodes that refuse this command's key must still be stopped, so the file counts for them.
            return {}

    def kill_notes(self) -> list[str]:
        """Return a note for each run that has needed SIGKILL since."""
        return self._kills.recorded(LocalRecords(self._settings), self._rows)

    def after_stop(self, nodes: Collection[NodeId] | None = None) -> list[str]:
        """Return a text for each service that these stopped nodes may have left; by default, all nodes count."""
        return [
            each.text
            for node, report in self._reports.items()
            if nodes is None or node in nodes
            for each in of_stopped_node(node, report, cleanup_s(report))
        ]

    def after_restart(self) -> list[str]:
        """Return a text for each service left by the nodes that have restarted since, or exited and not come back."""
        return [each.text for each in self._of_restarted_nodes()] if self._reports else []

    def _of_restarted_nodes(self) -> Iterator[ServiceLeft]:
        for node, row in rows_of(self._settings).items():
            report = self._reports.get(node)
            if report is None or row["pid"] == self._rows[node]["pid"]:
                continue
            if row["pid"] is None:
                yield from of_stopped_node(node, report, cleanup_s(report))
            else:
                status = status_after(self._settings, node, is_retrying_at_startup, cleanup_s(report))
                yield from of_restarted_node(node, report, status)
