"""Adds and removes nodes of a running cluster, with their processes: `zraft cluster add` and `remove`."""

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

import msgspec

from zraft import config
from zraft.client.client import Client
from zraft.client.transport.status import ask_all, differences
from zraft.cluster.launch import patience_s
from zraft.cluster.run_directory import NODES_MAX
from zraft.cluster.stop_request import ask_to_stop
from zraft.config import Config
from zraft.errors import ConfigError, InvalidRequest, Unavailable, ZraftError
from zraft.raft.types import Endpoints, NodeId
from zraft.storage.data_directory import set_aside
from zraft.storage.failures import replace_command
from zraft.supervisor.control import ControlClient, listens
from zraft.supervisor.node_state import State
from zraft.wire.requests import Member, Members

POLL_S = 0.2
"""How often the progress of learners is read."""


def add(settings: Config, names: Sequence[NodeId | None], timeout_s: float, say: Callable[[str], None]) -> None:
    """Start nodes, make them members, and wait until they are voters.

    With `membership.promote: manual` they stay learners, and this waits until they have the whole log.

    For each None in `names`, the supervisor chooses a name. `timeout_s` applies to each step.

    Raises
    ------
    ZraftError
        A step failed or timed out; the message says how to continue.
    """
    manual = settings.membership.promote == "manual"
    existing = {node.id for node in settings.nodes}
    new = [name for name in names if name not in existing]
    if len(existing) + len(new) > NODES_MAX:
        raise ConfigError(
            f"{len(existing)} nodes and {len(new)} more: a cluster has {NODES_MAX} at most; remove some first"
        )
    added = []
    for name in names:
        if name is not None and _is_member(settings, name, timeout_s):
            say(f"{name} is already a member")
            added.append(name)
            continue
        started = start(settings, name, timeout_s)
        node = started.node
        say(started.message)
        settings = config.load(settings.path)
        with Client(settings, timeout_s=timeout_s) as client, _explained(node):
            client.members.add(node, started.endpoints, manual=manual, http=settings.node(node).http)
        say(f"{node} added as a learner; copying the log")
        added.append(node)
    with Client(settings, timeout_s=timeout_s) as client:
        for text in progress(client, added, timeout_s):
            say(text)


class Started(NamedTuple):
    """A node that the supervisor has added to the configuration and started. It is no member yet."""

    node: NodeId
    endpoints: Endpoints
    message: str


def start(settings: Config, name: NodeId | None, timeout_s: float) -> Started:
    """Have the running supervisor add a node to the configuration, with endpoints like the others, and start it."""
    with ControlClient.of(settings) as supervisor:
        reply = supervisor.ask("add", name, timeout_s=timeout_s)
    return Started(str(reply.result["node"]), Endpoints(*reply.result["endpoints"]), reply.message)


def remove(
    settings: Config,
    node: str,
    timeout_s: float,
    confirm: Callable[[Members, NodeId], None],
    note: Callable[[str], object] | None = None,
) -> str:
    """Remove a node from the membership, then stop its process; return a line about it.

    `node` is a name or a role, and `timeout_s` applies to each step. `confirm` gets the members and that
    name, and raises to prevent the removal. `note` gets the progress of the job's stop.
    """
    if settings.spans_hosts:
        raise InvalidRequest(
            f"the nodes run on several hosts: zraft member remove {node}, then zraft cluster down on its host"
        )
    with ControlClient.of(settings) as supervisor:
        name = str(supervisor.ask("which", node, timeout_s=timeout_s).result["node"])
        with Client(settings, timeout_s=timeout_s) as client:
            confirm(client.members.list(), name)
            client.members.remove(name, on_note=note)
        message = ask_to_stop(supervisor, settings, "forget", name, patience_s(settings)).message
    return f"{name} is no longer a member; {message}"


def start_without_data(settings: Config, node: NodeId, timeout_s: float) -> str:
    """Start a node of this host without its data, if that is bad; return a line about it, or an empty text.

    The data is bad if the node has failed because it is damaged or gone, or has diverged from a majority. Its data
    directory is renamed. `client.members.renew` then lets the node join again.

    Raises
    ------
    InvalidRequest
        The node has diverged, and cannot be started again from here, or the others cannot do without it.
    """
    differs = _differs(settings, node, timeout_s)
    with ControlClient.of(settings) as supervisor:
        is_supervised = listens(settings.supervisor.control)
        rows = supervisor.ask("status", timeout_s=timeout_s).result["nodes"] if is_supervised else []
        row = next((row for row in rows if row["node"] == node), None)
        if differs and row is None:
            raise InvalidRequest(
                f"{node} has diverged from the others, and still has its data;"
                " on its host, stop it, move its data directory aside and start it; then repeat this command"
            )
        directory = settings.data_directory(node)
        has_failed = row is not None and row["state"] == State.FAILED
        # A node that has failed on damaged data advises this very command in its error.
        is_damaged = row is not None and replace_command(node) in row["reason"]
        if differs:
            supervisor.ask("stop", node, timeout_s=patience_s(settings))
        elif not (has_failed and (is_damaged or not directory.exists())):
            return ""
        old_directory = set_aside(directory) if directory.exists() else None
        message = supervisor.ask("start", node, timeout_s=patience_s(settings)).message
    if differs:
        _await_loss(settings, node, timeout_s)
    adjective = "differing" if differs else "damaged"
    return (
        message if old_directory is None else f"{message} without its {adjective} data, which is now in {old_directory}"
    )


