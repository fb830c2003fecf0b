"""The comparison of the jobs of several hosts, and of a node's job with its files."""

import json
import socket
import threading

import msgspec
import pytest

from tests.support.awaiting import eventually
from tests.support.statuses import status
from zraft.admin.observe import drift
from zraft.cluster.job.unapplied import unapplied_edits
from zraft.config.effective import Report, settings_of
from zraft.config.job.definition import Hook, Mode, ShellLine, settings_in
from zraft.config.loading import load_file_alone
from zraft.hooks.restart_policy import RestartPolicy
from zraft.job import bundled, compare
from zraft.node import release_link
from zraft.wire.fitness import Condition


def saved(project, line="exec python3 job.py", *, variables="A=1\nB=2\n", leader=(), **hooks):
    file = project / ".zraft/cluster.yaml"
    file.parent.mkdir(parents=True, exist_ok=True)
    (project / "job.env").write_text(variables)
    run = ["/bin/sh", "-c", line.replace("HERE", str(project))]
    job = {"run": run, "cwd": "..", "env_file": "../job.env", **dict(leader)}
    node = {"id": "n1"} | {key: f"tcp://127.0.0.1:{7100 + at}" for at, key in enumerate(("peer", "client", "events"))}
    file.write_text(json.dumps({"nodes": [node], "hooks": {"leader": job, **hooks}}))
    return load_file_alone(str(file))


def answer(name, config, *, release="r1", priority=1, has_job=True):
    report = msgspec.to_builtins(Report(config.path, settings_of(config, "n1"), True, release=release))
    return msgspec.structs.replace(
        status(name, "follower", 1, None),
        settings=report,
        has_job=has_job,
        condition=Condition(priority),
        host=socket.gethostname(),
    )


@pytest.mark.parametrize(
    ("aspect", "change"),
    [
        ("command", {"line": "exec python3 job.py --old"}),
        ("command", {"line": "exec python3 old/job.py"}),
        ("env", {"leader": {"env": {"PASSWORD": "hunter2"}}}),
        ("env_file", {"variables": "A=1\nB=hunter2\n"}),
        ("env_file", {"leader": {"env_file": None}}),
        ("check", {"check": {"run": ["/bin/true"]}}),
        ("mode", {"leader": {"mode": "oneshot"}}),
        ("follower.command", {"follower": {"run": ["/stop"], "timeout_ms": 5}}),
        ("grace", {"grace_ms": 900}),
    ],
)
@pytest.mark.parametrize("odd", ["n1", "n3"])
def test_difference_is_found_on_either_side(tmp_path, aspect, change, odd):
    """In minio/minio#18549, a variable that only one side had was reported in one direction only."""
    answers = {odd: answer(odd, saved(tmp_path / "a", **change)), "n2": answer("n2", saved(tmp_path / "b"))}
    assert [*compare.differences(drift.job_reports(answers))] == [(aspect, sorted([[odd], ["n2"]]))]
    assert "hunter2" not in repr(answers)


@pytest.mark.parametrize(
    "job",
    [
        {"line": "exec HERE/venv/bin/python HERE/job.py --data=HERE"},
        {"line": "cd HERE && ./job # it's fine"},
        {"leader": {"run": ["../job"], "cwd": None}, "check": {"run": ["../check"]}},
    ],
)
def test_equal_jobs_in_other_directories_are_equal(tmp_path, job):
    """Some settings must be free to differ, as hiero-ledger/hiero-consensus-node#5449 asks."""
    other = saved(tmp_path / "b", variables="# reordered\nB=2\nA=1\n", **job)
    assert drift.job_warning({"n1": answer("n1", saved(tmp_path / "a", **job)), "n2": answer("n2", other)}) == ""


@pytest.mark.parametrize("third", [{"release": None}, {"priority": 0}, {"has_job": False}])
def test_older_nodes_and_tie_breakers_are_left_out(tmp_path, third):
    config = saved(tmp_path)
    answers = {"n1": answer("n1", config, release="r2"), "n3": answer("n3", config, **third)}
    assert drift.job_warning(answers) == ""
    assert "release (r2 on n1 vs r1 on n2);" in drift.job_warning(answers | {"n2": answer("n2", config)})


@pytest.mark.parametrize(
    ("cwd", "line", "name"),
    [
        ("app/current", "exec ./job", "r2"),
        ("app/current/src", "exec ./job", "r2"),
        ("app", "exec python3 current/job.py", "r2"),
        ("app", "exec current/bin/job", "r2"),
        ("app", "exec /bin/cat current/data", None),
        ("alias", "exec ./job", None),
    ],
)
def test_release_is_the_target_of_the_link(tmp_path, cwd, line, name):
    (tmp_path / "app/releases/r2/src").mkdir(parents=True)
    (tmp_path / "app/current").symlink_to("releases/r2")
    (tmp_path / "alias").symlink_to("app")
    script = Hook(ShellLine(line), cwd=str(tmp_path / cwd))
    assert release_link.release_name(script, str(tmp_path / "app/.zraft/cluster.yaml")) == name


def test_status_is_answered_while_the_disk_hangs(tmp_path, monkeypatch):
    disk = threading.Event()
    monkeypatch.setattr(release_link, "release_name", lambda *_: disk.wait(60) and "r2")
    config = saved(tmp_path)
    link = release_link.ReleaseLink()
    assert link.hold(config, b"a", "first", 0)
    assert link.finished(1) == []
    assert link.finished(release_link.WAIT_MS_MAX) == [(b"a", "first")]
    assert link.hold(config, b"a", "second", 500)
    assert link.finished(500) == [(b"a", "second")]
    disk.set()
    eventually("the link is read", lambda: link.name == "r2")


