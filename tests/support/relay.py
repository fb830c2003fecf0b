"""A relay between programs and the client sockets of a cluster, which can cut them off from each other."""

import socket
import threading
from contextlib import suppress
from pathlib import Path

from zraft.config import Config


class Relay:
    """Has a socket in `directory` for the client socket of each node."""

    def __init__(self, directory: Path, config: Config) -> None:
        self.cut = threading.Event()
        self._sockets: list[socket.socket] = []
        directory.mkdir()
        for node in config.nodes:
            real = Path(node.client.removeprefix("ipc://"))
            listener = socket.socket(socket.AF_UNIX)
            listener.bind(str(directory / real.name))
            listener.listen()
            self._sockets.append(listener)
            threading.Thread(target=self._accept, args=(listener, str(real)), daemon=True).start()
        mount = 'mount --bind "$1" "$2" && shift 2 && exec "$@"'
        self.command = ["unshare", "--mount", "sh", "-c", mount, "sh", str(directory), str(real.parent)]
        """Runs the command that follows, as root. It sees these sockets in place of those of the nodes, so it cannot learn
        another way to a node."""

    def close(self) -> None:
        """Accept no more connections, and close those that are open."""
        for each in self._sockets:
            with suppress(OSError), each:
                each.shutdown(socket.SHUT_RDWR)

    def _accept(self, listener: socket.socket, real: str) -> None:
        with suppress(OSError):  # The relay was closed.
            while True:
                self._connect(listener.accept()[0], real)

    def _connect(self, near: socket.socket, real: str) -> None:
        far = socket.socket(socket.AF_UNIX)
        try:
            far.connect(real)
        except OSError:
            near.close()
            far.close()
            return
        self._sockets += near, far
        for pair in ((near, far), (far, near)):
            threading.Thread(target=self._pump, args=pair, daemon=True).start()

    def _pump(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):  # The other end has gone.
            while data := source.recv(1 << 16):
                if self.cut.is_set():
                    return  # Nothing arrives, and both ends stay open.
                target.sendall(data)
        if not self.cut.is_set():
            for end in (source, target):
                end.close()
