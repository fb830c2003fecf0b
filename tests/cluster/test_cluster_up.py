"""`zraft cluster up` and `down` with real nodes."""

import json
import os
import re
import signal
import subprocess
import sys

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from tests.support.directories import remove_at_once
from tests.support.executables import write_script

pytestmark = pytest.mark.processes

READY = re.compile(r"cluster ready: n\d is the leader in term \d+ \((\d) nodes?, \d+\.\d s\)")


def test_ctrl_c_leaves_no_process(clusters: Cluster):
    line = clusters.ready("--nodes", "3")
    assert READY.fullmatch(line)
    assert clusters.directory.stat().st_mode & 0o777 == 0o700
    clusters.leader()
    assert all(re.match(r"\d\d:\d\d:\d\d (n\d   |zraft) \| |cluster ready", text) for text in clusters.lines)
    assert not any("\x1b" in text for text in clusters.lines)
    assert clusters.end() == 130
    assert clusters.left() == []
    assert "not running" in clusters.run("cluster", "status", code=3).stderr


def test_single_node_cluster_works(clusters: Cluster):
    assert "(1 node, " in clusters.ready("--nodes", "1")
    assert clusters.end(signal.SIGTERM) == 0
    assert clusters.left() == []


def test_configuration_warning_is_printed_once(clusters: Cluster):
    clusters.ready("--nodes", "2")
    said = [line for line in clusters.lines if "an odd number is better" in line]
    assert said == [
        f"note: {clusters.directory}/cluster.yaml:6: nodes: 2 nodes survive no more failures than 1; an odd number is better"
    ]
    assert clusters.end() == 130
    assert clusters.left() == []


def test_second_ctrl_c_kills_node_with_stubborn_script(clusters: Cluster):
    stubborn = str(
        write_script(clusters.place / "stubborn.sh", "trap '' TERM; touch started; while :; do sleep 1; done")
    )
    clusters.ready("--nodes", "1", "--leader-script", stubborn)
    eventually("the script runs", lambda: any("hook leader" in line and "started" in line for line in clusters.lines))
    assert clusters.foreground is not None
    clusters.remember()
    clusters.foreground.send_signal(signal.SIGINT)
    clusters.printed("a second signal kills them")
    with pytest.raises(subprocess.TimeoutExpired):
        clusters.foreground.wait(0.5)  # The node waits for its script. After so long, a Ctrl-C counts as a second one.
    clusters.foreground.send_signal(signal.SIGINT)
    assert clusters.foreground.wait(5) == 130
    assert clusters.left() == []


def test_killed_nodes_restart_with_their_data(clusters: Cluster):
    clusters.ready("--nodes", "3")
    clusters.run("kv", "put", "city", "Lisbon")
    before = clusters.status()
    for row in before.values():
        os.kill(row["pid"], signal.SIGKILL)
    eventually("all are back", lambda: all(row["restarts"] == 1 and row["role"] for row in clusters.status().values()))
    clusters.leader()
    assert clusters.run("kv", "get", "city").stdout.strip() == "Lisbon"
    assert clusters.end() == 130
    assert clusters.left() == []


def test_detached_cluster_is_ready_when_up_returns(clusters: Cluster):
    assert READY.fullmatch(clusters.control_line("up", "--nodes", "3", "--detach"))
    clusters.remember()
    pid = clusters.supervisor()
    assert os.getsid(pid) == pid
    clusters.leader()
    assert "cluster ready: " in (clusters.directory / "log/supervisor.log").read_text()
    clusters.control_line("pause", "n1")
    clusters.remember()
    assert clusters.control_line("down") == "3 nodes stopped; no process of the cluster is left"
    assert clusters.left() == []
    assert "not running" in clusters.run("cluster", "down", code=3).stderr


def test_up_reuses_data_unless_fresh(clusters: Cluster):
    clusters.control_line("up", "--nodes", "1", "--detach")
    clusters.run("kv", "put", "city", "Lisbon")
    clusters.remember()
    clusters.control_line("down")
    assert "holds a cluster of 1" in clusters.run("cluster", "up", "--nodes", "3", code=2).stderr
    assert "--yes" in clusters.run("cluster", "up", "--fresh", code=2).stderr
    lines = clusters.run("cluster", "up", "--detach").stdout.splitlines()
    assert lines[0] == f"using existing data of 1 node in {clusters.directory} (--fresh starts over)"
    assert clusters.run("kv", "get", "city").stdout.strip() == "Lisbon"
    clusters.remember()
    clusters.control_line("down")
    clusters.control_line("up", "--nodes", "1", "--detach", "--fresh", "--yes")
    clusters.run("kv", "get", "city", code=1)
    clusters.remember()
    clusters.control_line("down")
    assert clusters.left() == []


