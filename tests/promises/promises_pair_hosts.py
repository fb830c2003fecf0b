"""Three joined hosts on loopback that run a pair of hooks. Each has its own supervisor, and may have its own version."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.promises.promises_joined import listen
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.sandbox import ROOT, children

HOSTS = ("a", "b", "c")
START = 'touch $ZRAFT_NODE.up; echo "start $ZRAFT_NODE" >> record'
STOP = 'if [ -e $ZRAFT_NODE.up ]; then sleep {stop_s}; rm $ZRAFT_NODE.up; echo "stop $ZRAFT_NODE" >> record; fi'


class PairHosts:
    """The hosts. The hooks append ``start HOST`` and ``stop HOST`` to `record`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.record = cluster.place / "record"
        self.code = dict.fromkeys(HOSTS, ROOT)
        """The source that the next commands of each host run."""

    def on(self, host: str, *words: str, code: int | None = 0) -> str:
        """Run a command on a host; return its output."""
        return self.cluster.run(*words, code=code, ZRAFT_DIR=host, PYTHONPATH=str(self.code[host])).stdout

    def start(self, stop_s: float = 0) -> None:
        """Start all hosts, with a service that takes so long to stop. The first one has the service."""
        self.record.touch()
        pair = ["--cwd", ".", "--leader-mode", "oneshot", "--leader-script", START]
        pair += ["--follower-script", STOP.format(stop_s=stop_s)]
        first, *others = HOSTS
        said = self.on(first, "init", "--json", "--id", first, *listen(), *pair)
        token = json.loads(said[said.index("{") :])["token"]
        for host in others:
            self.on(host, "join", token, "--id", host, *listen(), *pair)
        self.holder()

    def restart(self, host: str, source: Path) -> None:
        """Stop a host's node, start it with the code in `source`, and wait until the cluster is whole."""
        self.on(host, "cluster", "down")
        self.code[host] = source
        self.on(host, "cluster", "up", "--detach")
        self.holder()

    def check_that_starts_and_stops_alternate(self) -> None:
        """Check that the service has moved, and has each time stopped before it started again."""
        events = self.events()
        started = [each.removeprefix("start ") for each in events[::2]]
        assert len(started) > 1
        assert events == [f"{event} {host}" for host in started for event in ("start", "stop")][:-1]

    def events(self) -> list[str]:
        return self.record.read_text().splitlines()

    def holder(self) -> str:
        """Wait until all nodes are up, and the service runs on their leader; return that host."""

        def settled() -> str | None:
            said = self.on(HOSTS[0], "status", code=None)
            found = re.search(r"Leader: (\w+) .*3 of 3 nodes up; tolerates 1 failure", said)
            return found[1] if found and self.events()[-1:] == [f"start {found[1]}"] else None

        return eventually(lambda: f"the service runs on the leader: {self.events()}", settled)

    def processes(self, host: str) -> list[int]:
        """Return the supervisor of a host, and its descendants."""
        supervisor = Cluster(self.cluster.sandbox, self.cluster.place / host).supervisor()
        return [supervisor, *children(supervisor, recursive=True)]


@contextmanager
def pair_hosts() -> Iterator[PairHosts]:
    """Yield hosts that are not started yet; kill their processes after the block."""
    with temporary_cluster("zp") as cluster:
        yield PairHosts(cluster)
