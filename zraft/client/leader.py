"""Finds the leader: once (`find_leader`), or continuously (`Leadership`). Also transfers leadership on request.

A term has at most one leader (paper §5.2). So if any node reports "n2 leads term 7", that is true, and only the newest
term counts. A node that was paused or cut off may still name an older leader; this changes nothing.
"""

import functools
import os
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec
import zmq

from zraft.client.status import ask_all, elected, newcomers, survey
from zraft.client.subscriptions import RECONNECT_MS, receive_answer, subscription
from zraft.config import Config, Node
from zraft.errors import ConfigError, ProtocolError, Unavailable, ZraftError
from zraft.raft.types import Endpoints, NodeId
from zraft.wire import events, names
from zraft.wire import sockets as frames
from zraft.wire.codec import Codec, new_boot_id
from zraft.wire.requests import Outcome, Status, StatusRequest, TransferRequest
from zraft.wire.sockets import Context, dealer

ELECTION_S = 1.0
"""How long `find_leader` waits by default for an election to end."""
SETTLING_MS = 300
"""How long `Leadership` waits at first for all nodes to answer. The first answer may name an older leader."""
SILENT_MS = 2_500
"""A node publishes its status every second. After this long without one, it is asked, and again as often."""
_PAUSE_S = 0.02
_MESSAGES_PER_TURN = 500


class Leader(NamedTuple):
    """The leader of a term."""

    node: NodeId
    term: int
    endpoint: str
    """Its client endpoint; empty if the configuration does not have the node."""


def find_leader(config: Config, within_s: float = ELECTION_S, *, newer_than: int = 0) -> Leader | None:
    """Return the leader that has committed an entry and is followed by a majority; None if there is none in time.

    Parameters
    ----------
    config
        The configuration with the nodes' endpoints.
    within_s
        How long to ask again while there is no leader.
    newer_than
        Ignore leaders of this term and older ones.

    Raises
    ------
    Unavailable
        No node answers.
    """
    until = time.monotonic() + within_s
    while True:
        config, answers = _ask_all(config)
        statuses = {name: status for name, status in answers.items() if status is not None}
        found = elected(statuses, len(config.nodes))
        if found is not None and found.term > newer_than:
            return Leader(found.leader, found.term, endpoint_of(config, found.leader))
        if time.monotonic() >= until:
            return None
        time.sleep(_PAUSE_S)


def transfer(config: Config, target: NodeId, within_s: float) -> Leader:
    """Transfer leadership to `target`; return it once it leads.

    Raises
    ------
    ConfigError
        There is no such node.
    Unavailable
        There is no leader, no node answers, or the leader did not answer in time.
    ZraftError
        The leader refused because `target` does not answer or lacks entries, or another node leads afterwards.
    """
    until = time.monotonic() + within_s
    config, _ = ask_all(config)  # It also finds nodes that have swapped their addresses.
    known = [node.id for node in config.nodes]
    if target not in known:
        raise ConfigError(f"{config.path}: there is no node {target!r} in it; its nodes are {', '.join(known)}")
    before = find_leader(config, within_s)
    if before is None:
        raise Unavailable(
            "leadership cannot be transferred: there is no leader; is a majority of the nodes up? zraft status"
        )
    if before.node == target:
        return before
    request = functools.partial(TransferRequest, target=target)
    reply = survey(config, request, nodes=[before.node], timeout_s=max(0.0, until - time.monotonic()))[before.node]
    if reply is None:
        raise Unavailable(f"the leader {before.node} did not answer in time; check with zraft leader")
    if reply.outcome != Outcome.DONE:
        raise ZraftError(f"{before.node} refused to transfer leadership: {reply.message}; see zraft member list")
    after = find_leader(config, max(0.0, until - time.monotonic()), newer_than=before.term)
    if after is None:
        raise ZraftError(f"{before.node} did not transfer leadership to {target} in time; check with zraft leader")
    if after.node != target:
        raise ZraftError(f"{after.node} leads term {after.term} instead of {target}; try again")
    return after


def endpoint_of(config: Config, node: NodeId) -> str:
    """Return the client endpoint of `node`; an empty string if the configuration does not have the node."""
    return next((known.client for known in config.nodes if known.id == node), "")


def _ask_all(config: Config) -> tuple[Config, Mapping[NodeId, Status | None]]:
    config, answers = ask_all(config)
    if not any(answers.values()):
        raise Unavailable(
            f"no node of {config.cluster.name} answers ({config.path}); start the cluster with zraft cluster up, or see"
            " zraft cluster status"
        )
    return config, answers


