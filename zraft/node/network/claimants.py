"""Connections outside the membership: to a member's claimed new address, and to other cluster generations.

A *claimant* is a process that claims to be a member, at an address that the membership does not have for it. It may be
a member that has moved, a clone, or a node from the other side of a ``zraft cluster recover``.
"""

from collections.abc import Callable

import msgspec
import zmq
from loguru import logger

from zraft.config.endpoints import is_canonical
from zraft.raft.types import NodeId
from zraft.replica.membership.moves import CLAIMS_MAX
from zraft.wire import addressing, sockets
from zraft.wire.generations import HOSTS_MAX
from zraft.wire.link import ConnectionWatch

LINKS_MAX = CLAIMS_MAX + HOSTS_MAX
RECONNECT_MS = 300
"""The reconnect interval: less than an election timeout, within which a host that boots must be found."""
# A round is one call of `renew`.
IDLE_ROUNDS = 30
"""For how many rounds a connection may send nothing before it is closed."""
FAILING_ROUNDS = 3
"""For how many rounds handshakes may fail before the connection is closed."""
RESTING_ROUNDS = 30
"""The backoff after that. A node of another cluster has the address, and would warn about constant attempts."""


class _Link(msgspec.Struct):
    watch: ConnectionWatch | None = None
    """The monitored connection; None until the next message, and during a backoff."""
    boot_id: int | None = None
    """The boot id of the process that last sent from this address."""
    idle_rounds: int = 0
    """For how many rounds nothing was sent."""
    failing_rounds: int = 0
    """For how many rounds in a row handshakes have failed."""
    resting_rounds: int = 0
    """How many rounds of the backoff are left."""

    def close(self) -> None:
        if self.watch is not None:
            self.watch.close()
            self.watch.socket.close(0)
        self.watch = None
        self.failing_rounds = 0


class ClaimantLinks:
    """On-demand connections to addresses outside the membership; `connect` opens one to a node at an endpoint."""

    def __init__(self, connect: Callable[[NodeId, str], ConnectionWatch]) -> None:
        self._connect = connect
        self._links: dict[tuple[NodeId, str], _Link] = {}

    def send(self, node: NodeId, endpoint: str, frames: list[bytes]) -> bool:
        """Send a message; return False if there is no connection yet."""
        link = self._link(node, endpoint)
        if link is None or link.resting_rounds:
            return False
        link.idle_rounds = 0
        try:
            link.watch = link.watch or self._connect(node, endpoint)
            link.watch.renew()
            sockets.send(link.watch.socket, frames)
        except zmq.Again:
            return False
        except zmq.ZMQError as error:
            # The claimant itself is reported elsewhere.
            logger.debug("cannot answer {} at {}: {}", node, endpoint, error.strerror)
            return False
        return True

    def called(self, node: NodeId, endpoint: str, boot_id: int) -> None:
        """Note a message from an address. If the process there is new, drop the old connection and end any backoff."""
        link = self._link(node, endpoint)
        if link is None or link.boot_id == boot_id:
            return
        if link.boot_id is not None or (link.watch is not None and not sockets.is_connected(link.watch.socket)):
            link.close()
        link.boot_id = boot_id
        link.resting_rounds = 0

    def _link(self, node: NodeId, endpoint: str) -> _Link | None:
        """Return the link to an address, creating it if need be; None for an invalid address, or too many links."""
        if (node, endpoint) not in self._links and len(self._links) < LINKS_MAX and is_canonical(endpoint):
            self._links[node, endpoint] = _Link()
        return self._links.get((node, endpoint))

    def renew(self) -> None:
        """Follow DNS changes, and close idle and refused connections; called about once a second."""
        for key, link in list(self._links.items()):
            link.idle_rounds += 1
            link.resting_rounds = max(0, link.resting_rounds - 1)
            if link.idle_rounds > IDLE_ROUNDS:
                self._links.pop(key).close()
            elif link.watch is not None:
                link.watch.read_reports()
                addressing.renew_peer(link.watch.socket)
                link.failing_rounds = link.failing_rounds + 1 if link.watch.failures.is_failing else 0
                if link.failing_rounds >= FAILING_ROUNDS:
                    link.close()
                    link.resting_rounds = RESTING_ROUNDS
