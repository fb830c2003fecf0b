"""Sends notices of ended leases to the peers. Loaded with ZeroMQ and the codec once the node has named the peers.

The connections are made in advance, so that a notice leaves at once. Nothing is queued for a peer that cannot be
reached. Each notice is sent several times, since it may be lost, and receiving it twice does no harm.

A *notice* has the secret which proves that a script lease has ended, so that the next leader need not wait for it to
expire. A *sign of life* is a notice without a secret. It says that this host is still stopping its service, or has
failed to. The next leader then keeps waiting, and does not power the host off.
"""

from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from typing import Any, NamedTuple

import zmq

from zraft.keys import Keyring, pair_of
from zraft.wire import sockets
from zraft.wire.addressing import boot_id_towards, was_sent_back
from zraft.wire.codec import SOURCE_BYTES_MAX, Codec
from zraft.wire.link import ConnectionWatch
from zraft.wire.script_lease import NO_SECRET, Notice

REPEATS_MS = (0.0, 20.0, 50.0, 100.0, 200.0, 400.0, 800.0, 1_600.0)
"""When a notice is sent, counted from the end of the lease."""
RENEW_MS = 200.0
"""How often to look for failed handshakes, and renew those connections."""
SIGN_OF_LIFE_MS = 200.0
"""The shortest time between two signs of life."""
UNREACHED_MS = 810.0
"""Longest delay of the guard's exit for peers that have not accepted a notice: until its last repetition but one."""
PATIENCE_MS = 1_000.0
"""Longest delay of the guard's exit for notices that have been accepted, and have not left yet."""


class _Announcement:
    """A notice of an ended script lease that is being sent to the peers repeatedly."""

    def __init__(self, notice: Notice, peers: Iterable[str], now_ms: float) -> None:
        self.notice = notice
        self.unreached = set(peers)
        """The peers whose socket has not accepted the notice yet."""
        self.began_ms = now_ms
        self.sent_count = 0

    def due_ms(self) -> float | None:
        """Return when to resend the notice; None after the last repetition."""
        return self.began_ms + REPEATS_MS[self.sent_count] if self.sent_count < len(REPEATS_MS) else None


class _Peer(NamedTuple):
    """The connection to one peer."""

    endpoint: str
    watch: ConnectionWatch
    codec: Codec

    def close(self) -> None:
        self.watch.close()
        self.watch.socket.close(0)