def test_cluster_starts_although_its_output_is_full(clusters: Cluster):
    """With existing data, there is a note to print before the start."""
    clusters.control_line("up", "--nodes", "1", "--detach")
    clusters.remember()
    clusters.control_line("down")
    with open("/dev/full", "w") as full:
        clusters.up_in_foreground(output=full.fileno())
    eventually("it runs", lambda: clusters.run("cluster", "status", code=None).returncode == 0)
    assert clusters.end() == 130
    assert clusters.left() == []


def test_detached_cluster_is_stopped_after_timeout(clusters: Cluster):
    error = clusters.run("cluster", "up", "--nodes", "3", "--detach", "--timeout", "0.1", code=3).stderr
    assert "not ready after 0.1 s: no leader with a quorum; no answer from n1, n2, n3; " in error
    assert "all nodes were stopped" in error
    assert "not running" in clusters.run("cluster", "status", code=3).stderr


def test_up_refuses_unusable_script(clusters: Cluster):
    broken = clusters.place / "broken.sh"
    broken.write_text("#!/bin/sh\n")
    broken.chmod(0o600)
    for words in ((), ("--detach",)):
        done = clusters.run("cluster", "up", *words, "--leader-script", str(broken), code=2)
        assert done.stdout == ""
        assert done.stderr.startswith(f"zraft: --leader-script: {broken}: is not executable; ")
    assert not clusters.directory.exists()


@pytest.mark.thorough
def test_cluster_is_ready_without_damaged_node(clusters: Cluster):
    clusters.control_line("up", "--nodes", "3", "--detach")
    clusters.run("kv", "put", "city", "Lisbon")
    clusters.remember()
    clusters.control_line("down")
    for file in (clusters.directory / "data/n2").iterdir():
        if file.is_file() and file.stat().st_size > 100:
            file.write_bytes(b"\xa5" * 4_096 + file.read_bytes()[4_096:])
    assert "(2 of 3 nodes, " in clusters.run("cluster", "up", "--detach").stdout
    clusters.remember()
    row = clusters.status()["n2"]
    assert (row["state"], row["pid"], row["restarts"]) == ("failed", None, 0)
    line = next(line for line in clusters.run("cluster", "status").stdout.splitlines() if line.startswith("n2"))
    assert "data/n2" in line
    clusters.control_line("down")
    assert clusters.left() == []


def test_scripts_and_environment_reach_nodes(clusters: Cluster):
    leads = str(
        write_script(clusters.place / "leads.sh", 'echo "$ZRAFT_NODE leads $ZRAFT_CLUSTER" > "$(dirname "$0")/leads"')
    )
    (clusters.place / "env").write_text("ZRAFT_APP_NAME=from-the-file\n")
    clusters.run("cluster", "up", "--nodes", "1", "--detach", "--leader-script", leads, "--env-file", "env")
    clusters.remember()
    written = clusters.place / "leads"
    eventually("the script has run", lambda: written.exists() and written.read_text() == "n1 leads from-the-file\n")
    clusters.control_line("down")
    assert clusters.left() == []


def test_up_runs_nodes_of_configuration(clusters: Cluster):
    text = """
cluster: {name: mine}
nodes: [{id: a, peer: ipc://a.peer, client: ipc://a.client, events: ipc://a.events}]
storage: {directory: where/data}
log: {directory: where/log}
supervisor: {control: ipc://where.sock}
"""
    (clusters.place / "mine.yaml").write_text(text)
    clusters.place.chmod(0o700)
    assert (
        "--nodes is for a run directory"
        in clusters.run("cluster", "up", "--config", "mine.yaml", "--nodes", "1", code=2).stderr
    )
    assert READY.fullmatch(clusters.ready("--config", "mine.yaml").replace(": a is the", ": n1 is the"))
    status = clusters.run("cluster", "status", "--config", "mine.yaml").stdout
    assert status.startswith("cluster mine (")
    assert "already running" in clusters.run("cluster", "up", "--config", "mine.yaml", code=2).stderr
    assert (clusters.place / "where/data/a").is_dir()
    assert not clusters.directory.exists()
    assert clusters.end() == 130
    assert clusters.left() == []


@pytest.mark.thorough
def test_commands_without_cluster_fail_with_one_line(clusters: Cluster):
    for words in (("status",), ("down",), ("kill", "n1"), ("start", "leader")):
        assert "zraft cluster up" in clusters.run("cluster", *words, code=3).stderr
        assert "zraft cluster up" in clusters.run("cluster", *words, "--dir", "nowhere", code=3).stderr
        assert "zraft cluster up" in clusters.run("cluster", *words, code=3, ZRAFT_DIR="nowhere").stderr
    assert not (clusters.place / "nowhere").exists()


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (("--nodes", "0"), "1 to 9 nodes"),
        (("--nodes", "10"), "1 to 9 nodes"),
        (("--nodes", "many"), "--nodes"),
        (("--config", "nowhere.yaml"), "nowhere.yaml"),
        (("--config", "x.yaml", "--dir", "y"), "--dir and --config"),
        (("--env-file", "nowhere.env"), "nowhere.env"),
        (("--detach", "--timeout", "0"), "timeout"),
    ],
)
def test_invalid_flags_fail_with_one_line(clusters: Cluster, words: tuple[str, ...], text: str):
    assert text in clusters.run("cluster", "up", *words, code=2).stderr
    assert not clusters.directory.exists()


