"""What a user sees after editing ``config/cluster.yaml``, or after deleting a cluster's directory."""

import json
import re
import shutil
import signal
from contextlib import closing

import pytest
import yaml
import zmq

from tests.support.awaiting import eventually
from tests.support.executables import write_script
from tests.support.procfile import ENDS, start_honcho
from tests.support.sandbox import ROOT
from zraft import config, files
from zraft.cluster import existing_data
from zraft.cluster.run_directory import RunDirectory
from zraft.config.job.edit import JobEdit
from zraft.errors import ConfigError, StorageError
from zraft.monitor.cluster_file import ClusterFile
from zraft.node import bootstrap
from zraft.storage.filesystem import OsFileSystem
from zraft.supervisor import unlisted_members
from zraft.wire import sockets
from zraft.wire.events import Event
from zraft.wire.requests import Status

NAMED = ("--config", "config/cluster.yaml")


def write(place, count=1, **sections):
    file = place / "config/cluster.yaml"
    file.parent.mkdir(mode=0o700, exist_ok=True)
    nodes = [{"id": f"n{n}", **{end: f"ipc://n{n}.{end}" for end in ENDS}} for n in range(1, count + 1)]
    file.write_text(json.dumps({"nodes": nodes, "storage": {"directory": "../.data"}, **sections}))
    return config.load(file, env={}, on_unknown=lambda _: None)


@pytest.mark.processes
def test_commands_say_which_of_two_files_they_read(clusters):
    hook = write_script(clusters.place / "edited-hook", "true")
    write(clusters.place, hooks={"leader": str(hook)})
    started = clusters.run("cluster", "up", "--nodes", "1", "--detach")
    assert started.stderr.count("reads .zraft/cluster.yaml, not config/cluster.yaml") == 1
    clusters.run("cluster", "down")
    assert clusters.run("cluster", "down", code=3).stderr.endswith("zraft cluster up\n")
    assert "cluster up --config " in clusters.run("cluster", "down", *NAMED, code=3).stderr
    assert "cluster up --dir " in clusters.run("cluster", "down", "--dir", ".zraft", code=3, ZRAFT_DIR="other").stderr
    assert "this cluster reads" not in clusters.run("cluster", "up", *NAMED, "--detach").stderr
    commands = [("hooks", "check"), ("hooks", "run", "leader", "--dry-run")]
    for words in commands:
        assert "edited-hook" in clusters.run(*words).stdout
    write(clusters.place, hooks={"grace": 1})
    for words in commands:
        assert "hooks.grace" in clusters.run(*words, code=2).stderr
    (clusters.place / NAMED[1]).write_text("[")
    assert "config/cluster.yaml is invalid" in clusters.run("hooks", "check").stderr
    write(clusters.place)
    clusters.run("cluster", "down", *NAMED)


@pytest.mark.processes
def test_deleted_node_and_new_name_are_explained(clusters):
    advice = "zraft member remove n3"
    write(clusters.place, 3)
    assert "member remove" not in clusters.run("cluster", "up", *NAMED, "--detach").stdout
    clusters.run("cluster", "down")
    write(clusters.place, 1)
    clusters.in_foreground([*clusters.command, "cluster", "up", *NAMED, "--quiet"])
    clusters.printed("no quorum, so first restore the file")
    clusters.end(signal.SIGINT)
    write(clusters.place, 2)
    assert advice in clusters.run("cluster", "up", *NAMED, "--detach").stdout
    assert advice in clusters.run("status").stderr
    assert "It is still a member" in clusters.run("status").stderr
    clusters.run("member", "remove", "n3", *NAMED)
    assert clusters.run("status").stderr == ""
    clusters.run("cluster", "down")
    write(clusters.place, 2, cluster={"name": "prod"})
    delete = f"delete {clusters.place}/.data to start empty"
    assert f"restore cluster.name, or {delete}" in clusters.run("cluster", "up", *NAMED, code=5).stderr
    assert delete in clusters.run("cluster", "up", *NAMED, "--fresh", code=2).stderr


@pytest.mark.processes
def test_hooks_in_the_comments_of_the_example_work_under_honcho(clusters):
    def edit(place):
        lines = re.findall(r"^#   (.*)", (ROOT / NAMED[1]).read_text(), re.MULTILINE)
        write(place, 3, hooks=yaml.safe_load("\n".join(lines)))
        write_script(place / "start.sh", f"touch {place}/$ZRAFT_NODE.active")
        write_script(place / "stop.sh", f"rm -f {place}/$ZRAFT_NODE.active")

    def active():
        return [each.stem for each in clusters.place.glob("*.active")]

    start_honcho(clusters, edit)
    (first,) = eventually("the service is up", active)
    clusters.run("cluster", "stop", first)
    eventually("the service has moved", lambda: active() and first not in active())
    clusters.end(signal.SIGINT)


