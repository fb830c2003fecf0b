"""The connections of a gateway, below HTTP: limits their number, and ends those whose clients stop reading.

An `Accepted` sits between the socket and HTTP. Towards the socket it is an asyncio protocol, and towards HTTP/1.1 or
HTTP/2 it is an asyncio transport. Its subclass in `tls_connection` adds TLS.
"""

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Any, cast

from zraft.gateway.accounts import Accounts

CONNECTIONS_MAX = 2_000
"""How many connections the gateway has at most."""
UNREAD_S = 30.0
"""How long an HTTP/1.1 client may read nothing while data waits for it."""
CHECK_S = 1.0
"""How often the timeouts of all connections are checked."""
GATHERED_BYTES_MAX = 64 << 10
"""Once this much has been written in one turn of the event loop, it is sent at once."""
_TOO_MANY = b"too many connections; try again later\n"
_REFUSAL = (
    b"HTTP/1.1 503 Service Unavailable\r\ncontent-type: text/plain\r\ncontent-length: %d\r\nconnection: close\r\n\r\n%b"
)


class Connections:
    """All connections of one gateway. `accounts` judges each, unless it is None."""

    def __init__(self, accounts: Accounts | None = None) -> None:
        self.accounts = accounts
        self.open: set[Accepted] = set()
        self.in_handshake: dict[Accepted, None] = {}
        """The open connections that have not completed their TLS handshake, the oldest first."""
        self._is_check_due = False
        """Whether the next call of `_check_timeouts` is scheduled."""

    def admit(self, connection: Accepted) -> bool:
        """Count a new connection; return False if there are too many.

        At the limit, the oldest unfinished handshake is aborted instead. So strangers that connect and send nothing
        cannot lock out a client with a certificate.
        """
        if len(self.open) >= CONNECTIONS_MAX and self.in_handshake:
            oldest = next(iter(self.in_handshake))
            self.forget(oldest)
            oldest.abort()
        if len(self.open) >= CONNECTIONS_MAX:
            return False
        self.open.add(connection)
        if not self._is_check_due:
            self._check_timeouts()
        return True

    def forget(self, connection: Accepted) -> None:
        """Stop counting a connection."""
        self.open.discard(connection)
        self.in_handshake.pop(connection, None)

    def _check_timeouts(self) -> None:
        """Check all connections, and repeat that as long as there are any."""
        self._is_check_due = bool(self.open)
        if self._is_check_due:
            asyncio.get_running_loop().call_later(CHECK_S, self._check_timeouts)
        now = time.monotonic()
        for connection in [*self.open]:
            connection.look(now)


