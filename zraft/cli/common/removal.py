"""The checks and questions before and after members are removed or replaced.

A removed member may still run the job, or its follower hook may have failed to stop a service. So the user is warned
whenever a removal could lead to two instances of the job.

The node that runs the job holds the *script lease*, and is called the lease holder. It normally ends the job at the
lease's deadline, even if it is partitioned. But after ``zraft hooks pause`` the lease is *unbounded*: it has no
deadline, so the job ends only if its node learns of the removal.
"""

import os
import sys
import time
from collections.abc import Callable, Collection
from functools import partial

from zraft.admin.job.removal import (
    awaited_holder_warning,
    has_ended_script,
    overlap_warning,
    remaining_wait,
    unbounded_lease,
)
from zraft.cli.common.options import confirm_host_is_off, confirm_removal
from zraft.cli.common.streams import print_note
from zraft.client.observe.ready_wait import POLL_S, Statuses, is_involved
from zraft.client.transport.status import ask_all, ask_statuses
from zraft.cluster import pending_cleanups
from zraft.cluster.pending_cleanups import Progress, ServiceLeft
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
    caller_warning: str = "",
    *,
    yes: bool,
    is_later: bool = False,
) -> tuple[str, Callable[[], None]]:
    """Ask the user at most once whether to remove `nodes`; raise `ConfigError` if the user declines.

    There is a question if the job may keep running on one of them, or if there is a `caller_warning`, such as that the
    cluster will tolerate fewer failures. `yes` is the option ``--yes``. `is_later` says that the removal happens only
    when a replacement has caught up, so a node that answers now may be unreachable by then.

    Return two things for the time after the removal: a warning to print, or an empty text, and a function that waits
    until the job has ended on a removed node.
    """
    config, statuses = _ask_with_leader(config, members)
    # For each node to remove, whether it answers the leader.
    answering = {each.node: each.answers for each in members.members if each.node in nodes}
    lease = unbounded_lease(statuses, answering)  # None unless one of those nodes holds an unbounded lease.
    holder = statuses.get(lease.node or "") if lease else None
    holder_answers = holder is not None and answering[holder.node]
    job_warning = overlap_warning(lease, answers=holder_answers, is_later=is_later)
    if not job_warning:  # The job may also be waiting for its stop on one of those nodes.
        job_warning = awaited_holder_warning(statuses, answering)
    if job_warning:
        confirm_host_is_off("; ".join(filter(None, (job_warning, caller_warning))), yes=yes)
        return "", lambda: None  # That host is off, so there is nothing to wait for.
    later_warning = confirm_removal(caller_warning, yes=yes) if caller_warning else ""
    return later_warning, partial(_await_end, config, holder)


def note_remaining_wait(config: Config, nodes: Collection[NodeId]) -> None:
    """Name the command that ends the job's wait for one of these former members, if it waits."""
    if note := remaining_wait(ask_all(config)[1], nodes):
        print_note(note)


def _ask_with_leader(config: Config, members: Members) -> tuple[Config, Statuses]:
    """Ask all nodes for their status, and give a slow leader more time, since its status decides."""
    config, statuses = ask_all(config)
    if members.leader in statuses and statuses[members.leader] is None:
        statuses |= ask_statuses(config, [members.leader], timeout_s=_ANSWER_S)
    return config, statuses


def _await_end(config: Config, holder: Status | None) -> None:
    """Wait until a removed lease holder has ended the job. It may have been partitioned at the last moment."""
    if holder is None:
        return
    node = holder.node
    # The job gets as long to end as it would pause after the loss of its host.
    ending_s = holder.host_loss.pause_ms / 1_000 if holder.host_loss else 0
    until = monotonic() + _LEARNS_WITHIN_S + ending_s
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
        """The settings of each node to remove, which name its hooks and its data directory."""
        self._warned: set[NodeId] = set()
        """The nodes of which the user has been warned."""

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

    def _pending(self, node: NodeId) -> list[ServiceLeft]:
        """Return the pending cleanups of a node: from its status, or from its data here if it does not answer."""
        report = self._reports[node]
        status = self._statuses.get(node)
        if status is None and os.path.isdir(pending_cleanups.data_directory(node, report)):
            return pending_cleanups.of_stopped_node(node, report)
        return pending_cleanups.of_running_node(node, report, status)

    def warn_after(self) -> None:
        """Wait until a removed member that had the job has run its cleanup, and warn if that has not succeeded."""
        for node, report in self._reports.items():
            # By its status before the removal, a node is "involved" if it held the script lease or was cleaning up.
            needs_check = is_involved(self._statuses.get(node)) and node not in self._warned
            if not needs_check or not pending_cleanups.cleanup_hook(report):
                continue
            within_s = _LEARNS_WITHIN_S + pending_cleanups.cleanup_s(report)
            status = pending_cleanups.status_after(self._config, node, pending_cleanups.is_giving_job_up, within_s)
            for each in pending_cleanups.of_removed_node(node, report, status):
                self._warn(each)

    def _warn(self, cleanup: ServiceLeft) -> None:
        self._warned.add(cleanup.node)
        print(f"zraft: warning: {cleanup.text}", file=sys.stderr, flush=True)