def _await_loss(settings: Config, node: NodeId, timeout_s: float) -> None:
    """Wait until the leader knows that a node has lost its data.

    Until then, the leader relies on the last answer of the old process.
    """
    until = time.monotonic() + timeout_s
    with Client(settings, timeout_s=timeout_s) as client:
        while not any(each.node == node and each.lost_data for each in client.members.list().members):
            if time.monotonic() >= until:
                raise Unavailable(f"{node} was started without its data, and does not answer yet; repeat this command")
            time.sleep(POLL_S)


def _differs(settings: Config, node: NodeId, timeout_s: float) -> bool:
    """Return whether a node differs from a majority; raise `InvalidRequest` if its data must stay nevertheless."""
    found = [each for each in differences(ask_all(settings)[1].values()) if node in each.nodes]
    if not found:
        return False
    if not any(each.outvotes(node) for each in found):
        raise InvalidRequest(f"{found[0].text}; so there is no state that {node} could get; {found[0].advice}")
    with Client(settings, timeout_s=timeout_s) as client:
        voters = [each for each in client.members.list().members if each.role == "voter"]
    # Count the node as down, since it cannot vote without its data.
    if _spare([msgspec.structs.replace(each, answers=False) if each.node == node else each for each in voters]) < 0:
        raise InvalidRequest(
            f"too few other voters answer to do without the data of {node}; start them first: zraft status"
        )
    return True


def failures_after_removal(known: Members, removed: Collection[NodeId]) -> str:
    """Return how many nodes may fail after a removal, such as ``2 voters are left: no node may fail``.

    The text is empty if as many may fail as before, and at least one. It is also empty if the removal would lose the
    quorum, because the leader then refuses it.
    """
    before = [each for each in known.members if each.role == "voter"]
    after = [each for each in before if each.node not in removed]
    spare = _spare(after)
    if spare < 0 or len(after) == len(before) or (spare > 0 and spare >= _spare(before)):
        return ""
    left = f"{len(after)} voters are left" if len(after) > 1 else "1 voter is left"
    return f"{left}: the cluster then {_tolerance(spare)}"


def may_fail(known: Members) -> int:
    """Return how many of the voters that answer may fail."""
    return max(0, _spare([each for each in known.members if each.role == "voter"]))


def failures_allowed(known: Members) -> str:
    """Return how many nodes may fail, such as ``3 voters (a, b, c): tolerates 1 failure``."""
    voters = [each for each in known.members if each.role == "voter"]
    spare = may_fail(known)
    silent = [each.node for each in voters if not each.answers or each.lost_data]
    names = ", ".join(each.node for each in voters) + (f"; down: {', '.join(silent)}" if silent else "")
    noun = "voters" if len(voters) > 1 else "voter"
    text = f"{len(voters)} {noun} ({names}): {_tolerance(spare)}"
    return text if spare or silent else f"{text}; three voters tolerate one"


def _tolerance(spare: int) -> str:
    return f"tolerates {spare or 'no'} {'failures' if spare > 1 else 'failure'}"


def _spare(voters: Sequence[Member]) -> int:
    """Return how many of these voters may fail before the quorum is lost; negative if it is lost already."""
    return sum(each.answers and not each.lost_data for each in voters) - (len(voters) // 2 + 1)


def _is_member(settings: Config, name: NodeId, timeout_s: float) -> bool:
    with Client(settings, timeout_s=timeout_s) as client:
        return any(each.node == name for each in client.members.list().members)


@contextmanager
def _explained(node: NodeId) -> Iterator[None]:
    """Add to an error how to continue with a node that runs and is not a member."""
    try:
        yield
    except ZraftError as error:
        raise type(error)(
            f"{error}; {node} is running but not a member yet: try again with zraft cluster add --name {node},"
            f" or remove it with zraft cluster remove {node}"
        ) from error


def progress(client: Client, nodes: Sequence[NodeId], timeout_s: float) -> Iterator[str]:
    """Yield a line for each change in the progress of a node, until all nodes are done."""
    shown: dict[NodeId, str] = {}
    until = time.monotonic() + timeout_s
    while True:
        known = client.members.list()
        members = {each.node: each for each in known.members}
        for node in nodes:
            line = _describe(members[node], known) if node in members else f"{node} was removed in the meantime"
            if shown.get(node) != line:
                shown[node] = line
                until = time.monotonic() + timeout_s
                yield line
        waiting = [node for node in nodes if node in members and not _is_done(members[node], known)]
        if not waiting and not known.changing:
            return
        if time.monotonic() >= until:
            raise Unavailable(
                f"{', '.join(waiting) or 'the change'}: no progress for {timeout_s:g} s; the cluster continues, see:"
                " zraft member list"
            )
        time.sleep(POLL_S)


def _is_done(member: Member, known: Members) -> bool:
    """Return whether a member is a voter, or a learner that has the whole log and waits for its promotion."""
    return member.role == "voter" or (member.promote == "manual" and member.match_index >= known.last_index)


def _describe(member: Member, known: Members) -> str:
    if member.role == "voter":
        return f"{member.node} has caught up and is a voter"
    if _is_done(member, known):
        return f"{member.node} has caught up; make it a voter with: zraft member promote {member.node}"
    if not member.match_index:  # An index is no count: it leaps in a recovery.
        return f"{member.node} has no log entries yet"
    return f"{member.node} lacks {known.last_index - member.match_index} of the leader's log entries"
