"""Which changes of a job leave a service behind."""

import json
import subprocess

import pytest
from msgspec.structs import replace

from tests.support.executables import write_script
from zraft.cluster.job.old_services import Fate, left_behind, stop_advice
from zraft.config import HookProgram, Hooks
from zraft.config.effective import Report, Setting, settings_of
from zraft.config.loading import load, load_file_alone
from zraft.hooks.programs import VARIABLES, RunContext, hook_settings, run_order

DEBT = {"job": 1, "is_lasting": True, "links": '{"/srv/current": "/srv/1"}'}


def report(leader="/start", follower="/stop", mode="oneshot", debts=()):
    hooks = Hooks(
        leader=leader and HookProgram((leader,), mode),
        follower=follower and HookProgram((follower,), cwd="/srv/current"),
    )
    settings = load_file_alone(
        "/srv/cluster.yaml", "nodes: [{id: n1, peer: 'tcp://h:1', client: 'tcp://h:2', events: 'tcp://h:3'}]"
    )
    return Report(settings.path, settings_of(replace(settings, hooks=hooks)), debts_at_start=debts)


@pytest.mark.parametrize(
    ("old", "new", "fates"),
    [
        (report(), report("/a", "/b", debts=[DEBT]), [Fate.GIVEN_UP]),
        (report(), report(None, None, debts=[DEBT]), [Fate.GIVEN_UP]),
        (report(), report(follower=None, debts=[DEBT]), [Fate.GIVEN_UP]),
        (report(), report("/a", debts=[DEBT]), [Fate.RETRIED]),
        (report(), report("/a", "/b"), []),
        (report(), report(debts=[DEBT]), []),
        (report(), report(follower="/b", debts=[DEBT | {"links": ""}]), []),
        (report(), report(follower="/b", debts=[DEBT]), [Fate.MISSED]),
        (report(mode="service"), report("/a", "/b", debts=[{}]), []),
        (report(mode=None), report("/a", "/b", debts=[{"job": 1}]), []),
    ],
)
def test_only_a_debt_of_a_replaced_pair_counts(old, new, fates):
    found = [*left_behind({"n1": old}, {"n1": new}, new, 3)]
    assert [(each.fate, each.directory) for each in found] == [(fate, "/srv/1") for fate in fates]
    assert [each.command for each in found] == ["/stop follower follower n1"] * len(fates)


def test_silent_node_is_not_taken_for_clean():
    assert [each.fate for each in left_behind({"n1": report()}, {}, report(None, None), 3)] == [Fate.UNKNOWN]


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
