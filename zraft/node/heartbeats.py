"""A second connection to a peer, on which heartbeats overtake long messages.

On a slow network, one long entry takes longer than an election timeout, and heartbeats behind it would cost the
leadership. But a leader whose entries do not get through at all must lose it. So heartbeats overtake only while the
first connection advances.
"""

import time

import zmq

from zraft.wire import addressing, sockets
from zraft.wire.link import ConnectionWatch

LOOK_EVERY_S = 0.05
"""The minimum interval between reads of TCP statistics. Under load, each round of reads has a heartbeat."""


class HeartbeatLane:
    """A second connection to one peer, on which heartbeats overtake long messages.

    It is not used while the main connection, `first`, has delivered none of its pending data for `patience_s`.
    """

    def __init__(self, second: ConnectionWatch, first: ConnectionWatch, patience_s: float) -> None:
        self._socket, self._second, self._first, self._patience_s = second.socket, second, first, patience_s
        self._looked_at = self._advanced_at = 0.0
        self._delivered = 0
        self._is_open = self._has_broken = False

    @property
    def refusal(self) -> str:
        """Why the peer refuses this node's handshake; empty if it accepts it, or does not answer."""
        return self._first.failures.refusal

    @property
    def absent_since(self) -> float | None:
        """Since when the main connection is missing; None if it exists."""
        return self._first.absent_since

    def send(self, frames: list[bytes]) -> bool:
        """Send a heartbeat; return False if it must take the main connection instead."""
        self.look()
        try:
            if self._is_open:
                sockets.send(self._socket, frames)
        except zmq.Again:
            return False
        return self._is_open

    def take_break(self) -> bool:
        """Return whether the main connection has broken since the last call, so that messages may be lost."""
        has_broken, self._has_broken = self._has_broken, False
        return has_broken

    def renew(self) -> None:
        """Reconnect if the peer's address has changed. Called about once a second, also without heartbeats."""
        self.look()
        addressing.renew_peer(self._socket)

    def close(self) -> None:
        """Close the heartbeat connection. Must come before the main connection is closed."""
        self._first.close()
        self._second.close()
        self._socket.close(0)

    def look(self) -> None:
        """Check that the main connection still delivers data, and reconnect after failed handshakes."""
        now = time.monotonic()
        if now < self._looked_at + LOOK_EVERY_S:
            return
        self._first.renew()
        self._second.renew()
        self._has_broken |= self._first.take_reports()
        traffic = self._first.traffic()
        if traffic.bytes_delivered != self._delivered or not traffic.is_waiting:
            self._advanced_at = now
        self._looked_at, self._delivered = now, traffic.bytes_delivered
        self._is_open = traffic.bytes_delivered > 0 and now < self._advanced_at + self._patience_s
