"""The `Channel` on which a client asks a node, and the `Connector` that its channels share.

A channel also tells a broken connection, a silent node and a slow network apart. ZeroMQ says nothing of a message
until all of it has arrived, which takes many seconds on a slow network. The kernel counts the bytes, so a
`ConnectionWatch` asks it.

ZeroMQ tells of connections by events on a *monitor* socket, which are called *reports* here. A *generation* of the
cluster begins with each recovery; once a client has seen one, it accepts no reply from an older one.
"""

import itertools
import os
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import NamedTuple, cast

import msgspec
import zmq

from zraft.errors import ClusterReplaced, KeyRefused, ProtocolError
from zraft.keys import Keyring
from zraft.raft.types import NodeId
from zraft.releases import VERSION
from zraft.system.clock import monotonic
from zraft.system.traffic import set_user_timeout, traffic_of
from zraft.wire import handshakes, names, sockets, split_brain
from zraft.wire.addressing import Misdirected, OlderGeneration, OtherCluster, misled
from zraft.wire.codec import REPLY_BYTES_MAX, REPLY_KINDS, Codec, new_boot_id
from zraft.wire.generations import ORIGINAL, NewestSeen
from zraft.wire.handshakes import Handshakes
from zraft.wire.requests import Hello, OpenSession, Outcome, Reply, Request
from zraft.wire.sockets import Socket, SocketFactory
from zraft.wire.waiting import readable

ROUND_TRIP_MAX_S = 0.5
"""A connection on which nothing has arrived for so long counts as silent."""
FIRST_ANSWER_MAX_S = 5 * ROUND_TRIP_MAX_S
"""The handshakes of TCP and ZeroMQ, and then the first request, take up to five round trips."""
ABSENT_S = 2.0
"""After so long without a connection, `check_cluster` no longer expects a node to be of the original cluster."""
_LONG_BYTES = 2_048
"""More traffic than this means that a long message is in transit.

It exceeds the handshake of ZeroMQ.
"""
_TELL_VERSION = (Hello, OpenSession)
"""The requests by which a client tells its version, so that later releases can refuse one that is too old."""


class Traffic(NamedTuple):
    """What the kernel knows about a TCP connection. The defaults stand for none: its times mean "never"."""

    packets_in_flight: int = 0
    since_data_ms: int = 1 << 32
    since_acknowledgement_ms: int = 1 << 32
    bytes_delivered: int = 0
    bytes_received: int = 0
    bytes_unsent: int = 0

    @property
    def is_waiting(self) -> bool:
        """Whether anything is not delivered yet."""
        return bool(self.packets_in_flight or self.bytes_unsent)


