"""Each `zraft cluster` command on real nodes; all tests share one detached cluster of three."""

import json
import subprocess
import time

import pytest

from tests.support.awaiting import alive, eventually
from tests.support.cluster_rig import Cluster
from tests.support.sandbox import ZRAFT
from zraft.config import load
from zraft.supervisor.process_log import recorded_events

pytestmark = pytest.mark.processes

KEYS = {"node", "pid", "guard_pid", "state", "restarts", "role", "term"}


def whole(shared: Cluster) -> None:
    """Wait until all nodes run and follow one leader."""
    eventually(
        "all nodes run", lambda: all(row["state"] == "running" and row["role"] for row in shared.status().values())
    )
    shared.leader()


def test_status_json_has_row_per_node(shared: Cluster):
    whole(shared)
    answer = json.loads(shared.run("cluster", "status", "--json").stdout)
    assert answer["cluster"] == "zraft"
    assert [row["node"] for row in answer["nodes"]] == ["n1", "n2", "n3"]
    for row in answer["nodes"]:
        assert set(row) == KEYS
        assert row["state"] == "running"
        assert alive(row["pid"])
        assert alive(row["guard_pid"])
        assert row["term"] >= 1
    assert sorted(row["role"] for row in answer["nodes"]) == ["follower", "follower", "leader"]


def test_status_table_has_line_per_node(shared: Cluster):
    leader = shared.leader()
    lines = shared.run("cluster", "status").stdout.splitlines()
    assert lines[0].startswith(f"cluster zraft ({shared.directory}/cluster.yaml, supervisor ")
    assert lines[1].split() == ["node", "state", "role", "term", "pid", "guard", "restarts"]
    assert [line.split()[0] for line in lines[2:]] == ["n1", "n2", "n3"]
    assert next(line for line in lines if line.startswith(leader)).split()[1:3] == ["running", "leader"]


def test_cluster_status_equals_status(shared: Cluster):
    leader = shared.leader()
    own = json.loads(shared.run("status", "--json").stdout)
    assert {row["node"]: row["role"] for row in own["nodes"]} == {
        name: row["role"] for name, row in shared.status().items()
    }
    assert {row["leader"] for row in own["nodes"]} == {leader}


def test_killed_leader_is_restarted(shared: Cluster):
    leader = shared.leader()
    before = shared.status()[leader]
    assert shared.control_line("kill", "leader") == f"{leader} (pid {before['pid']}) killed; restarting"
    assert not alive(before["pid"])
    row = eventually(
        f"{leader} runs again", lambda: (now := shared.status()[leader])["role"] and now["pid"] != before["pid"] and now
    )
    assert (row["state"], row["restarts"]) == ("running", before["restarts"] + 1)
    assert row["term"] >= before["term"]
    whole(shared)


@pytest.mark.thorough
def test_kill_leader_finds_each_new_leader(shared: Cluster):
    whole(shared)
    first = shared.status()
    for _ in range(2):  # For a third leader, a killed node would first have to restart, which a busy host does slowly.
        shared.control_line("kill", "leader")  # It waits until there is a new leader.
    whole(shared)
    last = shared.status()
    assert sum(row["restarts"] for row in last.values()) == sum(row["restarts"] for row in first.values()) + 2


def test_stopped_follower_does_not_change_leader(shared: Cluster):
    leader = shared.leader()
    name = shared.control_line("stop", "follower").split()[0]
    assert name != leader
    row = shared.status()[name]
    assert (row["state"], row["pid"], row["guard_pid"], row["role"]) == ("stopped", None, None, None)
    assert shared.control_line("stop", name) == f"{name} is already stopped"
    assert f"{name} is not running (stopped)" in shared.run("cluster", "kill", name, code=1).stderr
    assert f"{name} is not running (stopped)" in shared.run("cluster", "pause", name, code=1).stderr
    assert shared.control_line("start", name).startswith(f"{name} started (pid ")
    assert shared.status()[name]["restarts"] == row["restarts"]
    assert "is already running" in shared.control_line("start", name)
    whole(shared)
    assert shared.leader() == leader


