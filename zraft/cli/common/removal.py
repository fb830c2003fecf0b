"""What the commands that remove or replace a member ask and check, so that no two leader scripts run in silence."""

import time
from collections.abc import Callable, Collection
from functools import partial

from zraft.cli.common.options import confirm_host_is_off, confirm_removal
from zraft.cli.common.streams import print_note
from zraft.client.job.readywait import POLL_S
from zraft.client.job.removal import has_ended_script, overlap_warning, unbounded_lease
from zraft.client.transport.status import ask_all, ask_statuses
from zraft.config import Config
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.requests import Members, Status

_ANSWER_S, _LEARNS_WITHIN_S = 5.0, 10.0


def confirm(
    config: Config,
    members: Members,
    nodes: Collection[NodeId],
    of_quorum: str = "",
    *,
    yes: bool,
    is_later: bool = False,
) -> tuple[str, Callable[[], None]]:
    """Ask once whether `nodes` may go, for their script or for the warning `of_quorum`; raise `ConfigError` if not.

    Returns the line to print after the removal, and the wait for the script of a removed node.
    """
    config, statuses = ask_all(config)
    if members.leader in statuses and statuses[members.leader] is None:
        statuses |= ask_statuses(config, [members.leader], timeout_s=_ANSWER_S)
    answering = {each.node: each.answers for each in members.members if each.node in nodes}
    lease = unbounded_lease(statuses, answering)
    holder = statuses.get(lease.node or "") if lease else None
    if warning := overlap_warning(lease, answers=holder is not None and answering[holder.node], is_later=is_later):
        confirm_host_is_off("; ".join(filter(None, (warning, of_quorum))), yes=yes)
        return "", lambda: None
    return confirm_removal(of_quorum, yes=yes) if of_quorum else "", partial(_await_end, config, holder)


def _await_end(config: Config, holder: Status | None) -> None:
    """Wait until a removed holder has ended its script. It may have been cut off at the last moment."""
    if holder is None:
        return
    node, ends_s = holder.node, holder.host_loss.pause_ms / 1_000 if holder.host_loss else 0
    until = monotonic() + _LEARNS_WITHIN_S + ends_s
    while not has_ended_script(ask_statuses(config, [node])[node]):
        if monotonic() >= until:
            print_note(f"the leader script of {node} may still run; stop that node before zraft hooks resume")
            return
        time.sleep(POLL_S)
