"""Leads a connection that speaks HTTP/2 to grpcio, which can listen only on a socket of its own.

That is a Unix socket. The near end of each tunnel has a name, by which a call finds who has connected. A call from any other
name is refused, so this socket lets nobody past TLS or the users.
"""

import asyncio
import secrets
import socket
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, NamedTuple, cast

from loguru import logger

from zraft.system.unixsockets import has_abstract_names

UNREAD_S = 180.0
"""How long a client may take nothing from its connection. grpcio gives up on it after as long, but cannot tell a full tunnel."""


class Peer(NamedTuple):
    """The client of a tunnel."""

    certificate: Any
    reached_at: str


class Tunnels:
    """The tunnels of one gateway.

    Attributes
    ----------
    target : str
        Where grpcio must listen.
    peers : dict
        By the name that grpcio gives as the peer of a call.
    """

    def __init__(self) -> None:
        self._directory = ExitStack()
        self._is_abstract = has_abstract_names()
        """Then a gateway needs no directory to write to, and leaves nothing behind."""
        self._place = "zraft-"
        if not self._is_abstract:
            self._place = f"{self._directory.enter_context(tempfile.TemporaryDirectory())}/"
        self._address, self.target = self._new_name()
        self.peers: dict[str, Peer] = {}
        self._opening: set[asyncio.Task[None]] = set()
        self._outer: set[_Half] = set()
        self._has_shrunk = asyncio.Event()

    def _new_name(self) -> tuple[str, str]:
        """Return an address for a socket, and how grpcio writes it."""
        name = self._place + secrets.token_hex(8)
        return (f"\0{name}", f"unix-abstract:{name}") if self._is_abstract else (name, f"unix:{name}")

    def take_over(self, outer: asyncio.Transport, first: bytes) -> None:
        """Take a connection from its protocol, with the bytes that have arrived."""
        address, name = self._new_name()
        host, port, *_ = outer.get_extra_info("sockname")
        self.peers[name] = Peer(
            outer.get_extra_info("peercert"), f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        )
        half = _Half(None, on_end=lambda: self._forget(name, half))
        self._outer.add(half)
        outer.pause_reading()
        outer.set_protocol(half)
        half.connection_made(outer)
        task = asyncio.create_task(self._open(half, address, first))
        self._opening.add(task)
        task.add_done_callback(self._opening.remove)

    def _forget(self, name: str, half: "_Half") -> None:
        del self.peers[name]
        self._outer.remove(half)
        self._has_shrunk.set()

    async def _open(self, half: "_Half", address: str, first: bytes) -> None:
        outer = half.transport
        try:
            inner, inner_half = await asyncio.get_running_loop().create_unix_connection(
                lambda: _Half(half), sock=self._connected(address)
            )
        except OSError as error:
            logger.warning("a connection for gRPC is refused: {}", error)
            outer.abort()
            return
        if outer.is_closing():
            inner_half.other = None
            inner.close()
            return
        half.other = inner_half
        inner.write(first)
        outer.resume_reading()

    def _connected(self, address: str) -> socket.socket:
        with ExitStack() as on_error:
            end = on_error.enter_context(socket.socket(socket.AF_UNIX))
            end.setblocking(False)
            end.bind(address)
            end.connect(self._address)
            on_error.pop_all()
        return end

    def abort(self) -> None:
        """Close all connections at once."""
        for half in [*self._outer]:
            half.transport.abort()

    async def wait_closed(self) -> None:
        """Wait until no connection is left, so that all have what grpcio has sent last."""
        while self._outer:
            self._has_shrunk.clear()
            await self._has_shrunk.wait()

    def close(self) -> None:
        """Remove the directory of the names, if there is one."""
        self._directory.close()


class _Half(asyncio.BufferedProtocol):
    """Writes what it reads to the other side, and has that side wait while its own is slow."""

    _buffer = memoryview(bytearray(256 << 10))
    """For all connections: each read is passed on before the next. Otherwise asyncio would allocate one for each read."""

    transport: asyncio.Transport

    def __init__(self, other: "_Half | None", on_end: Callable[[], object] | None = None) -> None:
        self.other, self._on_end = other, on_end
        self._unread: asyncio.TimerHandle | None = None
        """Runs while its own side does not take what was written."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    @property
    def _onward(self) -> asyncio.Transport | None:
        """The other side, while that is open."""
        return None if self.other is None or self.other.transport.is_closing() else self.other.transport

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        if (onward := self._onward) is not None:
            onward.write(bytes(self._buffer[:nbytes]))

    def pause_writing(self) -> None:
        self._begin_to_wait()
        if (onward := self._onward) is not None:
            onward.pause_reading()

    def resume_writing(self) -> None:
        if (onward := self._onward) is not None:
            self._stop_waiting()
            onward.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_waiting()
        other, self.other = self.other, None
        if other is not None:
            other._end()
        if self._on_end is not None:
            self._on_end()
            self._on_end = None

    def _end(self) -> None:
        """Close its own side once that has taken the rest, since the other has ended."""
        self.other = None
        if not self.transport.is_closing():
            self._begin_to_wait()
            self.transport.close()

    def _begin_to_wait(self) -> None:
        self._unread = self._unread or asyncio.get_running_loop().call_later(UNREAD_S, self.transport.abort)

    def _stop_waiting(self) -> None:
        if self._unread is not None:
            self._unread.cancel()
            self._unread = None