class Accepted(asyncio.Protocol, asyncio.Transport):
    """One connection in plain text; also a `budget.Outlet`.

    `speak` is a factory for the protocol with which the connection begins.

    Attributes
    ----------
    refusal : str
        Why the gateway does not trust its client; see `accounts`. The protocol gets no data until that is known.
    gathers : bool
        Whether what is written waits for the next turn of the event loop. The headers and the body of an answer then
        share one system call, and wake the client only once.
    unread_s : float
        How long its client may read nothing while data waits for it.
    on_look : callable or None
        Lets the protocol check its own timeouts. It is called with the current time every `CHECK_S`.
    """

    def __init__(self, connections: Connections, speak: Callable[[], asyncio.Protocol]) -> None:
        self._connections = connections
        self._protocol_factory = speak
        self._protocol: asyncio.Protocol | None = None
        self.refusal = ""
        self._judging: asyncio.Task[None] | None = None
        """Runs while the refusal is not known."""
        self._held = b""
        """What has arrived meanwhile."""
        self.gathers = True
        self._gathered = bytearray()
        """What has been written in this turn of the event loop."""
        self.unread_s = UNREAD_S
        self.on_look: Callable[[float], None] | None = None
        self._unsent = 0
        """The size of the write buffer at the last check."""
        self._progress_at = time.monotonic()
        """When that size last changed, or was 0."""

    # -- towards the socket --------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the protocol, or refuse the connection if there are too many."""
        self._socket = cast(asyncio.Transport, transport)
        if not self._connections.admit(self):
            self._refuse()
            return
        accounts = self._connections.accounts
        refusal = "" if accounts is None else accounts.refusal_of(transport)
        if isinstance(refusal, str):
            self.refusal = refusal
        else:
            self._judging = asyncio.create_task(self._await_refusal(refusal))
        self._begin()

    async def _await_refusal(self, refusal: Coroutine[Any, Any, str]) -> None:
        self.refusal = await refusal
        self._judging = None
        held = self._held
        self._held = b""
        if held and self._protocol is not None:
            self.resume_reading()
            self._protocol.data_received(held)

    def _begin(self) -> None:
        self._protocol = self._protocol_factory()
        self._protocol.connection_made(self)

    def _refuse(self) -> None:
        self._socket.write(_REFUSAL % (len(_TOO_MANY), _TOO_MANY))
        self._socket.close()

    def data_received(self, data: bytes) -> None:
        """Pass on what has arrived."""
        if self._judging is not None:
            self._held += data
            self.pause_reading()
        elif self._protocol is not None:
            self._protocol.data_received(data)

    def eof_received(self) -> None:
        """Send what has been written, since the socket closes now."""
        self._send_gathered()

    def pause_writing(self) -> None:
        """Tell the protocol that the client lags."""
        if self._protocol is not None:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        """Tell the protocol that the client has read."""
        self._progress_at = time.monotonic()
        if self._protocol is not None:
            self._protocol.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell the protocol, and let go of it."""
        self._connections.forget(self)
        protocol = self._protocol
        self._protocol = None
        self.on_look = None
        if protocol is not None:
            protocol.connection_lost(exc)

    def look(self, now: float) -> None:
        """Check the timeouts; `Connections` calls this every `CHECK_S`."""
        unsent = self._socket.get_write_buffer_size()
        # An empty write buffer, or one whose size has changed, counts as progress of the client.
        if not unsent or unsent != self._unsent:
            self._unsent = unsent
            self._progress_at = now
        if now >= self._progress_at + self.unread_s:
            self.abort()
        elif self.on_look is not None:
            self.on_look(now)

    def stalled_s(self) -> float:
        """Return for how long the client has read none of the data that waits for it."""
        return time.monotonic() - self._progress_at if self._unsent else 0.0

    def cut_off(self) -> None:
        """Abort the connection, which drops the unsent data."""
        self.abort()

    # -- towards the protocol ------------------------------------------------------------------------------------------

    def get_protocol(self) -> asyncio.BaseProtocol:
        """Return the protocol; this connection itself while there is none."""
        return self._protocol or self

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Go on with another protocol."""
        self._protocol = cast(asyncio.Protocol, protocol)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return what the socket knows, but not the socket: uvicorn then takes the addresses that are known already."""
        return default if name == "socket" else self._socket.get_extra_info(name, default)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Send bytes, unless the connection has ended."""
        is_first = not self._gathered
        self._gathered += data
        if not self.gathers or len(self._gathered) >= GATHERED_BYTES_MAX:
            self._send_gathered()
        elif is_first:
            asyncio.get_running_loop().call_soon(self._send_gathered)

    def _send_gathered(self) -> None:
        data = self._gathered.take_bytes()
        if data and not self._socket.is_closing():
            self._socket.write(data)

    def get_write_buffer_size(self) -> int:
        """Return how many bytes the kernel has not taken yet."""
        return len(self._gathered) + self._socket.get_write_buffer_size()

    def pause_reading(self) -> None:
        """Stop reading."""
        if not self._socket.is_closing():
            self._socket.pause_reading()

    def resume_reading(self) -> None:
        """Go on reading."""
        if not self._socket.is_closing():
            self._socket.resume_reading()

    def is_closing(self) -> bool:
        """Return whether it has ended, or is ending."""
        return self._socket.is_closing()

    def close(self) -> None:
        """End it once the client has all that was sent."""
        self._send_gathered()
        self._socket.close()

    def abort(self) -> None:
        """End it at once."""
        self._send_gathered()
        self._socket.abort()
