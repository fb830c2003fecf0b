"""``zraft job status`` and ``zraft job logs`` with real nodes: on three hosts, and with client keys."""

import json
import os
import re
import signal
import subprocess
from contextlib import contextmanager, suppress

import psutil
import pytest

from tests.keys.keyed_cluster import keyed_cluster
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import children, kill_all
from zraft import Client, config
from zraft.wire.events import RECENT_MAX

pytestmark = pytest.mark.processes
JOB = 'echo "$ZRAFT_NODE works"; until rm crash 2>/dev/null; do sleep 0.1; done; echo no database; exit 3'
CHECK = "if test -e sick-$ZRAFT_NODE; then echo answers 503; exit 1; fi"
COUNTER = """
say() { n=$((n+1)); echo "run $ZRAFT_TERM line $n"; }
trap 'say; exit' TERM
n=0; while :; do [ $n = 40 ] && [ ! -e killed ] || say; sleep 0.05; done
"""
"""Rests at line 40 until the file ``killed`` exists, since a killed node loses the lines that it has yet to read."""
GREETER = ["/bin/sh", "-c", "echo hello $((6*7)); exec sleep 1000"]


def running(cluster, *where, but=None):
    """Wait until the job is ready on another node than `but`; return its status."""

    def ready():
        done = cluster.run("job", "status", "--json", *where, code=None)
        job = json.loads(done.stdout)
        assert (done.returncode == 0) is (job["phase"] == "running")
        return job["phase"] == "running" and job["node"] != but and job

    return eventually("the job is ready", ready, 90)


def await_standby(cluster, *where):
    eventually("a standby is fit", lambda: any(each["can_take_over"] for each in running(cluster, *where)["nodes"]))


@contextmanager
def following(cluster, *words):
    """Run a command with --follow, and end it with Ctrl-C; give the function that returns its output."""
    path = cluster.place / "followed"
    with path.open("w") as file:
        command = [*cluster.command, *words, "--follow"]
        process = subprocess.Popen(command, cwd=cluster.place, env=cluster.environment, stdout=file, stderr=file)
    yield path.read_text
    process.send_signal(signal.SIGINT)
    assert process.wait(30) == 130 and "Traceback" not in path.read_text()


def start_hosts(cluster):
    def host(name):
        return ["--dir", name, "--id", name, "--listen", f"tcp://127.0.0.1:{free_ports_in_a_row(3)}"]

    job = ["--grace", "1", "--check", CHECK, "--", "sh", "-c", JOB]
    token = re.search(r"zraft1\w+", cluster.run("init", *host("a"), *job).stdout)[0]
    cluster.run("join", token, *host("b"), *job)
    cluster.run("join", token, *host("c"), "--priority", "0")


def lose_host(cluster, name):
    """End the supervisor and all below it, so that none can tell of the end of another."""
    with Client(config.load(cluster.place / name / "cluster.yaml")) as client:
        supervisor = psutil.Process(client.status()[name].pid).ppid()
    assert supervisor in cluster.sandbox.remains()
    for pid in (supervisor, *children(supervisor, recursive=True)):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP)
    kill_all(cluster.place / name, [supervisor])


