"""The connections of a node to its peers: where each peer is, and which ones the membership needs."""

from collections.abc import Callable, Collection, Mapping
from functools import lru_cache, partial

import zmq
from loguru import logger

from zraft.config import Config
from zraft.config.endpoints import is_canonical
from zraft.discovery.members import endpoints_of
from zraft.node.network.heartbeats import HeartbeatLane
from zraft.node.network.member_file import MemberFile
from zraft.node.network.other_clusters import Refusal
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.types import Endpoints, Membership, NodeId
from zraft.replica.membership.addresses import Addresses, FoundAddresses
from zraft.system.clock import monotonic
from zraft.wire import addressing, names, sockets
from zraft.wire.sockets import Socket

GUESTS_MAX = 16
"""The most guests (senders that are not yet known as members) at a time; messages from others are rejected."""
GUEST_ROUNDS = 10
"""After how many calls of `disconnect_others` without a message a guest is disconnected."""
UNCONNECTED_S = 3.0
"""How long a connection must be missing before the status reports it."""
_ROUTING_ID_BYTES_MAX = 255
HEARTBEATS = "heartbeats"
"""Marks a heartbeat connection: it replaces the endpoint in the routing id."""


@lru_cache(maxsize=256)
def routing_id(node: NodeId, boot_id: int, endpoint: str = "") -> bytes:
    """Return the name of a connection: the node, its boot id, and its endpoint if that fits."""
    short = f"{node}:{boot_id:016x}"
    whole = f"{short}:{endpoint}".encode()
    return whole if endpoint and len(whole) <= _ROUTING_ID_BYTES_MAX else short.encode()


def addresses_of(config: Config, recorded: Mapping[NodeId, Endpoints]) -> Addresses:
    """Return what finds the members' endpoints; `recorded` are those in ``membership.file``."""
    listed = {node.id: Endpoints(node.peer, node.client, node.events) for node in config.nodes}
    if config.discovery.dns is not None:
        return FoundAddresses(listed, partial(endpoints_of, config), names.present)
    urls = {node.id: node.http for node in config.nodes if node.http is not None}
    return Addresses(listed, [node.id for node in config.nodes if node.join], urls, recorded)


