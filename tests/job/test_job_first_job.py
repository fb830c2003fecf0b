"""A user's first job on a real cluster: a command, its variables and its output; and roles in the place of names."""

import json
import re
import shlex
import sys

import pytest

from tests.cli.command_process import Process
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.ports import free_port, free_ports_in_a_row

pytestmark = pytest.mark.processes

PYTHON = shlex.quote(sys.executable)
JOB = """
import os, signal, sys

def leave(*_):
    print("closed")
    sys.exit()

signal.signal(signal.SIGTERM, leave)
print(os.environ["ZRAFT_NODE"], "paints", os.environ.get("COLOUR"))
signal.pause()
"""


def test_terminal_shows_the_job_before_and_after_a_failover(clusters: Cluster) -> None:
    """Its lines are not kept in a buffer (nickstenning/honcho#136), and SIGTERM passes the shell (ddollar/foreman#384)."""
    (shop := clusters.place / "my shop").mkdir()
    (shop / "job.py").write_text(JOB)
    (shop / ".env").write_text("COLOUR=blue\n")
    flags = "--dir", str(clusters.directory), "--leader-script", f"{PYTHON} job.py", "--script-env-file", ".env"
    variables = clusters.environment | {"NO_COLOR": "1", "ZRAFT_LOG_LEVEL": "ERROR", "ZRAFT_LOG_JSON": "true"}
    up = Process("up", *flags, command="cluster", terminal=(100, 30), cwd=shop, **variables)
    clusters.pids.add(up.child.pid)
    up.until(lambda text: "cluster ready" in text, "the start")
    assert "all 3 nodes started; waiting for a leader ..." in up.text
    before = clusters.await_leader(3)
    up.until(lambda text: f"{before.node}    | {before.node} paints blue" in text, "the line of the job")
    clusters.control_line("kill", "leader")
    after = clusters.led(before)
    up.until(lambda text: f"{after.node}    | {after.node} paints blue" in text, "the line of the next job")
    clusters.await_leader(3)
    assert up.end() == (130, "")
    assert re.search(r"n\d    \| closed", up.text)
    assert "follower:" not in up.text, "the bundled script is not the user's"


def test_terminal_shows_the_sample_leader_hook_before_and_after_a_failover(clusters: Cluster) -> None:
    flags = "--nodes", "5", "--dir", str(clusters.directory)
    variables = clusters.environment | {"NO_COLOR": "1"}
    up = Process("up", *flags, command="cluster", terminal=(100, 30), cwd=clusters.place, **variables)
    clusters.pids.add(up.child.pid)
    up.until(lambda text: "cluster ready" in text, "the start")
    before = clusters.await_leader()
    up.until(lambda text: f"{before.node}    | leader: {before.node} leads" in text, "the line of the sample")
    clusters.control_line("kill", "leader")
    after = clusters.led(before)
    up.until(lambda text: f"| leader: {after.node} leads zraft in term {after.term} " in text, "the next line")
    assert "leader: n" not in clusters.run("job", "logs", code=None).stdout, "a sample is no job"
    clusters.await_leader()
    assert up.end() == (130, "")
    assert "follower:" not in up.text


def test_detached_start_shows_its_steps_and_where_the_output_is(clusters: Cluster) -> None:
    (clusters.place / "job.py").write_text(JOB)
    (clusters.place / ".env").write_text("COLOUR=secret\n")
    flags = "--nodes", "1", "--detach", "--http", str(free_port()), "--env-file", ".env"
    script = "--leader-script", f"{PYTHON} job.py | cat"
    up = Process(
        "up", *flags, *script, command="cluster", terminal=(100, 30), cwd=clusters.place, **clusters.environment
    )
    up.until(lambda text: "zraft monitor" in text, "the start")
    code, notes = up.finish()
    steps = "starting n1", "n1 started; waiting", "starting the gateway of n1", "cluster ready", "http: ", "job logs"
    assert code == 0 and re.search(".*".join(steps), up.text, re.DOTALL)
    assert "COLOUR" in notes and "--script-env-file .env" in notes and "secret" not in notes
    eventually("the line is in the log", lambda: "n1 paints None" in clusters.control("logs", "leader"))


def test_init_takes_a_command_and_hides_its_secret_from_git(clusters: Cluster) -> None:
    (clusters.place / ".env").write_text("COLOUR=blue\n")
    flags = "--leader-script", "echo $COLOUR > seen", "--script-env-file", ".env"
    listen = "--listen", f"tcp://127.0.0.1:{free_ports_in_a_row(3)}"
    printed = clusters.run("init", *listen, *flags).stdout
    assert f"--leader-script 'echo $COLOUR > seen' --script-env-file {clusters.place}/.env" in printed
    seen = clusters.place / "seen"
    eventually("the command has run here", lambda: seen.exists() and seen.read_text() == "blue\n")
    assert "*" in (clusters.directory / ".gitignore").read_text().split()
    assert f"the cluster of {clusters.file} has it" in clusters.run("init", *listen, "--dir", "second", code=2).stderr
    (clusters.place / "src").mkdir()
    clusters.place /= "src"
    assert "add --dir ../.zraft" in clusters.run("status", code=2).stderr
    assert "add --dir ../.zraft" in clusters.run("cluster", "down", code=3).stderr
    clusters.place = clusters.place.parent


def test_roles_name_nodes_in_each_command(clusters: Cluster) -> None:
    clusters.environment |= {"ZRAFT_ELECTION_TIMEOUT": "2"}  # A busy host must not change the leader meanwhile.
    clusters.up(nodes=3)
    leader = clusters.await_leader(3).node
    for words in ("status", "config show", "hooks history", "events --node", "monitor --once --node", "health --id"):
        printed = clusters.run(*words.split(), "leader").stdout
        assert re.search(r"\bn\d\b", printed.replace("n1.", ""))[0] == leader, words
    assert f" {leader} follower " not in clusters.control("logs", "follower")
    clusters.run("kv", "put", "a", "b", "--node", "leader")
    assert "put" in clusters.run("log", "show", "leader").stdout
    assert (
        json.loads(clusters.run("snapshot", "save", "s", "--stale", "--json", "--node", "follower").stdout)["node"]
        != leader
    )
    assert not clusters.run("leader", "--transfer", "follower").stdout.startswith(leader)
    leader = clusters.await_leader(3).node
    assert "no such node" in clusters.run("cluster", "stop", "follower", "n9", code=2).stderr
    assert "name a node: n1, n2, n3" in clusters.run("cluster", "stop", code=2).stderr
    assert clusters.agreed(3), "a mistyped name stops no other node"
    stopped = {line.split()[0] for line in clusters.control("stop", "follower", "follower").splitlines()}
    assert stopped == {"n1", "n2", "n3"} - {leader}