class Notices:
    """Tells the peers that a script lease has ended, over one socket each; encrypted if there are `secret` keys."""

    def __init__(self, secret: Sequence[str] = ()) -> None:
        keyring = Keyring.of_secret(tuple(map(pair_of, secret)), "the node") if secret else None
        self._factory = sockets.SocketFactory(keyring)
        self._sender: tuple[int, str, int] | None = None
        """Cluster id, name and boot id of the node."""
        self._peers: dict[str, _Peer] = {}
        self._order: tuple[str, ...] = ()
        """The nodes that should campaign if this node dies, the preferred one first."""
        self._announcements: list[_Announcement] = []
        self._renew_ms = 0.0
        """When to look for failed handshakes next."""
        self.sign_of_life_ms = 0.0
        """When the next sign of life may be sent."""

    def set_peers(self, order: dict[str, Any]) -> None:
        """Connect to the peers of a `peers` order.

        Raises ValueError for an invalid name or endpoint, after connecting to the other peers.
        """
        if not 1 <= len(order["node"].encode()) <= SOURCE_BYTES_MAX:
            raise ValueError(f"invalid node name: {order['node']!r}")
        self._sender = int(order["cluster_id"], 16), order["node"], int(order["boot_id"], 16)
        wanted = {peer: where for peer, where in order["endpoints"].items() if peer != order["node"]}
        # Close the connections to peers that are gone or have moved.
        for peer in [peer for peer, known in self._peers.items() if wanted.get(peer) != known.endpoint]:
            self._peers.pop(peer).close()
        # Connect to each new peer, and collect those for which that fails.
        invalid = [peer for peer, where in wanted.items() if peer not in self._peers and not self._connect(peer, where)]
        if invalid:
            raise ValueError(f"invalid endpoint of {', '.join(invalid)}")

    def set_successors(self, order: list[str]) -> None:
        """Set the nodes that should campaign if this node dies, the preferred one first."""
        self._order = tuple(order)

    def announce(self, term: int, secret: str, now_ms: float) -> None:
        """Send all peers the proof that a lease has ended, now and several times later."""
        if self._sender is not None:
            notice = Notice(term, bytes.fromhex(secret), self._order)
            self._announcements.append(_Announcement(notice, self._peers, now_ms))
            self.act(now_ms)

    def announce_failure(self, term: int, failure: str, now_ms: float) -> None:
        """Tell all peers that the job of `term` could not be stopped, now and several times later."""
        self._announcements.append(_Announcement(Notice(term, NO_SECRET, (), failure), self._peers, now_ms))
        self.act(now_ms)

    def give_sign_of_life(self, term: int, now_ms: float) -> None:
        """Tell the peers that this host is still stopping the service of `term`, unless they have just been told."""
        if now_ms >= self.sign_of_life_ms:
            self.sign_of_life_ms = now_ms + SIGN_OF_LIFE_MS
            self._send(_Announcement(Notice(term, NO_SECRET), (), now_ms))

    def due_ms(self) -> float | None:
        """Return when the next notice must be resent with `act`; None if none is pending."""
        return min(
            (due for announcement in self._announcements if (due := announcement.due_ms()) is not None), default=None
        )

    def act(self, now_ms: float) -> None:
        """Send the notices that are due, without blocking. The node's pings ensure a call once a second."""
        if now_ms >= self._renew_ms:
            self._renew_ms = now_ms + RENEW_MS
            for peer in self._peers.values():
                peer.watch.renew()
        for announcement in self._announcements:
            due_ms = announcement.due_ms()
            if due_ms is not None and now_ms >= due_ms:
                announcement.sent_count += 1
                self._send(announcement)
        self._announcements = [
            announcement for announcement in self._announcements if announcement.due_ms() is not None
        ]

    def wait_until(self, now_ms: float) -> float | None:
        """Return until when to delay the exit for peers that have not accepted a notice; None if there are none."""
        ends = [
            announcement.began_ms + UNREACHED_MS
            for announcement in self._announcements
            if announcement.unreached & self._peers.keys()
        ]
        return max((end for end in ends if end > now_ms), default=None)

    def close(self) -> None:
        """Close the connections, waiting up to `PATIENCE_MS` for messages to leave."""
        self._factory.close(int(PATIENCE_MS))

    def _send(self, announcement: _Announcement) -> None:
        """Offer a notice to each peer once, and note which sockets have accepted it."""
        for peer, known in list(self._peers.items()):
            socket = known.watch.socket
            codec = known.codec
            # Another node has answered at this address, and refused. Connect again: the address may be right by now.
            if was_sent_back(socket) and self._connect(peer, known.endpoint):
                known.close()
                announcement.unreached.add(peer)
                continue
            try:
                sockets.send(socket, codec.encode(announcement.notice))
            except zmq.Again:
                continue  # The next repetition tries this peer again.
            announcement.unreached.discard(peer)

    def _connect(self, peer: str, endpoint: str) -> bool:
        """Open a connection to a peer, and store it in `_peers`; return False if ZeroMQ refuses."""
        assert self._sender is not None, "set with the peers"
        cluster_id, node, boot_id = self._sender
        boot_id = boot_id_towards(peer, boot_id)
        # It starts like the routing id of the node, but differs from it.
        routing_id = f"{node}:{boot_id:016x}:guard".encode()
        try:
            with ExitStack() as on_error:
                socket = on_error.enter_context(self._factory.to_peer(endpoint, peer, routing_id))
                watch = ConnectionWatch(socket, endpoint, self._factory.keyring)
                on_error.callback(watch.close)
                socket.connect(endpoint)
                on_error.pop_all()
        except zmq.ZMQError:
            return False
        self._peers[peer] = _Peer(endpoint, watch, Codec(cluster_id, node, boot_id))
        return True
