"""``job stop`` and ``job start`` with real nodes."""

import pytest

from tests.job.job_trials import job, runs, writing
from tests.keys.keyed_cluster import keyed_cluster
from tests.support.awaiting import alive, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script
from zraft.config.edit import with_value

pytestmark = pytest.mark.processes
JOB = ("--", "sh", "job.sh")


@pytest.fixture
def cluster():
    with temporary_cluster("zo") as made:
        (made.place / "job.sh").write_text('echo $$ > pid; echo "${DB:-run}$1" >> runs; exec sleep 600\n')
        yield made


def start(cluster):
    return job(cluster, "start", "--watch", "0.5")["node"]


def phase(cluster):
    return job(cluster, "status", code=None)["phase"]


def test_stop_outlasts_maintenance_while_the_store_serves(cluster):
    variables = cluster.place / "job.env"
    variables.write_text("DB=old\n")
    cluster.up("--wait", "--script-env-file", variables, "--on-success", "restart", *JOB, nodes=3)
    with writing(cluster):
        stop = job(cluster, "stop", "--reason", "schema [b]7")
        assert not alive(int((cluster.place / "pid").read_text()))
        cluster.control("restart")
        assert "zraft job start" in cluster.run("job", "set", *JOB, "2").stderr
        assert "zraft job start" in cluster.run("job", "set", "--wait", *JOB, "2", code=1).stderr
        drained = cluster.leader()
        cluster.run("member", "drain", drained)
    cluster.control("down")
    assert "schema [b]7" in cluster.run("cluster", "up", "--detach", "--wait", code=1).stderr
    assert job(cluster, "stop") == stop
    variables.unlink()
    assert "stays stopped" in cluster.run("job", "start", code=2).stderr
    variables.write_text("DB=new\n")
    assert runs(cluster) == ["old"]
    assert start(cluster) == start(cluster) != drained
    assert runs(cluster) == ["old", "new2"]


def test_refusals_name_the_way_on(cluster):
    cluster.up("--wait", *JOB, nodes=1)
    cluster.run("hooks", "pause")
    assert "zraft hooks resume" in cluster.run("job", "stop", code=2).stderr
    cluster.run("hooks", "resume")
    job(cluster, "stop")
    for words in (("hooks", "pause"), ("job", "restart")):
        assert "zraft job start" in cluster.run(*words, code=2).stderr
    cluster.run("hooks", "resume")
    assert phase(cluster) == "stopped"


def test_stop_names_an_earlier_holder_that_does_not_answer(cluster):
    cluster.up("--wait", "--follower-script", "true", *JOB, nodes=3)
    earlier = job(cluster, "status")["node"]
    cluster.control("stop", earlier)
    eventually("another node runs the job", lambda: len(runs(cluster)) == 2)
    for flags, code in [((), 1), (("--strict",), 1), (("--no-strict",), 0)]:
        assert f"{earlier} did not answer" in cluster.run("job", "stop", *flags, code=code).stderr


def test_stop_fails_until_the_follower_script_has_succeeded(cluster):
    follower = write_script(cluster.place / "follow", 'test ! -e "up.$ZRAFT_NODE"')
    hooks = ("--leader-script", 'touch "up.$ZRAFT_NODE"', "--follower-script", follower, "--cwd", cluster.place)
    cluster.up("--wait", *hooks, nodes=3)
    holder = job(cluster, "status")["node"]
    assert f"may still run on {holder}" in cluster.run("job", "stop", code=1).stderr
    assert f"may still be up on {holder}" in cluster.run("cluster", "down", code=1).stderr
    cluster.control("up", "--detach")
    assert f"may still run on {holder}" in cluster.run("job", "stop", code=1).stderr
    job(cluster, "start", "--watch", "0.5", "--assume-stopped", holder)
    assert "may still run on" in cluster.run("job", "stop", code=1).stderr
    write_script(follower, 'rm -f "up.$ZRAFT_NODE"')
    eventually("the stop succeeds", lambda: cluster.run("job", "stop", code=None).returncode == 0, 60)
    assert not [*cluster.place.glob("up.*")]


def up_with_check(cluster, check, *flags, **keys):
    cluster.up("--check", check, *flags, nodes=3)
    cluster.control("down")
    for key, value in keys.items():
        cluster.file.write_text(with_value(cluster.file.read_text(), ("hooks", "check", key), value))
    cluster.control("up", "--detach", "--wait")


def await_failed_checks(cluster):
    eventually("all checks fail", lambda: all(each.condition.check_failure for each in cluster.statuses().values()))


def test_start_follows_a_required_only_one_check(cluster):
    (cluster.place / "primary.n1").touch()
    up_with_check(cluster, 'test -e "primary.$ZRAFT_NODE"', *JOB, only_one=True, required=True)
    job(cluster, "stop")
    assert start(cluster) == "n1"
    job(cluster, "stop")
    before = runs(cluster)
    (cluster.place / "primary.n1").unlink()
    await_failed_checks(cluster)
    assert "health check" in cluster.run("job", "start", "--timeout", "2", code=1).stderr
    assert runs(cluster) == before
    (cluster.place / "primary.n2").touch()
    assert start(cluster) == "n2"


def test_start_works_if_an_only_one_check_needs_the_job(cluster):
    hooks = ("--leader-script", 'touch "up.$ZRAFT_NODE"', "--follower-script", 'rm -f "up.$ZRAFT_NODE"')
    up_with_check(cluster, 'test -e "up.$ZRAFT_NODE"', *hooks, only_one=True)
    job(cluster, "stop")
    await_failed_checks(cluster)
    node = start(cluster)
    assert [each.name for each in cluster.place.glob("up.*")] == [f"up.{node}"]


def test_start_ends_the_backoff_of_a_crash_loop(cluster):
    cluster.up("--", "sh", "-c", "echo try >> runs; test -e repaired && exec sleep 600", nodes=1)
    eventually("the backoff is 8 s", lambda: len(runs(cluster)) >= 4)
    job(cluster, "stop")
    (cluster.place / "repaired").touch()
    job(cluster, "start", "--timeout", "4", "--watch", "0.5")


@pytest.mark.parametrize("backup", ["before.snap", "during.snap"])
def test_restore_has_the_stop_of_its_backup(cluster, backup):
    cluster.up("--wait", *JOB, nodes=1)
    cluster.run("snapshot", "save", "before.snap")
    job(cluster, "stop")
    cluster.run("snapshot", "save", "during.snap")
    cluster.control("down")
    cluster.directory.rename(cluster.place / "old")
    cluster.run("snapshot", "restore", backup, "--dir", ".zraft", "--nodes", "1")
    cluster.up(nodes=1)
    assert phase(cluster) == {"before.snap": "none", "during.snap": "stopped"}[backup]
    job(cluster, "stop")
    job(cluster, "set", *JOB)
    assert runs(cluster) == ["run"]
    start(cluster)
    assert runs(cluster) == ["run", "run"]


def test_only_an_admin_key_stops_and_starts():
    with keyed_cluster() as cluster:
        for verb in ("stop", "start"):
            before = phase(cluster)
            for role in ("monitor", "write"):
                done = cluster.run("job", verb, "--config", cluster.file(role), code=7)
                assert "needs the role admin" in done.stderr
            assert phase(cluster) == before
            job(cluster, verb, "--config", cluster.file("admin"))
            assert phase(cluster) != before
