"""A name whose addresses a test chooses, and nodes at several addresses of this machine; all without root.

The answers for the name are in a file. As a program, this module runs zraft with that name server.
"""

import os
import random
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import zmq

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.ports import free_port
from tests.support.sandbox import clean_environment, kill_all
from zraft import config
from zraft.discovery.members import node_of
from zraft.wire import names
from zraft.wire.codec import REQUEST_KINDS, Codec
from zraft.wire.requests import Hello, Outcome, Reply

NAME = "nodes.test"
CLUSTER = 0xC1
_ANSWERS, _LISTEN = "LC_NAME_SERVER", "LC_LISTEN"


def address(host):
    """Return the address for a number; leave an address as it is."""
    return f"127.0.33.{host}" if isinstance(host, int) else host


def look_up(name):
    """Answer from the file, and never ask a real name server."""
    while (text := Path(os.environ[_ANSWERS]).read_text()) == "silent":
        time.sleep(0.01)
    if name != NAME or not text:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    addresses, _, limit = text.partition("/")
    return tuple(random.sample(addresses.split(), int(limit)) if limit else addresses.split())


class Name:
    """The name, and the processes that use it."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.port = free_port("0.0.0.0")
        while [free_port("0.0.0.0"), free_port("0.0.0.0")] != [self.port + 1, self.port + 2]:
            self.port = free_port("0.0.0.0")
        self.variables = {
            "ZRAFT_DISCOVERY_DNS": NAME,
            "ZRAFT_DISCOVERY_PORT": str(self.port),
            "ZRAFT_SECURITY_PLAIN_TEXT": "true",
            _ANSWERS: str(place / "answers"),
        }
        self.nodes: dict[str, subprocess.Popen] = {}
        self._processes: list[subprocess.Popen] = []
        self.has()

    def has(self, *hosts, limit: int = 0) -> None:
        """Give the name these addresses; without any it does not exist. With a `limit`, each answer has so many, by chance."""
        (self.place / "new").write_text(" ".join(map(address, hosts)) + (f"/{limit}" if limit else ""))
        (self.place / "new").replace(self.place / "answers")

    def is_silent(self) -> None:
        self.has("silent")

    def endpoint(self, host, offset: int = 1) -> str:
        return names.with_address(f":{self.port + offset}", address(host))

    @contextmanager
    def greeter(self, host, node: str, cluster_id: int = CLUSTER, *, delay_s: float = 0, **more) -> Iterator[None]:
        """Answer each `Hello` at an address, and refuse other requests."""
        ended, codec = threading.Event(), Codec(cluster_id, node, 1)

        def serve() -> None:
            while not ended.is_set():
                if listener.poll(10) and not ended.wait(delay_s):
                    client, *frames = listener.recv_multipart()
                    request = codec.of_sender(frames).decode(frames, REQUEST_KINDS).message
                    outcome = Outcome.DONE if isinstance(request, Hello) else Outcome.REFUSED
                    hello = {"node": node, "nodes": {}, "discovery": NAME} | more
                    listener.send_multipart([client, *codec.encode(Reply(request.id, outcome, hello))])

        with zmq.Context() as context, context.socket(zmq.ROUTER) as listener:
            listener.set(zmq.LINGER, 0)
            listener.set(zmq.IPV6, int(":" in address(host)))
            listener.bind(self.endpoint(host))
            thread = threading.Thread(target=serve)
            thread.start()
            try:
                yield
            finally:
                ended.set()
                thread.join()

    def start(self, *words: str, output: str, **variables: str) -> subprocess.Popen:
        """Start zraft; both its streams go to the file `output`."""
        with (self.place / output).open("ab") as file:
            process = subprocess.Popen(
                [sys.executable, "-m", __name__, *words],
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                cwd=self.place,
                env=clean_environment(self.place) | self.variables | variables,
            )
        self._processes.append(process)
        return process

    def said(self, output: str) -> str:
        return (self.place / output).read_text()

    def says(self, output: str, text: str) -> None:
        eventually(lambda: f"{text!r} in {self.said(output)}", lambda: text in self.said(output))

    def run(self, *words: str, code: int = 0, **variables: str) -> str:
        """Run a command, and return all that it has printed."""
        output = f"command{len(self._processes)}"
        assert self.start(*words, output=output, **variables).wait(PATIENCE_S) == code, self.said(output)
        return self.said(output)

    def start_nodes(self, *, initial_voters: str = "", cluster_id: int = CLUSTER, **hosts) -> None:
        """Start nodes at these addresses. Without founders, they join a cluster."""
        for node, host in hosts.items():
            words = ("node", node, address(host), initial_voters)
            self.nodes[node] = self.start(*words, output=node, ZRAFT_CLUSTER_ID=f"{cluster_id:016x}")

    def start_replica(self, host, *words: str, **variables: str) -> subprocess.Popen:
        """Start ``zraft node run`` at one address; its output is named after `host`."""
        return self.start("node", "run", *words, output=str(host), **{_LISTEN: address(host)}, **variables)

    def kill_nodes(self, *nodes: str) -> None:
        for node in nodes:
            self.nodes[node].kill()
            self.nodes.pop(node).wait()

    def close(self) -> None:
        self.has()
        kill_all(self.place)
        for process in self._processes:
            process.kill()
            process.wait()


def _run_node(node: str, host: str, initial_voters: str) -> int:
    """Run a node that listens at one address, so that several fit on this machine."""
    from zraft.node import server  # noqa: PLC0415 - commands start faster without it
    from zraft.node.reporting import log_sinks  # noqa: PLC0415 - commands start faster without it

    loaded = config.load(None)
    nodes = [node_of(loaded, each) for each in initial_voters.split()] or [node_of(loaded, node, join=True)]
    loaded = msgspec.structs.replace(loaded, nodes=tuple(nodes))
    log_sinks.configure(loaded, node, file=None, quiet=False)
    ends = [f"tcp://{host}:{loaded.discovery.port + offset}" for offset in range(3)]
    return server.run(loaded, node, listening=config.Node(node, *ends))


if __name__ == "__main__":
    from zraft.cli.main import run

    names.look_up = look_up
    if host := os.environ.get("LC_HOST"):
        socket.gethostname = lambda: host
    if _LISTEN in os.environ:
        from zraft.node import identical

        identical.all_addresses = lambda: os.environ[_LISTEN]
    sys.exit(_run_node(*sys.argv[2:]) if sys.argv[1] == "node" and sys.argv[2] != "run" else run())
