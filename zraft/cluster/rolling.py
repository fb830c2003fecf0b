"""``zraft cluster restart`` without a node: restarts all nodes, each once the one before has caught up."""

import time
from collections.abc import Callable, Iterator

from zraft.admin.verification import verify
from zraft.client.transport.status import ask_all, ask_statuses, is_removed
from zraft.cluster.note import Note
from zraft.cluster.stop_request import ask_to_stop
from zraft.config import Config
from zraft.config.members import with_members
from zraft.errors import Unavailable, ZraftError
from zraft.raft.types import NodeId, Role
from zraft.supervisor.control import ControlClient
from zraft.wire.voters import voters_of

_ANSWER_S = 5.0
_LOOK_EVERY_S = 0.05


def restart_all(
    settings: Config,
    timeout_s: float,
    after_each: Callable[[NodeId], None] = lambda node: None,
) -> Iterator[str | Note]:
    """Restart the nodes, and yield a line for each; raise `Unavailable` at the first that does not come back.

    Those that are down come first, so that a repetition does not take a second node down. The leader comes last.

    After each restart, the states of the nodes are compared. If a changed class computes another state from the same
    log, this raises `ZraftError`, while the other nodes still have the old state. In a cluster on several hosts, the
    next node is on another host, so the last node here is awaited and compared too.

    `after_each` gets each restarted node, before the next one stops.
    """
    with ControlClient.of(settings) as control:
        rows = control.ask("status", timeout_s=_ANSWER_S).result["nodes"]
        # False sorts first: the nodes that are down, then the followers, then the leader.
        rows.sort(key=lambda row: (row["state"] == "running", row["role"] == Role.LEADER))
        for number, row in enumerate(rows, 1):
            remaining = rows[number:]
            try:
                yield ask_to_stop(control, settings, "restart", row["node"], timeout_s).message
                after_each(row["node"])
                if remaining and remaining[0]["state"] == "running":
                    _check_node(settings, row["node"], timeout_s)
                elif not remaining and settings.spans_hosts:
                    yield from _check_with_other_hosts(settings, row["node"], timeout_s)
            except ZraftError as error:
                others = f"; not restarted: {' '.join(each['node'] for each in remaining)}" if remaining else ""
                raise type(error)(f"{error}{others}") from error


def _check_with_other_hosts(settings: Config, node: NodeId, timeout_s: float) -> Iterator[Note]:
    """Check a restarted node against all members; yield a note instead if too few are up to elect a leader."""
    whole, answers = ask_all(with_members(settings))
    statuses = {name: each for name, each in answers.items() if each is not None}
    if voters_of(statuses).has_majority({node, *statuses}):
        _check_node(whole, node, timeout_s)
    else:
        yield Note(f"there is no quorum, so the state of {node} was not compared; later, run zraft verify")


def _check_node(settings: Config, node: NodeId, timeout_s: float) -> None:
    """Wait until a restarted node has caught up; raise `ZraftError` if replicas differ then."""
    _await_leader(settings, node, timeout_s)
    if differing := _differing(settings, timeout_s):
        raise _changed_state(node, min(differing))


def _differing(settings: Config, timeout_s: float) -> set[str]:
    """Return the users' machines in which nodes are found to differ."""
    statuses = ask_statuses(settings, [each.id for each in settings.nodes]).values()
    members = [each for each in statuses if each is not None and not is_removed(each, statuses)]
    if not members or not all(each.machines for each in members):
        return set()  # There is nothing to compare.
    return {each.machine for each in verify(settings, timeout_s).differences}


def _changed_state(node: NodeId, machine: str) -> ZraftError:
    return ZraftError(
        f"after the restart of {node}, replicas have diverged in the state machine {machine}: does a command mean"
        " something else now? Then keep its old way for the entries of the old version (at.version), and restart each"
        " node that has run the changed command;"
        " zraft verify names the diverged nodes. To go on all the same, restart each node by its name"
    )


def _await_leader(settings: Config, node: NodeId, timeout_s: float) -> None:
    """Wait until a node knows a leader, and has applied what that has committed."""
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        statuses = ask_statuses(settings, [each.id for each in settings.nodes])
        own = statuses[node]
        if own is not None and is_removed(own, statuses.values()):
            return
        # A commit index of 0 would only mean that the node has not learned of any entry yet.
        if own is not None and own.leader is not None and own.last_applied >= own.commit_index > 0:
            return
        time.sleep(_LOOK_EVERY_S)
    raise Unavailable(f"{node} follows no leader after {timeout_s:.0f} s; see zraft status")
