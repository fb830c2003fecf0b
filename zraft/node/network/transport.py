"""All ZeroMQ sockets of a node, with the options that avoid the traps of ZeroMQ.

A node has

- one ROUTER that receives from peers, and sends only to say that a connection has reached the wrong node,
- one DEALER per peer, which sends everything to that peer, answers included (`peers.PeerLinks`),
- on tcp, a second DEALER per peer for heartbeats (`HeartbeatLane`),
- one ROUTER for clients, separate so that many clients cannot delay heartbeats,
- one XPUB for events.

With a secret, those on tcp speak CURVE, and an `Authenticator` decides who may connect.

No send blocks. A message that a socket refuses is counted and reported; Raft tolerates lost messages. Every received
message is validated first. An invalid one is counted, reported at a limited rate, and dropped (`Rejections`). One that
is meant for another node or cluster is refused (`wire.addressing`).

`FaultyLinks` drops messages on purpose, to test partitions.

Terms:

* A *boot id* is a random number for one process of a node. It is part of the routing id of each connection.
* A *guest* is a sender that is not a member in this node's log yet, but must be answered.
* A *claimant* is a process that claims to be a member, at another address than the membership has.
* Each ``zraft cluster recover`` begins a new *generation*. A `Presence` is the message by which generations find each
  other.
* `poller.touched` must follow each use of a socket that may leave messages unread, since such a use can consume the
  signal that wakes the poller.
"""

import resource
from collections import Counter
from collections.abc import Callable, Container, Iterator
from contextlib import ExitStack, suppress
from functools import lru_cache, partial
from math import inf
from typing import Any, Protocol

import msgspec
import zmq
from loguru import logger

from zraft.config import Node
from zraft.errors import ProtocolError
from zraft.files import Lock
from zraft.keys import Keyring
from zraft.node.network.callers import Callers, key_in
from zraft.node.network.claimants import RECONNECT_MS, ClaimantLinks
from zraft.node.network.connection_limit import ConnectionLimit, RareWarning
from zraft.node.network.heartbeats import HeartbeatLane
from zraft.node.network.other_clusters import OtherClusters
from zraft.node.network.peers import HEARTBEATS, PeerLinks, routing_id
from zraft.node.reporting.counters import NodeCounters
from zraft.raft.messages import Heartbeat, flaw
from zraft.raft.types import NodeId
from zraft.replica.membership.addressee import Addressee
from zraft.system.clock import boot_ms
from zraft.wire import addressing, codec, events, names, sockets
from zraft.wire.authenticator import CLIENT, Authenticator, Keys, user_of
from zraft.wire.authenticator import EVENTS as EVENTS_PORT
from zraft.wire.codec import Codec, Received
from zraft.wire.event_types import FaultEvent, RejectedEvent
from zraft.wire.events import Publisher
from zraft.wire.generations import Generation, Presence
from zraft.wire.link import ConnectionWatch
from zraft.wire.moves import may_be_clone
from zraft.wire.poller import Poller
from zraft.wire.requests import LinkFaults, Outcome, Reply
from zraft.wire.script_lease import PeerMessage
from zraft.wire.sockets import PEER_QUEUE_MAX, Socket, SocketFactory, SocketOptions, bind, bind_held

CLIENT_QUEUE_MAX = 20_000
"""Replies that may wait for one client."""
EVENT_QUEUE_MAX = 10_000
"""Events that may wait for one subscriber; a slower one sees a gap in `seq`."""
SUBSCRIPTIONS_MAX = 1_000
"""Topics that subscribers may hold before the event socket is replaced."""
_SUBSCRIPTION_BYTES_MAX = len("\x09SUBSCRIBE") + 64 + len("/") + max(map(len, events.KINDS))
"""The longest frame that the event socket accepts: a subscription to the longest possible topic, node and kind.

ZeroMQ stores every topic, so this and `SUBSCRIPTIONS_MAX` limit the memory that strangers can use. The handshake of a
subscriber needs 25 bytes, so it always fits. That of CURVE raises the limit to 1 KiB.
"""
_UNBIND_MS_MAX = 1_000
"""How long to wait until the I/O thread has released an endpoint; it takes a few milliseconds."""

_HEARTBEATS_END = f":{HEARTBEATS}".encode()

