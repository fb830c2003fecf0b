"""``job set`` and ``job remove`` with real nodes."""

import json

import pytest

from tests.awaiting import eventually
from tests.cluster.cluster_rig import temporary_cluster
from tests.executables import write_script
from tests.job.job_trials import job, runs, writing
from tests.ports import free_ports_in_a_row
from zraft.config.edit import with_value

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
        assert "leader.command: exec sh job.sh first -> exec sh job.sh second" in said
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
    cluster.file.write_text(with_value(text, ("storage", "directory"), "elsewhere"))
    assert "nothing was saved" in refusal("set", "--", "sh", "job.sh", "second")
    cluster.file.write_text(text.replace("first", "edited"))
    assert job(cluster, "set", "--wait", "--", "sh", "job.sh", "edited")["differences"] == []
    assert runs(cluster) == ["first", "edited"]
    assert "has failed" in cluster.run("job", "set", "--wait", "--", "false", code=1).stderr


def test_host_without_a_supervisor_is_told_what_is_left_to_do(cluster):
    port = free_ports_in_a_row(6)
    command = ("--", "sh", "job.sh", "first")
    first = cluster.run("init", "--id", "a", "--listen", f"tcp://127.0.0.1:{port}", "--no-start", "--json", *command)
    cluster.in_foreground([*cluster.command, "node", "run", "--id", "a", "--config", str(cluster.file)])
    eventually("the job runs", lambda: runs(cluster))
    assert job(cluster, "set", *command)["next_command"] is None
    for _ in range(2):  # The second time, only the node has the old PATH.
        assert job(cluster, "set", *command, PATH="/usr/bin:/bin")["next_command"] == "systemctl restart zraft"
    token = json.loads(first.stdout)["token"]
    cluster.run("join", token, "--id", "b", "--dir", "b", "--listen", f"tcp://127.0.0.1:{port + 3}", *command)
    assert [*job(cluster, "remove", "--dir", "b")["still_on"]] == ["a"]
    assert "did not answer" not in cluster.run("job", "set", "--grace", "2").stderr
    cluster.run("cluster", "down", "--dir", "b")
    assert "b did not answer; before the restart" in cluster.run("job", "set", "--grace", "3").stderr
