"""Runs a cluster with a gateway, and sends it requests as programs do."""

import http.client
import json
import signal
import subprocess
from contextlib import ExitStack
from typing import Any, NamedTuple

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from tests.support.pipes import read_lines
from tests.support.sandbox import ZRAFT


class Answer(NamedTuple):
    """What a gateway has answered."""

    code: int
    headers: dict[str, str]
    """The names are in lower case."""
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)


class Gateway:
    """A gateway process of the cluster `clusters`, started with the options `words`."""

    def __init__(self, clusters: Cluster, *words: str, **environment: str) -> None:
        self.clusters = clusters
        self.lines: list[str] = []
        """What it has printed."""
        self.process = subprocess.Popen(
            [*ZRAFT, "gateway", *(() if "--listen" in words else ("--listen", "127.0.0.1:0")), *words],
            cwd=clusters.place,
            env=clusters.environment | environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        clusters.adopt(self.process)
        self.reader = read_lines(self.process, self.lines.append)
        with ExitStack() as on_error:
            on_error.callback(self.process.kill)
            line = eventually(
                "it tells its address", lambda: next((x for x in self.lines if x.startswith("gateway: ")), None)
            )
            on_error.pop_all()
        self.url: str = line.split()[-1]
        self.host, port = self.url.rpartition("//")[2].rsplit(":", 1)
        self.port = int(port)

    def ask(self, method: str, path: str, body: Any = None, **headers: str) -> Answer:
        """Send one request; `body` is text, bytes, or else sent as JSON."""
        connection = http.client.HTTPConnection(self.host, self.port, timeout=PATIENCE_S)
        try:
            named = {name.replace("_", "-"): value for name, value in headers.items()}
            if body is not None and not isinstance(body, str | bytes):
                body, named = json.dumps(body), {"Content-Type": "application/json"} | named
            connection.request(method, path, body, named)
            answer = connection.getresponse()
            text = answer.read().decode()
            return Answer(answer.status, {name.lower(): value for name, value in answer.getheaders()}, text)
        finally:
            connection.close()

    def get(self, path: str, **headers: str) -> Answer:
        return self.ask("GET", path, **headers)

    def post(self, path: str, body: Any = None, **headers: str) -> Answer:
        return self.ask("POST", path, body, **headers)

    def end(self, number: int = signal.SIGTERM) -> int:
        """Send a signal; return the exit code."""
        self.process.send_signal(number)
        return self.process.wait(PATIENCE_S)