@pytest.mark.thorough
def test_long_directory_path_works(clusters: Cluster):
    deep = str(clusters.place / ("deep" * 30))
    assert READY.fullmatch(clusters.control_line("up", "--nodes", "1", "--detach", "--dir", deep))
    clusters.run("cluster", "kill", "leader", "--dir", deep)
    clusters.pids |= {
        row["pid"]
        for row in json.loads(clusters.run("cluster", "status", "--json", "--dir", deep).stdout)["nodes"]
        if row["pid"]
    }
    assert "no process of the cluster is left" in clusters.control_line("down", "--dir", deep)
    assert clusters.left() == []


@pytest.mark.thorough
def test_stale_socket_does_not_prevent_start(clusters: Cluster):
    clusters.ready("--nodes", "1")
    clusters.remember()
    assert clusters.foreground is not None
    clusters.foreground.kill()
    clusters.foreground.wait()
    assert (clusters.directory / "run/supervisor.sock").exists()
    eventually("nothing is left", lambda: clusters.left() == [], 5)
    assert "not running" in clusters.run("cluster", "status", code=3).stderr
    assert "(1 node, " in clusters.ready()
    assert clusters.end() == 130
    assert clusters.left() == []


def test_cluster_stops_when_its_directory_is_removed(clusters: Cluster):
    """Otherwise it would run on unreachable, and a new cluster in the same place would start a second leader script."""
    endless = str(write_script(clusters.place / "endless.sh", "exec sleep 1000"))
    clusters.ready("--nodes", "3", "--leader-script", endless)
    eventually("the script runs", lambda: any("hook leader" in line and "started" in line for line in clusters.lines))
    clusters.remember()
    remove_at_once(clusters.directory)
    clusters.printed(f"{clusters.directory}/supervisor.lock was removed while in use")
    assert clusters.foreground is not None
    assert clusters.foreground.wait(PATIENCE_S) == 5
    assert clusters.left() == []
    assert not clusters.directory.exists()


def test_nodes_whose_data_is_deleted_stop_and_stay_down(clusters: Cluster):
    """Also the node of a job that ignores the stop signal, and has a long stop grace."""
    job = ("sh", "-c", "trap '' TERM; touch runs; exec sleep 1000")
    clusters.up("--stop-grace", "600", "--grace", "0.3", "--", *job, nodes=3)
    eventually("the job runs", (clusters.place / "runs").exists)
    leader = clusters.leader()
    lost = [leader, next(node for node in clusters.status() if node != leader)]
    for node in lost:
        remove_at_once(clusters.directory / "data" / node)
    eventually("both have failed", lambda: all(clusters.status()[node]["state"] == "failed" for node in lost))
    clusters.run("kv", "put", "order", "2", "--timeout", "1", code=3)
    assert not any((clusters.directory / "data" / node).exists() for node in lost)


def test_node_whose_data_is_deleted_can_be_replaced(clusters: Cluster):
    clusters.up(nodes=3)
    clusters.run("kv", "put", "order", "1")
    clusters.run("verify")
    remove_at_once(clusters.directory / "data" / "n1")
    eventually("it has failed", lambda: clusters.status()["n1"]["state"] == "failed")
    clusters.run("member", "replace", "n1", "--timeout", "30")
    eventually("all is well", lambda: clusters.run("status", "--strict", code=None).returncode == 0)


def test_cluster_stops_when_its_lock_is_replaced(clusters: Cluster):
    clusters.ready("--nodes", "1")
    lock = clusters.directory / "supervisor.lock"
    lock.unlink()
    lock.touch()
    clusters.printed(f"{lock} was replaced while in use")
    assert clusters.foreground is not None
    assert clusters.foreground.wait(PATIENCE_S) == 5
    assert clusters.left() == []


MACHINE_HERE = """
class Mine:
    def apply(self, command, context): return b""
    def query(self, query): return b""
    def snapshot(self): return iter(())
    def restore(self, pieces): pass
"""


def test_nodes_run_the_code_of_their_supervisor(clusters: Cluster):
    """Not a `zraft` in the working directory, as that of a clone. A state machine is still found there."""
    (clusters.place / "zraft.py").write_text("raise SystemExit('another zraft')\n")
    (clusters.place / "mine.py").write_text(MACHINE_HERE)
    clusters.command = [sys.executable, "-P", "-m", "zraft"]  # As the installed command.
    clusters.run("cluster", "up", "--nodes", "1", "--detach", ZRAFT_MACHINES="{mine: 'mine:Mine'}")
    clusters.remember()
    assert "mine " in clusters.run("verify").stdout
    clusters.control_line("down")
