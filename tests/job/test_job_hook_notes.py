"""What ``cluster up`` and ``job set`` say about the user's own hooks."""

import json
import shutil
import subprocess

import pytest

from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script
from tests.support.ports import free_ports_in_a_row
from tests.support.procfile import start_honcho
from tests.support.sandbox import ROOT
from zraft.cli.hooks import check
from zraft.cluster.job.hook_notes import hook_notes
from zraft.config.job.definition import Script
from zraft.config.loading import load_file_alone
from zraft.floating_ip.command_line import Call
from zraft.job import bundled
from zraft.job.start_notes import scripts_behind_link

OWN_SERVICE, FAILOVER = "$ZRAFT_NODE", "a failover takes"
TARGET = "$ZRAFT_TARGET_HOST is this machine"
ONESHOT = {"run": "/start", "mode": "oneshot"}
PORTS = {"peer": 7101, "client": 7102, "events": 7103}
SAMPLES = {event: str(bundled.DIRECTORY / f"{event}.sh") for event in ("leader", "follower")}


def local_nodes(count):
    return [
        {"id": f"n{number}", **{end: f"ipc://{number}.{end}" for end in ("peer", "client", "events")}}
        for number in range(count)
    ]


def load(hooks, count=1):
    return load_file_alone("/srv/cluster.yaml", json.dumps({"nodes": local_nodes(count), "hooks": hooks}))


def topics(text):
    return [each for each in (OWN_SERVICE, TARGET, FAILOVER) if each in text]


@pytest.mark.parametrize(
    ("hooks", "count", "expected"),
    [
        ({"leader": "/start", "follower": "/stop"}, 1, [FAILOVER]),
        ({"leader": "/start", "follower": "/stop"}, 2, [OWN_SERVICE, FAILOVER]),
        ({"leader": "/start", "stop": "/stop"}, 2, [FAILOVER]),
        ({"leader": ONESHOT, "follower": "/stop"}, 2, [OWN_SERVICE, FAILOVER]),
        ({"leader": ONESHOT}, 2, [FAILOVER]),
        ({"leader": ONESHOT | {"mode": "service"}, "follower": "/stop"}, 2, [FAILOVER]),
        ({"leader": ONESHOT | {"mode": "any"}, "follower": "/stop"}, 2, [OWN_SERVICE, FAILOVER]),
        ({"leader": "/start", "follower": {"run": "/stop", "on_failure": "ignore"}}, 1, []),
        (SAMPLES, 2, []),
        (SAMPLES | {"leader": "/start"}, 2, []),
        (SAMPLES | {"follower": "/stop"}, 2, []),
        ({"leader": {"run": Call(("192.0.2.1",)).run}, "follower": "/stop"}, 2, []),
    ],
)
def test_notes_follow_from_the_configuration(hooks, count, expected):
    notes = hook_notes(load(hooks, count))
    assert [topics(note) for note in notes] == [[each] for each in expected]


def test_repeated_start_has_no_notes():
    with_power_off = load({"leader": ONESHOT, "follower": "/stop", "power_off": "/off"}, 2)
    assert topics(" ".join(hook_notes(with_power_off))) == [OWN_SERVICE, TARGET]
    assert hook_notes(with_power_off, is_job_new=False) == []


def test_supervised_nodes_share_a_machine_whatever_their_addresses():
    hooks = {"leader": ONESHOT, "follower": "/stop", "power_off": "/off"}
    nodes = [
        {"id": f"n{number}", **{end: f"tcp://192.0.2.{number}:{port}" for end, port in PORTS.items()}}
        for number in (1, 2)
    ]
    text = json.dumps({"nodes": nodes, "hooks": hooks})
    settings = load_file_alone("/srv/cluster.yaml", text)
    assert topics(" ".join(hook_notes(settings))) == []
    assert topics(" ".join(hook_notes(settings, is_supervised=True))) == [OWN_SERVICE, TARGET]


@pytest.mark.parametrize("as_json", [False, True])
@pytest.mark.parametrize(("count", "expected"), [(1, []), (2, [OWN_SERVICE, TARGET])])
def test_hooks_check_prints_the_notes_on_one_machine(tmp_path, capsys, count, expected, as_json):
    hooks = {"leader": ONESHOT | {"run": "/bin/true"}, "follower": "/bin/true", "power_off": "/bin/true"}
    file = tmp_path / "cluster.yaml"
    file.write_text(json.dumps({"nodes": local_nodes(count), "hooks": hooks | {"check_permissions": False}}))
    check(file, as_json)
    printed = capsys.readouterr()
    assert (topics(printed.err), topics(printed.out)) == (expected, [])


@pytest.mark.parametrize(
    ("hooks", "seconds", "setting"),
    [
        ({"follower": "/stop"}, 83, "--follower-timeout"),
        ({"follower": {"run": "/stop", "timeout_ms": 2_000}, "grace_ms": 10_000}, 18, "--grace"),
        ({"follower": SAMPLES["follower"]}, 83, "hooks.timeout_ms"),
        ({"stop": "/stop"}, 83, "hooks.stop.timeout_ms"),
    ],
)
def test_failover_note_names_the_setting_that_counts_most(hooks, seconds, setting):
    (note,) = hook_notes(load({"leader": ONESHOT} | hooks))
    assert f" {seconds} s." in note
    assert note.endswith(f" {setting}.")


@pytest.mark.parametrize("name", ["leader.sh", "follower.sh"])
def test_sample_is_a_sample_with_any_comments(tmp_path, name):
    lines = (ROOT / "scripts" / name).read_text().splitlines()
    copy = tmp_path / name
    copy.write_text("\n".join(["# As an earlier release said.", *(each for each in lines if each[:1] != "#")]))
    assert bundled.is_default(Script.parse([str(copy)]))


