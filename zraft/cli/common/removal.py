"""The checks and questions before and after members are removed or replaced.

A removed member may still run the job, or its follower hook may have failed to stop a service. So the user is warned
whenever a removal could lead to two instances of the job.
"""

import os
import sys
import time
from collections.abc import Callable, Collection
from functools import partial

from zraft.cli.common.options import confirm_host_is_off, confirm_removal
from zraft.cli.common.streams import print_note
from zraft.client.job.readywait import POLL_S, is_involved
from zraft.client.job.removal import awaited_holder_warning, has_ended_script, overlap_warning, unbounded_lease
from zraft.client.job.short_grace import removal_note
from zraft.client.transport.status import ask_all, ask_statuses
from zraft.cluster import pending_cleanups
from zraft.cluster.pending_cleanups import PendingCleanup, Progress
from zraft.config import Config
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.requests import Members, Status

_ANSWER_S = 5.0
"""The timeout of a second status request to a leader that has missed the first."""
_LEARNS_WITHIN_S = 10.0
"""The time that a member gets to learn of its removal."""


def confirm(
    config: Config,
    members: Members,
    nodes: Collection[NodeId],
    of_quorum: str = "",
    *,
    yes: bool,
    is_later: bool = False,
) -> tuple[str, Callable[[], None]]:
    """Ask the user at most once whether to remove `nodes`; raise `ConfigError` if the user declines.

    There is a question if the job may keep running on one of them, or if the caller has a warning, `of_quorum`. Return
    the line to print after the removal, and a function that waits until the job has ended on a removed node.
    """
    config, statuses = ask_all(config)
    if members.leader in statuses and statuses[members.leader] is None:
        statuses |= ask_statuses(config, [members.leader], timeout_s=_ANSWER_S)
    for node in nodes:
        if note := removal_note(statuses.get(node)):
            print_note(note)
    answering = {each.node: each.answers for each in members.members if each.node in nodes}
    lease = unbounded_lease(statuses, answering)
    holder = statuses.get(lease.node or "") if lease else None
    overlap = overlap_warning(lease, answers=holder is not None and answering[holder.node], is_later=is_later)
    if warning := overlap or awaited_holder_warning(statuses, answering):
        confirm_host_is_off("; ".join(filter(None, (warning, of_quorum))), yes=yes)
        return "", lambda: None
    return confirm_removal(of_quorum, yes=yes) if of_quorum else "", partial(_await_end, config, holder)


def _await_end(config: Config, holder: Status | None) -> None:
    """Wait until a removed lease holder has ended the job. It may have been partitioned at the last moment."""
    if holder is None:
        return
    node = holder.node
    ends_s = holder.host_loss.pause_ms / 1_000 if holder.host_loss else 0
    until = monotonic() + _LEARNS_WITHIN_S + ends_s
    while not has_ended_script(ask_statuses(config, [node])[node]):
        if monotonic() >= until:
            print_note(f"the job may still run on {node}; stop that node before zraft hooks resume")
            return
        time.sleep(POLL_S)


class MemberCleanups:
    """Warns of services that members may leave running. After their removal, no status reports these any more.

    A *pending cleanup* is a follower or stop hook that has yet to succeed after the job ran on a node.
    """

    def __init__(self, config: Config, nodes: Collection[NodeId]) -> None:
        self._config, self._statuses = ask_all(config, settings=True)
        self._reports = pending_cleanups.settings_by_node(self._config, self._statuses, nodes)
        self._warned: set[NodeId] = set()

    def warn_before(self, *, yes: bool) -> str:
        """Warn of each pending cleanup; return what to add to the question, if the user can be asked."""
        for node in self._reports:
            for each in self._pending(node):
                if each.progress is Progress.UNREACHABLE:  # Nothing shows that the job ever ran there.
                    print_note(f"{node} is unreachable. If the job ran there, make sure that its service is down")
                else:
                    self._warn(each)
        is_asked = not yes and sys.stdin is not None and sys.stdin.isatty()
        return "After the removal, zraft no longer reports that service" if self._warned and is_asked else ""

    def _pending(self, node: NodeId) -> list[PendingCleanup]:
        report = self._reports[node]
        status = self._statuses.get(node)
        if status is None and os.path.isdir(pending_cleanups.data_directory(node, report)):
            return pending_cleanups.of_stopped_node(node, report)
        return pending_cleanups.of_running_node(node, report, status)

    def warn_after(self) -> None:
        """Wait until a removed member that had the job has run its cleanup, and warn if that has not succeeded."""
        for node, report in self._reports.items():
            had_job = is_involved(self._statuses.get(node)) and node not in self._warned
            if not had_job or not pending_cleanups.cleanup_hook(report):
                continue
            within_s = _LEARNS_WITHIN_S + pending_cleanups.cleanup_s(report)
            status = pending_cleanups.status_after(self._config, node, pending_cleanups.is_giving_job_up, within_s)
            for each in pending_cleanups.of_removed_node(node, report, status):
                self._warn(each)

    def _warn(self, cleanup: PendingCleanup) -> None:
        self._warned.add(cleanup.node)
        print(f"zraft: warning: {cleanup.text}", file=sys.stderr, flush=True)