class PeerLinks:
    """The sockets that send to peers: one for each, and on tcp another for heartbeats.

    There are also guests: nodes that send messages, but are not in this node's log yet, such as a leader that joined
    while this node was down. A node must process their messages (thesis §4.1). It can answer, since the routing id
    contains their endpoint.
    """

    def __init__(self, connect: Callable[[NodeId, str], tuple[Socket, HeartbeatLane | None]]) -> None:
        self._connect = connect
        self._lanes: dict[NodeId, HeartbeatLane] = {}
        """The heartbeat connection to each peer on tcp."""
        self._heard_before: set[NodeId] = set()
        """The nodes in `heard` at the last call of `renew`."""
        self._links: dict[NodeId, tuple[str, Socket]] = {}
        """The endpoint and socket of each peer."""
        self._guests: dict[NodeId, int] = {}
        """The peers that are not yet known as members, and for how many more rounds each may be silent."""
        self.heard: set[NodeId] = set()
        """The nodes whose main connection has brought messages since the last call of `renew`."""

    def __contains__(self, node: object) -> bool:
        return node in self._links and node not in self._guests

    def socket(self, node: NodeId) -> Socket | None:
        """Return the socket to a peer; None if the peer is unknown."""
        link = self._links.get(node)
        return None if link is None else link[1]

    def send_heartbeat(self, node: NodeId, frames: list[bytes]) -> bool:
        """Send a heartbeat, or raise `zmq.Again`; return False if a broken connection may have lost messages.

        A silent peer gets it on both connections. This node may be a guest there, and only the routing id of the main
        connection tells the peer where to answer.
        """
        lane = self._lanes.get(node)
        # Use the main connection if there is no second one, if that cannot be used, or if the peer is silent.
        if lane is None or not lane.send(frames) or not (node in self.heard or node in self._heard_before):
            sockets.send(self._links[node][1], frames)
        return lane is None or not lane.take_break()

    def missed(self, node: NodeId) -> None:
        """Note that the socket to a peer has refused a message: its handshake may have failed."""
        if node in self._lanes:
            self._lanes[node].look()

    def refusals(self) -> dict[NodeId, Refusal]:
        """Return the peers whose address refuses this node, and how it does."""
        found = {}
        for node, (endpoint, socket) in self._links.items():
            handshake = self._lanes[node].refusal if node in self._lanes else ""
            cluster_id = addressing.sent_back_by(socket)
            if handshake or cluster_id is not None:
                found[node] = Refusal(names.present(endpoint), handshake, cluster_id)
        return found

    def unconnected(self) -> list[NodeId]:
        """Return the members to which there has been no TCP connection for `UNCONNECTED_S`."""
        absent = {node: lane.absent_since for node, lane in self._lanes.items() if node in self}
        return sorted(node for node, at in absent.items() if at is not None and monotonic() >= at + UNCONNECTED_S)

    def renew(self) -> None:
        """Reconnect where a peer's address has changed, or the wrong node answered; called about once a second."""
        self._heard_before = self.heard
        self.heard = set()
        for node, (_, socket) in self._links.items():
            addressing.renew_peer(socket)
            if node in self._lanes:
                self._lanes[node].renew()

    def connect(self, endpoints: Mapping[NodeId, str]) -> None:
        """Connect to these peers, unless they are connected already."""
        names.prepare(endpoints.values())
        for node, endpoint in endpoints.items():
            self._guests.pop(node, None)
            self._open(node, endpoint)

    def disconnect_others(self, kept: Collection[NodeId]) -> None:
        """Disconnect the peers that are not in `kept`, and also guests that were silent for `GUEST_ROUNDS` calls."""
        for node in list(self._guests):
            self._guests[node] -= 1
            if self._guests[node] <= 0:
                del self._guests[node]
                self._close(node)
        for node in self._links.keys() - self._guests.keys() - {*kept}:
            self._close(node)

    def admit(self, node: NodeId, endpoint: str) -> bool:
        """Accept an unknown node that sends messages as a guest; return False if it cannot be answered."""
        if node not in self._guests and (len(self._guests) >= GUESTS_MAX or not is_canonical(endpoint)):
            return False
        if node not in self._links and not self._open(node, endpoint):
            return False
        self._guests[node] = GUEST_ROUNDS
        return True

    def _open(self, node: NodeId, endpoint: str) -> bool:
        """Connect to a peer, in place of a connection to another endpoint; return False if that fails."""
        known = self._links.get(node)
        if known is not None and known[0] == endpoint:
            return True
        try:
            socket, lane = self._connect(node, endpoint)
        except zmq.ZMQError as error:
            logger.error("cannot connect to {} at {}: {}", node, endpoint, error.strerror)
            return False
        self._close(node)
        self._links[node] = (endpoint, socket)
        if lane is not None:
            self._lanes[node] = lane
        return True

    def _close(self, node: NodeId) -> None:
        if (lane := self._lanes.pop(node, None)) is not None:
            lane.close()
        known = self._links.pop(node, None)
        if known is not None:
            known[1].close(0)


