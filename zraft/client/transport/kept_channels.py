"""Connections for status requests. A CLI command opens them for one request; a gateway pools them.

On a busy host, the handshake of an encrypted connection can take longer than a status may.
"""

from collections import deque
from collections.abc import Iterator
from contextlib import closing, contextmanager
from contextvars import ContextVar
from math import inf

from zraft.keys import Keyring
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.link import Channel, Connector

PATIENCE_S = 2.0
"""The minimum timeout on a pooled connection, unless its node left the previous request unanswered."""
UNANSWERED_S = 10.0
"""How long a pooled connection may go without an answer before it is replaced."""
UNUSED_S = 600.0
"""The idle timeout of a pooled connection, whose node may have left the cluster."""


class Channels:
    """A set of connections to nodes, for one thread at a time.

    `patience_s` is the minimum timeout for a node that is not known to be silent.
    """

    def __init__(self, cluster_id: int, keyring: Keyring | None, patience_s: float = 0.0) -> None:
        self.purpose = _purpose(cluster_id, keyring)
        """The cluster and the keys of these connections. The pool reuses them only for the same ones."""
        self._connector = Connector("survey", cluster_id, keyring)
        self._patience_s = patience_s
        self._open: dict[tuple[NodeId, str], Channel] = {}
        self._asked_at: dict[tuple[NodeId, str], float] = {}
        self._silent_since: dict[tuple[NodeId, str], float] = {}
        """For each connection with an unanswered request: since when the node has not answered."""

    def to(self, node: NodeId, endpoint: str) -> tuple[Channel, float]:
        """Return a connection for a request to `node`, reopened if broken, and the minimum timeout for the answer."""
        key = (node, endpoint)
        now = monotonic()
        if (channel := self._open.get(key)) is not None:
            channel.read_reports()
            if [*channel.replies()]:  # Discard answers to earlier requests. They show that the node was only slow.
                self._silent_since.pop(key, None)
            is_dead = now > self._silent_since.get(key, inf) + UNANSWERED_S
            if is_dead or channel.absent_since is not None or channel.mistake is not None:
                self._open.pop(key).close()
        if key not in self._open:
            self._open[key] = Channel(self._connector, endpoint, node or None, queues=True)
            if key in self._silent_since:
                self._silent_since[key] = now
        patience_s = 0.0 if key in self._silent_since else self._patience_s
        self._asked_at[key] = now
        self._silent_since.setdefault(key, now)
        return self._open[key], patience_s

    def answered(self, node: NodeId, endpoint: str) -> None:
        """Note that a node has answered."""
        self._silent_since.pop((node, endpoint), None)

    def close_unused(self) -> None:
        """Close the connections that have been idle for `UNUSED_S`."""
        for key in [key for key, at in self._asked_at.items() if monotonic() > at + UNUSED_S]:
            del self._asked_at[key]
            self._silent_since.pop(key, None)
            self._open[key].read_reports()
            self._open.pop(key).close()

    def close(self) -> None:
        """Close all connections."""
        for channel in self._open.values():
            channel.read_reports()  # Empty the socket's monitor, on which ZeroMQ's thread may be blocked.
        self._connector.close()


def _purpose(cluster_id: int, keyring: Keyring | None) -> object:
    """Return a value that is equal for connections to the same cluster with the same keys."""
    keys = None if keyring is None else (keyring.own.public, keyring.servers)
    return cluster_id, keys


class Kept:
    """A pool of connections for status requests, shared by all threads that have called `use`."""

    def __init__(self) -> None:
        self._idle: deque[Channels] = deque()

    def use(self) -> None:
        """Make the calling thread's status requests use this connection pool."""
        _KEPT.set(self)

    @contextmanager
    def lent(self, cluster_id: int, keyring: Keyring | None) -> Iterator[Channels]:
        """Borrow the most recently used connections. An error closes them, since they may be its cause."""
        channels = self._take()
        if channels is not None and channels.purpose != _purpose(cluster_id, keyring):
            channels.close()
            channels = None
        channels = channels or Channels(cluster_id, keyring, PATIENCE_S)
        try:
            yield channels
        except BaseException:
            channels.close()
            raise
        channels.close_unused()
        self._idle.append(channels)

    def _take(self) -> Channels | None:
        try:
            return self._idle.pop()
        except IndexError:
            return None

    def close(self) -> None:
        """Close the pool's idle connections."""
        while (channels := self._take()) is not None:
            channels.close()


_KEPT: ContextVar[Kept | None] = ContextVar("kept", default=None)


@contextmanager
def channels_for(cluster_id: int, keyring: Keyring | None) -> Iterator[Channels]:
    """Provide connections for one request to the nodes: from the thread's pool, or else temporary ones."""
    kept = _KEPT.get()
    source = closing(Channels(cluster_id, keyring)) if kept is None else kept.lent(cluster_id, keyring)
    with source as channels:
        yield channels
