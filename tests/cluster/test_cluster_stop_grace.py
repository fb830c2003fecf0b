"""The supervisor's commands with a real job that has a stop grace."""

import signal
from urllib.request import urlopen

import pytest

from tests.cluster.cluster_rig import COMMAND_S, temporary_cluster
from tests.job.finishing_worker import FLAGS, FinishingWorker
from tests.support.ports import free_ports_in_a_row

pytestmark = pytest.mark.processes


@pytest.fixture
def cluster():
    with temporary_cluster("zsg") as cluster:
        yield cluster


@pytest.fixture
def worker(cluster):
    return FinishingWorker(cluster.place)


def start(cluster, worker, *flags):
    cluster.ready("--nodes", "3", *flags, *FLAGS, "--", *worker.command)
    return worker.started()


def await_progress(command, run):
    lines = []
    for line in command.stdout:
        lines.append(line)
        if f"the job is finishing on {run.node} before a shutdown" in line and "s of 300 s" in line:
            return
    pytest.fail("".join(lines))


def test_ctrl_c_keeps_quorum_and_gateways_until_the_job_has_finished(cluster, worker):
    port = free_ports_in_a_row(3)
    run = start(cluster, worker, "--http", str(port))
    cluster.foreground.send_signal(signal.SIGINT)
    cluster.printed("s of 300 s")
    with urlopen(f"http://127.0.0.1:{port + 1}/health", timeout=COMMAND_S) as answer:
        assert answer.status == 200
    worker.keeps_working(run)
    cluster.run("kv", "put", "task", "done")
    worker.finish(run)
    assert cluster.foreground.wait(COMMAND_S) == 130
    assert worker.runs("start") == [run]


def test_down_in_a_pause_waits_for_the_job_on_a_follower(cluster, worker):
    run = start(cluster, worker)
    cluster.run("hooks", "pause")
    cluster.run("leader", "--transfer", "n2" if run.node == "n1" else "n1")
    with cluster.sandbox.running("cluster", "down") as down:
        await_progress(down, run)
        cluster.run("kv", "put", "task", "done")
        worker.finish(run)
        assert down.wait(COMMAND_S) == 0


def test_down_during_the_removal_of_the_stop_grace_starts_no_job(cluster, worker):
    run = start(cluster, worker)
    with cluster.sandbox.running("job", "set", "--stop-grace", "none") as change:
        await_progress(change, run)
        with cluster.sandbox.running("cluster", "down") as down:
            await_progress(down, run)
            worker.keeps_working(run)
            worker.finish(run)
            assert down.wait(COMMAND_S) == 0
    assert worker.runs("start") == [run]


def test_kill_ends_the_wait_of_stop_and_down(cluster, worker):
    run = start(cluster, worker)
    with cluster.sandbox.running("cluster", "stop", run.node) as stop:
        await_progress(stop, run)
        with cluster.sandbox.running("cluster", "down") as down:
            await_progress(down, run)
            worker.keeps_working(run)
            assert "it stays stopped" in cluster.say("kill", run.node)
            assert (stop.wait(COMMAND_S), down.wait(COMMAND_S)) == (0, 0)
    assert (worker.runs("start"), worker.runs("done")) == ([run], [])


def test_start_of_a_node_that_is_still_stopping_fails(cluster, worker):
    run = start(cluster, worker)
    with cluster.sandbox.running("cluster", "stop", run.node) as stop:
        await_progress(stop, run)
        assert f"{run.node} is still stopping" in cluster.run("cluster", "start", run.node, code=3).stderr
        worker.finish(run)
        assert stop.wait(COMMAND_S) == 0
    assert f"{run.node} started" in cluster.say("start", run.node)