class PeerMembership:
    """Keeps the connections to peers in step with the current membership.

    `config` has the endpoints of nodes until the membership has others. `on_change` is called with the endpoints of all
    peers, resolved to addresses, whenever one has changed.
    """

    def __init__(
        self,
        config: Config,
        node_id: NodeId,
        links: PeerLinks,
        log: Callable[[str, str], None],
        on_change: Callable[[dict[NodeId, str]], None],
    ) -> None:
        self._file = MemberFile(config)
        self.addresses = addresses_of(config, self._file.recorded)
        self.addresses.orders = self._file.orders
        self.clients: dict[NodeId, str] = {}
        """The client endpoint that every member has now; changed in place."""
        self._id = node_id
        self._links = links
        self._log = log
        self._on_change = on_change
        self._peers: dict[NodeId, str] = {}
        """The endpoints of the other members."""
        self._addresses: dict[NodeId, str] | None = None
        """The resolved peer endpoints that were last passed to `on_change`."""
        self._membership: Membership | None = None
        """The membership that the connections match."""
        self._overrides = self.addresses.ahead, self.addresses.orders
        """The address overrides that the connections match: from newer logs, and from the operator."""
        self._is_member: bool | None = None
        """Whether this node is a member, as last logged."""

    def has_peers(self) -> bool:
        """Return whether this node connects to any other."""
        return bool(self._peers)

    def connect_new(self, raft: Raft) -> None:
        """Connect to new members; called in every turn of the event loop."""
        current = raft.memberships.current
        addresses = self.addresses
        # These three are replaced, and never changed in place. So comparing their identity is enough.
        if (
            current is self._membership
            and addresses.ahead is self._overrides[0]
            and addresses.orders is self._overrides[1]
        ):
            return
        self._membership = current
        self._overrides = (addresses.ahead, addresses.orders)
        endpoints = self.addresses.of(current)
        self.clients.clear()
        peers = {node: at.peer for node, at in endpoints.items() if node != self._id}
        self._links.connect(peers)
        self._log_moves(peers)
        self._peers = peers
        self._addresses = None
        self.renew_addresses()
        self._log_membership(current)
        if current.voters:
            self._file.record(addresses.logged(current))

    def renew_addresses(self) -> None:
        """Connect to peers whose address has changed, and tell `on_change`. Called about once a second."""
        self._links.renew()
        if self._membership is not None:
            self.clients.update({node: at.client for node, at in self.addresses.shown(self._membership).items()})
        found = {node: address for node, at in self._peers.items() if (address := names.numeric(at, 0))}
        if found != self._addresses:
            self._addresses = found
            self._on_change(found)

    def disconnect_removed(self, raft: Raft) -> None:
        """Disconnect removed members. Called now and then, since a leader goes on sending to them for a while."""
        # A leader still has a progress for each removed member to which it sends.
        leaving = raft.role.progress if isinstance(raft.role, Leader) else ()
        self._links.disconnect_others({*self.clients, *leaving})

    def follow_orders(self, raft: Raft) -> None:
        """Load the orders of ``zraft member move``, and delete those that the committed log has made obsolete."""
        orders = self.addresses.orders = self._file.orders
        committed = raft.memberships.at(raft.log.commit_index)
        is_current = committed is raft.memberships.current
        # An order is done if it no longer changes the committed address. None is deleted while the membership changes.
        done = {node: each for node, each in orders.items() if not self.addresses.ordered(node, committed)}
        self._file.renew_orders(done if is_current else {})

    def _log_moves(self, peers: Mapping[NodeId, str]) -> None:
        """Log each peer whose endpoint has changed; as a warning if the configuration has another one."""
        for node, endpoint in peers.items():
            listed = self.addresses.listed.get(node)
            before = self._peers.get(node, endpoint if listed is None else listed.peer)
            if before != endpoint and (listed is None or listed.peer == endpoint):
                self._log("INFO", f"{node} has moved from {before} to {endpoint}")
            elif before != endpoint:
                fix = "correct its endpoints in the configuration of this node"
                self._log("WARNING", f"{node} has moved from {before} to {endpoint}; {fix}")

    def _log_membership(self, current: Membership) -> None:
        """Log when this node becomes a member, or is none."""
        is_member = self._id in current.members
        if is_member is self._is_member:
            return
        if not is_member and isinstance(self.addresses, FoundAddresses):
            self._log("INFO", "not a member at present; the leader adds this node, unless a command has removed it")
        elif not current.voters:
            self._log("INFO", f"not a member of a cluster yet; add this node with zraft member add {self._id}")
        elif not is_member:
            self._log("WARNING", "removed from the cluster; this node can be stopped")
        elif self._is_member is not None:
            self._log("INFO", "joined the cluster")
        self._is_member = is_member
