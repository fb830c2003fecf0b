"""Closes new connections of clients and monitors before the process runs out of open files.

Without a free file, ZeroMQ aborts the process when the next client connects, and the log cannot begin another segment.
"""

import socket as sockets
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import zmq

from zraft.wire.sockets import monitor, reports

RESERVE = 1_024
"""Files that are kept free for the node itself and for a burst of connections, but at most half of all."""
CLOSE_AFTER_S = 1.0
"""How long a connection beyond the limit stays open. Clients connect again at once, which takes processor time."""
WARN_EVERY_S = 60.0


class RareWarning:
    """Rate-limits a warning to once per `WARN_EVERY_S`, however many sockets raise it."""

    def __init__(self, warn: Callable[[str], Any]) -> None:
        self._warn = warn
        self._again_at = 0.0
        self._lock = threading.Lock()

    def __call__(self, line: str) -> None:
        """Warn, unless there was a warning just before."""
        with self._lock:
            now = time.monotonic()
            if now < self._again_at:
                return
            self._again_at = now + WARN_EVERY_S
        self._warn(line)


class ConnectionLimit:
    """Closes new connections of a listening socket when the process nears `files_max` open files.

    It has its own thread: a burst of connections must not wait for the event loop. The sockets of a node share `warn`.
    """

    def __init__(self, socket: zmq.Socket[bytes], files_max: int, warn: RareWarning) -> None:
        self._socket = socket
        self._files_max = files_max
        self._reserve = min(RESERVE, files_max // 2)
        self._warn = warn
        self.connections = 0
        """The number of open connections."""
        self._excess: dict[int, float] = {}
        """When to close which descriptors, the earliest first."""
        self._events = monitor(socket, zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED | zmq.EVENT_MONITOR_STOPPED)
        self._thread = threading.Thread(target=self._run, name="connections", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop watching. Must come before the socket is closed."""
        self._socket.disable_monitor()
        self._thread.join()

    def _run(self) -> None:
        with self._events, suppress(zmq.ZMQError):  # The context is closed if the node could not start.
            while self._take_events():
                self._close_excess()
                # Wait for the next event, but at most until the earliest excess connection must be closed.
                due_s = next(iter(self._excess.values())) - time.monotonic() if self._excess else None
                self._events.poll(None if due_s is None else max(0, int(due_s * 1_000) + 1))

    def _take_events(self) -> bool:
        """Process all new and ended connections; return False when the watch has ended."""
        for event, descriptor in reports(self._events):  # Without a pause: ZeroMQ accepts connections quickly.
            if event == zmq.EVENT_MONITOR_STOPPED:
                return False
            if event == zmq.EVENT_DISCONNECTED:
                self.connections -= 1
                self._excess.pop(descriptor, None)  # A peer's connection may get its number next.
                continue
            self.connections += 1
            self._accepted(descriptor)
            self._close_excess()
        return True

    def _close_excess(self) -> None:
        """Close the connections beyond the limit whose time is over."""
        now = time.monotonic()
        while self._excess:
            descriptor, due = next(iter(self._excess.items()))
            # Only a few excess connections may stay open, since new ones can come faster than this thread runs.
            if due > now and len(self._excess) <= self._reserve // 16:
                break
            del self._excess[descriptor]
            _close(descriptor)

    def _accepted(self, descriptor: int) -> None:
        """Schedule a new connection for closing, if it is beyond the limit."""
        # The system gives each file the lowest free number. So a high one shows how many are open.
        if descriptor < self._files_max - self._reserve:
            return
        now = time.monotonic()
        self._excess.pop(descriptor, None)  # Drop the deadline of an earlier connection with this descriptor.
        self._excess[descriptor] = now + CLOSE_AFTER_S
        self._warn(
            f"too many connections: closing new ones, since this node may open {self._files_max} files; close idle"
            " clients, or raise the limit (ulimit -Hn, or LimitNOFILE= of systemd)"
        )


def _close(descriptor: int) -> None:
    """End a connection of ZeroMQ, whose I/O thread then closes the descriptor."""
    with suppress(OSError):  # It may be closed by now.
        connection = sockets.socket(sockets.AF_UNIX, sockets.SOCK_STREAM, fileno=descriptor)
        try:
            connection.shutdown(sockets.SHUT_RDWR)
        finally:
            connection.detach()
