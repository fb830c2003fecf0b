"""Has the standbys run their follower hook after a stop, since something else may have started the service there."""

from zraft.admin.job.polling import poll
from zraft.client.observe.ready_wait import Statuses
from zraft.client.transport.status import ask_all, ask_nodes
from zraft.config import Config
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.requests import CleanUp

_ANSWER_S = 2.0


def clean_up_standbys(config: Config, but: NodeId | None, until: float) -> bool:
    """Have the nodes other than `but` run their hooks, and wait for that; return whether any node was asked.

    The results are in the nodes' statuses afterwards.
    """
    config, statuses = ask_all(config)
    busy = able_nodes(statuses, but)
    if not busy:
        return False
    unasked = _ask(config, busy)

    def take(config: Config, statuses: Statuses) -> bool | None:
        nonlocal busy, unasked
        unasked = {name for name in unasked if statuses.get(name) is not None}
        busy = {name for name in busy if name in unasked or _is_busy(statuses, name)}
        if not busy or monotonic() >= until:
            return True
        if unasked:
            unasked = _ask(config, unasked)
        return None

    return poll(config, take)


def _ask(config: Config, nodes: set[NodeId]) -> set[NodeId]:
    """Ask nodes to run their hooks; return those that have not answered."""
    replies = ask_nodes(config, CleanUp, nodes=nodes, timeout_s=_ANSWER_S)
    return {name for name, reply in replies.items() if reply is None}


def able_nodes(statuses: Statuses, but: NodeId | None) -> set[NodeId]:
    """Return the nodes other than `but` that run a follower hook on request."""
    return {name for name in statuses if name != but and _is_busy(statuses, name) is not None}


def _is_busy(statuses: Statuses, node: NodeId) -> bool | None:
    """Return whether a node is running its hooks; None if it is unreachable, or runs none on request."""
    status = statuses.get(node)
    return None if status is None or status.condition is None else status.condition.runs_role_hook