PEERS_IN: SocketOptions = {
    zmq.ROUTER_MANDATORY: 1,
    zmq.ROUTER_HANDOVER: 1,  # A peer that reconnects must not wait until its old connection times out.
    zmq.RCVHWM: PEER_QUEUE_MAX,
    zmq.SNDHWM: 1,
}
CLIENTS: SocketOptions = {
    zmq.ROUTER_MANDATORY: 1,
    zmq.LINGER: 500,
    zmq.RCVHWM: 1_000,
    zmq.SNDHWM: CLIENT_QUEUE_MAX,
}
EVENTS: SocketOptions = {
    zmq.XPUB_VERBOSE: 1,
    zmq.MAXMSGSIZE: _SUBSCRIPTION_BYTES_MAX,
    zmq.LINGER: 500,
    zmq.SNDHWM: EVENT_QUEUE_MAX,
    zmq.RCVHWM: 1_000,
}


@lru_cache(maxsize=256)
def _parse_routing_id(connection: bytes, source: NodeId, boot_id: int) -> tuple[str, bool, bool]:
    """Parse a routing id: return its endpoint, whether it matches the sender, and whether it is for heartbeats."""
    name = routing_id(source, boot_id)
    matches_sender = connection.startswith(name) and connection[len(name) : len(name) + 1] in (b"", b":")
    return connection[len(name) + 1 :].decode(errors="replace"), matches_sender, connection.endswith(_HEARTBEATS_END)


