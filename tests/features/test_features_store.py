"""Features of a Raft key-value store with a dict client: one test per feature, through the commands."""

import re
import signal
import subprocess
from pathlib import Path

import pytest

from tests.raft import transcript
from tests.replica.replies import value_in
from tests.replica.virtual_cluster import VirtualCluster
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from tests.support.sandbox import ROOT, ZRAFT
from zraft import Client, DistDict, config
from zraft.machines.kv.commands import Delete, Get, Put, encode
from zraft.wire.requests import Commands, Outcome

SCENARIOS = Path(__file__).parents[1] / "raft" / "scenarios"


@pytest.mark.processes
def test_node_run_has_number_verbosity_and_log_file(tmp_path: Path) -> None:
    file, log = tmp_path / "cluster.yaml", tmp_path / "mine.log"
    file.write_text("nodes: [{id: '1', peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]\n")
    node = subprocess.Popen(
        [*ZRAFT, "node", "run", "--id", "1", "--config", str(file), "--verbose", "--log-file", str(log)],
        env={"PYTHONPATH": str(ROOT), "PATH": "/usr/bin:/bin"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    try:
        eventually("it leads, being alone", lambda: log.exists() and "elected leader" in log.read_text())
    finally:
        node.send_signal(signal.SIGTERM)
        assert node.wait(PATIENCE_S) == 0, node.communicate()
        node.communicate()
    assert "DEBUG" in log.read_text()


@pytest.mark.processes
def test_status_of_node_shows_state_and_log(app: Cluster) -> None:
    for key in ("a", "b"):  # With their sessions, and what every leader does first, more than ten entries.
        app.run("kv", "put", key, "x")
    shown = app.run("status", app.leader(), "--log", "10").stdout  # It has voted in this term, for itself.
    for field in ("healthy +yes", "state +(leader|follower)", r"term +\d+", r"voted for +n\d", r"commit index +\d+"):
        assert re.search(rf"^  {field}", shown, re.MULTILINE), field
    assert re.search(r"^  election timeout +\d+/\d+ ms$", shown, re.MULTILINE)
    entries = re.findall(r"^  ([* ]) (\d+)@(\d+) +(\w+) ", shown, re.MULTILINE)
    assert len(entries) == 10
    indices = [int(index) for _, index, _, _ in entries]
    assert indices == sorted(indices, reverse=True), "newest first"
    assert [mark for mark, *_ in entries] == ["*"] * 10, "committed"
    table = app.run("monitor", "--once").stdout.splitlines()
    assert table[0].split()[:4] == ["NODE", "ROLE", "TERM", "LEADER"]


@pytest.mark.processes
def test_monitor_shows_a_single_node(app: Cluster) -> None:
    viewer = subprocess.Popen(
        [*ZRAFT, "monitor", "--node", "n2", "--plain"],
        cwd=app.place,
        env=app.environment,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert viewer.stdout is not None
    try:
        lines = [viewer.stdout.readline() for _ in range(5)]
        assert {line.split()[1] for line in lines} == {"n2"}
    finally:
        viewer.send_signal(signal.SIGINT)
        viewer.communicate()


@pytest.mark.processes
@pytest.mark.parametrize("number", [1, 2, 3])
def test_distdict_finds_leader_from_any_node(app: Cluster, number: int) -> None:
    servers = [config.load(app.directory / "cluster.yaml", env={}).node(f"n{number}").client]
    with DistDict(servers, prefix=f"{number}/") as data:
        data["k"] = {"a": [1, 2]}
        assert data["k"] == {"a": [1, 2]}
        assert (data.setdefault("k", 1), data.pop("none", 7), list(data)) == ({"a": [1, 2]}, 7, ["k"])
        del data["k"]
        with pytest.raises(KeyError):
            data["k"]
        assert data.get("k") is None
        with pytest.raises(KeyError):
            del data["k"]


@pytest.mark.processes
def test_distdict_retries_when_leader_dies(app: Cluster) -> None:
    with Client(app.directory / "cluster.yaml", timeout_s=15) as client:
        data = DistDict(client, prefix="retry/")
        data["count"] = 0
        app.control_line("kill", "leader")
        data["count"] = 1
        assert data["count"] == 1
    app.leader()


def test_repeated_request_is_applied_once() -> None:
    cluster = VirtualCluster().start()
    leader = cluster.settled()
    session = cluster.open_session(leader)
    batch = cluster.batch(session, Put(b"k", b"v"), Delete(b"k"))
    first = cluster.call(leader, Commands(0), batch)
    leader.kill()
    second = cluster.call(cluster.led(), Commands(0), batch)
    for node in cluster.running:
        node.kill()
    for node in cluster.nodes.values():
        node.start()
    third = cluster.call(cluster.led(), Commands(0), batch)
    for node in cluster.running:
        stream = list(node.machines.snapshot())
        node.machines.restore(stream)
    fourth = cluster.call(cluster.led(), Commands(0), batch)
    assert [(each.outcome, each.result) for each in (second, third, fourth)] == [(first.outcome, first.result)] * 3
    cluster.settled()
    assert {node.machines.store.revision for node in cluster.nodes.values()} == {3}


@pytest.mark.processes
def test_log_shows_puts_deletes_and_noops(app: Cluster) -> None:
    app.run("kv", "put", "op", "1")
    assert app.run("kv", "get", "op").stdout == "1"
    app.run("kv", "delete", "op")

    def logged() -> str:
        return app.run("status", "n1", "--log", "1000").stdout

    eventually("n1, which need not be in the majority, has the writes", lambda: "kv delete op" in logged())
    for line in (r"command +kv put op=\.\.\(1 B\)", r"command +kv delete op", r"noop +n\d leads term \d+"):
        assert re.search(line, logged()), line


def test_state_is_recovered_at_the_start() -> None:
    cluster = VirtualCluster().start()
    leader = cluster.settled()
    session = cluster.open_session(leader)
    for number in range(20):
        cluster.answered(cluster.put(leader, session, b"%d" % number, b"v"))
    cluster.settled()
    before = [node.machines.store.space.entries for node in cluster.nodes.values()]
    for node in cluster.nodes.values():
        node.kill()
        node.start()
    cluster.settled()
    assert [node.machines.store.space.entries for node in cluster.nodes.values()] == before == [before[0]] * 3
    assert len(before[0]) == 20


@pytest.mark.parametrize("figure", ["figure_7", "figure_8", "figure_8_committed"])
def test_scenarios_of_figures_7_and_8_pass(figure: str) -> None:
    path = SCENARIOS / f"{figure}.txt"
    assert "paper" in path.read_text()
    expected = [block.expected for block in transcript.parse(path.read_text())]
    assert [block.expected for block in transcript.run(path)] == expected


def test_snapshot_restores_equal_state() -> None:
    """A node that restores the snapshot of another node has the same state."""
    cluster = VirtualCluster().start()
    leader = cluster.settled()
    session = cluster.open_session(leader)
    batch = cluster.batch(session, Put(b"k", b"v"))
    assert cluster.call(leader, Commands(0), batch).outcome == Outcome.DONE
    fresh = VirtualCluster(1).start()["n1"].machines
    fresh.restore(leader.machines.snapshot())
    assert list(fresh.snapshot()) == list(leader.machines.snapshot())
    assert fresh.index == leader.machines.index
    assert value_in(fresh.query("kv", encode(Get(b"k")))) == b"v"