class ConnectionWatch:
    """Follows the connections of a socket, which must not have begun to connect to its `endpoint` yet.

    `keyring` is that of the socket's factory.
    """

    def __init__(self, socket: Socket, endpoint: str, keyring: Keyring | None = None) -> None:
        self.socket = socket
        self.failures = Handshakes(socket, endpoint, keyring)
        """Why handshakes fail."""
        self.handshakes = 0
        """How many connections have been made."""
        self.absent_since: float | None = monotonic()
        """Since when it is known that there is no connection; None if there is one."""
        self._has_broken = False
        """Whether a connection has broken since the last `take_reports`."""
        self._descriptor: int | None = None
        """The file descriptor of the current TCP connection; it belongs to ZeroMQ."""
        self._before = Traffic()
        """The traffic at the last call of `is_transferring`."""
        self._was_sending = False
        """Whether a long message was being sent at that call."""
        on_tcp = (zmq.EVENT_CONNECTED | handshakes.FAILURES) if sockets.is_tcp(endpoint) else 0
        self.monitor = sockets.monitor(socket, zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED | on_tcp)
        """Readable when `take_reports` has something to do."""

    def take_reports(self) -> bool:
        """Return whether a connection has broken since the last call, which loses the answers to earlier requests."""
        self.read_reports()
        has_broken = self._has_broken
        self._has_broken = False
        return has_broken

    def read_reports(self) -> None:
        """Bring `handshakes` and `absent_since` up to date."""
        # The value is the file descriptor of the connection, or for a failure its code.
        for kind, value in sockets.reports(self.monitor):
            if kind == zmq.EVENT_HANDSHAKE_SUCCEEDED:
                self._connected()
                continue
            if kind & handshakes.FAILURES:
                self.failures.failed(kind, value)
                continue
            if kind == zmq.EVENT_DISCONNECTED:
                self.failures.disconnected()
                self._broken()
            elif kind == zmq.EVENT_CONNECTED:
                self.failures.began()
            self._descriptor = value if kind == zmq.EVENT_CONNECTED else None
            self._before = Traffic()

    def renew(self) -> bool:
        """Read the reports, and connect again if a handshake has failed; return whether it did.

        While there is no connection, call this every `handshakes.RENEW_S`, or as often as a delay is acceptable.
        """
        self.read_reports()
        return self.failures.renew()

    def _connected(self) -> None:
        self.handshakes = self.handshakes + 1
        self.absent_since = None
        self.failures.succeeded()

    def _broken(self) -> None:
        if self.absent_since is None:  # A failed handshake loses nothing.
            self.absent_since = monotonic()
            self._has_broken = True

    def until_silent_s(self) -> float:
        """Return in how many seconds the connection counts as silent if nothing more arrives; 0 if it does now."""
        self.take_reports()
        return max(0.0, ROUND_TRIP_MAX_S - self.traffic().since_data_ms / 1_000)

    def is_transferring(self) -> bool:
        """Return whether a long message, sent or received, has advanced since the last call and may be in flight."""
        if self.take_reports():
            return False
        before = self._before
        now = self.traffic()
        recent_ms = ROUND_TRIP_MAX_S * 1_000
        is_receiving = now.bytes_received - before.bytes_received > _LONG_BYTES and now.since_data_ms < recent_ms
        has_sent = now.bytes_delivered - before.bytes_delivered > _LONG_BYTES
        is_sending = has_sent and now.packets_in_flight > 0 and now.since_acknowledgement_ms < recent_ms
        # A request that has only just arrived counts too, because the node needs its usual time to answer from then on.
        has_just_finished = has_sent and self._was_sending
        self._before = now
        self._was_sending = is_sending
        return is_receiving or is_sending or has_just_finished

    def delay_replacement(self, delays: bool) -> None:
        """Set how long data may stay unacknowledged before the current connection is replaced.

        With `delays`, that is the long timeout of `sockets.ON_TCP`; otherwise it is the socket's own.
        """
        if self._descriptor is not None:
            limit_ms = sockets.ON_TCP[zmq.TCP_MAXRT] if delays else self.socket.get(zmq.TCP_MAXRT)
            set_user_timeout(self._descriptor, int(limit_ms))

    def traffic(self) -> Traffic:
        """Return what the kernel knows about the connection of the last `take_reports`; no traffic if there is none."""
        if self._descriptor is None:
            return Traffic()
        return Traffic(*traffic_of(self._descriptor))

    def close(self) -> None:
        """Stop watching."""
        self.failures.close()
        self.socket.disable_monitor()
        self.monitor.close(linger=0)


class Connector(SocketFactory):
    """What the channels of one client or command share: context, keys, cluster id, codec and request ids.

    `role` names the sender in its messages. With the cluster id 0 it can only send a `Hello`, and any cluster
    may answer. With `newest`, no older generation than that may serve a request; observers that must see all
    sides have none.
    """

    def __init__(
        self, role: str, cluster_id: int, keyring: Keyring | None = None, newest: NewestSeen | None = None
    ) -> None:
        super().__init__(keyring)
        self._source = f"{role}-{os.getpid()}"
        self.ids = itertools.count(1)
        self.set_cluster(cluster_id, newest)

    def set_cluster(self, cluster_id: int, newest: NewestSeen | None = None) -> None:
        """Talk to this cluster from now on."""
        self.codec = Codec(cluster_id, self._source, new_boot_id())
        self.newest = newest

    def encode(self, request: Request, batch: bytes | None) -> list[bytes]:
        """Return the frames of a request that only the newest generation seen carries out."""
        if type(request) in _TELL_VERSION:
            request = msgspec.structs.replace(request, version=VERSION)
        newest = self.newest
        if newest is not None and newest.seen and newest.generation != self.codec.generation:
            self.codec = Codec(self.codec.cluster_id, self._source, new_boot_id(), newest.generation)
        return self.codec.encode(request, batch)

    def accepts(self, reply: Reply) -> bool:
        """Note the generation of a reply; return False if a newer one has answered before."""
        newest = self.newest
        if newest is None:
            return True
        if not reply.generation and not newest.seen:  # The usual case: the cluster was never recovered.
            return True
        return newest.accepts(reply.generation or ORIGINAL)


