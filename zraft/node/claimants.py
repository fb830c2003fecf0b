"""Connections to processes that claim to be a member at a new address. They carry only the answers to the claims."""

from collections.abc import Callable

import zmq
from loguru import logger

from zraft.config.endpoints import is_canonical
from zraft.raft.types import NodeId
from zraft.replica.moves import CLAIMS_MAX
from zraft.wire import addressing, sockets
from zraft.wire.sockets import Socket

IDLE_ROUNDS = 30
"""After how many calls of `renew` without an answer to send a connection is closed."""


class ClaimantLinks:
    """The connections; `connect` opens one to a node at an endpoint."""

    def __init__(self, connect: Callable[[NodeId, str], Socket]) -> None:
        self._connect = connect
        self._links: dict[tuple[NodeId, str], tuple[Socket, int]] = {}
        """Each with the rounds for which it may still be idle."""

    def send(self, node: NodeId, endpoint: str, frames: list[bytes]) -> bool:
        """Send a message; return False if there is no connection yet."""
        known = self._links.get((node, endpoint))
        if known is None and (len(self._links) >= CLAIMS_MAX or not is_canonical(endpoint)):
            return False
        try:
            socket = self._connect(node, endpoint) if known is None else known[0]
            self._links[node, endpoint] = socket, IDLE_ROUNDS
            sockets.send(socket, frames)
        except zmq.Again:
            return False
        except zmq.ZMQError as error:
            logger.debug("cannot answer {} at {}: {}", node, endpoint, error.strerror)  # The claim is reported.
            return False
        return True

    def renew(self) -> None:
        """Follow host names, and close idle connections; called about once a second."""
        for key, (socket, rounds) in list(self._links.items()):
            if rounds:
                self._links[key] = socket, rounds - 1
                addressing.renew_peer(socket)
            else:
                self._links.pop(key)[0].close(0)
