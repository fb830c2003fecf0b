"""A placeholder server for ``zraft gateway --wait``.

Until the gateway has its configuration and its cluster, this tells clients what it is waiting for.
"""

import asyncio
import html
import json
import socket
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import TracebackType
from typing import Any, Self

from zraft.gateway.accounts import Accounts
from zraft.gateway.settings import Settings
from zraft.gateway.tls import Tls

REQUEST_S = 10.0
"""How long a client may be silent."""
_LOOK_S = 0.05
"""How often the serving thread checks whether it should end."""
_PAGE = """<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">\
<meta http-equiv="refresh" content="2">
<meta name="color-scheme" content="light dark"><title>zraft: waiting</title>
<body style="font-family: system-ui, sans-serif; max-width: 44em; margin: 3em auto; padding: 0 1em">
<h1>zraft is waiting</h1><p>{}</p></body></html>
"""
_TO_STRANGERS = "the gateway has no cluster yet; its log says why"


class WaitingRoom(ThreadingHTTPServer):
    """Serves the gateway's socket during a ``with`` block. The socket stays open, so no client is refused afterwards.

    Attributes
    ----------
    reason : str
        What the gateway waits for. Only a client that the gateway trusts without a password is told.
    """

    def __init__(self, listener: socket.socket, settings: Settings) -> None:
        super().__init__(("", 0), _Handler, bind_and_activate=False)
        # Serve the gateway's own socket, in place of the one that the base class has made.
        self.socket.close()
        self.socket = listener
        self.reason = _TO_STRANGERS
        self._settings = settings
        self.tls = None if settings.certificate is None else Tls(settings).context

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(_LOOK_S,), name="waiting room", daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.shutdown()

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Answer one connection. A client that goes, or speaks something else, just loses it."""
        request.settimeout(REQUEST_S)
        try:
            with request if self.tls is None else self.tls.wrap_socket(request, server_side=True) as end:
                super().finish_request(end, client_address)
        except OSError:
            return

    def trusts(self, connection: socket.socket) -> bool:
        """Return whether a client may know the `reason`. The accounts of the configuration are not known yet."""
        if not self._settings.checks_accounts:
            return self._settings.users is None
        with closing(Accounts(self.socket, self._settings.accounts, self._settings.command)) as accounts:
            refusal = accounts.refusal_of(_AsTransport(connection))
            return not (refusal if isinstance(refusal, str) else asyncio.run(refusal))


class _AsTransport(asyncio.BaseTransport):
    """A socket in the form that `Accounts` takes."""

    def __init__(self, end: socket.socket) -> None:
        super().__init__({"socket": end, "sockname": end.getsockname(), "peername": end.getpeername()})

    def is_closing(self) -> bool:
        return False


class _Handler(BaseHTTPRequestHandler):
    server: WaitingRoom

    def do_GET(self) -> None:
        reason = self.server.reason if self.server.trusts(self.connection) else _TO_STRANGERS
        if self.command in ("GET", "HEAD") and self.path == "/":
            code = 200
            kind = "text/html; charset=utf-8"
            body = _PAGE.format(html.escape(reason))
        else:
            code = 200 if self.path == "/livez" else 503
            kind = "application/json"
            body = json.dumps({"error": reason})
        self.send_response(code)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(encoded := body.encode(errors="replace"))))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else encoded)

    do_HEAD = do_POST = do_PUT = do_DELETE = do_GET

    def log_message(self, format: str, *arguments: Any) -> None:
        """Do nothing, since the gateway has no access log."""
