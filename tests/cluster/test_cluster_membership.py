"""`zraft cluster add` and `remove`, and `zraft member`, on real nodes under load."""

import json
import subprocess
import threading
from collections.abc import Iterator

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from tests.support.measuring import LOAD_PAUSE_S
from tests.support.sandbox import ZRAFT
from zraft import config
from zraft.client.client import Client
from zraft.errors import ZraftError

pytestmark = pytest.mark.processes


class Load:
    """Writes one key after another, and checks that all acknowledged ones are there."""

    def __init__(self, clusters: Cluster) -> None:
        self.client = Client(config.load(clusters.directory / "cluster.yaml", env={}), timeout_s=10)
        self.written = 0
        self.failures: list[ZraftError] = []
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._write)
        self._thread.start()

    def _write(self) -> None:
        while not self._ended.wait(LOAD_PAUSE_S):
            try:
                self.client.kv.put(f"key/{self.written:06}", str(self.written).encode())
            except ZraftError as error:
                self.failures.append(error)
                return
            self.written += 1

    def goes_on(self) -> None:
        """Wait until another key is written."""
        before = self.written
        eventually("writes go on", lambda: self.failures or self.written > before)
        assert not self.failures

    def check(self) -> None:
        """Stop writing; check that no write failed, and that all written keys are there."""
        self._ended.set()
        self._thread.join(PATIENCE_S)
        assert not self._thread.is_alive()
        assert self.failures == []
        assert self.written > 0
        entries = self.client.kv.list("key/")
        assert [entry.value for entry in entries] == [str(number).encode() for number in range(self.written)]

    def close(self) -> None:
        self._ended.set()
        self.client.close()
        self._thread.join(PATIENCE_S)


@pytest.fixture
def three(clusters: Cluster) -> Cluster:
    clusters.ready("--nodes", "3", "--leader-script", "/bin/true", "--follower-script", "/bin/true")
    return clusters


@pytest.fixture
def load(three: Cluster) -> Iterator[Load]:
    made = Load(three)
    yield made
    made.close()


def voters(clusters: Cluster) -> list[str]:
    """Wait until no membership change is in progress; return the voters."""

    def found() -> list[str] | None:
        known = json.loads(clusters.run("member", "list", "--json").stdout)
        return None if known["changing"] else [each["node"] for each in known["members"] if each["role"] == "voter"]

    return eventually("no change is under way", found)


def lines(clusters: Cluster, *words: str) -> list[str]:
    return clusters.run(*words).stdout.splitlines()


def test_cluster_grows_and_shrinks_under_load(three: Cluster, load: Load) -> None:
    told = lines(three, "cluster", "add", "2")
    assert [line.split(" (")[0] for line in told[:4:2]] == ["n4 started", "n5 started"]
    assert {"n4 has caught up and is a voter", "n5 has caught up and is a voter"} <= {*told}
    assert sorted(voters(three)) == ["n1", "n2", "n3", "n4", "n5"]
    load.goes_on()
    rows = three.status()
    assert [row["state"] for row in rows.values()] == ["running"] * 5
    assert three.run("leader", "--transfer", "n5").stdout.startswith("n5 leads term ")
    load.goes_on()
    for node in ("n4", "n1"):
        assert f"{node} is no longer a member; {node} stopped and removed" in three.control_line("remove", node)
    assert sorted(voters(three)) == ["n2", "n3", "n5"]
    assert list(three.status()) == ["n2", "n3", "n5"]
    load.goes_on()
    load.check()


def test_added_node_survives_cluster_restart(three: Cluster, load: Load) -> None:
    lines(three, "cluster", "add", "--name", "extra")
    load.goes_on()
    load.check()
    three.end()
    three.ready()
    assert sorted(voters(three)) == ["extra", "n1", "n2", "n3"]
    assert three.leader() in voters(three)
    assert three.control_line("stop", "extra").startswith("extra (pid ")
    assert three.control_line("start", "extra").startswith("extra started")
    told = lines(three, "cluster", "add", "--name", "extra")
    assert told[-1] == "extra has caught up and is a voter", "adding a member again succeeds"
    load.check()