@pytest.mark.alone
def test_paused_leader_follows_after_resume(shared: Cluster):
    leader = shared.leader()
    assert shared.control_line("pause", "leader").startswith(f"{leader} (pid ")
    took_s = []
    for _ in range(3):
        began = time.monotonic()
        row = shared.status()[leader]
        took_s.append(time.monotonic() - began)
    assert min(took_s) < 1
    assert (row["state"], row["role"], row["term"]) == ("paused", None, None)
    assert alive(row["pid"])
    other = shared.leader()
    assert other != leader
    assert shared.control_line("resume", leader) == f"{leader} (pid {row['pid']}) resumed"
    eventually(f"{leader} follows", lambda: shared.status()[leader]["role"] == "follower")
    assert shared.control_line("resume", leader) == f"{leader} is not paused"
    whole(shared)


def test_restart_starts_new_process(shared: Cluster):
    before = shared.status()["n2"]
    assert shared.control_line("restart", "n2").startswith("n2 restarted (pid ")
    after = shared.status()["n2"]
    assert after["pid"] != before["pid"]
    assert not alive(before["pid"])
    assert after["restarts"] == before["restarts"] + 1
    whole(shared)
    events = [each for each in json.loads(shared.run("events", "--json").stdout) if each["kind"] == "stopping"]
    assert events[-1]["data"] == {"reason": "SIGTERM", "planned": True}
    ends = [each for each in recorded_events(load(shared.directory / "cluster.yaml", env={})) if each.node == "n2"]
    assert ends[-2].data["planned"] and "planned" not in ends[-1].data


def test_bundled_script_takes_no_line_of_the_verdict(shared: Cluster):
    eventually("the script has run", lambda: "\n  job  " in shared.run("status", shared.leader()).stdout)
    assert "The job" not in shared.run("status").stdout


@pytest.mark.thorough
def test_unknown_node_is_usage_error(shared: Cluster):
    for verb in ("kill", "stop", "start", "restart", "pause", "resume"):
        assert "n9: no such node; there are n1, n2, n3" in shared.run("cluster", verb, "n9", code=2).stderr


def test_up_refuses_running_cluster(shared: Cluster):
    before = shared.status()
    for words in ((), ("--detach",), ("--nodes", "3"), ("--nodes", "5"), ("--fresh", "--yes")):
        assert "already running" in shared.run("cluster", "up", *words, code=2).stderr
    file = str(shared.directory / "cluster.yaml")
    assert "already" in shared.run("cluster", "up", "--config", file, code=2).stderr
    after = shared.status()
    assert {name: row["pid"] for name, row in after.items()} == {name: row["pid"] for name, row in before.items()}


@pytest.mark.thorough
def test_cluster_is_found_by_flag_and_variable(shared: Cluster):
    file = str(shared.directory / "cluster.yaml")
    ways = [
        shared.run("cluster", "status", "--json", "--dir", ".zraft"),
        shared.run("cluster", "status", "--json", "--config", file),
        shared.run("cluster", "status", "--json", ZRAFT_CONFIG=file),
        shared.run("cluster", "status", "--json", ZRAFT_DIR=str(shared.directory)),
    ]
    assert {json.loads(way.stdout)["nodes"][0]["node"] for way in ways} == {"n1"}
    assert "elsewhere: no cluster here" in shared.run("cluster", "status", "--dir", "elsewhere", code=3).stderr


def test_logs_show_one_node_or_all(shared: Cluster):
    one = shared.run("cluster", "logs", "n1", "--tail", "3").stdout.splitlines()
    assert len(one) == 3
    assert all(" n1 " in line for line in one)
    merged = shared.run("cluster", "logs").stdout.splitlines()
    heads = {line.partition(" | ")[0].strip() for line in merged}
    assert {head.split()[0] for head in heads} == {"n1", "n2", "n3"}
    times = [line.partition(" | ")[2][:24] for line in merged if line.partition(" | ")[2].startswith("20")]
    assert times == sorted(times)
    shared.control_line("restart", "n3")
    assert "command: restart n3" in shared.run("cluster", "logs", "supervisor").stdout
    assert "n9: no such node" in shared.run("cluster", "logs", "n9", code=2).stderr


def test_logs_follow_until_ctrl_c(shared: Cluster):
    following = subprocess.Popen(
        [*ZRAFT, "cluster", "logs", "n3", "-f", "--tail", "1"],
        cwd=shared.place,
        env=shared.environment,
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert following.stdout is not None
        last = following.stdout.readline()  # From now on, it follows. The test's own time limit bounds the waits.
        shared.control_line("restart", "n3")
        line = following.stdout.readline()
        assert " n3 " in line and line != last
        following.send_signal(2)
        assert following.wait(10) == 130
    finally:
        following.kill()
        following.wait()
        following.stdout.close()
    whole(shared)