class Leadership:
    """Watches all nodes, and reports each new leader.

    Nodes may start and stop at any time. All sockets reconnect without limit. A node is asked for its status after each
    new connection, and when it has been silent for a while.

    Parameters
    ----------
    config
        The configuration with the nodes' endpoints. Nodes that join later are watched too.
    now_ms
        The time on a monotonic clock.
    """

    def __init__(self, config: Config, now_ms: float) -> None:
        self._config = config
        self._context: Context = zmq.Context()
        self._codec = Codec(config.cluster_id, f"leader-{os.getpid()}", new_boot_id())
        self._nodes: list[_WatchedNode] = []
        self._owners: dict[Any, _WatchedNode] = {}
        self._settled_at = now_ms + SETTLING_MS
        """When to report a leader even if not all nodes have answered."""
        self._newest: tuple[int, NodeId] = (0, "")
        """The newest term that has a leader, and the leader."""
        self._reported_term = 0
        self.poller = zmq.Poller()
        """Polls all sockets. The user may register others."""
        for node in config.nodes:
            self._watch(node, now_ms)

    def close(self) -> None:
        """Close all sockets."""
        self._context.destroy(linger=0)

    @property
    def heard_at(self) -> float:
        """When any node last reported something; initially, when this object was created."""
        return max(node.heard_at for node in self._nodes)

    def deadline(self, now_ms: float) -> float:
        """Return when to call `take` even if no socket is readable."""
        times = [node.silent_at for node in self._nodes]
        return min(times) if now_ms >= self._settled_at else min(*times, self._settled_at)

    def take(self, ready: list[Any], now_ms: float) -> Leader | None:
        """Read the sockets in `ready` and ask silent nodes; return the leader if there is a new one."""
        for socket in ready:
            if socket in self._owners:
                for term, leader in self._owners[socket].take(socket, now_ms):
                    self._newest = max(self._newest, (term, leader), key=lambda known: known[0])
        for node in list(self._nodes):
            self._add_newcomers(node.members, now_ms)
        for node in self._nodes:
            node.ask(now_ms)
        term, leader = self._newest
        is_settled = now_ms >= self._settled_at or all(node.has_reported for node in self._nodes)
        if term <= self._reported_term or not is_settled:
            return None
        self._reported_term = term
        return Leader(leader, term, endpoint_of(self._config, leader))

    def _add_newcomers(self, members: Mapping[NodeId, Endpoints], now_ms: float) -> None:
        """Watch the members that the configuration does not have."""
        new = newcomers(members, [node.id for node in self._config.nodes])
        self._config = msgspec.structs.replace(self._config, nodes=(*self._config.nodes, *new))
        for node in new:
            self._watch(node, now_ms)

    def _watch(self, node: Node, now_ms: float) -> None:
        watched = _WatchedNode(self._context, self._codec, node, now_ms)
        self._nodes.append(watched)
        for socket in watched.sockets:
            self._owners[socket] = watched
            self.poller.register(socket, zmq.POLLIN)


class _WatchedNode:
    """The sockets for one node, and what it has reported."""

    def __init__(self, context: Context, codec: Codec, node: Node, now_ms: float) -> None:
        self.has_reported = False
        """Whether the node has reported its term yet."""
        self.members: Mapping[NodeId, Endpoints] = {}
        """The members according to its newest report."""
        self.silent_at = now_ms + SILENT_MS
        """When to ask the node if it stays silent."""
        self.heard_at = now_ms
        """When the node last reported something; initially, when it was first watched."""
        self._node = node.id
        self._codec = codec
        self._must_ask = False
        self._request_id = 0
        topics = [f"{node.id}/{kind}".encode() for kind in ("role", "status")]
        self._subscription = subscription(context, node.events, topics)
        # Questions do not queue in this socket. Otherwise a node that was down would get thousands of them.
        self._questions = dealer(
            context, node.client, wait_for_connection=True, linger_ms=0, reconnect_ms=RECONNECT_MS, addressee=node.id
        )
        connections = [
            each.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED) for each in (self._subscription, self._questions)
        ]
        self.sockets = (self._subscription, self._questions, *connections)
        names.connect(self._subscription, node.events)

    def take(self, socket: Any, now_ms: float) -> list[tuple[int, NodeId]]:
        """Read `socket`, which is one of this node's; return the leaders that it reports, each with its term."""
        if socket is self._subscription:
            found = self._read_published()
        elif socket is self._questions:
            found = self._read_answers()
        else:
            frames.receive(socket)  # A new connection.
            self._must_ask = True
            return []
        if found:
            self.has_reported, self.heard_at, self.silent_at = True, now_ms, now_ms + SILENT_MS
        return [(term, leader) for term, leader in found if leader is not None]

    def ask(self, now_ms: float) -> None:
        """Ask the node for its status if that is due."""
        names.renew(self._subscription)
        names.renew(self._questions)
        if not self._must_ask and now_ms < self.silent_at:
            return
        self._must_ask, self.silent_at = False, now_ms + SILENT_MS
        self._request_id += 1
        with suppress(zmq.Again):  # Not connected. The next connection causes another question.
            self._questions.send_multipart(self._codec.encode(StatusRequest(self._request_id)), zmq.NOBLOCK)

    def _read_published(self) -> list[tuple[int, NodeId | None]]:
        found: list[tuple[int, NodeId | None]] = []
        for _ in range(_MESSAGES_PER_TURN):
            try:
                event = events.decode(self._subscription.recv_multipart(zmq.NOBLOCK))
                report = msgspec.convert(event.data, _ReportedLeader)
            except zmq.Again:
                break
            except (ProtocolError, msgspec.ValidationError):
                continue  # Not from a node, or from another version of zraft.
            if event.node == self._node:
                self.members = report.members or self.members
                found.append((report.term, report.leader))
        return found

    def _read_answers(self) -> list[tuple[int, NodeId | None]]:
        found: list[tuple[int, NodeId | None]] = []
        while self._questions.poll(0):
            with suppress(ProtocolError, msgspec.ValidationError):
                reply = receive_answer(self._questions, self._codec, self._node, self._subscription)
                status = msgspec.convert(reply.result, Status)
                self.members = status.members
                found.append((status.term, status.leader))
        return found


class _ReportedLeader(msgspec.Struct):
    """The data that `role` and `status` events share. Only `status` events have the members."""

    term: int
    leader: NodeId | None
    members: dict[NodeId, Endpoints] = {}
