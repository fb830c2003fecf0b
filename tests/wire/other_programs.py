"""Programs other than zraft that answer at a node's port."""

import socket
import threading
from contextlib import ExitStack, closing, contextmanager

import zmq

from zraft.keys import as_bytes
from zraft.wire import sockets

ANSWER = b"HTTP/1.1 400 Bad Request\r\nContent-Length: 1800\r\n\r\n" + b"<p>Bad Request</p>" * 100


@contextmanager
def web_server(endpoint, keyring=None):
    """Answer each connection, and keep it open; yield a function that counts the answers."""
    host, _, port = endpoint.removeprefix("tcp://").rpartition(":")
    answered = []
    ends = threading.Event()

    def serve():
        while not ends.is_set():
            try:
                connection = stack.enter_context(server.accept()[0])
            except TimeoutError:
                continue
            connection.sendall(ANSWER)
            answered.append(connection)

    with socket.create_server((host, int(port))) as server, ExitStack() as stack:
        server.settimeout(0.02)
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield lambda: len(answered)
        finally:
            ends.set()
            thread.join()


@contextmanager
def wrong_socket(endpoint, keyring=None):
    """Bind a PUSH socket with the cluster's key; yield a function that counts the connections that have ended."""
    ended = []

    def count():
        ended.extend(sockets.reports(monitor))
        return len(ended)

    with zmq.Context() as context, context.socket(zmq.PUSH) as server:
        if keyring is not None:
            server.set(zmq.CURVE_SECRETKEY, as_bytes(keyring.own.secret))
            server.set(zmq.CURVE_SERVER, 1)
        with closing(sockets.monitor(server, zmq.EVENT_DISCONNECTED)) as monitor:
            server.bind(endpoint)
            try:
                yield count
            finally:
                server.disable_monitor()