class Transport:
    """All sockets of one node.

    `rejected` is called with the socket's name and the reason for each invalid message. `advertised` is the endpoint at
    which peers reach this node, if it listens at another. Without a `keyring`, traffic is plain text. Heartbeats
    stop overtaking on their own connection when the main one has delivered nothing for `patience_s`.
    """

    def __init__(
        self,
        me: Node,
        peers: list[Node],
        cluster_id: int,
        boot_id: int,
        rejected: Callable[[str, str], None],
        *,
        advertised: str | None = None,
        counters: NodeCounters | None = None,
        patience_s: float = 1.0,
        addressee: Addressee | None = None,
        keyring: Keyring | None = None,
    ) -> None:
        # Who this node is, and what its messages say about it.
        self._me = me
        self._moved_to = ""
        """The other address to which this node's host name resolves now; empty if it has not changed."""
        self._codec = Codec(cluster_id, me.id, boot_id)
        self._boot_id = boot_id
        self._advertised = advertised or me.peer
        self._served: Generation | None = None
        """The cluster generation that replies to clients carry, if any."""
        self.split_brain = ""
        """The warning that replies to clients carry while another generation serves too."""
        self._peer_codecs: dict[NodeId, Codec] = {}
        """A codec for each peer, since each sees another boot id; see `addressing.boot_id_towards`."""
        # Messages that are invalid or misdirected, and the counters.
        self._addressee = addressee or Addressee(me.id, boot_ms, logger.warning)
        self._rejected = rejected
        self.other_clusters = OtherClusters(cluster_id, boot_ms)
        counters = counters or NodeCounters(me.id)
        self._peer_counters = counters.peers
        self._client_counters = counters.clients
        self.dropped: Counter[str] = Counter()
        """Messages that a socket refused to send, by target."""
        self.lost_to: frozenset[NodeId] = frozenset()
        """Messages to these peers are dropped: an injected fault."""
        self.deaf_to: frozenset[NodeId] = frozenset()
        """Messages from these peers are dropped: an injected fault."""
        # The sockets, and who may connect to them.
        self._factory = SocketFactory(keyring)
        self._authenticator: Authenticator | None = None
        self._encrypts_peers = keyring is not None and sockets.is_tcp(me.peer)
        self._callers = Callers() if keyring is not None and sockets.is_tcp(me.client) else None
        self._locks: list[Lock] = []
        self._limits: list[ConnectionLimit] = []
        """The connection limits of the client socket and of the event socket, in that order."""
        self._warn_of_connections = RareWarning(logger.warning)
        self.poller = Poller()
        """Waits for messages at these sockets; the node's loop adds its descriptors."""
        self._encoded: tuple[PeerMessage, bytes] | None = None
        """Caches the last message to a peer with its encoded body."""
        self._topics: set[bytes] = set()
        """All subscribed topics. The XPUB reports the first subscription and the last cancellation of each."""
        self._wanted: dict[str, bool] = {}
        """Caches, by kind of event, whether any subscribed topic matches it."""
        try:
            self._open_ports()
        except BaseException:
            self.close()
            raise
        self._patience_s = patience_s
        self.links = PeerLinks(self._connect_to_peer)
        """The sockets that send to peers."""
        self.claimants = ClaimantLinks(self._connect_to_claimant)
        self.links.connect({peer.id: peer.peer for peer in peers})

    def _open_ports(self) -> None:
        me = self._me
        if self._factory.keyring is not None:
            self._authenticator = Authenticator(self._factory, self._rejected)
            self.poller.register(self._authenticator.socket)
        self.peers_in = self._bind_port(zmq.ROUTER, PEERS_IN, me.peer, "peer")
        if sockets.is_tcp(me.peer):
            self.other_clusters.watch(self.peers_in)
        self.clients = self._bind_port(zmq.ROUTER, CLIENTS, me.client, CLIENT)
        self.events = self._bind_port(zmq.XPUB, EVENTS, me.events, EVENTS_PORT)
        for socket, endpoint in ((self.peers_in, me.peer), (self.clients, me.client), (self.events, me.events)):
            self.poller.register(socket)
            if self._authenticator is not None and sockets.is_tcp(endpoint):
                self._authenticator.test(socket)

    def close(self) -> None:
        """Close all sockets; replies and events get their linger time."""
        for limit in self._limits:
            limit.close()
        self.other_clusters.close()
        self._factory.close()
        for lock in self._locks:
            lock.release()

    def check_own_address(self) -> None:
        """Log an error, once, if this node's host name no longer resolves to the address at which it listens."""
        bound = self.peers_in.get_string(zmq.LAST_ENDPOINT)
        before = self._moved_to
        self._moved_to = names.moved_to(self._me.peer, bound)
        if self._moved_to not in ("", before):
            text = (
                "{} is {} now, but this node listens at {}; restart it,"
                ' and set listen: "0.0.0.0" to follow such changes'
            )
            logger.error(text, self._me.peer, self._moved_to, bound)

    def leave_clients(self) -> None:
        """Close the client socket when it is no longer read, so that clients ask another node at once."""
        self._limits.pop(0).close()  # That of the client socket.
        self.poller.unregister(self.clients)
        self.clients.close()

    # -- keys ----------------------------------------------------------------------------------------------------------

    def set_keys(self, keys: Keys) -> None:
        """Set the object that decides which client keys may connect."""
        if self._authenticator is not None:
            self._authenticator.keys = keys

    def authenticate(self, ready: Container[object]) -> None:
        """Accept or refuse pending handshakes, if the poll result `ready` has the authenticator's socket."""
        if self._authenticator is not None and self._authenticator.socket in ready:
            self._authenticator.answer()
            self.poller.touched(self._authenticator.socket)

    def key_of(self, client: bytes) -> str | None:
        """Return the public key of a client; None for the cluster secret, for ipc and for plain text."""
        return None if self._callers is None else key_in(client)

    # -- peers ---------------------------------------------------------------------------------------------------------

    def send(self, target: NodeId, message: PeerMessage) -> bool:
        """Pass `message` to the peer's socket; return False if it was refused, or if earlier ones may be lost."""
        if target in self.lost_to:
            self._peer_counters.faults += 1
            return True  # As on a broken network: the sender does not notice the loss.
        socket = self.links.socket(target)
        if socket is None:
            return False
        if self._encoded is None or self._encoded[0] is not message:
            self._encoded = (message, codec.encode_body(message))  # Followers in step get the same message.
            if type(message) is Heartbeat:
                self._peer_counters.heartbeat_sent(message)
        frames = self._peer_codecs[target].frame(type(message), self._encoded[1])
        is_unbroken = True
        try:
            if type(message) is Heartbeat:
                is_unbroken = self.links.send_heartbeat(target, frames)
            else:
                sockets.send(socket, frames)
        except zmq.Again:
            self.dropped[target] += 1
            self.links.missed(target)
            return False
        self._peer_counters.sent(target, len(frames[0]) + len(frames[1]))
        return is_unbroken

    def send_to(self, address: str, target: NodeId, message: PeerMessage) -> bool:
        """Send `message` to a process that claims to be `target`; return False if there is no connection yet."""
        return target in self.lost_to or self.claimants.send(target, address, self._codec.encode(message))

    def set_generation(self, generation: Generation, *, has_served: bool) -> None:
        """Mark later messages to peers with this generation; with `has_served`, also the replies to clients."""
        self._served = generation if has_served else None
        self._codec = Codec(self._codec.cluster_id, self._me.id, self._boot_id, generation)
        self._peer_codecs = {peer: self._codec_towards(peer) for peer in self._peer_codecs}

    def _codec_towards(self, peer: NodeId) -> Codec:
        boot_id = addressing.boot_id_towards(peer, self._boot_id)
        return Codec(self._codec.cluster_id, self._me.id, boot_id, self._codec.generation)

    def receive_peers(self, count_max: int) -> Iterator[tuple[NodeId, PeerMessage, str, Generation]]:
        """Yield at most `count_max` valid messages from peers, each with its sender's own endpoint and generation."""
        for connection, received, size in self._receive(self.peers_in, "peer", codec.PEER_KINDS, count_max):
            source = received.source
            if source in self.deaf_to:
                self._peer_counters.faults += 1
                continue
            endpoint, matches_sender, is_for_heartbeats = _parse_routing_id(connection, source, received.boot_id)
            if type(received.message) is Presence or self._is_of_other_generation(received):
                # The sender must not become a guest, or count as the member of its name.
                self._note_caller(received, getattr(received.message, "address", endpoint))
                yield source, received.message, endpoint, received.generation
                continue
            if not is_for_heartbeats:
                self.links.heard.add(source)
            elif self.links.socket(source) is None:
                continue  # The sender's main connection will tell where to answer.
            if (is_stranger := source not in self.links) and may_be_clone(received.message):
                continue  # Only a node that knows the member's address can tell it from a clone.
            if is_stranger and not (matches_sender and self._admit(source, endpoint)):
                self._rejected("peer", f"{source} is not a peer of this node")
            elif not matches_sender:
                self._rejected("peer", f"a connection under another name than the message's, {source}")
            elif (problem := flaw(received.message)) is not None:
                self._rejected("peer", f"{source}: {problem}")
            else:
                self._peer_counters.received(source, received.message, size)
                yield source, received.message, endpoint, received.generation

    def _is_of_other_generation(self, received: Received) -> bool:
        is_other = received.generation != self._codec.generation
        return is_other and not isinstance(received.message, codec.BETWEEN_GENERATIONS)

    def _note_caller(self, received: Received, endpoint: str) -> None:
        """Tell `claimants` which process has sent a message from `endpoint`."""
        # A process has one of these boot ids on its links to peers, and the other on those of `send_to`.
        boot_id = min(received.boot_id, addressing.boot_id_towards(self._me.id, received.boot_id))
        self.claimants.called(received.source, endpoint, boot_id)

    def _admit(self, source: NodeId, endpoint: str) -> bool:
        """Accept an unknown sender as a guest; return False if its endpoint is unusable."""
        return source != self._me.id and self.links.admit(source, endpoint)

    # -- clients -------------------------------------------------------------------------------------------------------

    def receive_clients(
        self, count_max: int, is_late: Callable[[], bool] = lambda: False
    ) -> Iterator[tuple[bytes, Any, bytes | None]]:
        """Yield at most `count_max` requests as (client, request, batch); stop early once `is_late` is true."""
        for client, received, size in self._receive(self.clients, "client", codec.REQUEST_KINDS, count_max):
            self._client_counters.received(client, received.message, size)
            yield client, received.message, received.batch
            if is_late():
                self.poller.touched(self.clients)
                return

    def reply(self, client: bytes, reply: Reply) -> None:
        """Answer a client; if it is gone or its queue is full, count the reply as dropped. The client may ask again."""
        if self._served is not None:
            reply = msgspec.structs.replace(reply, generation=self._served)
        if self.split_brain and reply.outcome == Outcome.DONE and not reply.message:
            reply = msgspec.structs.replace(reply, message=self.split_brain)
        frames = self._codec.encode(reply)
        self._client_counters.answered(client, reply)
        connection = client if self._callers is None else self._callers.routing_id(client)
        if connection is None:
            self.dropped["clients"] += 1
            return
        self.poller.touched(self.clients)
        try:
            sockets.send(self.clients, [connection, *frames])
        except zmq.ZMQError as error:  # EAGAIN: its queue is full. EHOSTUNREACH: it is gone.
            self.dropped["clients"] += 1
            if error.errno != zmq.EHOSTUNREACH:  # That is normal: a client that exits leaves its watches waiting.
                self._rejected("client", f"a reply could not be sent: {error.strerror}")
        else:
            self._client_counters.to_clients.add(sum(map(len, frames)))

    @property
    def client_connections(self) -> int:
        """How many connections the client socket has."""
        return self._limits[0].connections

    # -- events --------------------------------------------------------------------------------------------------------

    def publish(self, event: events.Event) -> None:
        """Publish to all subscribers."""
        self.poller.touched(self.events)
        try:
            sockets.send(self.events, events.encode(event))
        except zmq.Again:
            self.dropped["events"] += 1

    def has_subscribers_for(self, kind: str) -> bool:
        """Return whether events of this kind have a subscriber. The answer is cached, since each event needs it."""
        known = self._wanted.get(kind)
        if known is None:
            topic = f"{self._me.id}/{kind}".encode()
            known = self._wanted[kind] = any(topic.startswith(each) for each in self._topics)
        return known

    def drain_subscriptions(self) -> None:
        """Read a limited number of subscriptions and cancellations.

        A publisher stores every topic. So with too many subscriptions, all subscribers are disconnected; they reconnect
        automatically.
        """
        for _ in range(SUBSCRIPTIONS_MAX):
            try:
                frame = self.events.recv(zmq.NOBLOCK)
            except zmq.Again:
                return
            self._wanted.clear()
            if frame[:1] == b"\x01":  # A subscription; the topic follows.
                if not self._topics:
                    logger.debug("first subscriber to events")
                self._topics.add(frame[1:])
            elif frame[:1] == b"\x00":  # A cancellation.
                self._topics.discard(frame[1:])
                if not self._topics:
                    logger.debug("no more subscribers to events")
            else:
                self._rejected("event", f"a message of {len(frame)} bytes that is not a subscription")
            if len(self._topics) > SUBSCRIPTIONS_MAX:
                self._rejected("event", f"more than {SUBSCRIPTIONS_MAX} subscriptions; disconnected all subscribers")
                self.drop_subscribers()
                return
        self.poller.touched(self.events)

    def drop_subscribers(self) -> None:
        """Disconnect all subscribers by replacing the event socket, which frees the memory of its subscriptions.

        Each subscriber must then authenticate again.
        """
        # The I/O thread closes the old endpoint asynchronously. On tcp, binding before that would fail. On ipc it would
        # succeed, and closing the old socket would then remove the path of the new one.
        self._limits.pop().close()  # That of the event socket.
        closing = sockets.monitor(self.events, zmq.EVENT_CLOSED)
        self.events.unbind(self.events.get_string(zmq.LAST_ENDPOINT))
        closing.poll(_UNBIND_MS_MAX)
        self.events.disable_monitor()
        closing.close()
        self.poller.unregister(self.events)
        self.events.close(0)
        self._topics.clear()
        self._wanted.clear()
        self.events = self._factory.open(zmq.XPUB, self._me.events, EVENTS, EVENTS_PORT)
        self._limit(self.events)
        bind_held(self.events, self._me.events, f"event socket of {self._me.id}")
        self.poller.register(self.events)

    # -- sockets -------------------------------------------------------------------------------------------------------

    def _receive(
        self, socket: Socket, name: str, kinds: dict[int, type[msgspec.Struct]], count_max: int
    ) -> Iterator[tuple[bytes, Received, int]]:
        """Yield at most `count_max` valid messages of these kinds, as (connection, message, size).

        The *addressee* is the node that the sender expects at this address; None if the sender has not named one. A
        message for another node or cluster gets a refusal, and is not yielded.
        """
        for taken in range(count_max):
            if taken and not sockets.waits(socket):
                return
            try:
                connection = sockets.receive_sender(socket)
                frames, last_frame = sockets.receive_described(socket)
            except zmq.Again:
                return
            addressee = sockets.addressee_of(last_frame)
            sender = self._sender(socket, connection, last_frame)
            if sender is None:
                self._rejected(name, "a message on a connection that has shown no key")
                continue
            try:
                received = self._codec.decode(frames, kinds)
            except ProtocolError as error:
                if socket is self.peers_in and self._codec.is_presence_of_stranger(frames):
                    continue  # A recovered cluster asks at a former address; that is no fault here.
                self._rejected(name, str(error))
                # The message may be of another cluster. Then tell its sender, and note that cluster.
                sender_codec = self._codec.of_sender(frames)
                if sender_codec is not self._codec and (addressee is not None or socket is not self.peers_in):
                    with suppress(ProtocolError):  # If it is invalid for that cluster too, it is only dropped.
                        foreign = sender_codec.decode(frames, kinds)
                        self._refuse_misdirected(socket, connection, getattr(foreign.message, "id", 0))
                        if socket is self.peers_in:
                            address = (
                                sockets.property_of(last_frame, "Peer-Address")
                                if sockets.is_tcp(self._me.peer)
                                else None
                            )
                            self.other_clusters.called(sender_codec.cluster_id, foreign.source, addressee, address)
                continue
            if type(received.message) is Presence and socket is self.peers_in:
                yield sender, received, sum(map(len, frames))  # It is meant for whichever node has the address now.
            elif self._addressee.accepts(addressee, received.source, is_client=socket is not self.peers_in):
                yield sender, received, sum(map(len, frames))
            else:
                self._refuse_misdirected(socket, connection, getattr(received.message, "id", 0))
        self.poller.touched(socket)

    def _sender(self, socket: Socket, connection: bytes, frame: zmq.Frame) -> bytes | None:
        """Return the name of the connection of a frame; None if the connection has bypassed authentication."""
        if socket is self.peers_in:
            return None if self._encrypts_peers and user_of(frame) is None else connection
        return connection if self._callers is None else self._callers.name(connection, frame)

    def _refuse_misdirected(self, socket: Socket, connection: bytes, request: int) -> None:
        """Tell a sender that it has reached the wrong node. It would otherwise keep that connection for ever."""
        refusal = Reply(request, Outcome.REFUSED, message=f"this is {self._me.id}", generation=self._served)
        self.poller.touched(socket)
        with suppress(zmq.ZMQError):  # The sender has gone, or has not read the last refusal yet.
            sockets.send(socket, [connection, *self._codec.encode(refusal)])

    def _bind_port(self, kind: int, options: SocketOptions, endpoint: str, port: str) -> Socket:
        """Return a new listening socket. `port` says what it is for: peers, clients or events."""
        socket = self._factory.open(kind, endpoint, options, port)
        if port in (CLIENT, EVENTS_PORT):
            self._limit(socket)
        lock = bind(socket, endpoint, f"{port.removesuffix('s')} socket of {self._me.id}")
        if lock is not None:
            self._locks.append(lock)
        return socket

    def _limit(self, socket: Socket) -> None:
        """Limit the connections of a socket. Must come before it is bound: a client may have waited for that."""
        files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        self._limits.append(ConnectionLimit(socket, files_max, self._warn_of_connections))

    def _connect_to_claimant(self, node: NodeId, endpoint: str) -> ConnectionWatch:
        """Open a connection to a process that claims to be `node`; see `claimants`."""
        with ExitStack() as on_error:
            socket = self._factory.to_peer(endpoint, node, routing_id(self._me.id, self._boot_id, f"to {endpoint}"))
            on_error.callback(socket.close, 0)
            socket.set(zmq.RECONNECT_IVL, RECONNECT_MS)
            socket.set(zmq.RECONNECT_IVL_MAX, RECONNECT_MS)
            watch = ConnectionWatch(socket, endpoint, self._factory.keyring)
            on_error.callback(watch.close)
            names.connect(socket, endpoint)
            on_error.pop_all()
        return watch

    def _connect_to_peer(self, peer: NodeId, endpoint: str) -> tuple[Socket, HeartbeatLane | None]:
        """Open the main connection to a peer, and on tcp also the one for heartbeats."""
        boot_id = addressing.boot_id_towards(peer, self._boot_id)
        self._peer_codecs = {
            node: each for node, each in self._peer_codecs.items() if self.links.socket(node) is not None
        }
        self._peer_codecs[peer] = self._codec_towards(peer)

        def dealer(purpose: str) -> Socket:
            return self._factory.to_peer(endpoint, peer, routing_id(self._me.id, boot_id, purpose), self._patience_s)

        with ExitStack() as on_error:
            socket = dealer(self._advertised)
            lane = None
            on_error.callback(socket.close, 0)
            if sockets.is_tcp(endpoint):
                second = dealer(HEARTBEATS)
                on_error.callback(second.close, 0)
                watch = partial(ConnectionWatch, endpoint=endpoint, keyring=self._factory.keyring)
                lane = HeartbeatLane(watch(second), watch(socket), self._patience_s)
                on_error.callback(lane.close)
                names.connect(second, endpoint)
            names.connect(socket, endpoint)
            on_error.pop_all()
        return socket, lane


