"""What a job gets from its start: its output, its limit of open files, and words on its arguments and variables."""

import json
import os
import resource
from pathlib import Path

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.executables import write_script
from zraft import config
from zraft.cluster.job.hook_notes import unused_file
from zraft.config.env_file import unexpanded_warning
from zraft.config.environment import misspelt
from zraft.config.job.definition import Job
from zraft.job import bundled
from zraft.job.checking import summary
from zraft.job.checking.start_check import check_hooks

NODES = "nodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]\n"
LINE = "{run: [/bin/sh, -c, work]}"
SAMPLE = bundled.DIRECTORY / "follower.sh"


def load(place: Path, text: str) -> config.Config:
    return config.load(place / "cluster.yaml", text=NODES + text, env={})


@pytest.mark.parametrize(
    ("hooks", "is_said"),
    [
        ("leader: /bin/true", True),
        (f"leader: {LINE}, follower: /bin/true", True),
        (f"leader: {LINE}", False),
        (f"leader: {LINE}, check: {{run: /bin/true}}", False),
        (f"leader: {LINE}, follower: {SAMPLE}", False),
    ],
)
def test_arguments_are_named_only_for_a_hook_file(tmp_path, hooks, is_said):
    job = Job.of(load(tmp_path, f"hooks: {{{hooks}}}").hooks)
    assert any("four arguments" in each for each in summary.what_hooks_get(job)) is is_said


@pytest.mark.parametrize(
    ("hooks", "advice"),
    [
        ("leader: /bin/true", ["use --script-env-file FILE"]),
        ("leader: {run: /bin/true, env_file: /vars}", ["put them into /vars"]),
        ("leader: {run: /bin/true, inherit_env: true}", []),
        ("managed: 'docker:web'", []),
    ],
)
def test_environment_is_named_only_for_a_hook_that_lacks_it(tmp_path, hooks, advice):
    sentences = summary.what_hooks_get(Job.of(load(tmp_path, f"hooks: {{{hooks}}}").hooks))
    assert [each.rpartition(", ")[2] for each in sentences if "inherit" in each] == advice


@pytest.mark.parametrize(
    ("value", "named"),
    [
        ("${APP_NAME}", "${APP_NAME}"),
        ("postgres://${DB_USER:-me}:secret@db", "${DB_USER}"),
        ("$HOME/bin:$HOME/sbin", "$HOME"),
        ("pa$secret", ""),
        ("$2y$10$secret", ""),
        ("a${secret", ""),
    ],
)
def test_reference_that_stays_text_is_named_without_the_value(value, named):
    warning = unexpanded_warning({"A": value}, "vars", {"HOME"})
    assert f"text: {named} in A;" in warning if named else not warning
    assert "secret" not in warning


def test_file_that_hooks_share_gets_one_warning(tmp_path, monkeypatch):
    monkeypatch.setenv("OF_SHELL", "x")
    (tmp_path / "vars").write_text("APP=shop\nSENDER=$APP@$OF_SHELL\nHIDDEN=${APP}\n")
    hook = "{run: /bin/true, env_file: vars, env: {HIDDEN: x}}"
    (warning,) = check_hooks(load(tmp_path, f"hooks: {{leader: {hook}, follower: {hook}}}"))[1]
    assert "text: $APP in SENDER, $OF_SHELL in SENDER;" in warning


@pytest.mark.parametrize(
    ("text", "name", "is_noted"),
    [
        ("", "HEARTBEAT_TIMEOUT", True),
        (f"hooks: {{follower: {SAMPLE}}}", "COLOUR", True),
        ("", "ZRAFT_LOG_LEVEL", False),
        ("", "TZ", False),
        ("hooks: {leader: {run: /bin/true, inherit_env: true}}", "COLOUR", False),
        ("machines: {shop: 'shop:Shop'}", "COLOUR", False),
    ],
)
def test_file_of_the_nodes_is_noted_if_nothing_reads_it(tmp_path, text, name, is_noted):
    assert any(unused_file(load(tmp_path, text), {name: "1", "OTHER": "2"}, Path(".env"))) is is_noted


def test_election_timeout_without_the_prefix_is_noted():
    (warning,) = misspelt({"ELECTION_TIMEOUT": "60"})
    assert "write ZRAFT_ELECTION_TIMEOUT" in warning


@pytest.mark.processes
def test_start_and_job_set_print_these_notes(clusters: Cluster):
    (clusters.place / "vars").write_text("SENDER=${APP}\n")
    notes = clusters.run("cluster", "up", "--nodes", "1", "--detach", "--env-file", "vars").stderr
    assert "zraft uses no variable of vars" in notes
    assert "${APP} in SENDER" in notes
    assert "four arguments" not in clusters.run("job", "set", "--leader-script", "/bin/true").stderr
    assert "four arguments" in clusters.run("job", "show").stdout
    assert "four arguments" in clusters.run("job", "set", "--wait", "--leader-script", "/bin/false", code=1).stderr
    eventually("the status says it", lambda: "four arguments" in clusters.run("job", "status", code=1).stdout)
    clusters.run("cluster", "down")


@pytest.mark.processes
def test_detached_job_has_the_file_limit_of_the_shell(clusters: Cluster, request):
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    request.addfinalizer(lambda: resource.setrlimit(resource.RLIMIT_NOFILE, limits))
    resource.setrlimit(resource.RLIMIT_NOFILE, (1_000, limits[1]))
    clusters.run("cluster", "up", "--nodes", "1", "--detach", "--wait", "--leader-script", "ulimit -Sn > limit")
    assert (clusters.place / "limit").read_text() == "1000\n"
    clusters.run("cluster", "down")


@pytest.mark.processes
@pytest.mark.skipif(os.geteuid() != 0, reason="only root acts for another user")
def test_scripts_of_another_user_open_their_output_by_name(clusters: Cluster):
    clusters.place.chmod(0o755)
    (opened := clusters.place / "opened").touch()
    opened.chmod(0o666)
    events = ("leader", "follower", "check")
    variables = {}
    for event in events:
        write_script(clusters.place / event, f"echo > /dev/stdout && echo > /dev/stderr && echo {event} >> {opened}")
        variables[f"ZRAFT_HOOKS_{event.upper()}"] = json.dumps({"run": f"{clusters.place / event}", "user": "nobody"})
    clusters.environment |= variables
    clusters.run("cluster", "up", "--nodes", "1", "--detach")
    eventually("each script has opened both", lambda: {*opened.read_text().split()} == {*events})
    clusters.run("cluster", "down")
