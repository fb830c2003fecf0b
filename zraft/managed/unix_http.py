"""HTTP over a Unix socket, as Docker and supervisord speak it."""

import socket
from http.client import HTTPConnection


class UnixConnection(HTTPConnection):
    """A connection to the socket at `path`."""

    def __init__(self, path: str, timeout_s: float | None) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        """Open the socket."""
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)