# -- faults ------------------------------------------------------------------------------------------------------------


REJECTED_EVERY_MS = 1_000
"""How often a line may be logged about messages dropped on a socket."""


class Rejections:
    """Counts messages that were dropped as invalid, and logs them at most once a second for each socket."""

    def __init__(self, now_ms: Callable[[], float]) -> None:
        self._now_ms = now_ms
        self.counts: Counter[str] = Counter()
        """Messages dropped so far, by socket."""
        self._logged_at: dict[str, float] = {}
        """When a line was last logged for each socket."""
        self._unlogged: dict[str, str] = {}
        """Why the last message was dropped, for sockets with drops since their last line."""
        self.publisher: events.Publisher | None = None
        """Publishes an event for each log line about dropped messages, once it is set."""

    def __call__(self, socket: str, reason: str) -> None:
        """Count one message; the next line shows the latest `reason`."""
        self.counts[socket] += 1
        self._unlogged[socket] = reason
        self._log(socket)

    def log_rest(self) -> None:
        """Log what was dropped within a second of the last line, once that second is over."""
        for socket in list(self._unlogged):
            self._log(socket)

    def _log(self, socket: str) -> None:
        now = self._now_ms()
        if now - self._logged_at.get(socket, -inf) < REJECTED_EVERY_MS:
            return
        self._logged_at[socket] = now
        count = self.counts[socket]
        reason = self._unlogged.pop(socket)
        logger.warning("dropped {} messages on the {} socket so far; last reason: {}", count, socket, reason)
        if self.publisher is not None:
            self.publisher.publish(RejectedEvent(socket=socket, count=count, reason=reason))