def test_operator_on_the_tie_breaker_learns_where_the_job_runs_and_why_it_moved():
    here = ("--dir", "c")
    with temporary_cluster("zj") as cluster:
        start_hosts(cluster)
        await_standby(cluster, *here)
        job = running(cluster, *here)
        assert [each["takeover"] for each in job["nodes"]] == ["holder", "able", "tie_breaker"]

        with following(cluster, "cluster", "logs", "--scripts", "--dir", "a") as followed:
            eventually("the log of a is followed", lambda: "a works" in followed())
            (cluster.place / "crash").touch()
            eventually("the move is told", lambda: "the job has moved: b" in followed())
        running(cluster, *here, but="a")
        said = cluster.run("job", "status", *here).stdout
        assert re.search(r"^running on b.* pid \d+", said)
        assert re.search(r"Last move: +a to b.*exit code 3.*\n +last output on a: no database", said)
        printed = cluster.run("job", "logs", "-n", "2", *here).stdout
        assert re.findall(r"\w \| .*", printed) == ["a | no database", "b | b works"]

        await_standby(cluster, *here)
        (cluster.place / "sick-b").touch()
        job = running(cluster, *here, but="b")
        assert re.search("check failed.*answers 503", job["last_move"]["reason"])
        (cluster.place / "sick-b").unlink()

        await_standby(cluster, *here)
        lose_host(cluster, "a")
        job = running(cluster, *here, but="a")
        assert "host lost" in job["last_move"]["reason"] and job["nodes"][0]["takeover"] == "silent"
        assert "a does not answer" in cluster.run("job", "logs", *here).stderr


def test_wait_on_a_standby_says_that_it_has_seen_the_job_of_another_host():
    with temporary_cluster("zj") as cluster:
        start_hosts(cluster)
        holder = running(cluster, "--dir", "c")["node"]
        standby = "b" if holder == "a" else "a"
        (cluster.place / "job.env").write_text("QUEUE=bulk\n")
        said = cluster.run("job", "set", "--dir", standby, "--wait", "--script-env-file", "job.env", "--", *GREETER)
        assert f"{holder} runs the job that is saved on its own host" in said.stderr
        assert re.search("put them into .*job.env", said.stdout)


def test_followed_output_has_each_line_once_across_a_failover():
    """Output ended at a move in hashicorp/nomad#10308, and was repeated in FoldingAtHome/fah-issues#507."""
    with temporary_cluster("zj") as cluster:
        cluster.up("--", "sh", "-c", COUNTER, nodes=3)
        first = running(cluster)["node"]
        with following(cluster, "job", "logs", "-n", "1000") as followed:
            eventually("lines arrive", lambda: "line 40\n" in followed())
            cluster.control("kill", first)
            (cluster.place / "killed").touch()
            job = running(cluster, but=first)
            assert job["pid"] and job["last_move"]["from"] == first and job["output"][-1]["node"] == job["node"]
            cluster.run("cluster", "start", first, code=None)
            eventually("it leads again", lambda: not cluster.run("leader", "--transfer", first, code=None).returncode)
            eventually("three runs have printed", lambda: followed().count("line 10\n") >= 3)
        lines = re.findall(r"run (\d+) line (\d+)\n", followed())
        for run in dict(lines):
            numbers = [int(number) for each, number in lines if each == run]
            assert numbers == list(range(1, len(numbers) + 1))

        with cluster.sandbox.running_command([*cluster.command, "job", "logs", "-f"], cluster.place) as reader:
            reader.stdout.readline()
            reader.stdout.close()
            assert reader.wait(30) == 141

        cluster.run("job", "restart", "--watch", "0")
        assert running(cluster)["restarts"] == 1
        cluster.control("down")
        assert json.loads(cluster.run("job", "status", "--json", code=3).stdout)["phase"] == "unknown"
        cluster.run("job", "logs", code=3)


def test_each_key_sees_what_its_role_allows_also_beside_a_busy_store():
    """These nodes have no supervisor."""
    with keyed_cluster(hooks={"leader": {"run": GREETER, "mode": "service"}}) as cluster:
        running(cluster)
        for _ in range(RECENT_MAX):
            cluster.admin.kv.put("a", "1")
        for role in ("monitor", "read", "write", "admin"):
            key = ("--config", cluster.file(role))
            job = running(cluster, *key)
            assert job["output"][-1]["line"] == "hello 42" and bool(job["command"]) is (role == "admin")
            assert "hello 42" in cluster.run("job", "logs", *key).stdout
        key = ("--config", cluster.file("write", b"app/"))
        done = cluster.run("job", "status", *key)
        assert "hello" not in done.stdout and "left out" in done.stderr
        cluster.run("job", "logs", *key, code=7)
