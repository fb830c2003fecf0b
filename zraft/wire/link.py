"""Tells a broken connection, a silent node and a slow network apart.

ZeroMQ says nothing of a message until all of it has arrived, which takes many seconds on a slow network. The kernel counts
the bytes, so a `ConnectionWatch` asks it.
"""

import itertools
from contextlib import ExitStack
from struct import Struct
from typing import NamedTuple

import zmq

from zraft.wire import sockets as frames
from zraft.wire.codec import REPLY_BYTES_MAX
from zraft.wire.sockets import Context, Socket, dealer

LINGER_MS = 500
"""How long ZeroMQ may still send messages after the socket is closed."""
ROUND_TRIP_MAX_S = 0.5
"""A connection on which nothing has arrived for so long counts as silent."""
FIRST_ANSWER_MAX_S = 5 * ROUND_TRIP_MAX_S
"""The handshakes of TCP and ZeroMQ, and then the first request, take up to five round trips."""
_LONG_BYTES = 2_048
"""More than the handshake and the heartbeats of ZeroMQ, which go on while a node hangs."""
_REPORT = Struct("=Hi")
"""The first frame of an event of a socket: its kind, and the descriptor (zmq_socket_monitor(3))."""
_numbers = itertools.count()


class Traffic(NamedTuple):
    """What the kernel knows about a TCP connection."""

    packets_under_way: int = 0
    since_data_ms: int = 1 << 32
    since_acknowledgement_ms: int = 1 << 32
    bytes_delivered: int = 0
    bytes_received: int = 0
    bytes_unsent: int = 0

    @property
    def is_waiting(self) -> bool:
        """Whether anything is not delivered yet."""
        return bool(self.packets_under_way or self.bytes_unsent)


class ConnectionWatch:
    """Follows the connections of a socket, which must not have begun to connect to its `endpoint` yet."""

    def __init__(self, socket: Socket, endpoint: str) -> None:
        self.socket = socket
        self._descriptor: int | None = None
        """Of the present TCP connection; it belongs to ZeroMQ."""
        self._before = Traffic()
        self._was_sending = False
        self.monitor: Socket = socket.context.socket(zmq.PAIR)
        """Readable when `take_reports` has something to do."""
        self.monitor.set(zmq.RCVHWM, 0)  # An idle client reads no reports, and a full queue would stop ZeroMQ's thread.
        address = f"inproc://link-{next(_numbers)}"
        socket.monitor(address, zmq.EVENT_DISCONNECTED | (zmq.EVENT_CONNECTED if frames.is_tcp(endpoint) else 0))
        self.monitor.connect(address)

    def take_reports(self) -> bool:
        """Return whether a connection has broken since the last call: answers to earlier requests will not arrive then."""
        has_broken = False
        while frames.waits(self.monitor):
            kind, descriptor = _REPORT.unpack(frames.receive(self.monitor)[0])
            has_broken |= kind == zmq.EVENT_DISCONNECTED
            self._descriptor = descriptor if kind == zmq.EVENT_CONNECTED else None
            self._before = Traffic()
        return has_broken

    def until_silent_s(self) -> float:
        """Return in how many seconds the connection counts as silent if nothing more arrives; 0 if it does now."""
        self.take_reports()
        return max(0.0, ROUND_TRIP_MAX_S - self.traffic().since_data_ms / 1_000)

    def is_transferring(self) -> bool:
        """Return whether a long message has advanced since the last call, in either direction, and may still be under way."""
        if self.take_reports():
            return False
        before, now = self._before, self.traffic()
        recent_ms = ROUND_TRIP_MAX_S * 1_000
        receives = now.bytes_received - before.bytes_received > _LONG_BYTES and now.since_data_ms < recent_ms
        has_sent = now.bytes_delivered - before.bytes_delivered > _LONG_BYTES
        sends = has_sent and now.packets_under_way > 0 and now.since_acknowledgement_ms < recent_ms
        has_just_finished = has_sent and self._was_sending  # The node needs its usual time from then on.
        self._before, self._was_sending = now, sends
        return receives or sends or has_just_finished

    def traffic(self) -> Traffic:
        """Return what the kernel knows about the connection of the last `take_reports`; no traffic if there is none."""
        if self._descriptor is None:
            return Traffic()
        from zraft.system.traffic import traffic_of  # noqa: PLC0415 - commands need it only for a late answer

        return Traffic(*traffic_of(self._descriptor))

    def close(self) -> None:
        """Stop watching."""
        self.socket.disable_monitor()
        self.monitor.close(linger=0)


class Link(ConnectionWatch):
    """A socket for the requests to one node, with its watch; the parameters are those of `dealer`."""

    def __init__(
        self,
        context: Context,
        endpoint: str,
        *,
        wait_for_connection: bool = True,
        linger_ms: int = LINGER_MS,
        addressee: str | None = None,
    ) -> None:
        self.addressee = addressee
        with ExitStack() as on_error:

            def watch(socket: Socket) -> None:
                socket.set(zmq.MAXMSGSIZE, REPLY_BYTES_MAX)
                ConnectionWatch.__init__(self, socket, endpoint)
                on_error.callback(self.monitor.close, 0)

            dealer(
                context,
                endpoint,
                wait_for_connection=wait_for_connection,
                linger_ms=linger_ms,
                prepare=watch,
                addressee=addressee,
            )
            on_error.pop_all()

    def close(self) -> None:
        """Close the sockets."""
        super().close()
        self.socket.close()
