"""``job set``, ``job remove`` and ``job reload`` change the job of running nodes."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.job.job_trials import job, runs
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.procfile import start_honcho
from zraft.client.transport.status import ask_nodes
from zraft.config.edit import with_value
from zraft.config.effective import file_checksum
from zraft.wire.requests import JobReload, Outcome

pytestmark = pytest.mark.processes
START = 'touch "up.$ZRAFT_NODE"'
STOP = 'test ! -e "broken.$ZRAFT_NODE" && rm -f "up.$ZRAFT_NODE"'


@pytest.fixture
def cluster():
    with temporary_cluster("zl") as made:
        (made.place / "job.sh").write_text('echo "$1@$ZRAFT_NODE" >> runs; exec sleep 600\n')
        yield made


def command(word):
    return "--", "sh", "job.sh", word


def pids(cluster):
    return {name: row["pid"] for name, row in cluster.status().items()}


def said(cluster, *words, code=0):
    done = cluster.run(*words, code=code)
    return " ".join((done.stdout + done.stderr).split())


def edit(cluster, old, new):
    cluster.file.write_text(cluster.file.read_text().replace(old, new))


def test_job_changes_on_its_node_while_another_node_is_down(cluster):
    cluster.up("--wait", *command("old"), nodes=3)
    node = job(cluster, "status")["node"]
    down = "n2" if node == "n1" else "n1"
    cluster.control("stop", down)
    before = pids(cluster)
    assert job(cluster, "set", "--wait", "--watch", "0", "--leader-check", "true", *command("new"))["restarted"]
    assert (runs(cluster), pids(cluster)) == ([f"old@{node}", f"new@{node}"], before)
    job(cluster, "remove")
    assert [run["cause"] for run in job(cluster, "history")] == ["changed", "changed"]
    assert len(runs(cluster)) == 2


def test_node_that_does_not_answer_needs_force_and_a_later_reload(cluster):
    cluster.up("--wait", *command("old"), nodes=3)
    frozen = "n2" if job(cluster, "status")["node"] == "n1" else "n1"
    cluster.control("pause", frozen)
    assert f"no answer from {frozen}" in said(cluster, "job", "set", *command("new"), code=2)
    assert "new" not in cluster.file.read_text().split()
    assert "zraft job reload" in said(cluster, "job", "set", "--force", *command("new"))
    cluster.control("resume", frozen)
    reloaded = job(cluster, "reload")
    assert (reloaded["changed"], reloaded["nodes"], reloaded["stopped_on"]) == (True, [frozen], None)
    assert not job(cluster, "reload")["changed"]


def test_change_says_which_hook_it_waits_for(cluster):
    cluster.up("--wait", "--leader-script", "true", "--follower-script", "test ! -e slow || sleep 600", nodes=1)
    job(cluster, "set", "--wait", "--watch", "0", "--follower-timeout", "6")
    (cluster.place / "slow").touch()
    text = said(cluster, "job", "remove", code=1)
    (cluster.place / "slow").unlink()
    assert "the old job on n1, which has 6 s" in text


def test_broken_file_changes_nothing_and_other_keys_wait_for_a_restart(cluster):
    cluster.up("--wait", *command("old"), nodes=1)
    text = cluster.file.read_text()
    edit(cluster, "leader:", "laeder:")
    assert "laeder" in said(cluster, "job", "reload", code=2)
    cluster.file.write_text(with_value(text, ("hooks", "follower"), "/missing"))
    assert "/missing" in said(cluster, "job", "reload", code=2)
    cluster.file.write_text(with_value(text.replace("old", "new"), ("log", "level"), "DEBUG"))
    assert "zraft job reload" in said(cluster, "status")
    (reply,) = ask_nodes(cluster.config, lambda id: JobReload(id, file_checksum(text)), timeout_s=30).values()
    assert reply.outcome == Outcome.INVALID, "the file has changed since the command read it"
    assert runs(cluster) == ["old@n1"]
    job(cluster, "reload")
    eventually("the new job runs", lambda: runs(cluster) == ["old@n1", "new@n1"])
    assert "log.level: runs with INFO" in said(cluster, "status")


def test_failed_follower_hook_stays_until_it_is_repaired(cluster):
    cluster.up("--wait", "--leader-script", START, "--follower-script", STOP, nodes=1)
    (cluster.place / "broken.n1").touch()
    assert "--assume-stopped n1" in said(cluster, "job", "remove", "--force", code=1)
    assert "--assume-stopped n1" in said(cluster, "status", code=None)
    repaired = 'rm -f "up.$ZRAFT_NODE"; touch repaired'
    job(cluster, "set", "--wait", "--watch", "0", "--leader-script", START, "--follower-script", repaired)
    assert (cluster.place / "repaired").exists()


def test_follower_hook_that_hangs_with_nothing_to_undo_delays_no_change(cluster):
    cluster.up("--leader-script", START, "--follower-script", "sleep 600", "--follower-timeout", "600", nodes=1)
    job(cluster, "set", "--wait", "--watch", "0", "--follower-script", "none", *command("new"))
    assert runs(cluster) == ["new@n1"]


def test_node_that_restarts_without_the_hook_reports_a_failed_stop(cluster):
    cluster.up("--wait", "--leader-script", START, "--follower-script", STOP, "--grace", "0.5", nodes=1)
    (cluster.place / "broken.n1").touch()
    cluster.run("cluster", "down", code=1)
    job(cluster, "set", "--follower-script", "none", *command("new"))
    for _ in range(2):  # A further restart does not forget it.
        cluster.run("cluster", "down", code=None)
        cluster.run("cluster", "up", "--detach", code=None)
        eventually("the way out is shown", lambda: "--assume-stopped n1" in said(cluster, "status", code=None))
        cluster.run("status", "--check", code=1)
    assert not runs(cluster)
    job(cluster, "start", "--watch", "0", "--assume-stopped", "n1")
    assert runs(cluster) == ["new@n1"]


def test_shutdown_allows_for_the_timeout_of_a_new_follower_hook(cluster):
    quick = ("--grace", "0.1", "--follower-timeout", "0.5", "--follower-script", "true")
    cluster.up("--wait", "--leader-script", START, *quick, nodes=1)
    slow = '[ ! -e "up.$ZRAFT_NODE" ] || [ "$ZRAFT_REASON" != shutdown ] || { sleep 8; touch saved; }'
    job(cluster, "set", "--wait", "--watch", "0", "--follower-script", slow, "--follower-timeout", "60")
    cluster.run("cluster", "down")
    assert (cluster.place / "saved").exists()


def test_reloads_leave_no_thread_descriptor_or_process(cluster):
    def load():
        process = Path(f"/proc/{pids(cluster)['n1']}")
        children = [each.read_text().split() for each in process.glob("task/*/children")]
        return len(children) + sum(map(len, children)) + len(os.listdir(process / "fd"))

    cluster.up("--wait", "--check", "exit 0", *command("v0"), nodes=1)
    before = load()
    for number in range(6):
        edit(cluster, f"v{number}", f"v{number + 1}")
        job(cluster, "reload")
    eventually("the last job runs", lambda: runs(cluster)[-1] == "v6@n1")
    eventually("nothing is left", lambda: load() <= before)


def test_edited_sample_becomes_the_job_under_honcho(clusters):
    start_honcho(clusters, lambda place: subprocess.run(["chmod", "-R", "go-w", place / "scripts"], check=True))
    sample = clusters.place / "scripts" / "leader.sh"
    eventually("the nodes run", lambda: clusters.run("job", "reload", code=None).returncode == 0)
    sample.write_text(f"#!/bin/sh\necho edited >> '{clusters.place}/runs'\nexec sleep 600\n")
    assert json.loads(clusters.run("job", "reload", "--json").stdout)["changed"]
    eventually("the edited hook runs", lambda: runs(clusters) == ["edited"])


def test_reload_names_the_flag_that_beats_the_file(cluster):
    cluster.up("--wait", *command("old"), nodes=1)
    cluster.run("cluster", "down")
    cluster.run("cluster", "up", "--config", str(cluster.file), "--detach", "--wait", *command("flag"))
    edit(cluster, "job.sh old", "job.sh new")
    text = said(cluster, "job", "reload")
    assert "hooks.leader.run" in text and "beats the file" in text and "The job is unchanged." in text


def test_change_of_the_check_or_a_notifying_hook_leaves_the_job_running(cluster):
    cluster.up("--wait", *command("old"), nodes=3)
    node = job(cluster, "status")["node"]
    slow_check = "sleep 1; touch checked"  # The job must stay while the new check has no result.
    assert job(cluster, "set", "--wait", "--watch", "0", "--leader-check", slow_check)["stopped_on"] is None
    eventually("the new check runs", (cluster.place / "checked").exists)
    text = said(cluster, "job", "set", "--check-timeout", "8", "--start-period", "1")
    assert "check's timeout is now 8 s (was 5 s)" in text and "Restarting" not in text
    hook = {"run": ["/bin/sh", "-c", f"touch {cluster.place}/told"]}
    cluster.file.write_text(with_value(cluster.file.read_text(), ("hooks", "leader_changed"), hook))
    assert "leader_changed.command: none -> touch" in said(cluster, "job", "reload")
    eventually("the new hook runs", (cluster.place / "told").exists)
    job(cluster, "set", "--check", "none")
    assert runs(cluster) == [f"old@{node}"]
    job(cluster, "set", "--leader-check", f"test $ZRAFT_NODE != {node}")
    eventually("the new check moves the job", lambda: len(runs(cluster)) == 2, 60)


def test_commands_say_what_they_change_and_what_becomes_of_the_job(cluster):
    cluster.up(nodes=1)
    without_job = cluster.file.read_text()
    assert "Restarting" not in said(cluster, "job", "set", "--wait", "--watch", "0", *command("old"))
    assert "This would restart the job on n1." in said(cluster, "job", "set", "--grace", "3", "--dry-run")
    text = said(cluster, "job", "set", "--wait", "--watch", "0", "--grace", "3")
    assert "grace is now 3 s (was 5 s) Restarting the job on n1. Applied on n1." in text
    edit(cluster, "job.sh old", "job.sh new")
    reloaded = job(cluster, "reload")
    assert ([each["key"] for each in reloaded["differences"]], reloaded["stopped_on"]) == (["leader.command"], "n1")
    eventually("the new job runs", lambda: runs(cluster)[-1] == "new@n1")
    cluster.file.write_text(without_job)
    text = said(cluster, "job", "reload")
    assert "Removed the job: sh job.sh new" in text and "Stopping and removing the job on n1." in text
