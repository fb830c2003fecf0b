"""``job set`` and ``job remove`` with real nodes."""

import json

import pytest

from tests.job.job_trials import job, runs, writing
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script
from tests.support.ports import free_ports_in_a_row

pytestmark = pytest.mark.processes


@pytest.fixture
def cluster():
    with temporary_cluster("zs") as made:
        (made.place / "job.sh").write_text('echo "$1" >> runs; exec sleep 600\n')
        yield made


def test_each_change_is_one_command_and_starts_the_job_once(cluster):
    cluster.up(nodes=3)
    with writing(cluster):
        assert job(cluster, "set", "--wait", "--", "sh", "job.sh", "first")["restarted"]
        assert runs(cluster) == ["first"]
        said = cluster.run("job", "set", "--wait", "--", "sh", "job.sh", "second").stdout
        assert "Job: sh job.sh second" in said
        assert not job(cluster, "set", "--", "sh", "job.sh", "second")["changed"]
        job(cluster, "set", "--wait", "--leader-script", "echo hook >> runs", "--follower-script", "touch cleaned")
        assert job(cluster, "remove")["still_on"] == {}
        assert not job(cluster, "remove")["changed"]
    assert runs(cluster) == ["first", "second", "hook"]
    assert (cluster.place / "cleaned").exists()
    assert job(cluster, "status", code=1)["phase"] == "none"


def test_change_that_could_have_no_effect_is_refused(cluster):
    def refusal(*words):
        files = (cluster.file, cluster.directory / "job.json")
        before = [each.read_text() for each in files]
        said = cluster.run("job", *words, code=2, PATH="/usr/bin:/bin").stderr
        assert [each.read_text() for each in files] == before
        return said

    other = write_script(cluster.place / "other")
    cluster.run(
        *cluster.up_words("-d", "--wait", "--", "sh", "job.sh", "first", nodes=1), ZRAFT_HOOKS_FOLLOWER=str(other)
    )
    assert "ZRAFT_HOOKS_FOLLOWER" in refusal("remove")
    cluster.run("hooks", "pause")
    assert "zraft hooks resume" in refusal("set", "--grace", "1")
    cluster.run("hooks", "resume")
    text = cluster.file.read_text()
    cluster.file.write_text(text.replace("first", "edited"))
    assert job(cluster, "set", "--wait", "--", "sh", "job.sh", "edited")["differences"] == []
    assert runs(cluster) == ["first", "edited"]
    assert "the job failed on" in cluster.run("job", "set", "--wait", "--", "false", code=1).stderr


def test_host_without_a_supervisor_applies_a_new_path_and_names_the_other_hosts(cluster):
    port = free_ports_in_a_row(6)
    command = ("--", "sh", "job.sh", "first")
    first = cluster.run("init", "--id", "a", "--listen", f"tcp://127.0.0.1:{port}", "--no-start", "--json", *command)
    cluster.in_foreground([*cluster.command, "node", "run", "--id", "a", "--config", str(cluster.file)])
    eventually("the job runs", lambda: runs(cluster))
    assert not job(cluster, "set", *command)["changed"]
    assert job(cluster, "set", *command, PATH="/usr/bin:/bin")["restarted"]
    assert not job(cluster, "set", *command, PATH="/usr/bin:/bin")["changed"]
    token = json.loads(first.stdout)["token"]
    cluster.run("join", token, "--id", "b", "--dir", "b", "--listen", f"tcp://127.0.0.1:{port + 3}", *command)
    assert [*job(cluster, "remove", "--dir", "b")["still_on"]] == ["a"]


def test_frozen_node_refuses_a_change_and_a_stopped_node_stays_stopped(cluster):
    cluster.up("--wait", "--", "sleep", "600", nodes=3)
    saved = cluster.file.read_text()
    cluster.control("pause", "n2")
    assert "no answer from n2" in cluster.run("job", "remove", code=2).stderr
    cluster.run("job", "set", "--grace", "5")
    cluster.control("resume", "n2")
    assert cluster.file.read_text() == saved
    cluster.control("stop", "n2")
    assert "Applied on n1 n3." in cluster.run("job", "set", "--grace", "2").stdout
    assert cluster.status()["n2"]["state"] == "stopped"


def test_change_waits_for_a_node_that_is_starting(cluster):
    cluster.up("--wait", "--", "sleep", "600", nodes=1)
    killed = cluster.status()["n1"]["pid"]
    cluster.control("kill", "n1")
    eventually("n1 has a new process", lambda: cluster.status()["n1"]["pid"] not in (None, killed))
    assert job(cluster, "set", "--grace", "2")["restarted"]


def test_crash_is_the_last_line_and_fails_only_a_wait(cluster):
    """A deployment counted as a success although its task failed soon after, in hashicorp/nomad#15536."""
    cluster.up(nodes=1)
    last = cluster.run("job", "set", "--", "sh", "-c", "echo no ledger; exit 1").stdout.splitlines()[-1]
    assert last.endswith("no ledger; see zraft job status")
    assert "exit code 7" in cluster.run("job", "set", "--wait", "--", "sh", "-c", "sleep 3; exit 7", code=1).stderr


def test_job_has_the_variables_of_the_shell_that_started_the_cluster(cluster):
    cluster.run(*cluster.up_words("--detach", nodes=1), COLOUR="first")
    line = "echo $COLOUR > runs; exec sleep 600"
    said = cluster.run("job", "set", "--wait", "--watch", "0", "--", "sh", "-c", line, COLOUR="second")
    assert runs(cluster) == ["first"] and "variables are not saved" in said.stderr
    assert said.stdout.splitlines() == [f"Job: sh -c '{line}'", "Applied on n1.", "running on n1"]


def test_failed_follower_hook_is_noted_and_a_daemon_is_not(cluster):
    cluster.up(nodes=3)
    done = cluster.run("job", "set", "--wait", "--leader-script", "sleep 600 &", "--follower-script", "true")
    assert len((done.stdout + done.stderr).splitlines()) == 4
    done = cluster.run("job", "set", "--wait", "--watch", "3", "--follower-script", '[ "$ZRAFT_PREV_ROLE" = leader ]')
    assert "the follower hook failed on" in done.stderr and "does not inherit" in done.stderr
