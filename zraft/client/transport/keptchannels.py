"""Connections for the questions of `status`. A command opens them for one question; a gateway keeps them.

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
"""How long a kept connection waits for a node that has answered the question before."""
UNANSWERED_S = 10.0
"""After how long without an answer a kept connection is replaced."""
UNUSED_S = 600.0
"""After how long without a question it is closed: its node may have left the cluster."""


class Channels:
    """The connections of one asker at a time. With `patience_s`, a node that is not known to be silent gets so long."""

    def __init__(self, cluster_id: int, keyring: Keyring | None, patience_s: float = 0.0) -> None:
        self.purpose = _purpose(cluster_id, keyring)
        self._connector, self._patience_s = Connector("survey", cluster_id, keyring), patience_s
        self._open: dict[tuple[NodeId, str], Channel] = {}
        self._asked_at: dict[tuple[NodeId, str], float] = {}
        self._silent_since: dict[tuple[NodeId, str], float] = {}

    def to(self, node: NodeId, endpoint: str) -> tuple[Channel, float]:
        """Return a connection that is about to be asked, and for how long at least to wait for its answer."""
        key, now = (node, endpoint), monotonic()
        if (channel := self._open.get(key)) is not None:
            channel.read_reports()
            if [*channel.replies()]:  # It was only late.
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
        """Close the connections that nobody has asked for long."""
        for key in [key for key, at in self._asked_at.items() if monotonic() > at + UNUSED_S]:
            del self._asked_at[key]
            self._silent_since.pop(key, None)
            self._open[key].read_reports()
            self._open.pop(key).close()

    def close(self) -> None:
        """Close all."""
        for channel in self._open.values():
            channel.read_reports()  # ZeroMQ's thread may wait for room to report.
        self._connector.close()


def _purpose(cluster_id: int, keyring: Keyring | None) -> object:
    return cluster_id, keyring and (keyring.own.public, keyring.servers)


class Kept:
    """The connections of all threads that have called `use`."""

    def __init__(self) -> None:
        self._idle: deque[Channels] = deque()

    def use(self) -> None:
        """Let the questions of this thread use these connections."""
        _KEPT.set(self)

    @contextmanager
    def lent(self, cluster_id: int, keyring: Keyring | None) -> Iterator[Channels]:
        """Give those that were used last. An error may be due to them, so it closes them."""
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
        """Close those that are not in use."""
        while (channels := self._take()) is not None:
            channels.close()


_KEPT: ContextVar[Kept | None] = ContextVar("kept", default=None)


@contextmanager
def channels_for(cluster_id: int, keyring: Keyring | None) -> Iterator[Channels]:
    """Give the connections for one question."""
    kept = _KEPT.get()
    with closing(Channels(cluster_id, keyring)) if kept is None else kept.lent(cluster_id, keyring) as channels:
        yield channels
