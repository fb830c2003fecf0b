"""A cluster of the last release with a `Replicated` class is upgraded node by node, under the load of a released client."""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.compatibility import agenda
from tests.compatibility.released_versions import LATEST, NEW, ROOT, old_cluster
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.measuring import size
from zraft import Client

NODES = ("n1", "n2", "n3")


class Nodes:
    """Runs each node, and a client, with the code of a version of their own."""

    def __init__(self, cluster: Cluster, old: Path) -> None:
        self.cluster, self.old, self.config = cluster, old, cluster.directory / "cluster.yaml"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._booked = cluster.place / "booked"
        shutil.copy(agenda.__file__, cluster.directory)
        cluster.environment |= {"ZRAFT_MACHINES": '{agenda: "agenda:Agenda"}', "ZRAFT_STORAGE_SNAPSHOT_BYTES": "65536"}
        for node in NODES:
            self.start(node, old)

    def spawn(self, name: str, code: Path, *words: str, **streams: object) -> None:
        environment = self.cluster.environment | {"PYTHONPATH": str(code)}
        process = subprocess.Popen([sys.executable, *words], cwd=self.cluster.place, env=environment, **streams)
        self.processes[name] = self.cluster.adopt(process)
        self.cluster.pids.add(process.pid)

    def start(self, node: str, code: Path) -> None:
        quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
        self.spawn(node, code, "-m", "zraft", "node", "run", "--id", node, "--config", str(self.config), **quiet)

    def restart(self, node: str) -> None:
        self.processes[node].terminate()
        assert self.processes[node].wait(30) == 0
        self.start(node, ROOT)
        eventually(f"{node} follows", lambda: any(row["node"] == node and row["leader"] for row in self.status()), 60)
        self.goes_on()

    def status(self) -> list[dict]:
        return json.loads(self.cluster.run("status", "--json", code=None, **NEW).stdout or '{"nodes": []}')["nodes"]

    def warnings(self) -> list[str]:
        """Return the warnings, without those of slow calls, which depend on the load of the host."""
        return [text for row in self.status() for text in row["warnings"] if "keep each call below" not in text]

    def begin_load(self) -> None:
        with self._booked.open("w") as output:
            program = str(self.cluster.directory / "agenda.py")
            self.spawn("client", self.old, program, str(self.config), stdin=subprocess.PIPE, stdout=output)
        self.goes_on()

    def booked(self) -> int:
        return len(self._booked.read_text().split())

    def goes_on(self) -> None:
        """Wait for enough calls that each node takes a snapshot."""
        wanted, client = self.booked() + 100, self.processes["client"]
        eventually("calls go on", lambda: self.booked() >= wanted or client.poll() is not None, 90)
        assert client.poll() is None

    def end_load(self) -> None:
        self.processes["client"].stdin.close()
        assert self.processes["client"].wait(60) == 0

    def check(self) -> None:
        """Check that nodes agree and have each booking."""
        assert self.cluster.run("verify", **NEW).stdout.startswith("all 3 nodes agree")
        assert not self.cluster.run("events", "--kind", "difference", **NEW).stdout
        with Client(self.config, timeout_s=30) as client:
            meetings, _ = client.machine(agenda.Agenda).every()
        assert meetings == [agenda.meeting(each, len(meetings)) for each in range(len(meetings))]


@contextmanager
def released_nodes() -> Iterator[Nodes]:
    with old_cluster("zk", LATEST) as (cluster, code):
        cluster.run("cluster", "down")
        nodes = Nodes(cluster, code)
        nodes.begin_load()
        yield nodes
        for node in NODES:
            nodes.processes[node].terminate()
        assert [nodes.processes[node].wait(30) for node in NODES] == [0, 0, 0]


@pytest.mark.processes
@pytest.mark.timeout(400)
def test_class_is_upgraded_under_load_without_an_alarm() -> None:
    with released_nodes() as nodes:
        for node in (*NODES, *size(NODES[:1], NODES)):  # To the new version, and once more for the replay.
            nodes.restart(node)
            assert not nodes.warnings()
            nodes.check()
        nodes.end_load()
        with Client(nodes.config, timeout_s=30) as client:
            assert len(client.machine(agenda.Agenda).every()[0]) == nodes.booked()
