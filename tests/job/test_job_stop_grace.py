"""On a real cluster, each planned stop lets the job finish its task, and each fault cuts that short."""

import os
import shutil
import signal
import subprocess
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest
import redis

from tests.job.finishing_worker import FLAGS, GRACE_S, FinishingWorker
from tests.support.awaiting import PATIENCE_S, alive, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.ports import free_port

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]


@pytest.fixture
def cluster():
    with temporary_cluster("zg") as made:
        yield made


@pytest.fixture
def worker(cluster):
    return FinishingWorker(cluster.place)


def start(cluster, worker, *flags):
    cluster.up("--wait", *FLAGS, *flags, "--", *worker.command, nodes=3)
    return worker.started()


@contextmanager
def succeeding(cluster, *words):
    """Run a command during the block, and check that it succeeds afterwards."""
    with cluster.sandbox.running(*words) as command:
        yield command
        output, _ = command.communicate(timeout=PATIENCE_S)
        assert command.returncode == 0, output


def finish_during(cluster, worker, run, *words):
    with succeeding(cluster, *words) as command:
        worker.keeps_working(run)
        cluster.run("kv", "put", "key", "written meanwhile")
        assert command.poll() is None, command.stdout.read()
        worker.finish(run)


def standby_of(run):
    return "n2" if run.node == "n1" else "n1"


def test_each_command_lets_the_task_finish_and_starts_the_job_once(cluster, worker):
    run = start(cluster, worker)
    assert run.grace_ms == GRACE_S * 1_000
    for command, moves in [
        ("job restart --watch 0", False),
        ("leader --transfer {standby}", True),
        ("job set --grace 0.25", False),
        ("cluster restart {node}", True),
        ("member drain {node}", True),
        ("cluster stop {node}", True),
    ]:
        finish_during(cluster, worker, run, *command.format(node=run.node, standby=standby_of(run)).split())
        previous, run = run, worker.started(after=run)
        assert moves == (run.node != previous.node), command
        assert worker.runs("start")[-1] == run, command


@pytest.mark.parametrize("command", ["job stop", "job remove", "cluster down"])
def test_last_task_finishes_and_no_standby_starts_the_job(cluster, worker, command):
    run = start(cluster, worker)
    finish_during(cluster, worker, run, *command.split())
    assert worker.runs("start") == [run]


def test_ctrl_c_lets_the_task_finish(cluster, worker):
    with cluster.sandbox.running(*cluster.up_words(*FLAGS, "--", *worker.command, nodes=3)) as up:
        run = worker.started()
        cluster.await_leader(3)
        os.killpg(up.pid, signal.SIGINT)
        worker.keeps_working(run, 3)  # Longer than a lease without a quorum.
        worker.finish(run)
        up.communicate(timeout=PATIENCE_S)
    assert worker.runs("start") == [run]


def test_check_that_fails_only_during_the_stop_does_not_shorten_it(cluster, worker):
    broken, failures = cluster.place / "broken", cluster.place / "failures"
    run = start(cluster, worker, "--leader-check", f"! test -e {broken} || ! echo >> {failures}")
    with succeeding(cluster, "member", "drain", run.node):
        worker.keeps_working(run, 0)
        broken.touch()
        eventually("the check has failed often", lambda: failures.exists() and len(failures.read_text()) > 3)
        worker.keeps_working(run)
        broken.unlink()
        worker.finish(run)
    second = worker.started(after=run)
    broken.touch()
    eventually("the unhealthy job is killed", lambda: not alive(second.pid))


FAULTS = {
    "node dies": [("node", signal.SIGKILL)],
    "node freezes": [("node", signal.SIGSTOP)],
    "node and guard freeze": [("node", signal.SIGSTOP), ("guard", signal.SIGSTOP)],
    "power cut": [
        (each, number) for number in (signal.SIGSTOP, signal.SIGKILL) for each in ("node", "guard", "keeper")
    ],
    "partition": [],
}


@pytest.mark.parametrize("fault", FAULTS)
def test_fault_during_a_long_stop_fails_over_without_an_overlap(cluster, worker, fault):
    """The wait for the next start is much shorter than the stop grace."""
    run = start(cluster, worker)
    processes = dict(zip(("keeper", "guard", "node"), psutil.Process(run.pid).parents(), strict=False))
    processes["node"].terminate()
    worker.keeps_working(run)
    for name, number in FAULTS[fault]:
        processes[name].send_signal(number)
    if fault == "partition":
        cluster.control("isolate", run.node)
    worker.started(after=run)
    assert not alive(run.pid)
    assert worker.runs("signal") == [run]


@pytest.mark.skipif(not all(map(shutil.which, ["rq", "redis-server"])), reason="needs rq and redis-server")
def test_rq_finishes_its_task_at_a_drain(cluster):
    port = free_port()
    url, store = f"redis://127.0.0.1:{port}", redis.Redis("127.0.0.1", port)
    server = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    task = f"cd {cluster.place}; echo $ZRAFT_NODE >> tasks; until test -e go; do sleep 0.05; done"
    fill = f"import redis, rq; queue = rq.Queue(connection=redis.from_url({url!r}))\n"
    fill += f"for _ in range(2): queue.enqueue('subprocess.check_call', ['sh', '-c', {task!r}])"
    with cluster.sandbox.running_command(server, cluster.place) as running:
        eventually("Redis is up", lambda: "Ready to accept" in running.stdout.readline())
        subprocess.run([Path(shutil.which("rq")).with_name("python3"), "-c", fill], check=True)
        cluster.up("--wait", *FLAGS, "--", "rq", "worker", "--url", url, nodes=3)
        eventually("the first task has begun", (cluster.place / "tasks").exists)
        node = cluster.await_leader(3).node

        def has_outlasted_the_lease():
            status = cluster.statuses(node).get(node)
            return status and status.script.finishing and status.script.finishing.elapsed_ms > 3_000

        with succeeding(cluster, "member", "drain", node):
            eventually("the worker has been finishing for a while", has_outlasted_the_lease)
            (cluster.place / "go").touch()
        eventually("both tasks are done", lambda: store.zcard("rq:finished:default") == 2)
        first, second = (cluster.place / "tasks").read_text().split()
        assert first == node != second
        running.terminate()
