"""Polls the nodes for their status in the loop of the supervisor, and derives which node leads and what is wrong."""

from collections.abc import Iterable, Iterator, Mapping

import zmq

from zraft.client.transport.status import Elected, elected, is_removed, read_status
from zraft.config import Config, listening
from zraft.config.endpoints import on_this_host
from zraft.raft.types import NodeId
from zraft.supervisor.gateways import Gateways
from zraft.supervisor.node_state import ManagedNode, State
from zraft.wire.link import Channel, Connector
from zraft.wire.requests import Outcome, Status, StatusRequest
from zraft.wire.sides import leading
from zraft.wire.voters import unregistered_voters

STALE_MS = 3_000
"""An older answer says nothing about the present."""
_RESEND_MS = 1_000
"""After this long, a request counts as lost and is sent again.

Because of this wait, only a few requests pile up at a suspended node, and none at a restarted one.
"""

Nodes = Mapping[NodeId, ManagedNode]


class StatusPoller:
    """Sends status requests to all running nodes, over one channel per process.

    `environment` has the variables of the nodes, which may change their ports.
    """

    def __init__(
        self, connector: Connector, poller: zmq.Poller, config: Config, environment: Mapping[str, str] | None = None
    ) -> None:
        self._connector = connector
        self._poller = poller
        self._environment = environment or {}
        self.config = config
        """The endpoints of the nodes; replaced when nodes are added or removed."""
        self._connections: dict[NodeId, _Connection] = {}

    def deadline_ms(self, node_ids: Iterable[NodeId]) -> float:
        """Return when the next request to one of these nodes is due."""
        due = (self._connections[name].next_ms for name in node_ids if name in self._connections)
        return min(due, default=float("inf"))

    def connect(self, node_id: NodeId, now_ms: float) -> None:
        """Connect to a process that has just been started."""
        self.disconnect(node_id)
        endpoint = on_this_host(listening(self.config, node_id, env=self._environment).client)
        connection = self._connections[node_id] = _Connection(Channel(self._connector, endpoint, node_id), now_ms)
        self._poller.register(connection.channel.socket, zmq.POLLIN)

    def disconnect(self, node_id: NodeId) -> None:
        """Disconnect from a process that has exited; drops unread answers."""
        connection = self._connections.pop(node_id, None)
        if connection is not None:
            self._poller.unregister(connection.channel.socket)
            connection.channel.close()

    def poll_now(self, now_ms: float) -> None:
        """Make the next request to every node due now."""
        for connection in self._connections.values():
            connection.due_ms = now_ms

    def ask(self, node_id: NodeId, now_ms: float, interval_ms: float) -> None:
        """Send a status request if one is due; the next one is due after `interval_ms`."""
        connection = self._connections.get(node_id)
        if connection is None or now_ms < connection.next_ms:
            return
        connection.due_ms = now_ms + interval_ms
        connection.channel.take_reports()  # They would pile up.
        connection.request_id = connection.channel.send(StatusRequest(0))
        connection.sent_ms = None if connection.request_id is None else now_ms

    def answered_since(self, node_id: NodeId, since_ms: float) -> bool:
        """Return whether the node has answered a request that was sent at `since_ms` or later."""
        connection = self._connections.get(node_id)
        return connection is not None and connection.answered_ms >= since_ms

    def read(self) -> Iterator[tuple[NodeId, Status]]:
        """Yield all answers that have arrived."""
        for node_id, connection in list(self._connections.items()):
            for reply in connection.channel.replies():
                if reply.outcome != Outcome.DONE or (status := read_status(reply.result)) is None:
                    continue  # From another version: counts as no answer.
                if reply.id == connection.request_id and connection.sent_ms is not None:
                    connection.answered_ms = connection.sent_ms
                    connection.sent_ms = None
                yield node_id, status


class _Connection:
    """The channel to one process, and the request that is open on it."""

    def __init__(self, channel: Channel, due_ms: float) -> None:
        self.channel = channel
        self.request_id: int | None = None
        """The id of the newest request; None if there was no connection to send it on."""
        self.sent_ms: float | None = None
        """When the newest request was sent; None once it is answered."""
        self.answered_ms = float("-inf")
        """When the newest answered request was sent; the answer is not older than that."""
        self.due_ms = due_ms
        """When to send the next request, unless one is open."""

    @property
    def next_ms(self) -> float:
        """When to send the next request."""
        return self.due_ms if self.sent_ms is None else max(self.due_ms, self.sent_ms + _RESEND_MS)


def recent_statuses(nodes: Nodes, now_ms: float) -> dict[NodeId, Status]:
    """Return the newest answer of each running node, unless it is older than `STALE_MS`."""
    found = {}
    for node in nodes.values():
        health = node.health
        if node.state is not State.RUNNING or node.process is None:
            continue
        if health.status is not None and health.answered_ms is not None and now_ms - health.answered_ms < STALE_MS:
            found[node.id] = health.status
    return found


def ready_leader(nodes: Nodes, statuses: Mapping[NodeId, Status]) -> Elected | None:
    """Return the leader, once every running member that was never restarted follows it and may vote; else None."""
    found = elected(statuses, len(nodes))
    if found is None:
        return None
    expected = (
        node
        for node in nodes.values()
        if node.state is State.RUNNING and node.restarts == 0 and _is_member(node.id, statuses[found.leader])
    )
    # The voters whose data directories the leader has not recorded yet. They may not vote until it has.
    unregistered = unregistered_voters(statuses, statuses[found.leader])
    is_ready = all(node.id in found.agreeing and node.id not in unregistered for node in expected)
    return found if is_ready else None


