"""On a real cluster, commands wait for a finishing job, and say what became of their plan."""

import json
import os
import signal
from contextlib import contextmanager

import psutil
import pytest

from tests.job.finishing_worker import FLAGS, FinishingWorker
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import temporary_cluster

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]


@pytest.fixture
def cluster():
    with temporary_cluster("zf") as made:
        yield made


@pytest.fixture
def worker(cluster):
    made = FinishingWorker(cluster.place)
    cluster.up("--wait", *FLAGS, "--", *made.command, nodes=3)
    return made


def standbys_of(run):
    return [node for node in ("n1", "n2", "n3") if node != run.node]


@contextmanager
def waiting(cluster, words, code, *texts):
    """Enter the block once a command has printed its progress; afterwards, check how it ends."""
    with cluster.sandbox.running(*words.split()) as command:
        assert "the job is finishing" in command.stdout.readline()
        yield
        command.wait(PATIENCE_S)
        output = command.stdout.read()
        assert command.returncode == code and all(text in output for text in texts), output


def history(cluster):
    return json.loads(cluster.run("job", "history", "--json", code=None).stdout)


def test_explicit_timeout_ends_only_the_wait(cluster, worker):
    run = worker.started()
    transfer = f"leader --transfer {standbys_of(run)[0]}"
    for words in ("job restart", transfer, f"member drain {run.node}", "job stop", "job start"):
        error = cluster.run(*words.split(), "--timeout", "1.5", code=1).stderr.splitlines()[-1]
        assert "s of 300 s" in error and "goes on" in error
    worker.finish(run)


def test_commands_end_if_their_plan_lapses(cluster, worker):
    run = worker.started()
    with waiting(cluster, f"member drain {run.node}", 1, "undrained"):
        cluster.run("member", "undrain", run.node)
    with waiting(cluster, "job restart", 1, "superseded"):
        cluster.run("job", "stop", "--timeout", "1", code=1)
    with waiting(cluster, "job start --watch 0", 0, "ready"):
        worker.finish(run)
    run = worker.started(run)
    target = standbys_of(run)[0]
    with waiting(cluster, f"leader --transfer {target}", 1, "called off"):
        cluster.run("cluster", "stop", target)
        worker.keeps_working(run)
        worker.finish(run)
    assert ["called off" in each["reason"] for each in history(cluster)[:2]] == [True, True]


@pytest.mark.parametrize("words", ["job restart", "job stop", "member drain {node}", "leader --transfer {standby}"])
def test_commands_end_after_quorum_loss(cluster, worker, words):
    run = worker.started()
    with waiting(cluster, words.format(node=run.node, standby=standbys_of(run)[0]), 1, "cut the stop short"):
        cluster.run("cluster", "pause", *standbys_of(run))
    cluster.run("cluster", "resume", *standbys_of(run))
    ended = eventually("the run has ended", lambda: [each for each in history(cluster) if each["cause"]])[0]
    assert (ended["cause"], ended["cut_short"]) == ("cut_off", True)


def test_death_of_the_guard_counts_as_a_stop_cut_short(cluster, worker):
    run = worker.started()
    with waiting(cluster, f"member drain {run.node}", 0, "cut the stop short"):
        keeper = psutil.Process(run.pid).parent()
        os.kill(keeper.ppid(), signal.SIGKILL)
    eventually("the end is recorded", lambda: history(cluster)[0]["cause"] == "guard_died")
    assert history(cluster)[0]["cut_short"]


@pytest.mark.parametrize("words", ["job restart --watch 0", "job stop"])
def test_commands_say_that_the_stop_grace_ran_out(cluster, words):
    command = FinishingWorker(cluster.place).command
    cluster.up("--wait", "--grace", "0.3", "--stop-grace", "2", "--", *command, nodes=1)
    assert "at the end of its stop grace of 2 s" in cluster.run(*words.split()).stderr
    assert history(cluster)[0]["grace_expired"]
