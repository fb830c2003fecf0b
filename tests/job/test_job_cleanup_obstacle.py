"""No routine command stops a service whose follower hook cannot run."""

import json

import pytest

from tests.job.job_trials import job
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script
from zraft.config.job.edit import JobEdit, TypedLine
from zraft.config.loading import load_file_alone
from zraft.errors import ConfigError, InvalidRequest
from zraft.hooks.checking.preflight import CleanupNeeds, why_cannot_clean_up
from zraft.hooks.programs import hook_settings
from zraft.job.start_notes import refuse_follower_behind_link, scripts_behind_link
from zraft.system.links import take_snapshot

WAY_OUT = "put the old file back (a link will do), repeat the command, and then delete it"


def configured(place, **hooks):
    """Return the text of a file with these hooks, and its configuration."""
    node = {"id": "n1"} | {name: f"ipc:///tmp/{name}" for name in ("peer", "client", "events")}
    text = json.dumps({"nodes": [node], "hooks": {"leader": "/bin/true"} | hooks})
    return text, load_file_alone(str(place / "cluster.yaml"), text)


def obstacle(place, links="", **hooks):
    _, config = configured(place, **hooks)
    return why_cannot_clean_up(CleanupNeeds.of(config, hook_settings(config, "n1", {}), links))


@pytest.fixture
def app(tmp_path):
    """Return a directory whose link ``current`` points to release 1 of 2. Both have the hook ``stop``."""
    for name in "12":
        (tmp_path / name).mkdir()
        write_script(tmp_path / name / "stop", "true")
    (tmp_path / "current").symlink_to("1")
    return tmp_path.resolve()


@pytest.mark.parametrize(
    ("run", "cwd"), [(["{app}/current/stop"], "{app}"), (["/bin/sh", "-c", "./stop now"], "{app}/current")]
)
def test_check_looks_into_the_release_that_was_started(app, run, cwd):
    hook = {"run": [each.format(app=app) for each in run], "cwd": cwd.format(app=app)}
    links = take_snapshot([f"{app}/current"])
    (app / "current").unlink()
    (app / "current").symlink_to("2")
    (app / "2/stop").rename(app / "2/renamed")
    assert obstacle(app, links, follower=hook) == ""
    (app / "2/renamed").rename(app / "2/stop")
    (app / "1/stop").unlink()
    assert obstacle(app, links, follower=hook) == f"there is no file {app}/1/stop"
    (app / "1").rmdir()
    assert obstacle(app, links, follower=hook) == "", "without its release, the cleanup follows the link"


@pytest.mark.parametrize(("on_failure", "counts"), [("block", True), ("retry", False), ("ignore", False)])
def test_only_a_hook_that_blocks_is_an_obstacle(app, on_failure, counts):
    (app / "1/stop").chmod(0o644)
    assert bool(obstacle(app, follower={"run": [f"{app}/1/stop"], "on_failure": on_failure})) is counts


def test_flag_refuses_a_new_line_behind_a_link_but_not_the_saved_one(app):
    line = f"{app}/current/stop --fast"
    text, config = configured(app, follower={"run": ["/bin/sh", "-c", line]})
    file = app / "cluster.yaml"
    edit = JobEdit(follower=TypedLine(line, str(app)))
    with pytest.raises(ConfigError, match=f"relative to the link, and add --cwd {app}/current"):
        refuse_follower_behind_link(file, config, edit)
    refuse_follower_behind_link(file, config, JobEdit(grace_s=1))
    file.write_text(text)
    refuse_follower_behind_link(file, config, edit)


def test_leader_hook_behind_a_link_warns_unless_the_follower_hook_shares_it(app):
    leader = f"{app}/current/start"
    assert scripts_behind_link(configured(app, leader=leader, follower=f"{app}/1/stop")[1])
    assert not scripts_behind_link(configured(app, leader=leader, follower=f"{app}/current/stop")[1])
    as_argument = {"run": ["/bin/sh", leader]}
    assert scripts_behind_link(configured(app, leader=as_argument, follower=f"{app}/current/stop")[1])


@pytest.fixture
def cluster():
    with temporary_cluster("zo") as made:
        write_script(made.place / "start", 'touch "up.$ZRAFT_NODE"; echo "$ZRAFT_NODE" >> starts')
        write_script(made.place / "stop", 'rm -f "up.$ZRAFT_NODE"')
        (made.place / "bin").mkdir()
        yield made


