"""Makes sure that a connection joins the two ends that it is meant to join.

An address is only a hint. Containers come back at each other's addresses, and name servers give old ones. So a
connection that is meant for one node names it in its handshake (`sockets.addressed_to`), and each message names its
sender in its header. A node refuses what is meant for another (`replica.membership.addressee`). A client refuses a
reply from another node than the one that it has asked. Either way,
the connection is then made again.
"""

import zlib
from weakref import WeakKeyDictionary

import zmq

from zraft.errors import ProtocolError
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire import codec, names, sockets
from zraft.wire.sockets import Socket

misled: dict[NodeId, NodeId] = {}
"""For each node whose address has ever led this process to another node: that other node."""
SENT_BACK_S = 10.0
"""How long `sent_back_by` remembers a refusal."""
_sent_back: WeakKeyDictionary[Socket, tuple[int | None, str, float]] = WeakKeyDictionary()
"""For each peer socket that has reached the wrong node: that node's cluster, endpoint, and time of last refusal."""


class Misdirected(ProtocolError):
    """The node `reached` has answered at the address of another one."""

    def __init__(self, reached: NodeId) -> None:
        super().__init__(f"has an address that leads to {reached}")
        self.reached = reached


class OtherCluster(ProtocolError):
    """A node of another cluster has answered."""

    def __init__(self, cluster_id: int) -> None:
        super().__init__(f"belongs to another cluster ({cluster_id:016x})")


class OlderGeneration(ProtocolError):
    """A node has answered whose data is from before a recovery that the client has seen."""

    def __init__(self) -> None:
        super().__init__("belongs to an older generation than this client has seen")


def failures() -> list[str]:
    """Return a note for each node at whose address this process has met another one."""
    return [
        f"note: the address of {node} has led to {reached}; check the configuration and the name server"
        for node, reached in sorted(misled.items())
    ]


def was_sent_back(socket: Socket) -> bool:
    """Return whether a connection to a peer has reached the wrong node, and read that node's refusals.

    Connections between peers carry messages in one direction only, so anything that comes back is a refusal.
    """
    count = 0
    while count < sockets.MESSAGES_MAX and sockets.waits(socket):
        cluster_id = codec.cluster_of(sockets.receive(socket))
        _sent_back[socket] = cluster_id, socket.get_string(zmq.LAST_ENDPOINT), monotonic()
        count += 1
    return count > 0


def sent_back_by(socket: Socket) -> int | None:
    """Return the cluster id of the wrong node that `was_sent_back` has lately found at `socket`; else None."""
    if socket not in _sent_back:
        return None
    cluster_id, endpoint, refused_at = _sent_back[socket]
    is_current = monotonic() < refused_at + SENT_BACK_S and endpoint == socket.get_string(zmq.LAST_ENDPOINT)
    return cluster_id if is_current else None


def renew_peer(socket: Socket) -> None:
    """Keep a connection to a peer up to date, as `names.renew` does; reconnect if it has reached the wrong node."""
    if was_sent_back(socket):
        names.connect_again(socket)
    else:
        names.renew(socket)


def boot_id_towards(peer: NodeId, boot_id: int) -> int:
    """Return the boot id that a process uses on its connections to `peer`.

    The routing id of a connection contains the boot id, and a new connection replaces an old one with the same routing
    id. With one boot id for all peers, a connection for n2 that reaches n3 would displace the one that is meant for n3.
    The header has no other place for the peer's name.

    A boot id is the random number that identifies one run of a process.
    """
    return boot_id ^ zlib.crc32(peer.encode())
