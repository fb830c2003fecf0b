"""One HTTP/1.1 connection of the gateway, with limits that stop a slow or endless sender early.

uvicorn implements the protocol, but limits neither the size of headers nor the time that they may take. It also loses
the body of a request that offers an upgrade to another protocol.

A connection that begins with the preface of HTTP/2 is for gRPC, and is handed over to `Http2Server`.
"""

import asyncio
from typing import Any, cast

import httptools
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from zraft.gateway.accepted import Accepted
from zraft.gateway.etcd.http2 import PREFACE, Http2Server

HEADERS_BYTES_MAX = 64 << 10
"""Size of the first line, the headers and the trailers of a request, together."""
HEADERS_S = 10.0
"""How long a client may take to send the headers."""
_TOO_LONG = f"the headers have over {HEADERS_BYTES_MAX:,} bytes"
_INVALID = "this is no valid request of HTTP/1.1"
_ANSWERS = {
    400: b"400 Bad Request",
    408: b"408 Request Timeout",
    431: b"431 Request Header Fields Too Large",
}


class Connection(HttpToolsProtocol):
    """Refuses headers that are too large or too slow.

    The base class provides `parser`, which calls the ``on_*`` methods, and `cycle`, which is the current request
    with its answer. `cycle` is None before the first request.
    """

    def __init__(self, *arguments: Any, http2: Http2Server | None = None, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self._http2 = http2
        """None once it is clear that the connection speaks HTTP/1.1."""
        self._first = b""
        """The bytes that have arrived while the protocol is not clear yet."""
        self._timer: asyncio.TimerHandle | None = None
        """Runs until the headers of the next request are complete."""
        self._headers_bytes = 0
        """The size of the headers and trailers of this request that are complete."""
        self._pending_bytes = 0
        """Bytes received since the parser's last output. The parser buffers a header until it is complete."""
        self._is_in_body = False
        """Whether a request has been passed on, and its end has not arrived."""

    @property
    def waits_for_client(self) -> bool:
        """Whether the client has not sent all of a request, or has not read all that was sent."""
        return self._is_in_body or self.transport.is_closing() or self.transport.get_write_buffer_size() > 0

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Begin to wait for the first request."""
        super().connection_made(transport)
        certificate = transport.get_extra_info("peercert")
        self.app_state = {**self.app_state, "certificate": certificate, "connection": transport}
        self._wait_for_headers()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the timeout for the headers."""
        self._stop_waiting()
        super().connection_lost(exc)

    def data_received(self, data: bytes | memoryview) -> None:
        """Take in what has arrived, within the limits."""
        if self.transport.is_closing():
            return
        if self._http2 is not None:
            data = self._first = self._first + data
            if data.startswith(PREFACE):
                self._stop_waiting()
                self.connections.discard(self)
                self._http2.take_over(cast(Accepted, self.transport), data)
            if PREFACE.startswith(data[: len(PREFACE)]):  # It was handed over, or may still turn out to be HTTP/2.
                return
            self._http2 = None
            self._first = b""
        self._unset_keepalive_if_required()
        self._pending_bytes += len(data)
        self._parse(bytes(data))
        is_between_requests = self.cycle is None or self.cycle.response_complete
        if is_between_requests and self._timer is None:  # Most headers arrive in one piece, and need no timer.
            self._wait_for_headers()
        if self._pending_bytes > HEADERS_BYTES_MAX:
            self._refuse(431, _TOO_LONG)

    def _parse(self, data: bytes) -> None:
        """Feed the parser, which calls the ``on_*`` methods below.

        The parser stops after the headers of a request that offers another protocol, as ``curl --http2`` and Java do
        with ``Upgrade: h2c``. A new parser then gets the same request without the offer.
        """
        while data and not self.transport.is_closing():
            try:
                self.parser.feed_data(data)
                data = b""
            except httptools.HttpParserUpgrade as stop:
                method = self.parser.get_method()
                version = self.parser.get_http_version().encode()
                if method == b"CONNECT":  # The parser stops at CONNECT even without an offer.
                    self._refuse(400, _INVALID)
                lines = [b"%b: %b\r\n" % (name, value) for name, value in self.headers if name != b"upgrade"]
                parsed_bytes = stop.args[0]
                data = b"%b %b HTTP/%b\r\n%b\r\n%b" % (method, self.url, version, b"".join(lines), data[parsed_bytes:])
                self.parser = httptools.HttpRequestParser(self)
            except httptools.HttpParserError:
                self._refuse(400, _INVALID)

    def on_message_begin(self) -> None:
        """Start counting the headers of a new request."""
        self._headers_bytes = 0
        super().on_message_begin()

    def on_header(self, name: bytes, value: bytes) -> None:
        """Count a header or a trailer. A trailer is dropped, since access was decided without it."""
        self._headers_bytes += len(name) + len(value)
        if not self._is_in_body:
            super().on_header(name, value)

    def on_headers_complete(self) -> None:
        """Pass the request on, unless it is refused or will be parsed again."""
        self._check_size()
        if self.transport.is_closing() or self.parser.should_upgrade():
            return
        self._stop_waiting()
        super().on_headers_complete()
        self._pending_bytes = 0
        self._is_in_body = True

    def on_body(self, body: bytes) -> None:
        """Pass a part of the body on."""
        if self._is_in_body:
            self._pending_bytes = 0
            super().on_body(body)

    def on_message_complete(self) -> None:
        """Tell the application that the body is complete, unless its trailers are too large."""
        self._check_size()
        if self._is_in_body and not self.transport.is_closing():
            self._pending_bytes = 0
            self._is_in_body = False
            super().on_message_complete()

    def _check_size(self) -> None:
        """Refuse large headers that have arrived in one piece with their end."""
        if len(self.url) + self._headers_bytes > HEADERS_BYTES_MAX:
            self._refuse(431, _TOO_LONG)

    def _wait_for_headers(self) -> None:
        self._timer = self.loop.call_later(
            HEADERS_S, self._refuse, 408, f"the headers were not complete after {HEADERS_S:g} s"
        )

    def _stop_waiting(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _refuse(self, code: int, reason: str) -> None:
        """Answer without the application, and close the connection."""
        self._stop_waiting()
        if self.transport.is_closing():
            return
        if (
            self.cycle is not None
            and self.cycle.response_started
            and (self._is_in_body or not self.cycle.response_complete)
        ):
            self.transport.close()  # This request has its answer already, or another answer is half sent.
            return
        text = f"{reason}\n".encode()
        head = b"HTTP/1.1 %b\r\ncontent-type: text/plain\r\ncontent-length: %d\r\nconnection: close\r\n\r\n"
        self.transport.write(head % (_ANSWERS[code], len(text)) + text)
        self.transport.close()
