"""Names the clients of an encrypted port, so that an answer reaches only the connection that has asked.

A ROUTER addresses by routing id, which the other end may choose. A client that took the id of one that has left would
get its late answers, and libzmq does not tell when a connection ends. So a client's name here also has the number and
the key of its connection, and before each answer the kernel is asked whether that connection still exists.
"""

from typing import NamedTuple

import zmq

from zraft.system.traffic import identity_of
from zraft.wire.authenticator import user_of

_KEPT_MIN = 1_024
"""Closed connections are not pruned while fewer than this many are tracked."""


class _Connection(NamedTuple):
    client: bytes
    descriptor: int
    identity: object
    """What distinguishes the socket from a later connection with the same descriptor."""

    @property
    def is_open(self) -> bool:
        return self.identity is not None and identity_of(self.descriptor) == self.identity


class Callers:
    """Maps authenticated clients to their connections, so that no reply goes to a reused routing id."""

    def __init__(self) -> None:
        self._connections: dict[bytes, _Connection] = {}
        """The client connections, by routing id."""
        self._count_max = _KEPT_MIN
        """The number of tracked connections at which the closed ones are pruned."""

    def name(self, routing_id: bytes, frame: zmq.Frame) -> bytes | None:
        """Return the name of the sender of a frame; None if it has not been authenticated.

        The name consists of the connection's number, a space, its public key if it has one, a newline, and the routing
        id.
        """
        if (user := user_of(frame)) is None:
            return None
        client = b"%b\n%b" % (user.encode(), routing_id)
        known = self._connections.get(routing_id)
        if known is None or known.client != client:
            if len(self._connections) >= self._count_max:
                self._connections = {id: each for id, each in self._connections.items() if each.is_open}
                self._count_max = 2 * len(self._connections) + _KEPT_MIN
            descriptor = int(frame.get(zmq.SRCFD))
            self._connections[routing_id] = _Connection(client, descriptor, identity_of(descriptor))
        return client

    def routing_id(self, client: bytes) -> bytes | None:
        """Return where to send an answer; None if the client's connection has ended."""
        routing_id = client.partition(b"\n")[2]
        known = self._connections.get(routing_id)
        return routing_id if known is not None and known.client == client and known.is_open else None


def key_in(client: bytes) -> str | None:
    """Return the public key in the name of a client; None if the client uses the cluster secret."""
    return client.partition(b"\n")[0].partition(b" ")[2].decode() or None
