"""Waits for ZeroMQ sockets and file descriptors: `wait` for clients, and `Poller`, with few system calls, for nodes.

`zmq.Poller` asks every socket for its state before and after each wait, and each question takes three system calls.
But a ZeroMQ socket has a descriptor that becomes readable when its state may have changed (option ZMQ_FD). So `Poller`
waits for descriptors alone, and asks only the sockets whose descriptor has become readable.

There is a trap: each call on a socket, sending included, may take in the news of which its descriptor would have told.
So the user of a socket calls `touched` after sending a message, and after reading unless the socket was found empty.
"""

import math
import select
from collections.abc import Iterable
from typing import Protocol

import zmq

from zraft.wire.sockets import Socket, waits

IN, OUT = int(zmq.POLLIN), int(zmq.POLLOUT)
"""Plain numbers: combining the flags of an enumeration takes microseconds."""


def wait(sources: list[tuple[Socket | int, int]], timeout_s: float | None) -> dict[Socket | int, int]:
    """Wait until a socket or a descriptor has one of its flags, and return those that have. All of a client waits here."""
    return dict(zmq.zmq_poll(sources, -1 if timeout_s is None else max(0, math.ceil(timeout_s * 1_000))))


def readable(sources: Iterable[Socket | int], timeout_s: float | None) -> dict[Socket | int, int]:
    """Do the same as `wait`, for something to read."""
    return wait([(source, IN) for source in sources], timeout_s)


class Source(Protocol):
    """A socket, or an object with a descriptor that is readable when there is something to do."""

    def fileno(self) -> int:
        """Return the descriptor, always the same."""


class Poller:
    """Waits until something can be read."""

    def __init__(self) -> None:
        self._poll = select.poll()
        self._sources: dict[int, Source] = {}
        """What is waited for, by descriptor."""
        self._unsure: set[Socket] = set()
        """Sockets that may have messages although their descriptors say nothing."""

    def register(self, source: Source) -> None:
        """Wait for a source from now on."""
        fd = source.fileno()
        self._sources[fd] = source
        self._poll.register(fd, select.POLLIN)
        if isinstance(source, zmq.Socket):
            self._unsure.add(source)

    def unregister(self, socket: Socket) -> None:
        """Stop waiting for a socket, which must still be open."""
        fd = socket.fileno()
        del self._sources[fd]
        self._unsure.discard(socket)
        self._poll.unregister(fd)

    def touched(self, socket: Socket) -> None:
        """Ask this socket before the next wait."""
        self._unsure.add(socket)

    def poll(self, timeout_ms: int) -> set[Source]:
        """Wait until something can be read, for `timeout_ms` at most; return the sources to read.

        Now and then a socket among them has no message.
        """
        ready: set[Source] = {socket for socket in self._unsure if waits(socket)}
        self._unsure.clear()
        for fd, _ in self._poll.poll(0 if ready else timeout_ms):
            ready.add(self._sources[fd])
        return ready