class Links(Protocol):
    """Connections on which faults can be injected: the node's `Transport`."""

    lost_to: frozenset[NodeId]
    """Messages to these nodes are dropped."""
    deaf_to: frozenset[NodeId]
    """Messages from these nodes are dropped."""


class FaultyLinks:
    """Network partitions for tests (``zraft cluster partition``), as one node applies them.

    Both ends of a cut link drop messages, so the link stays cut if one of them restarts. This works only if `faults`,
    the option `cluster.faults`, is enabled.
    """

    def __init__(self, faults: str | None, links: Links, publisher: Publisher, log: Callable[[str], None]) -> None:
        self._enabled = faults == "enabled"
        self._links = links
        self._publisher = publisher
        self._log = log

    def apply(self, request: LinkFaults) -> Reply:
        """Cut the links in `request`, and restore all others."""
        if not self._enabled:
            why = "faults are not enabled here; start the cluster with cluster.faults: enabled"
            return Reply(request.id, Outcome.INVALID, None, None, why)
        lost_to = frozenset(request.lost_to)
        deaf_to = frozenset(request.deaf_to)
        if (lost_to, deaf_to) != (self._links.lost_to, self._links.deaf_to):
            self._links.lost_to = lost_to
            self._links.deaf_to = deaf_to
            self._log("; ".join(self.warnings) or "fault: all links restored")
            self._publisher.publish(FaultEvent(lost_to=sorted(lost_to), deaf_to=sorted(deaf_to)))
        return Reply(request.id, Outcome.DONE)

    @property
    def cut_off_from(self) -> list[NodeId]:
        """The nodes with which this one cannot talk: a link that is cut in one direction is useless."""
        return sorted(self._links.lost_to | self._links.deaf_to)

    @property
    def warnings(self) -> list[str]:
        """A line for each kind of fault that is active."""
        lost_to = self._links.lost_to
        deaf_to = self._links.deaf_to
        both = lost_to & deaf_to
        kinds = [
            (both, "partitioned from {}"),
            (lost_to - both, "messages to {} are dropped"),
            (deaf_to - both, "messages from {} are dropped"),
        ]
        return [f"fault: {form.format(', '.join(sorted(nodes)))}" for nodes, form in kinds if nodes]