@pytest.mark.processes
def test_monitor_keeps_a_renamed_cluster_until_its_nodes_stop(clusters):
    watched = ClusterFile(write(clusters.place))
    clusters.run("cluster", "up", *NAMED, "--detach")
    write(clusters.place, cluster={"name": "shop"})
    assert not watched.is_replaced()
    assert "If you have edited cluster.name" in clusters.run("status", code=3).stderr
    clusters.run("cluster", "down")
    eventually("the new name counts", watched.is_replaced)


@pytest.mark.processes
def test_supervisor_restarts_no_node_into_a_deleted_directory(clusters):
    write(clusters.place)
    clusters.in_foreground([*clusters.command, "cluster", "up", *NAMED])
    clusters.printed("cluster ready")
    (clusters.place / ".data").rename(clusters.place / "gone")
    clusters.run("cluster", "kill", "n1", code=None)  # The supervisor may be stopping already.
    assert clusters.foreground.wait(30) == StorageError.exit_code
    assert not (clusters.place / ".data").exists()


def test_unlisted_member_is_named_only_if_unreachable_and_the_file_should_list_it(tmp_path):
    voters = ["n1", "n2"]
    status = Status("n1", "", "follower", 1, None, None, 1, 1, 1, 0, 0, healthy=True, uptime_s=1, pid=1, voters=voters)
    settings = write(tmp_path)
    assert "member remove n2" in unlisted_members.notes(settings, {"n1": status}, ["n1"])[0]
    assert unlisted_members.notes(settings, {"n1": status, "n2": status}, ["n1"]) == []
    assert unlisted_members.notes(settings, {"n1": status}, []) == []
    assert unlisted_members.find(write(tmp_path, 2), {"n1": status}) == []
    assert unlisted_members.find(write(tmp_path, membership={"file": "members"}), {"n1": status}) == []
    assert unlisted_members.find(config.load(None, env={"ZRAFT_DISCOVERY_DNS": "localhost"}), {"n1": status}) == []


def test_rename_is_refused_only_if_no_node_could_start(tmp_path):
    bootstrap.open_storage(write(tmp_path), "n1").close()
    existing_data.refuse_renamed(write(tmp_path))
    existing_data.refuse_renamed(write(tmp_path, 3, cluster={"name": "prod"}))
    with pytest.raises(StorageError, match=r"restore cluster\.name"):
        existing_data.refuse_renamed(write(tmp_path, cluster={"name": "prod"}))


def test_advice_never_deletes_the_directory_of_the_configuration(tmp_path):
    settings = write(tmp_path, storage={"directory": ".."})
    assert existing_data.how_to_start_empty(settings) == f"delete {tmp_path}/n1 to start empty"


def test_event_file_creates_no_data_directory(tmp_path):
    with closing(bootstrap.event_file(write(tmp_path), "n1")) as events:
        events.record(Event(1, "c", "n1", "00ff", 1, 0, 3, "leader", "role", {}))
        eventually("the write has failed", lambda: events.failure, 5)
    assert not (tmp_path / ".data").exists()


def test_deleted_directory_is_not_created_again(tmp_path):
    run = tmp_path / "run"
    files.never_recreate(run)
    files.make_directory(run)
    files.never_recreate(run)
    files.make_directory(run / "log")
    shutil.rmtree(run)
    files.make_directory(tmp_path / "other")
    with pytest.raises(FileNotFoundError):
        files.make_directory(run / "log")
    with pytest.raises(FileNotFoundError):
        OsFileSystem(run / "data/n1").mkdir("")
    with (
        zmq.Context() as context,
        context.socket(zmq.ROUTER) as socket,
        pytest.raises(ConfigError, match="was deleted"),
    ):
        sockets.bind(socket, f"ipc://{run}/s")
    assert not run.exists()


def test_generated_file_of_an_older_release_does_not_count_as_edited(tmp_path):
    directory = RunDirectory(tmp_path)
    text = directory.text(1, JobEdit())
    old = text.replace("`zraft help configuration`", "config/cluster.yaml of zraft")
    assert old != text
    directory.file.write_text(old)
    assert directory.is_generated(JobEdit())
