"""A service that hooks start and stop, on hosts of which some run version 0.18 and some this version."""

import json
import os
from collections.abc import Iterator
from subprocess import CompletedProcess

import pytest

from tests.cluster.cluster_rig import Cluster, temporary_cluster
from tests.compatibility.released_versions import NEW, V0_18, unpack
from tests.support.awaiting import eventually
from tests.support.ports import free_ports_in_a_row

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

START = "mkdir up/$ZRAFT_NODE; ls up | xargs >> starts"
STOP = "if [ -e up/$ZRAFT_NODE ]; then sleep 1; rmdir up/$ZRAFT_NODE; fi"
"""It is slow, so that a start which does not wait for it finds two copies."""
PAIR = ("--cwd", ".", "--leader-mode", "oneshot", "--leader-script", START, "--follower-script", STOP)


class MixedCluster:
    """The hosts `old` and `third` with version 0.18, and `new` with this version. Each has its own supervisor."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        old_code = {"PYTHONPATH": str(unpack(V0_18, cluster.place / "code"))}
        self._code = {"old": old_code, "new": NEW, "third": old_code}

    def on(self, host: str, *words: str, code: int | None = 0) -> CompletedProcess[str]:
        """Run a command on a host, with the version of that host."""
        return self._cluster.run(*words, code=code, ZRAFT_DIR=host, **self._code[host])

    def start(self) -> None:
        """Start all hosts. `third` only votes, so that each failover changes the version."""
        (self._cluster.place / "up").mkdir()
        port = free_ports_in_a_row(3)
        flags = {
            host: (*PAIR, "--id", host, "--listen", f"tcp://127.0.35.{number}:{port}")
            for number, host in enumerate(self._code, start=1)
        }
        said = self.on("old", "init", "--json", *flags["old"]).stdout
        token = json.loads(said[said.index("{") :])["token"]
        for host in ("new", "third"):
            self.on(host, "join", token, *flags[host])
        self.await_health()
        self.on("new", "member", "drain", "third")

    def await_health(self) -> None:
        eventually("the status is OK", lambda: self.on("new", "status", "--strict", code=None).returncode == 0)

    def starts(self) -> list[str]:
        """Return, for each run of the leader hook, the hosts on which the service was up at its end."""
        return (self._cluster.place / "starts").read_text().splitlines()

    def copies(self) -> list[str]:
        return os.listdir(self._cluster.place / "up")

    def fail_over(self, host: str, successor: str) -> None:
        """Kill the node of a host, and wait until the service has moved and the node is back."""
        assert self.copies() == [host]
        self.on(host, "cluster", "kill", host)
        eventually(f"the service is on {successor}", lambda: self.copies() == [successor])
        self.await_health()

    def refusal_of_restart(self, host: str) -> str:
        """Return why ``job restart`` is refused on a host; check that it has changed nothing."""
        before = self.starts(), self.copies()
        refusal = self.on(host, "job", "restart", code=2).stderr
        assert (self.starts(), self.copies()) == before
        return refusal


@pytest.fixture
def hosts() -> Iterator[MixedCluster]:
    with temporary_cluster("zx") as cluster:
        made = MixedCluster(cluster)
        made.start()
        yield made


def test_pair_fails_over_and_restarts_between_versions(hosts: MixedCluster) -> None:
    assert "old needs zraft 0.19" in hosts.refusal_of_restart("new")

    hosts.fail_over("old", "new")
    assert "needs the command of zraft 0.19" in hosts.refusal_of_restart("old")
    before = hosts.starts()
    hosts.on("new", "job", "restart", "--watch", "0")
    assert hosts.starts() == [*before, *hosts.copies()]

    hosts.on("new", "leader", "--transfer", "new")  # A restart may move the job.
    eventually("the service is on new", lambda: hosts.copies() == ["new"])
    hosts.await_health()
    hosts.fail_over("new", "old")
    assert {*hosts.starts()} == {"old", "new"}
