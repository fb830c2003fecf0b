"""The wait for the job's last node, its way out, and the notes on a kill, with real nodes."""

import pytest

from tests.job.job_trials import job
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster

pytestmark = pytest.mark.processes
START = 'touch "up.$ZRAFT_NODE"'
STOP = 'test ! -e "broken.$ZRAFT_NODE" && rm -f "up.$ZRAFT_NODE"'


@pytest.fixture
def cluster():
    with temporary_cluster("za") as made:
        yield made


def up(cluster, nodes, start=START):
    """Return the node that has the job."""
    hooks = ("--leader-script", start, "--follower-script", STOP, "--cwd", cluster.place)
    cluster.up("--wait", *hooks, "--grace", "0.5", "--stop-grace", "0.5", nodes=nodes)
    return job(cluster, "status")["node"]


def said(cluster, *words, code=0):
    done = cluster.run(*words, code=code)
    return " ".join((done.stdout + done.stderr).split())


def assume(cluster, node):
    return job(cluster, "start", "--watch", "0", "--assume-stopped", node)["node"]


def test_only_the_word_for_the_awaited_node_ends_a_block(cluster):
    old = up(cluster, 3)
    new = "n2" if old == "n1" else "n1"
    (cluster.place / f"broken.{old}").touch()
    cluster.run("leader", "--transfer", new)
    eventually("the status shows the way out", lambda: f"--assume-stopped {old}" in said(cluster, "status"))
    cluster.run("status", "--check", code=1)
    assert "takes no NODE" in said(cluster, "status", "--check", new, code=2)
    assert f"--assume-stopped {old}" in said(cluster, "job", "start", "--timeout", "1", code=1)
    assert f"waits for {old}" in said(cluster, "job", "start", "--assume-stopped", new, code=2)
    assert not (cluster.place / f"up.{new}").exists()
    assert assume(cluster, old) == new
    assert not cluster.statuses(old)[old].condition.owes_cleanup
    assert [run.get("assumed_stopped") for run in job(cluster, "history")] == [True, None]


def test_change_of_the_job_on_one_node_prints_the_way_out(cluster):
    up(cluster, 1)
    (cluster.place / "broken.n1").touch()
    cluster.run("job", "set", "--leader-script", "touch new", code=1)
    eventually("the status shows the way out", lambda: "--assume-stopped n1" in said(cluster, "status"))
    assert not (cluster.place / "new").exists()
    assert assume(cluster, "n1") == "n1"
    assert (cluster.place / "new").exists()


def test_word_ends_the_wait_for_a_lease_from_a_pause(cluster):
    old = up(cluster, 3)
    cluster.run("hooks", "pause")
    cluster.control("isolate", old)
    eventually("another node leads", lambda: job(cluster, "status", code=None).get("power_off"))
    cluster.run("hooks", "resume")
    assert assume(cluster, old) != old


def test_stop_runs_the_follower_hook_on_every_node(cluster):
    standby = "n2" if up(cluster, 2) == "n1" else "n1"
    (cluster.place / f"up.{standby}").touch()
    job(cluster, "stop")
    assert not [*cluster.place.glob("up.*")]
    (cluster.place / f"broken.{standby}").touch()
    assert f"the follower hook failed on {standby}" in said(cluster, "job", "stop", code=1)


def test_commands_tell_of_a_kill(cluster):
    old = up(cluster, 2, start="trap '' TERM; sleep 600 >/dev/null 2>&1 &")
    new = "n2" if old == "n1" else "n1"
    assert f"on {old}, so zraft ended it with SIGKILL" in said(cluster, "leader", "--transfer", new)
    job(cluster, "start", "--watch", "0")
    assert f"on {new}, so zraft ended it with SIGKILL" in said(cluster, "member", "drain", new)
    assert "SIGKILL" in said(cluster, "job", "restart", "--watch", "0")
    assert "SIGKILL" in said(cluster, "job", "stop")
    job(cluster, "start", "--watch", "0")
    assert [run.get("needed_sigkill") for run in job(cluster, "history")] == [True] * 4 + [None]
    assert "SIGKILL" in said(cluster, "cluster", "down")
