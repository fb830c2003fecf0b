"""The supervisor's commands with a real job that has a stop grace."""

import signal
from urllib.request import urlopen

import pytest

from tests.job.finishing_worker import FLAGS, FinishingWorker
from tests.support.awaiting import eventually
from tests.support.cluster_rig import COMMAND_S, temporary_cluster
from tests.support.ports import free_ports_in_a_row
from zraft.signals import CLUSTER_STOPS_MS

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


def await_progress(command, run, cause="a shutdown"):
    lines = []
    for line in command.stdout:
        lines.append(line)
        if f"the job is finishing on {run.node} before {cause}" in line and "s of 300 s" in line:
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
        await_progress(change, run, "a change of the job")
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
            assert "it stays stopped" in cluster.control_line("kill", run.node)
            assert (stop.wait(COMMAND_S), down.wait(COMMAND_S)) == (0, 0)
    assert (worker.runs("start"), worker.runs("done")) == ([run], [])


def test_start_of_a_node_that_is_still_stopping_fails(cluster, worker):
    run = start(cluster, worker)
    with cluster.sandbox.running("cluster", "stop", run.node) as stop:
        await_progress(stop, run)
        assert f"{run.node} is still stopping" in cluster.run("cluster", "start", run.node, code=3).stderr
        worker.finish(run)
        assert stop.wait(COMMAND_S) == 0
    assert f"{run.node} started" in cluster.control_line("start", run.node)


def others(run):
    return [node for node in ("n1", "n2", "n3") if node != run.node]


def stopped_nodes(output):
    return [line.split()[0] for line in output.splitlines() if ") stopped;" in line]


def test_stop_of_all_nodes_lets_the_job_finish_first(cluster, worker):
    """The job takes longer than one bar lasts."""
    run = start(cluster, worker)
    with cluster.sandbox.running("cluster", "stop", *others(run), run.node) as stop:
        await_progress(stop, run)
        worker.keeps_working(run, CLUSTER_STOPS_MS / 1_000 + 1)
        worker.finish(run)
        assert stop.wait(COMMAND_S) == 0
        assert stopped_nodes(stop.stdout.read()) == [run.node, *others(run)]
    assert worker.runs("start") == [run]
    logs = cluster.run("cluster", "logs").stdout
    assert logs.count("no longer starts the job") == 3
    assert "may start the job again" not in logs


def test_node_that_was_not_named_runs_the_job_once_the_quorum_is_back(cluster, worker):
    run = start(cluster, worker)
    named, spared = others(run)
    with cluster.sandbox.running("cluster", "stop", named, run.node) as stop:
        await_progress(stop, run)
        worker.finish(run)
        assert stop.wait(COMMAND_S) == 0
    assert worker.runs("start") == [run]
    cluster.control_line("start", named)
    second = worker.started(run)
    if second.node != spared:
        with cluster.sandbox.running("leader", "--transfer", spared) as transfer:
            worker.keeps_working(second)
            worker.finish(second)
            assert transfer.wait(COMMAND_S) == 0
        assert worker.started(second).node == spared


def test_killed_stop_command_leaves_no_node_barred(cluster, worker):
    run = start(cluster, worker)
    with cluster.sandbox.running("cluster", "stop", *others(run), run.node) as stop:
        await_progress(stop, run)
        stop.kill()
    worker.finish(run)
    assert worker.started(run).node in others(run)


def test_stop_of_a_majority_without_the_job_lets_it_finish_and_come_back(cluster, worker):
    """The job takes longer than one bar lasts."""
    run = start(cluster, worker)
    names = others(run)[::-1]
    with cluster.sandbox.running("cluster", "stop", *names) as stop:
        await_progress(stop, run, "a stop")
        worker.keeps_working(run, CLUSTER_STOPS_MS / 1_000 + 1)
        cluster.run("kv", "put", "task", "done")
        worker.finish(run)
        assert stop.wait(COMMAND_S) == 0
        assert stopped_nodes(stop.stdout.read()) == names
    assert cluster.status()[run.node]["state"] == "running"
    assert worker.runs("start") == [run]
    cluster.control_line("start", names[0])
    worker.started(run)


def test_stop_of_a_majority_runs_the_follower_hook_of_a_pair_with_a_quorum(cluster):
    """The hook is slow, and needs the quorum at its end."""
    up = cluster.place / "up"
    stop = 'test "$(cat up)" = $ZRAFT_NODE || exit 0; sleep 2; zraft kv put stopped yes --timeout 5 && rm up'
    cluster.ready("--nodes", "3", "--leader-script", "echo $ZRAFT_NODE > up", "--follower-script", stop)
    node = eventually("the service is up", lambda: up.exists() and up.read_text().strip())
    done = cluster.run("cluster", "stop", *sorted({"n1", "n2", "n3"} - {node}))
    assert not up.exists() and "may still be up" not in done.stderr


def test_stop_of_a_majority_does_not_warn_in_a_pause_since_the_job_keeps_running(cluster, worker):
    run = start(cluster, worker)
    cluster.run("hooks", "pause")
    assert "stop grace" not in cluster.run("cluster", "stop", *others(run)).stderr
    assert worker.runs("signal") == []


def test_stop_of_a_minority_keeps_the_order_and_lets_the_job_move(cluster, worker):
    cluster.ready("--nodes", "5", *FLAGS, "--", *worker.command)
    run = worker.started()
    standby = others(run)[0]
    with cluster.sandbox.running("cluster", "stop", standby, run.node) as stop:
        await_progress(stop, run)
        assert cluster.status()[standby]["state"] == "stopped"
        worker.finish(run)
        assert stop.wait(COMMAND_S) == 0
    worker.started(run)
    assert "no longer starts the job" not in cluster.run("cluster", "logs").stdout


@pytest.mark.parametrize("flags", [(), ("--yes",)])
def test_removal_of_the_jobs_node_waits_for_the_job(cluster, worker, flags):
    run = start(cluster, worker)
    with cluster.sandbox.running("cluster", "remove", run.node, *flags) as removal:
        await_progress(removal, run, "a leadership transfer")
        worker.keeps_working(run)
        worker.finish(run)
        assert removal.wait(COMMAND_S) == 0
        assert "only --grace" not in removal.stdout.read()