def followed_leader(nodes: Nodes, statuses: Mapping[NodeId, Status]) -> Elected | None:
    """Return the leader, on whichever host, once all nodes of this one follow it and have applied its entries."""
    known = {(each.leader, each.term) for each in statuses.values()}
    is_current = all(each.last_applied >= each.commit_index > 0 for each in statuses.values())
    if len(statuses) < len(nodes) or len(known) != 1 or not is_current:
        return None
    leader, term = known.pop()
    return None if leader is None else Elected(leader, term, tuple(statuses))


def own_diagnosis(own: Status) -> str:
    """Return what the node of this host waits for, or which node leads. For a cluster on several hosts."""
    if own.leader is not None and not own.last_index:
        return f"{own.node} is running without data; if it has lost them: zraft member replace {own.node}"
    if own.leader is not None:
        return f"{own.node} is running, and the leader is {own.leader}"
    if is_removed(own, [own]):
        return f"{own.node} is running, but was removed from the cluster; stop it: zraft cluster down"
    if own.conflicts:
        return f"{own.node} is running, but {own.conflicts[0]}"
    if not own.last_index:
        return f"{own.node} is running without data, and waits for a leader to send them; see zraft status"
    return (
        f"{own.node} is running, and waits for a quorum of {', '.join(own.members)}; on the other hosts:"
        " zraft cluster up --detach"
    )


def _is_member(node: NodeId, leader: Status) -> bool:
    """Return whether the leader counts the node as a member; every node is one if the leader reports no members."""
    return not leader.members or node in leader.members


def diagnosis(nodes: Nodes, statuses: Mapping[NodeId, Status]) -> str:
    """Return why the cluster is not ready."""
    found = elected(statuses, len(nodes))
    reasons = [_about_leader(found, statuses)]
    silent = [node.id for node in nodes.values() if node.state is State.RUNNING and node.id not in statuses]
    if silent:
        reasons.append(f"no answer from {', '.join(silent)}")
    down = [node for node in nodes.values() if node.state is not State.RUNNING]
    reasons += [f"{node.id} {node.state}{node.reason and f' ({node.reason})'}" for node in down]
    return "; ".join(reasons)


def _about_leader(found: Elected | None, statuses: Mapping[NodeId, Status]) -> str:
    if found is None:
        return "no leader with a quorum"
    if unregistered := unregistered_voters(statuses, statuses[found.leader]):
        return f"{found.leader} is the leader, but has not registered {', '.join(unregistered)} as a voter yet"
    return f"{found.leader} is the leader, but not all nodes follow it yet"


def describe(cluster: str, nodes: Nodes, statuses: Mapping[NodeId, Status], gateways: Gateways) -> dict[str, object]:
    """Return the keys of ``zraft cluster status --json``, and also why a node or its gateway is down."""
    leader = leading(statuses)
    rows = [{**_row(node, statuses.get(node.id), leader), **gateways.describe(node.id)} for node in nodes.values()]
    return {"cluster": cluster, "nodes": rows}


def _row(node: ManagedNode, status: Status | None, leader: Status | None) -> dict[str, object]:
    """Return the row of one node. `status` is its recent answer, and `leader` that of the leader, if there are any."""
    last_status = node.health.status if node.process else None
    if leader is None and status is not None and status.leader is None:
        leader = status  # The leader may be on another host.
    finishing = status.script.finishing if status and status.script else None
    long_stop = {"stop_grace_ms": node.stop_grace_ms, "finishing": finishing} if node.stop_grace_ms else {}
    role: str | None
    if status is None:
        role = None
    elif is_removed(status, [leader]):
        role = "removed"
    else:
        role = status.role
    return {
        "node": node.id,
        "pid": node.process.pid if node.process else None,
        "guard_pid": last_status.guard_pid if last_status else None,
        "state": node.state.value,
        "restarts": node.restarts,
        "role": role,
        "term": status.term if status else None,
        "reason": node.reason,
        **({"change": node.change} if node.change else {}),
        **long_stop,
    }


def electing_line(config: Config) -> str:
    """Return the progress of a start once the nodes of this host answer."""
    count = len(config.nodes)
    started = f"all {count} nodes started" if count > 1 else f"{config.nodes[0].id} started"
    return f"{started}; waiting for a leader ..."


def ready_text(config: Config, found: Elected, seconds: float) -> str:
    """Return the line that says that the cluster is ready, whether it is on one host or on several."""
    if config.spans_hosts:
        return (
            f"cluster ready: {found.leader} is the leader in term {found.term}"
            f" (here: {', '.join(found.agreeing)}, {seconds:.1f} s)"
        )
    return ready_line(found, len(config.nodes), seconds)


def ready_line(found: Elected, total: int, seconds: float) -> str:
    """Return the line that names the leader, such as ``cluster ready: n3 is the leader in term 1 (5 nodes, 1.2 s)``."""
    return ready_line_with(found, total, f"{seconds:.1f} s")


def ready_line_with(found: Elected, total: int, remark: str) -> str:
    """Return the text of `ready_line`, with `remark` in place of the time."""
    count = f"{total} nodes" if len(found.agreeing) == total else f"{len(found.agreeing)} of {total} nodes"
    if total == 1:
        count = "1 node"
    return f"cluster ready: {found.leader} is the leader in term {found.term} ({count}, {remark})"
