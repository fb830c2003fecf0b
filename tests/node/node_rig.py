"""Real node processes of one cluster, and a minimal client without retries or failover."""

import json
import signal
import subprocess
import time
from itertools import count
from pathlib import Path
from typing import Any

import msgspec
import zmq

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.contexts import KeepingContext
from tests.support.ports import free_port
from tests.support.sandbox import ZRAFT, clean_environment, kill_all, processes_of
from zraft import config
from zraft.wire.codec import REPLY_KINDS, Codec
from zraft.wire.requests import OpenSession, Outcome, Reply, StatusRequest

ENDS = ("peer", "client", "events")


class NodeProcess:
    """A process `zraft node run`, and its output."""

    def __init__(self, rig: NodeRig, id: str, *options: str, wrapper: tuple[str, ...] = (), **environment: str) -> None:
        self.id, self._rig = id, rig
        self.out = rig.place / f"{id}.{next(rig.numbers)}.out"
        self.err = self.out.with_suffix(".err")
        command = [*wrapper, *ZRAFT, "node", "run", "--id", id, "--config", str(rig.file), *options]
        with self.out.open("wb") as out, self.err.open("wb") as err:
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                cwd=rig.place,
                env=clean_environment(rig.place) | environment,
                start_new_session=True,
            )

    @property
    def pid(self) -> int:
        return self.process.pid

    def signal(self, number: int) -> None:
        self.process.send_signal(number)

    def ended(self, within_s: float = PATIENCE_S) -> int:
        """Wait for the exit; return the exit code."""
        return self.process.wait(within_s)

    def said(self) -> list[str]:
        """Return the lines on standard error."""
        return self.err.read_text().splitlines()

    def printed(self, text: str) -> str:
        """Wait for a log line that contains `text`, and return it."""

        def found() -> str | None:
            assert self.process.poll() is None or text in self.out.read_text(), f"it ended first: {self.said()}"
            return next((line for line in self.out.read_text().splitlines() if text in line), None)

        return eventually(f"{text!r} in the log of {self.id}", found)


class NodeRig:
    """A cluster's configuration file, its node processes, and a client."""

    def __init__(self, place: Path, kind: str = "ipc", nodes: int = 3, **sections: dict[str, Any]) -> None:
        self.place = place
        self.numbers = count(1)
        self.ids = [f"n{number}" for number in range(1, nodes + 1)]
        self.file = place / "cluster.yaml"
        self.document = {
            "nodes": [{"id": id, **{end: self._endpoint(kind, id, end) for end in ENDS}} for id in self.ids],
            "storage": {"segment_bytes": 1 << 20},
            "hooks": {"grace_ms": 300, "timeout_ms": 2_000},
            **({} if kind == "ipc" else {"security": {"plain_text": True}}),
            **sections,
        }
        self.write()
        self.nodes: dict[str, NodeProcess] = {}
        self._all: list[NodeProcess] = []
        self.context = KeepingContext()
        self._requests = count(1)
        self._clients: dict[str, zmq.Socket[bytes]] = {}

    def _endpoint(self, kind: str, id: str, end: str) -> str:
        if kind == "ipc":
            return f"ipc://{id}.{end}"
        host = "[::1]" if kind == "tcp6" else "127.0.0.1"
        return f"tcp://{host}:{free_port(host.strip('[]'))}"

    def write(self) -> None:
        """Write the configuration file."""
        self.file.write_text(json.dumps(self.document))
        self.config = config.load(self.file, env={})

    # -- nodes ---------------------------------------------------------------------------------------------------------

    def start(self, id: str, *options: str, wrapper: tuple[str, ...] = (), **environment: str) -> NodeProcess:
        """Start a node without waiting for it; `wrapper` comes before its command."""
        self.nodes[id] = NodeProcess(self, id, *options, wrapper=wrapper, **environment)
        self._all.append(self.nodes[id])
        return self.nodes[id]

    def up(self) -> str:
        """Start all nodes that are not running; return the leader once all follow it."""
        for id in self.ids:
            if id not in self.nodes or self.nodes[id].process.poll() is not None:
                self.start(id)
        return self.settled()

    def settled(self) -> str:
        """Wait until all running nodes have the same leader and applied index; return the leader."""

        def found() -> str | None:
            running = [id for id, node in self.nodes.items() if node.process.poll() is None]
            statuses = [status for id in running if (status := self.status(id)) is not None]
            views = {(status["leader"], status["term"], status["last_applied"]) for status in statuses}
            if len(statuses) < len(running) or len(views) != 1:
                return None
            ((leader, _, applied),) = views
            return leader if applied else None

        return eventually("a leader that all nodes follow", found)

    def left(self) -> list[int]:
        """Return all running processes that were started here, directly or indirectly."""
        return processes_of(self.place)

    def destroy(self) -> None:
        """Kill the running nodes; all other processes must exit with them."""
        for client in self._clients.values():
            client.close(0)
        self.context.destroy(0)
        for node in self._all:
            if node.process.poll() is None:
                node.signal(signal.SIGKILL)
                node.ended()
        try:
            eventually("nothing is left of the nodes", lambda: not self.left(), within_s=5)
        finally:
            kill_all(self.place)

    # -- its client ----------------------------------------------------------------------------------------------------

    @property
    def codec(self) -> Codec:
        return Codec(self.config.cluster_id, "client", 7)

    def ask(self, id: str, request: Any, batch: bytes | None = None, within_s: float = 1.0) -> Reply | None:
        """Send a request to a node; return its reply, or None if none arrives in time."""
        if id not in self._clients:
            client = self._clients[id] = self.context.socket(zmq.DEALER)
            client.set(zmq.RECONNECT_IVL, 20)
            client.set(zmq.IPV6, 1)
            client.connect(self.config.node(id).client)
        client, number = self._clients[id], next(self._requests)
        client.send_multipart(self.codec.encode(msgspec.structs.replace(request, id=number), batch))
        deadline = time.monotonic() + within_s
        while client.poll(max(0, int(1_000 * (deadline - time.monotonic())))):
            reply = self.codec.decode(client.recv_multipart(), REPLY_KINDS).message
            if reply.id == number:
                return reply
        return None

    def status(self, id: str, log: int = 0, within_s: float = 1.0) -> dict[str, Any] | None:
        reply = self.ask(id, StatusRequest(0, log), within_s=within_s)
        return None if reply is None else reply.result

    def open_session(self, leader: str) -> int:
        reply = self.ask(leader, OpenSession(0), within_s=PATIENCE_S)
        assert reply is not None and reply.outcome == Outcome.DONE
        return int(reply.result)
