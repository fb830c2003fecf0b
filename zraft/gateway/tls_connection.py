"""A connection with TLS, on the memory interface of the `ssl` module.

The event loop's own TLS is not used. It would hide a connection until its handshake is complete, give it a buffer of
256 KiB, and end a failed handshake without the alert that tells the client why.
"""

import asyncio
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from zraft.gateway.accepted import Accepted, Connections
from zraft.gateway.tls import Tls

HANDSHAKE_S = 10.0
"""How long a handshake may take, from the accept on."""
_SLICE_BYTES = 32 << 10
"""OpenSSL gets at most this much at a time, because its buffers never shrink."""


class TlsConnection(Accepted):
    """Encrypts and decrypts. Its protocol begins after the handshake."""

    def __init__(self, connections: Connections, speak: Callable[[], asyncio.Protocol], tls: Tls) -> None:
        super().__init__(connections, speak)
        self._tls = tls
        self._accepted_at = time.monotonic()
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._session: ssl.SSLObject | None = None
        """Made with the first bytes, so that a silent connection costs next to nothing."""
        self._is_open = False
        """Whether the handshake is complete."""
        self._has_failed = False
        """Whether the handshake has failed. The socket then stays open, so that the client can read the alert."""

    def _begin(self) -> None:
        self._connections.in_handshake[self] = None

    def _refuse(self) -> None:
        self._socket.abort()

    def data_received(self, data: bytes) -> None:
        """Go on with the handshake, and pass on what can be decrypted."""
        if self._has_failed or self.is_closing():
            return
        # The last argument selects the server's side of the handshake.
        session = self._session = self._session or self._tls.context.wrap_bio(self._incoming, self._outgoing, True)
        plain: list[bytes] = []
        has_ended = False
        try:
            for at in range(0, len(data), _SLICE_BYTES):
                self._incoming.write(data[at : at + _SLICE_BYTES])
                has_ended = has_ended or self._decrypt(session, plain)
        except ssl.SSLError as error:
            self._fail(error)
            return
        self._flush()
        if plain:
            super().data_received(b"".join(plain))
        if has_ended:
            self.close()

    def _decrypt(self, session: ssl.SSLObject, plain: list[bytes]) -> bool:
        """Append all that can be decrypted to `plain`; return whether the client has closed the TLS session."""
        with suppress(ssl.SSLWantReadError):
            if not self._is_open:
                session.do_handshake()
                self._is_open = True
                del self._connections.in_handshake[self]
                super()._begin()
            while self._incoming.pending or session.pending():
                plain.append(session.read(_SLICE_BYTES))
                if not plain[-1]:
                    return True
        return False

    def _fail(self, error: ssl.SSLError) -> None:
        """Send the alert for a TLS error, and end the connection."""
        self._flush()
        self._send_gathered()
        if self._is_open:
            self._socket.close()
            return
        self._has_failed = True
        self._tls.refused(self._peer, error)
        self._socket.write_eof()  # Closing would answer the client's next bytes with a reset, which hides the alert.

    def _flush(self) -> None:
        if self._outgoing.pending:
            super().write(self._outgoing.read())

    @property
    def _peer(self) -> str:
        """The client's address, for the log."""
        return str((self._socket.get_extra_info("peername") or ("a client",))[0])

    def eof_received(self) -> None:
        """Log a client that abandons its handshake. A port probe sends nothing, and is not logged."""
        super().eof_received()
        if self._session is not None and not (self._is_open or self._has_failed):
            self._tls.refused(self._peer, "the client has closed the connection; it may not trust --cert")

    def look(self, now: float) -> None:
        """Check the timeouts, including that of the handshake."""
        if self._is_open or now < self._accepted_at + HANDSHAKE_S:
            super().look(now)
            return
        if not self._has_failed:
            self._tls.refused(self._peer, f"it was not complete after {HANDSHAKE_S:g} s")
        self.abort()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Also return the client's certificate, and the context."""
        if self._session is not None and name in ("peercert", "sslcontext"):
            return self._session.getpeercert() if name == "peercert" else self._session.context
        return super().get_extra_info(name, default)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send bytes, unless the connection has ended."""
        assert self._session is not None, "a protocol begins after the handshake"
        rest = memoryview(data)
        encrypted = []
        while rest and not self.is_closing():
            # `write` returns how many bytes it has taken.
            rest = rest[self._session.write(rest[:_SLICE_BYTES]) :]
            encrypted.append(self._outgoing.read())
        super().write(b"".join(encrypted))

    def close(self) -> None:
        """Send TLS's closing alert, and close the connection without waiting for the client's."""
        if self._session is not None and self._is_open and not self.is_closing():
            with suppress(ssl.SSLError):  # `unwrap` raises because the client's alert has not arrived.
                self._session.unwrap()
            self._flush()
        super().close()
