"""A server for HTTP on a Unix socket, which stands in for a manager."""

import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingUnixStreamServer
from threading import Thread


@contextmanager
def serving(answer: Callable[[BaseHTTPRequestHandler, bytes], tuple[int, bytes]]) -> Iterator[Path]:
    """Give the path of a socket in a new directory. `answer` returns the status and the body for a request."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            status, body = answer(self, self.rfile.read(int(self.headers.get("Content-Length", 0))))
            with suppress(BrokenPipeError):  # A client need not wait.
                self.wfile.write(b"HTTP/1.0 %d %b\r\n\r\n%b" % (status, self.responses[status][0].encode(), body))

        do_POST = do_GET

    with tempfile.TemporaryDirectory(prefix="zm") as place, ThreadingUnixStreamServer(f"{place}/s", Handler) as server:
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield Path(place, "s")
        finally:
            server.shutdown()
            thread.join()