def start(cluster, nodes):
    cluster.up("--wait", "--cwd", ".", "--leader-script", "./start", "--follower-script", "./stop", nodes=nodes)
    return job(cluster, "status")["node"]


def said(cluster, *words, code):
    done = cluster.run(*words, code=code)
    return " ".join((done.stdout + done.stderr).split())


def starts(cluster):
    return (cluster.place / "starts").read_text().split()


@pytest.mark.processes
def test_commands_refuse_until_the_renamed_hook_is_back(cluster):
    node = start(cluster, nodes=3)
    standby = "n2" if node == "n1" else "n1"
    stop = cluster.place / "stop"
    saved = cluster.file.read_text()
    with cluster.client() as client:
        for name in ("start", "stop"):
            write_script(cluster.place / "bin" / name, (cluster.place / name).read_text())
        stop.unlink()
        with pytest.raises(InvalidRequest, match=f"there is no file {stop}"):
            client.members.drain(node)
    renamed = ("job", "set", "--cwd", ".", "--leader-script", "bin/start", "--follower-script", "bin/stop")
    for words in (renamed, ("job", "remove"), ("job", "restart"), ("cluster", "restart")):
        assert WAY_OUT in said(cluster, *words, code=2), words
    assert WAY_OUT in said(cluster, "leader", "--transfer", standby, code=1)
    assert WAY_OUT in said(cluster, *renamed, "--dry-run", code=0)
    assert cluster.file.read_text() == saved
    status = said(cluster, "status", code=None)
    assert status.startswith("DEGRADED") and f"would fail to stop the job on {node}: there is no file {stop}" in status
    cluster.file.write_text(saved.replace("/stop", "/bin/stop").replace("/start", "/bin/start"))
    assert WAY_OUT in said(cluster, "job", "reload", code=2)
    cluster.file.write_text(saved)
    assert starts(cluster) == [node]

    stop.symlink_to("bin/stop")
    assert f"Restarting the job on {node}. Applied on n1 n2 n3." in said(cluster, *renamed, code=0)
    stop.unlink()
    eventually("all is well", lambda: cluster.run("status", "--strict", code=None).returncode == 0)
    assert starts(cluster) == [node, node]


@pytest.mark.processes
def test_repair_of_the_follower_hook_and_a_stop_are_not_refused(cluster):
    start(cluster, nodes=1)
    (cluster.place / "stop").rename(cluster.place / "bin/stop")
    eventually("the node notices it by itself", lambda: cluster.reports()["n1"]["warnings"])
    job(cluster, "set", "--wait", "--watch", "0", "--cwd", ".", "--follower-script", "bin/stop")
    assert starts(cluster) == ["n1", "n1"]
    (cluster.place / "bin/stop").chmod(0o644)
    assert "stays stopped" in said(cluster, "job", "stop", "--timeout", "2", code=1)


@pytest.mark.processes
def test_change_that_repairs_nothing_in_the_old_release_is_refused(cluster):
    current = cluster.place / "current"
    current.symlink_to("bin")
    for name in ("start", "stop"):
        (cluster.place / name).rename(current / name)
    cluster.up("--wait", "--cwd", "current", "--leader-script", "true", "--follower-script", "sh ./stop", nodes=1)
    (current / "stop").rename(cluster.place / "stop")
    current.unlink()
    current.symlink_to(".")
    assert f"{cluster.place}/bin/stop" in said(cluster, "job", "set", "--grace", "3", code=2)
    assert job(cluster, "set", "--leader-check", "true")["stopped_on"] is None


@pytest.mark.processes
def test_restart_refuses_a_release_without_the_follower_hook(cluster):
    for release, names in (("1", ("start", "stop")), ("2", ("start",))):
        (cluster.place / release).mkdir()
        for name in names:
            write_script(cluster.place / release / name, f"echo {name} {release} >> {cluster.place}/starts")
    (link := cluster.place / "current").symlink_to("1")
    cluster.up("--wait", "--cwd", str(link), "--leader-script", "./start", "--follower-script", "./stop", nodes=1)
    before = starts(cluster)
    link.unlink()
    link.symlink_to("2")
    assert "could not stop the new run: there is no file" in said(cluster, "job", "restart", code=2)
    assert starts(cluster) == before
