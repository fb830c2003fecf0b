"""A second connection to a peer, on which heartbeats overtake long messages.

On a slow network, one long entry takes longer than an election timeout, and heartbeats behind it would cost the
leadership. But a leader whose entries do not get through at all must lose it. So heartbeats overtake only while the
main connection, which carries the entries, still delivers data.

A connection that stalls is replaced, and the new one carries short messages at first. On a path that drops long
packets, that would keep the leader alive for ever. So a replacement that stalls too is not replaced as quickly.
"""

import time
from math import inf

import zmq

from zraft.wire import addressing, sockets
from zraft.wire.link import ConnectionWatch

LOOK_EVERY_S = 0.05
"""The minimum interval between reads of TCP statistics. Under load, each round of reads has a heartbeat."""
REPLACEMENT_TIMEOUTS = 4
"""How long after a break the main connection counts as a replacement, as a multiple of `patience_s`."""


class HeartbeatLane:
    """A second connection to one peer, on which heartbeats overtake long messages.

    `first` is the main connection, and `second` the one for heartbeats. The second is not used while the main one has
    delivered none of its pending data for `patience_s`.
    """

    def __init__(self, second: ConnectionWatch, first: ConnectionWatch, patience_s: float) -> None:
        self._socket = second.socket
        self._second = second
        self._main = first
        self._patience_s = patience_s
        self._checked_at = 0.0
        self._advanced_at = 0.0
        """When the main connection last delivered data, or had none pending."""
        self._delivered = 0
        """How many bytes the main connection had delivered at the last check."""
        self._broken_at = -inf
        """When the main connection last broke."""
        self._is_usable = False
        """Whether heartbeats may take the second connection."""
        self._has_broken = False
        """Whether the main connection has broken since the last call of `take_break`."""
        self._delays_replacement = False
        """Whether the main connection is kept for longer than usual, although it stalls."""

    @property
    def refusal(self) -> str:
        """Why the peer refuses this node's handshake; empty if it accepts it, or does not answer."""
        return self._main.failures.refusal

    @property
    def absent_since(self) -> float | None:
        """Since when the main connection is missing; None if it exists."""
        return self._main.absent_since

    def send(self, frames: list[bytes]) -> bool:
        """Send a heartbeat; return False if it must take the main connection instead."""
        self.look()
        try:
            if self._is_usable:
                sockets.send(self._socket, frames)
        except zmq.Again:
            return False
        return self._is_usable

    def take_break(self) -> bool:
        """Return whether the main connection has broken since the last call, so that messages may be lost."""
        has_broken = self._has_broken
        self._has_broken = False
        return has_broken

    def renew(self) -> None:
        """Reconnect if the peer's address has changed. Called about once a second, also without heartbeats."""
        self.look()
        addressing.renew_peer(self._socket)

    def close(self) -> None:
        """Close the heartbeat connection. Must come before the main connection is closed."""
        self._main.close()
        self._second.close()
        self._socket.close(0)

    def look(self) -> None:
        """Check that the main connection still delivers data, and reconnect after failed handshakes."""
        now = time.monotonic()
        if now < self._checked_at + LOOK_EVERY_S:
            return
        self._main.renew()
        self._second.renew()
        # The reports of the socket say whether the connection has broken.
        if self._main.take_reports():
            self._has_broken = True
            self._broken_at = now
        traffic = self._main.traffic()
        if traffic.bytes_delivered != self._delivered or not traffic.is_waiting:
            self._advanced_at = now
        self._checked_at = now
        self._delivered = traffic.bytes_delivered
        self._is_usable = traffic.bytes_delivered > 0 and now < self._advanced_at + self._patience_s
        # The first condition means that the main connection has just advanced.
        if self._advanced_at == now and self._delays_replacement:
            self._delay_replacement(False)
        elif not self._delays_replacement and self._stalls_again(now):
            self._delay_replacement(True)

    def _stalls_again(self, now: float) -> bool:
        """Return whether a replacement of the main connection stalls, although heartbeats have got through since."""
        stalled_s = now - self._advanced_at
        patience_s = self._patience_s
        if stalled_s < patience_s / 2 or self._advanced_at > self._broken_at + REPLACEMENT_TIMEOUTS * patience_s:
            return False
        # Has the peer acknowledged heartbeats in the second half of the stall? The factor turns seconds into ms.
        return self._second.traffic().since_acknowledgement_ms < 1_000 * stalled_s / 2

    def _delay_replacement(self, delays: bool) -> None:
        self._delays_replacement = delays
        self._main.delay_replacement(delays)