def test_removed_leader_is_replaced(three: Cluster, load: Load) -> None:
    gone = three.leader()
    assert three.control_line("remove", "leader").startswith(f"{gone} is no longer a member; {gone} stopped")
    left = sorted({"n1", "n2", "n3"} - {gone})
    assert sorted(voters(three)) == left
    assert three.leader() in left
    load.goes_on()
    load.check()
    three.run("cluster", "start", gone, code=2)


def test_replaced_node_without_data_votes_again(three: Cluster, load: Load) -> None:
    leader = three.leader()
    lost = next(name for name in ("n1", "n2", "n3") if name != leader)
    three.control_line("stop", lost)
    (three.directory / "data" / lost).rename(three.place / "lost")
    three.control_line("start", lost)
    warning = f"{lost} has lost its data: zraft member replace {lost}"
    eventually("it is seen", lambda: warning in three.run("status").stdout)
    eventually(
        "it does not count", lambda: "2 of 3 nodes up; one more failure loses quorum" in three.run("status").stdout
    )
    lines(three, "member", "replace", lost)
    eventually("it votes again", lambda: lost in voters(three))
    eventually("all is well", lambda: warning not in three.run("status").stdout)
    load.goes_on()
    load.check()


def test_printed_repair_of_damaged_data_works(three: Cluster, load: Load) -> None:
    """The command is typed as the node prints it."""
    damaged = next(name for name in ("n1", "n2", "n3") if name != three.leader())
    log = three.directory / "data" / damaged / "0000000000000001.wal"
    eventually("it has written the first key", lambda: b"key/000000" in log.read_bytes())
    later = f"key/{load.written + 1:06}".encode()  # Damage to the last write needs no repair: the leader resends that.
    eventually("another write follows", lambda: later in log.read_bytes())
    three.control_line("stop", damaged)
    content = log.read_bytes()
    at = content.index(b"key/000000")
    log.write_bytes(content[:at] + b"?" + content[at + 1 :])
    told = three.run("cluster", "start", damaged, code=3).stderr.strip()
    assert "damaged at offset" in told
    assert told.partition("damaged at offset")[2] in (three.directory / "log" / f"{damaged}.log").read_text()
    zraft, *command = told.rpartition("replace this member: ")[2].split()
    assert zraft == "zraft"
    assert f"its damaged data, which is now in {log.parent}.aside-1" in three.run(*command).stderr
    eventually("it votes again", lambda: damaged in voters(three))
    load.check()


SLOW_START = """
import sys, time

if "n4" in sys.orig_argv and "node" in sys.orig_argv:
    time.sleep(4)
"""


def test_replacement_may_be_slow_to_start(clusters: Cluster) -> None:
    (clusters.place / "sitecustomize.py").write_text(SLOW_START)
    clusters.environment["PYTHONPATH"] += f":{clusters.place}"
    clusters.ready("--nodes", "3", "--leader-script", "/bin/true", "--follower-script", "/bin/true")
    lines(clusters, "member", "replace", "n2", "n4", "--timeout", "4")
    eventually("n4 takes the place of n2", lambda: sorted(voters(clusters)) == ["n1", "n3", "n4"])


def test_remove_refuses_to_lose_quorum(three: Cluster) -> None:
    leader = three.leader()
    down, other = sorted({"n1", "n2", "n3"} - {leader})
    three.control_line("stop", down)

    def refused() -> subprocess.CompletedProcess[str] | None:
        done = three.run("cluster", "remove", other, code=2)
        return done if "must answer" in done.stderr else None

    told = eventually("it is seen", refused).stderr
    pair = ", ".join(name for name in ("n1", "n2", "n3") if name != other)
    assert f"2 of the 2 remaining voters ({pair}) must answer, but only 1 does ({leader})" in told
    assert three.status()[other]["state"] == "running"
    said = f"zraft: {leader} refused to transfer leadership: {down} does not answer; see zraft member list\n"
    assert three.run("leader", "--transfer", down, code=1).stderr == said


