"""Waits for ZeroMQ sockets and file descriptors, with few system calls.

`zmq.Poller` asks every socket for its state before and after each wait, and each question takes three system calls.
But a ZeroMQ socket has a descriptor that becomes readable when its state may have changed (option ZMQ_FD). So `Poller`
waits for descriptors alone, and asks only the sockets whose descriptor has become readable.

There is a trap: each call on a socket, sending included, may consume the signal of its descriptor.
So the user of a socket calls `touched` after sending a message, and after reading unless the socket was found empty.
"""

import select
from typing import Protocol

import zmq

from zraft.wire.sockets import Socket, waits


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
        """Record that a socket was used, so that it is checked for messages before the next wait."""
        self._unsure.add(socket)

    def poll(self, timeout_ms: int) -> set[Source]:
        """Wait until something can be read, for `timeout_ms` at most; return the sources to read.

        Now and then a socket among them has no message.
        """
        ready: set[Source] = set()
        while self._unsure:
            if waits(socket := self._unsure.pop()):
                ready.add(socket)
        for fd, _ in self._poll.poll(0 if ready else timeout_ms):
            ready.add(self._sources[fd])
        return ready
