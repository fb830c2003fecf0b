"""Real nodes, commands and clients whose addresses lead to other nodes than they should."""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.cli.whole_command import run_short
from tests.node.node_rig import ENDS, NodeRig
from tests.support.awaiting import eventually
from tests.support.sandbox import ROOT, sandbox
from zraft import Client, config
from zraft.errors import Unavailable
from zraft.monitor.feed import LiveFeed
from zraft.monitor.model import MonitorModel
from zraft.replica.membership.addressee import LASTING_MS

pytestmark = pytest.mark.processes
RIGHT = {"n1": "n1", "n2": "n2", "n3": "n3"}
ROTATED = {"n1": "n2", "n2": "n3", "n3": "n1"}


class Addresses:
    """Addresses of the nodes that can be changed while connections stay: links to their sockets."""

    def __init__(self, rig: NodeRig) -> None:
        self.rig = rig

    def point(self, reached: dict[str, str]) -> None:
        for node, other in reached.items():
            for end in ENDS:
                link = self.rig.place / f"to-{node}.{end}"
                link.unlink(missing_ok=True)
                link.symlink_to(self.rig.place / f"{other}.{end}")

    def file(self, own: str = "") -> Path:
        """Write the configuration of a client, or of the node `own`, which listens at its real endpoints."""
        nodes = [
            node if node["id"] == own else {"id": node["id"], **{end: f"ipc://to-{node['id']}.{end}" for end in ENDS}}
            for node in self.rig.document["nodes"]
        ]
        path = self.rig.place / f"for-{own}.yaml"
        path.write_text(json.dumps(self.rig.document | {"nodes": nodes}))
        return path

    def zraft(self, *words: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        done = run_short(*words, "--config", str(self.file()), cwd=ROOT)
        assert done.returncode == code, done
        return done


@pytest.fixture(scope="module")
def running() -> Iterator[Addresses]:
    with sandbox("zn") as place:
        rig = NodeRig(place, cluster={"faults": "enabled"})
        try:
            rig.up()
            yield Addresses(rig)
        finally:
            rig.destroy()


@pytest.fixture
def rotated(running: Addresses) -> Addresses:
    """Give a sound cluster, whose clients have the address of the next node for each one."""
    running.point(ROTATED)
    return running


def test_nodes_at_wrong_addresses_say_so(rig) -> None:
    cluster = rig()
    addresses = Addresses(cluster)
    addresses.point({"n1": "n1", "n2": "n3", "n3": "n2"})
    began = time.monotonic()
    for node in ("n1", "n3"):
        cluster.start(node, "--config", str(addresses.file(node)))
    cluster.nodes["n3"].printed("messages for n2 arrive here")
    shown = " ".join(addresses.zraft("status").stdout.split())
    assert shown.startswith(("NO LEADER", "DEGRADED")) and "The address of n2 leads to n3" in shown
    assert "warning: n3: messages for n2 arrive here" in shown
    addresses.point(RIGHT)
    with Client(cluster.file, timeout_s=30) as client:
        assert client.kv.put("again", b"1")
    logged = cluster.nodes["n3"].out.read_text().count("n1 has an address for n2")
    assert logged <= 1 + (time.monotonic() - began) * 1_000 / LASTING_MS


def test_status_shows_each_node_in_its_own_row(rotated: Addresses) -> None:
    rotated.rig.settled()
    done = rotated.zraft("status", "--json")
    pids = {row["node"]: row["pid"] for row in json.loads(done.stdout)["nodes"]}
    assert pids == {name: node.pid for name, node in rotated.rig.nodes.items()}
    assert "the address of n2 has led to n3" in done.stderr
    assert "warning: n3: messages for n2 arrive here" in rotated.zraft("status").stdout
    with Client(rotated.file()) as client:
        assert client.status() == dict.fromkeys(RIGHT)


@pytest.mark.parametrize(
    "words",
    [
        ("status", "n2"),
        ("log", "show", "n2"),
        ("events", "--node", "n2"),
        ("kv", "get", "a", "--node", "n2", "--timeout", "1"),
    ],
    ids=" ".join,
)
def test_command_for_one_node_takes_no_other(rotated: Addresses, words: tuple[str, ...]) -> None:
    done = rotated.zraft(*words, code=3)
    assert "the address of n2 has led to n3" in done.stderr
    from_its_file = [line for line in done.stdout.splitlines() if words[0] == "events" and line.split()[1] == "n2"]
    assert done.stdout.splitlines() == from_its_file


def test_transfer_reaches_the_true_leader(rotated: Addresses) -> None:
    target = ROTATED[rotated.rig.settled()]
    told = json.loads(rotated.zraft("leader", "--transfer", target, "--json", "--timeout", "20").stdout)
    assert told["leader"] == target
    assert Path(told["endpoint"].removeprefix("ipc://")).resolve().name == f"{target}.client"


def test_new_member_is_not_another_node(rotated: Addresses) -> None:
    endpoints = [word for end in ENDS for word in (f"--{end}", f"ipc://{rotated.rig.place}/to-n1.{end}")]
    for words in (("add", "n4"), ("replace", "n3", "n4")):
        assert "is already used by n2" in rotated.zraft("member", *words, *endpoints, code=2).stderr
    assert "n4" not in rotated.zraft("member", "list").stdout


def test_client_for_any_node_goes_on_working(rotated: Addresses, tmp_path: Path) -> None:
    with Client(rotated.file(), timeout_s=20) as client:
        for number in range(3):  # A backup of several pieces.
            client.kv.put(f"large/{number}", bytes(200_000))
        assert client.kv.get("large/2") == bytes(200_000)
    rotated.zraft("snapshot", "save", str(tmp_path / "backup.snap"))


def test_client_for_one_node_waits_for_that_node(rotated: Addresses) -> None:
    leader = rotated.rig.settled()
    meant = next(node for node, reached in ROTATED.items() if reached == leader)
    with Client(rotated.file(), node=meant, timeout_s=1) as client:
        with pytest.raises(Unavailable, match=f"{meant}: has an address that leads to {leader}.*nothing happened"):
            client.kv.put("misdirected", b"1")
        rotated.point(RIGHT)

        def is_served() -> bool:
            try:
                return client.kv.get("misdirected", stale=True) is None
            except Unavailable:
                return False

        eventually("the right node answers", is_served)


def test_monitor_names_the_node_that_it_has_reached(rotated: Addresses) -> None:
    model = MonitorModel(list(RIGHT))
    with closing(LiveFeed(config.load(rotated.file(), env={}), list(RIGHT))) as feed:

        def rows() -> list[tuple[str, str]]:
            for arrival in feed.take(feed.wait(50)):
                model.add(arrival.event, arrival.now_ms, is_past=arrival.is_past)
            return [(row.state, row.about) for row in model.scene(*feed.now()).nodes]

        wanted = [("DOWN", f"its address leads to {other}") for other in ROTATED.values()]
        eventually(lambda: f"{rows()}", lambda: rows() == wanted)
        rotated.point(RIGHT)
        eventually(lambda: f"{rows()}", lambda: all(state != "DOWN" for state, _ in rows()))