@pytest.mark.parametrize(
    ("script", "cwd", "mode", "warns"),
    [
        (["{app}/current/stop"], "{app}", "oneshot", False),
        (["/bin/sh", "{app}/current/stop"], "{app}", "oneshot", True),
        (["/bin/sh", "-c", "sh current/bin/stop web"], "{app}", None, True),
        (["{app}/current/stop"], "{app}/1", "oneshot", False),
        (["{app}/current/stop"], "{app}/current", "oneshot", False),
        (["/bin/sh", "-c", "sh bin/stop"], "{app}/current", "oneshot", False),
        (["{app}/current/stop"], "{app}", "service", False),
        (["{app}/1/stop"], "{app}", "oneshot", False),
        (["/bin/true"], "{app}", "oneshot", False),
    ],
)
def test_script_behind_a_link_needs_its_directory_there(tmp_path, script, cwd, mode, warns):
    (tmp_path / "1").mkdir()
    (tmp_path / "current").symlink_to("1")
    hook = {"run": [each.format(app=tmp_path) for each in script], "cwd": cwd.format(app=tmp_path)}
    found = scripts_behind_link(load({"leader": hook | {"mode": mode}, "follower": hook}))
    assert [each.endswith(f"--cwd {tmp_path}/current") for each in found] == [True] * warns


@pytest.mark.parametrize(
    ("script", "warns"),
    [
        (["/bin/sh", "-c", "{app}/current/stop --fast"], True),
        (["/bin/sh", "-c", "sh {app}/current/stop"], True),
        (["/bin/sh", "{app}/current/stop"], True),
        (["{app}/current/stop", "--fast"], False),
        (["/bin/sh", "-c", "./stop --fast"], False),
        (["/bin/sh", "-c", "{app}/1/stop --fast"], False),
    ],
)
def test_absolute_path_in_a_command_follows_the_link_despite_its_directory(tmp_path, script, warns):
    (tmp_path / "1").mkdir()
    (tmp_path / "current").symlink_to("1")
    hook = {"run": [each.format(app=tmp_path) for each in script], "cwd": f"{tmp_path}/current"}
    found = scripts_behind_link(load({"leader": hook | {"mode": "oneshot"}, "follower": hook}))
    assert [f"absolute path {tmp_path}/current/stop," in each for each in found] == [True] * warns


@pytest.mark.processes
def test_start_and_change_print_their_notes_on_standard_error():
    with temporary_cluster("zn") as cluster:
        started = cluster.run(*cluster.up_words("-d", "--leader-script", "true", "--follower-script", "true", nodes=2))
        assert (topics(started.stderr), topics(started.stdout)) == ([OWN_SERVICE, FAILOVER], [])
        (cluster.place / "1").mkdir()
        (cluster.place / "current").symlink_to("1")
        write_script(cluster.place / "1/hook")
        pair = ("--leader-mode", "oneshot", "--leader-script", "sh current/hook", "--follower-script", "current/hook")
        changed = cluster.run("job", "set", "--json", *pair)
        assert topics(changed.stderr) == [OWN_SERVICE]
        assert f"--cwd {cluster.place}/current" in changed.stderr
        assert json.loads(changed.stdout)["restarted"]
        assert "behind the link" not in cluster.run("job", "set", "--dry-run", "--cwd", "current").stderr
        cluster.run("cluster", "down")
        restarted = cluster.run(*cluster.up_words("-d", nodes=2))
        assert "behind the link" in restarted.stdout + restarted.stderr


@pytest.mark.processes
def test_notes_on_one_machine_appear_only_while_the_job_is_set_up():
    both = [OWN_SERVICE, TARGET]
    with temporary_cluster("zn") as cluster:

        def said(*words):
            done = cluster.run(*words)
            return topics(done.stdout + done.stderr)

        def said_at_start(*flags):
            found = said(*cluster.up_words("-d", *flags, nodes=2))
            cluster.run("cluster", "down")
            return found

        pair = ("--leader-mode", "oneshot", "--leader-script", "true", "--follower-script", "true")
        assert said_at_start() == []
        assert said("job", "set", *pair, "--power-off-script", "true") == both
        assert said("hooks", "check") == both
        assert said_at_start() == []
        assert said_at_start("--follower-timeout", "5") == both
        shutil.rmtree(load_file_alone(str(cluster.file)).storage.directory)
        assert said_at_start() == both, "a first start"


@pytest.mark.processes
def test_change_predicts_the_failover_that_the_node_reports():
    """The supervisor adds the sample follower hook, whose timeout counts."""
    with temporary_cluster("zn") as cluster:
        cluster.run("init", "--id", "n1", "--listen", f"tcp://127.0.0.1:{free_ports_in_a_row(4)}")
        said = cluster.run("job", "set", "--leader-mode", "oneshot", "--leader-script", "true").stderr
        assert f"about {cluster.statuses('n1')['n1'].host_loss.pause_ms / 1_000:.0f} s" in said


@pytest.mark.processes
def test_filled_in_samples_get_their_notes_under_honcho():
    def fill_in(place):
        for name in ("leader.sh", "follower.sh"):
            with (place / "scripts" / name).open("a") as sample:
                sample.write("echo mine\n")
        subprocess.run(["chmod", "-R", "go-w", place / "scripts"], check=True)

    with temporary_cluster("zn") as cluster:
        start_honcho(cluster, fill_in)
        cluster.printed(OWN_SERVICE)
