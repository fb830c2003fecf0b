"""A placeholder server for ``zraft gateway --wait``.

Until the gateway has its configuration and its cluster, this tells clients what it is waiting for.
"""

import html
import json
import socket
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import TracebackType
from typing import Any, Self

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
        What the gateway waits for. A gateway with users hides this, because no password is checked here.
    """

    def __init__(self, listener: socket.socket, settings: Settings) -> None:
        super().__init__(("", 0), _Handler, bind_and_activate=False)
        # Serve the gateway's own socket, in place of the one that the base class has made.
        self.socket.close()
        self.socket = listener
        self.reason = _TO_STRANGERS
        self.has_users = settings.users is not None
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
        except (ssl.SSLError, ConnectionError, TimeoutError):
            return


class _Handler(BaseHTTPRequestHandler):
    server: WaitingRoom

    def do_GET(self) -> None:
        reason = _TO_STRANGERS if self.server.has_users else self.server.reason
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