class Channel(ConnectionWatch):
    """Sends requests to one node and receives its replies, without waiting. It tries to connect as long as it is open.

    An invalid `endpoint` raises `zmq.ZMQError`. `addressee` is the node that must get the requests; None for any node
    of the cluster. With `queues`, requests wait in the socket for a connection. Otherwise nothing piles up for a
    stopped node, and a failed `send` has certainly sent nothing. `options` are further ones for the socket.

    A reply from the wrong node, cluster or generation is a `mistake`. The channel then waits for the replies to its
    other requests, and replaces the connection. It sends nothing until the new connection is ready.
    """

    def __init__(
        self,
        connector: Connector,
        endpoint: str,
        addressee: NodeId | None = None,
        *,
        queues: bool = False,
        options: sockets.SocketOptions | None = None,
    ) -> None:
        options = {zmq.IMMEDIATE: int(not queues), zmq.MAXMSGSIZE: REPLY_BYTES_MAX, **(options or {})}
        super().__init__(connector.to_server(endpoint, addressee, options), endpoint, connector.keyring)
        self.endpoint = endpoint
        self._connector = connector
        self._addressee = addressee
        self._unanswered = 0
        """The number of unanswered requests on this connection.

        A connection to the wrong node is replaced only after their refusals, since their outcome would otherwise be
        unknown.
        """
        self._is_moving = False
        """Whether a connection is being replaced. ZeroMQ would still accept requests for the old one, and lose them."""
        self._queued: list[list[bytes]] | None = [] if queues else None
        """The requests that wait for the first connection. The socket drops them when it connects again."""
        self.cluster_id = self.boot_id = 0
        """The cluster id and the boot id in the last reply."""
        self.mistake: ProtocolError | None = None
        """What was wrong with the last message: `Misdirected`, `OtherCluster`, `OlderGeneration`, or an invalid one."""
        try:
            # A message that waits in the socket needs a connection, at least one that is being made.
            names.connect(self.socket, endpoint, names.ANSWER_S if queues else names.FIRST_WAIT_S)
        except zmq.ZMQError:
            self.close()
            raise

    def send(self, request: Request, batch: bytes | None = None) -> int | None:
        """Send a request and return its id; return None if there is no connection. An id of 0 is replaced."""
        if self._is_moving and not self._has_moved():
            return None
        if not request.id:
            request = msgspec.structs.replace(request, id=next(self._connector.ids))
        frames = self._connector.encode(request, batch)
        try:
            sockets.send(self.socket, frames)
        except zmq.Again:
            names.renew(self.socket)
            self.renew()
            # If the channel queues and a handshake has failed, the request is kept below, and `renew` sends it.
            if self._queued is None or not self.failures.is_failing:
                return None
        if self.failures.is_failing and self._queued is None:
            self.read_reports()  # The send has succeeded, so the handshakes no longer fail.
        if self._queued is not None:
            self._queued.append(frames)
        self._unanswered += 1
        return request.id

    def renew(self) -> bool:
        """Connect again if a handshake has failed; return whether it did. `send` does that too if it fails."""
        if not super().renew():
            return False
        with suppress(zmq.Again):  # This attempt is refused already, and the next one sends them.
            for frames in self._queued or ():
                sockets.send(self.socket, frames)
        return True

    def _connected(self) -> None:
        super()._connected()
        self._queued = None

    def _has_moved(self) -> bool:
        """Return whether the connection that replaces a wrong one is ready."""
        names.renew(self.socket)
        self.renew()
        # `is_connected` makes the socket drop its old connection. A send alone does that only every millisecond, so
        # it could still use the old one.
        self._is_moving = self.absent_since is not None or not sockets.is_connected(self.socket)
        return not self._is_moving

    @property
    def missing_address(self) -> str:
        """Why there is no address to connect to; empty if there is one."""
        return names.missing_address(self.socket)

    @property
    def obstacle(self) -> str:
        """Why there is no connection, if that is known."""
        return self.missing_address or (f"it {self.failures.trouble}" if self.failures.trouble else "")

    @property
    def is_foreign(self) -> bool:
        """Whether the connection leads to a node of another cluster."""
        return isinstance(self.mistake, OtherCluster)

    def _broken(self) -> None:
        super()._broken()
        self._unanswered = 0
        if self.is_foreign:
            self.mistake = None

    def receive(self) -> Reply | None:
        """Read the message that waits, and return it unless it has a `mistake`.

        The refusal of a wrong node is returned all the same, so that the caller knows that nothing has happened.
        """
        frames = sockets.receive(self.socket)
        own_codec = self._connector.codec
        self._unanswered -= 1
        sender_codec = own_codec.of_sender(frames)
        try:
            received = sender_codec.decode(frames, REPLY_KINDS)
        except ProtocolError as error:
            self.mistake = error
            return None
        source = received.source
        self.boot_id = received.boot_id
        reply = received.message
        self.cluster_id = sender_codec.cluster_id
        self.mistake = None
        if own_codec.cluster_id not in (0, sender_codec.cluster_id):  # A client with the id 0 accepts any cluster.
            mistake: ProtocolError = OtherCluster(sender_codec.cluster_id)
        elif self._addressee is not None and source != self._addressee:
            mistake = Misdirected(source)
            misled[self._addressee] = source
        elif not self._connector.accepts(reply):
            mistake = OlderGeneration()
        else:
            if reply.message:
                split_brain.note(reply.message)
            return cast("Reply", reply)
        # Read the reports now: one that an earlier connection has broken would clear the mistake later.
        self.read_reports()
        self.mistake = mistake
        if self._unanswered <= 0 and names.connect_again(self.socket):
            self.absent_since = monotonic()
            self._is_moving = True
            self._unanswered = 0
        if reply.outcome == Outcome.REFUSED:
            return Reply(reply.id, Outcome.REFUSED, message=str(mistake))
        return None

    def replies(self) -> Iterator[Reply]:
        """Read all messages that wait, and yield those without a mistake."""
        while sockets.waits(self.socket):
            if (reply := self.receive()) is not None and self.mistake is None:
                yield reply

    def close(self) -> None:
        """Close the sockets; unsent requests are dropped."""
        super().close()
        self.socket.close()