def test_job_restart_names_only_what_it_does_not_apply(tmp_path):
    answers = {"n1": answer("n1", saved(tmp_path))}
    edited = saved(tmp_path, "exec python3 job.py --new", variables="A=3\n")
    (warning,) = unapplied_edits(edited, answers)
    assert "--new" in warning
    assert warning.endswith("zraft job reload")


def test_lost_env_file_is_to_be_repaired_first(tmp_path):
    config = saved(tmp_path)
    answers = {"n1": answer("n1", config)}
    (tmp_path / "job.env").unlink()
    (warning,) = drift.file_warnings(config, answers)["n1"]
    assert "repair that file before any restart" in warning


def test_edited_sample_needs_a_reload(tmp_path):
    sample = tmp_path / "leader.sh"
    sample.write_text((bundled.DIRECTORY / "leader.sh").read_text())
    config = saved(tmp_path, leader={"run": [str(sample)]})
    answers = {"n1": answer("n1", config, has_job=False)}
    assert unapplied_edits(config, answers) == []
    sample.write_text("#!/bin/sh\nsleep 60\n")
    (warning,) = unapplied_edits(config, answers)
    assert warning.endswith("to make it the job: zraft job reload")


def test_advice_for_a_looping_hook_names_the_mode():
    assert "--leader-mode" in RestartPolicy(Mode.SERVICE).advice(has_left_processes=False)


def test_same_check_with_other_rules_differs(tmp_path):
    everywhere = saved(tmp_path / "a", check={"run": ["/bin/true"]})
    beside_job = saved(tmp_path / "b", check={"run": ["/bin/true"], "only_leader": True})
    assert "check (n1 vs n2)" in drift.job_warning({"n1": answer("n1", everywhere), "n2": answer("n2", beside_job)})


def pair_of(tmp_path, one, other):
    return {name: answer(name, saved(tmp_path / name, **job)) for name, job in (("n1", one), ("n2", other))}


@pytest.mark.parametrize("field", sorted({*settings_in(Hook())} - {"cwd", "env", "env_file", "mode"}))
def test_each_setting_of_a_hook_is_compared_unless_a_node_lacks_it(tmp_path, field):
    """A comparison left one setting out, and reported no change, in supercheck-io/supercheck#298."""
    service = {"leader": {"mode": "service"}}
    answers = pair_of(tmp_path, service, service)
    answers["n1"].settings["settings"][f"hooks.leader.{field}"] = ["other", "/cluster.yaml:1", ""]
    assert f": {field} (n1 vs n2);" in drift.job_warning(answers)
    del answers["n2"].settings["settings"][f"hooks.leader.{field}"]
    assert drift.job_warning(answers) == ""


@pytest.mark.parametrize(("mode", "warning"), [("any", ""), ("oneshot", "mode (any on n1 vs oneshot on n2)")])
def test_hook_without_a_mode_equals_any(tmp_path, mode, warning):
    found = drift.job_warning(pair_of(tmp_path, {}, {"leader": {"mode": mode}}))
    assert warning in found and bool(found) == bool(warning)


def test_outdated_stop_script_is_named(tmp_path):
    answers = pair_of(tmp_path, {"follower": {"run": ["/stop", "old"]}}, {"follower": {"run": ["/stop", "new"]}})
    assert "follower.command (n1 vs n2)" in drift.job_warning(answers)


def test_variable_of_the_same_name_is_compared_but_not_shown(tmp_path):
    """Only names were compared in Systemorph/MeshWeaver#3214, and a secret was printed in go-to-k/cdkd#2952."""
    answers = pair_of(tmp_path, *({"follower": {"run": ["/stop"], "env": {"A": f"hunter{each}"}}} for each in "12"))
    assert "follower.env (" in drift.job_warning(answers)
    assert "hunter" not in repr(answers)


def test_default_equals_the_same_value_written_out(tmp_path):
    """A setting that was left out was not shown as its default in supabase/cli#6295."""
    implied = {"leader": {"on_success": "restart"}, "follower": "/stop"}
    written = {
        "leader": {"on_success": "restart", "mode": "service"},
        "follower": {"run": ["/stop"], "timeout_ms": 60_000},
    }
    assert drift.job_warning(pair_of(tmp_path, implied, written)) == ""


def test_settings_of_the_host_may_differ(tmp_path):
    """What was meant to differ was reported as drift for ever before zeroclaw-labs/zeroclaw#8704."""
    assert drift.job_warning(pair_of(tmp_path, {"kill_margin_ms": 900, "check_permissions": False}, {})) == ""


def test_shared_env_file_is_one_difference(tmp_path):
    scripts = {event: {"run": ["/a"], "env_file": "../job.env"} for event in ("follower", "check")}
    answers = pair_of(tmp_path, scripts, scripts | {"variables": "A=3"})
    assert [each.aspect for each in compare.differences(drift.job_reports(answers))] == ["env_file"]


def test_general_timeout_is_one_key_beside_the_file(tmp_path):
    """A variable may set it, and ``job set`` excuses only that key."""
    configs = (saved(tmp_path, follower="/stop", timeout_ms=each) for each in (7_000, 8_000))
    values = [compare.reported_values(Report("", settings_of(each))) for each in configs]
    assert compare.differing_keys(*values) == ["timeout_ms"]


def test_stop_grace_on_only_one_node_is_a_difference(tmp_path):
    old = answer("n1", saved(tmp_path / "a"))
    new = answer("n2", saved(tmp_path / "b", stop_grace_ms=30_000))
    assert "stop_grace (none on n1 vs 30 s on n2)" in drift.job_warning({"n1": old, "n2": new})
