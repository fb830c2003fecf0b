"""The command that zraft prints for a service that a node has left up."""

import json
import subprocess

import pytest

from tests.support.executables import write_script
from zraft.cluster.job.stop_command import stop_advice
from zraft.config.effective import Report, Setting, settings_of
from zraft.config.loading import load
from zraft.hooks.programs import VARIABLES, RunContext, hook_settings, run_order

SHOW = (
    """printf '%s\\n' "$#" "$@" "$PWD"\nenv | grep ^ZRAFT_ | sort # A comment must not hide the rest of the command."""
)


def configured(directory, hooks, env):
    file = directory / "cluster.yaml"
    nodes = [{"id": "n1", "peer": "tcp://h:1", "client": "tcp://h:2", "events": "tcp://h:3"}]
    file.write_text(json.dumps({"cluster": {"name": "shop"}, "nodes": nodes, "hooks": hooks}))
    return load(str(file), env=env)


def advice_for(settings):
    return stop_advice("n1", Report(settings.path, settings_of(settings)), "", 7)


@pytest.mark.parametrize("event", ["follower", "stop"])
@pytest.mark.parametrize("form", ["file", "line", "file in a line", "line with parameters"])
def test_advised_command_gives_the_hook_what_its_node_does(tmp_path, event, form):
    directory = tmp_path / "it's here"
    directory.mkdir()
    file = str(write_script(directory / "stop", SHOW))
    run = {
        "file": [file, "a b"],
        "line": ["/bin/sh", "-c", SHOW],
        "file in a line": ["/bin/sh", "-c", "./stop now"],
        "line with parameters": ["/bin/sh", "-c", './stop "$@"', "sh"],
    }[form]
    settings = configured(directory, {"grace_ms": 1_234, event: {"run": run, "timeout_ms": 4_321}}, {})
    context = RunContext("follower", "leader", 7, "shutdown", None, None, 0)
    order = run_order(hook_settings(settings, "n1", {}), event, 1, context)
    expected = subprocess.check_output(order["argv"], env=order["env"], cwd=order["cwd"], text=True)
    (line,) = advice_for(settings).splitlines()
    pasted = ["/bin/sh", "-c", line.removeprefix("To stop it: ")]
    assert subprocess.check_output(pasted, env={"PATH": order["env"]["PATH"]}, text=True) == expected
    assert all(f"{name}=" in expected for name in VARIABLES)


def test_advised_command_has_no_value_of_the_user(tmp_path):
    (tmp_path / "vars").write_text("TOKEN=hunter2\n")
    hook = {"run": "/stop", "env": {"PASSWORD": "hunter2"}, "env_file": str(tmp_path / "vars")}
    advice = advice_for(configured(tmp_path, {"follower": hook}, {}))
    assert "hunter2" not in advice and "PASSWORD" not in advice
    assert f"needs the variables of {tmp_path}/vars" in advice


def test_advised_command_passes_on_how_to_find_the_cluster(tmp_path):
    settings = configured(tmp_path, {"follower": "/stop"}, {})
    found = {"discovery.dns": Setting("zraft.local", "ZRAFT_DISCOVERY_DNS")}
    advice = stop_advice("n1", Report(settings.path, settings_of(settings) | found), "", 7)
    assert " ZRAFT_DISCOVERY_DNS=zraft.local " in advice


def test_advised_command_runs_in_the_release_of_the_run(tmp_path):
    settings = configured(tmp_path, {"follower": {"run": "/srv/current/stop", "cwd": "/srv/current"}}, {})
    advice = stop_advice("n1", Report(settings.path, settings_of(settings)), '{"/srv/current": "/srv/1"}', 7)
    assert advice.startswith("To stop it: (cd /srv/1 && ") and advice.endswith(" /srv/1/stop follower follower n1 7)")
