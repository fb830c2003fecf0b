"""Stopping, restarting or removing a real node does not hide a follower hook that has failed."""

import os
import signal
import subprocess

import pytest

from tests.job.job_trials import job
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script
from zraft.config.edit import with_value

pytestmark = pytest.mark.processes
START = ("--grace", "0.3", "--leader-mode", "oneshot", "--leader-script", "touch up/$ZRAFT_NODE")
STOP = "test ! -e busy-$ZRAFT_NODE && rm -f up/$ZRAFT_NODE"
PAIR = (*START, "--follower-script", STOP)


@pytest.fixture
def cluster():
    with temporary_cluster("zs") as made:
        (made.place / "up").mkdir()
        made.environment["ZRAFT_HOOKS_TIMEOUT_MS"] = "4000"
        yield made


def copies(cluster):
    return sorted(os.listdir(cluster.place / "up"))


def break_holder(cluster):
    (holder,) = copies(cluster)
    (cluster.place / f"busy-{holder}").touch()
    return holder


def named(text):
    return [node for node in ("n1", "n2", "n3") if f"may still be up on {node}," in text]


def test_healthy_pair_raises_no_alarm(cluster):
    cluster.up("--wait", *PAIR, nodes=3)
    for words in ("cluster restart", "cluster remove leader --yes", "member remove leader --yes", "cluster down"):
        assert "service" not in cluster.run(*words.split()).stderr
    assert copies(cluster) == []


def test_stop_finishes_all_nodes_and_names_only_the_one_with_the_service(cluster):
    """A follower hook that fails where nothing was started is harmless, as in ClusterLabs/resource-agents#137."""
    cluster.up("--wait", *PAIR, nodes=3)
    holder = break_holder(cluster)
    standby = min({"n1", "n2", "n3"} - {holder})
    (cluster.place / f"busy-{standby}").touch()
    cluster.control("restart", standby)
    assert named(cluster.run("cluster", "stop", holder, standby, code=1).stderr) == [holder]
    assert cluster.status()[standby]["state"] == "stopped"
    assert named(cluster.run("cluster", "stop", holder, code=1).stderr) == [holder]
    error = cluster.run("cluster", "down", code=1).stderr
    assert named(error) == [holder]
    assert cluster.left() == []
    (cluster.place / f"busy-{holder}").unlink()
    subprocess.run(["sh", "-c", error.rpartition("To stop it: ")[2]], check=True)
    assert holder not in copies(cluster)


def test_restart_fails_unless_the_retry_at_startup_succeeds(cluster):
    only_at_shutdown = "test $ZRAFT_REASON = recovery -o $ZRAFT_REASON = startup && sleep 0.5"
    cluster.up("--wait", *START, "--follower-script", f"{only_at_shutdown} && {STOP}", nodes=1)
    cluster.control("restart")
    job(cluster, "start")
    break_holder(cluster)
    assert named(cluster.run("cluster", "restart", code=1).stderr) == ["n1"]


def test_stop_hook_that_outlasts_its_timeout_is_not_taken_for_done(cluster):
    """In acassen/keepalived#1774, a maintainer explains that a shutdown just ends the scripts that are not done."""
    cluster.up(*START, nodes=1)
    hook = {"run": str(write_script(cluster.place / "hang", "sleep 60")), "timeout_ms": 300}
    cluster.file.write_text(with_value(cluster.file.read_text(), ("hooks", "stop"), hook))
    job(cluster, "start")
    cluster.control("down")  # The node still runs a oneshot without any cleanup.
    cluster.up("--wait", nodes=1)
    assert "its stop hook failed" in cluster.run("cluster", "down", code=1).stderr


def test_ignored_failure_in_a_pause_counts(cluster):
    cluster.up(*PAIR, nodes=1)
    cluster.file.write_text(with_value(cluster.file.read_text(), ("hooks", "follower", "on_failure"), "ignore"))
    cluster.control("restart")
    job(cluster, "start")
    cluster.run("hooks", "pause")
    break_holder(cluster)
    assert named(cluster.run("cluster", "stop", code=1).stderr) == ["n1"]


def test_stop_of_a_killed_node_waits_for_the_cleanup_by_its_guard(cluster):
    cluster.environment |= {"ZRAFT_SUPERVISOR_BACKOFF_LOWER_MS": "30000", "ZRAFT_SUPERVISOR_BACKOFF_UPPER_MS": "30000"}
    cluster.up("--wait", *START, "--follower-script", f"test ! -e up/n1 || sleep 2; {STOP}", nodes=1)
    cluster.control("kill", "n1")
    cluster.control("stop")
    assert copies(cluster) == []


def test_foreground_cluster_keeps_its_exit_code(cluster):
    cluster.ready("--nodes", "1", *PAIR)
    job(cluster, "start")
    break_holder(cluster)
    assert cluster.end(signal.SIGTERM) == 0
    assert copies(cluster) == ["n1"]


def test_yes_does_not_remove_a_node_whose_stop_has_failed(cluster):
    cluster.up("--wait", *PAIR, nodes=3)
    first = break_holder(cluster)
    for command in ("cluster", "member"):
        refusal = cluster.run(command, "remove", first, "--yes", code=2).stderr
        assert refusal.endswith(f"zraft job start --assume-stopped {first}\n")
    assert first in cluster.status() and copies(cluster) == [first]
    (cluster.place / "up" / first).unlink()
    job(cluster, "start", "--assume-stopped", first)
    cluster.run("member", "remove", first)
    assert len({*copies(cluster)} - {first}) == 1


def test_removal_of_the_leader_goes_on_only_once_its_follower_hook_has_succeeded(cluster):
    cluster.up("--wait", *PAIR, nodes=3)
    holder = break_holder(cluster)
    assert f"may still run on {holder}" in cluster.run("cluster", "remove", "leader", code=2).stderr
    assert holder in cluster.status() and copies(cluster) == [holder]
    (cluster.place / f"busy-{holder}").unlink()
    (second,) = eventually("the retry succeeds", lambda: {*copies(cluster)} - {holder}, 60)
    cluster.run("cluster", "remove", second)
    assert second not in (*cluster.status(), *copies(cluster))