_FIXES = {
    handshakes.NEEDS_KEY: "use a client's file from zraft key create (--config FILE), or set security.secret_file",
    handshakes.NOT_ENCRYPTED: "remove the section security, or restart the nodes with security.secret_file",
    handshakes.UNKNOWN_KEY: "see zraft key list on a node, and make another with zraft key create",
    handshakes.OTHER_KEYS: "the keys are for another cluster, or for an older secret; see zraft help security",
}


def check_keys(watches: Collection[ConnectionWatch]) -> None:
    """Raise `KeyRefused` if a node refuses the keys of this process, and none accepts them."""
    refusing = next((each.failures for each in watches if each.failures.refusal), None)
    if refusing is None:
        return
    why = refusing.refusal
    for each in watches:
        each.read_reports()
    if why and all(each.absent_since is not None for each in watches):
        handshakes.troubles.clear()  # The error says it.
        source = "" if refusing.keyring is None else f"{refusing.keyring.source}: "
        raise KeyRefused(f"{source}the cluster {why}; nothing happened; {_FIXES[why]}")


def may_be_refused(watches: Collection[ConnectionWatch]) -> bool:
    """Return whether handshakes fail and none has succeeded, so that `check_keys` may raise in a moment."""
    return not any(each.handshakes for each in watches) and any(each.failures.is_failing for each in watches)


def _wait_for_handshakes(watches: Collection[ConnectionWatch]) -> None:
    """Retry failed handshakes until one succeeds, or a refusal is certain; for at most `FIRST_ANSWER_MAX_S`."""
    until = monotonic() + FIRST_ANSWER_MAX_S
    while may_be_refused(watches) and monotonic() < until and not any(each.failures.refusal for each in watches):
        readable([each.monitor for each in watches], handshakes.RENEW_S)
        for each in watches:
            each.renew()


def check_cluster(channels: Collection[Channel], *, waits: bool = False) -> None:
    """Raise `ClusterReplaced` if some channels lead to another cluster, and the rest are unconnected for `ABSENT_S`.

    With `waits`, wait for that time if all other conditions hold. It also raises like `check_keys`. Nodes that are
    found by a DNS name do not count, because they may merely have moved; only a lookup tells.
    """
    if waits:
        _wait_for_handshakes(channels)
    check_keys(channels)
    if not any(each.is_foreign and not names.is_member(each.endpoint) for each in channels):
        return
    for each in channels:
        each.read_reports()
    foreign = [each.endpoint for each in channels if each.is_foreign]
    absences = [each.absent_since for each in channels if not each.is_foreign]
    if not foreign or None in absences:  # None stands for a channel that is connected to the right cluster.
        return
    # If all channels are foreign, the default leaves no time to wait.
    last_lost_at = max(filter(None, absences), default=-ABSENT_S)
    left_s = last_lost_at + ABSENT_S - monotonic()
    if left_s <= 0:
        raise ClusterReplaced(
            f"the nodes at {', '.join(foreign)} belong to another cluster now: if it was restored or replaced, open a"
            " new client, or start the command again, with its configuration. If you have edited cluster.name or"
            " cluster.id, undo that. If a variable such as ZRAFT_APP_NAME sets either for the nodes, set it here too"
        )
    if waits:
        time.sleep(left_s)
        check_cluster(channels)