@pytest.mark.thorough
def test_invalid_changes_are_refused(three: Cluster) -> None:
    before = (three.directory / "cluster.yaml").read_text()
    assert "no such node" in three.run("cluster", "remove", "n9", code=2).stderr
    assert "n9: no such member; there are n1, n2, n3" in three.run("member", "remove", "n3", "n9", code=2).stderr
    assert "a cluster has 9 at most" in three.run("cluster", "add", "7", code=2).stderr
    assert lines(three, "cluster", "add", "--name", "n2") == [
        "n2 is already a member",
        "n2 has caught up and is a voter",
    ]
    assert "--name is for one node" in three.run("cluster", "add", "2", "--name", "n9", code=2).stderr
    assert "must be 1 to 64" in three.run("cluster", "add", "--name", "a/b", code=2).stderr
    (three.directory / "data" / "n9").mkdir()
    assert "holds the data of a removed node" in three.run("cluster", "add", "--name", "n9", code=2).stderr
    assert three.run("member", "promote", "n2", "--timeout", "2").stdout.count("voter") == 3
    assert (three.directory / "cluster.yaml").read_text() == before
    assert sorted(voters(three)) == ["n1", "n2", "n3"]


@pytest.mark.thorough
def test_add_without_quorum_fails_and_can_be_repeated(three: Cluster) -> None:
    leader = three.leader()
    others = sorted({"n1", "n2", "n3"} - {leader})
    for name in others:
        three.control_line("pause", name)
    eventually("no node leads", lambda: three.run("leader", code=None).returncode == 1)
    assert "there is no leader" in three.run("leader", "--transfer", leader, "--timeout", "0.1", code=3).stderr
    assert three.run("cluster", "remove", others[0], "--timeout", "1", code=None).returncode in (3, 4)
    failed = three.run("cluster", "add", "--timeout", "3", code=None)
    assert failed.returncode in (3, 4)
    assert "try again with zraft cluster add --name n4" in failed.stderr
    for name in others:
        three.control_line("resume", name)
    assert lines(three, "cluster", "add", "--name", "n4")[-1] == "n4 has caught up and is a voter"
    assert sorted(voters(three)) == ["n1", "n2", "n3", "n4"]


@pytest.mark.thorough
def test_node_with_other_configuration_joins(three: Cluster, load: Load) -> None:
    """As on another machine: it has its own configuration and process, and only the membership knows of it."""
    place = three.place / "far"
    place.mkdir(mode=0o700)
    known = json.loads(three.run("member", "list", "--json").stdout)
    nodes = [{"id": each["node"], **each["endpoints"]} for each in known["members"]]
    here = {end: f"ipc://{place}/{end}" for end in ("peer", "client", "events")}
    head = (three.directory / "cluster.yaml").read_text().partition("nodes:")[0]
    file = place / "cluster.yaml"
    file.write_text(f"{head}nodes: {json.dumps([*nodes, {'id': 'far', **here}])}\nhooks: {{leader: /bin/true}}\n")
    options = [word for end, at in here.items() for word in (f"--{end}", at)]
    process = subprocess.Popen(
        [*ZRAFT, "node", "run", "--id", "far", "--config", str(file), "--join"],
        env=three.environment,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        lines(three, "member", "add", "far", *options)
        eventually("it votes", lambda: "far" in voters(three))
        eventually("it leads", lambda: three.run("leader", "--transfer", "far", code=None).returncode == 0)
        load.goes_on()
        found = json.loads(three.run("leader", "--json").stdout)
        assert (found["leader"], found["endpoint"]) == ("far", here["client"])
        shown = json.loads(three.run("status", "--json").stdout)["nodes"]
        assert [node["node"] for node in shown] == ["n1", "n2", "n3", "far"]
        assert all(node["healthy"] for node in shown)
        three.control_line("isolate", "n1")
        assert "warning: n1: fault: partitioned from far, n2, n3" in three.run("status", "--wide").stdout
        three.control_line("heal")
        lines(three, "member", "remove", "far")
        assert sorted(voters(three)) == ["n1", "n2", "n3"]
        load.goes_on()
        load.check()
    finally:
        process.terminate()
        process.wait(PATIENCE_S)


def test_replacement_is_created_and_started(three: Cluster) -> None:
    lines(three, "member", "replace", "n2", "n4")
    eventually("n4 takes the place of n2", lambda: sorted(voters(three)) == ["n1", "n3", "n4"])
    assert "n4" in three.run("cluster", "status").stdout
