"""Start and stop scripts without a mode, real programs, and the default scripts."""

import os
import shutil
from pathlib import Path

import pytest

from tests.hooks.hooks_rig import lease
from zraft import config
from zraft.config.job.definition import Script
from zraft.errors import ConfigError
from zraft.hooks.cleanup_settings import new_cleanup
from zraft.hooks.programs import RunContext, hook_settings, run_order
from zraft.job import bundled
from zraft.job.checking.start_check import check_hooks

NODES = "nodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]\n"


def load(place: Path, hooks: str, **env: str) -> config.Config:
    return config.load(place / "cluster.yaml", text=f"{NODES}hooks: {{{hooks}}}", env=env)


@pytest.mark.parametrize(
    ("hooks", "blocks", "spares_daemon", "lasting", "handover_ms"),
    [
        ("leader: /a, follower: /b", True, True, True, 67_000),
        ("leader: {run: /a, mode: any}, follower: /b", True, True, True, 67_000),
        ("leader: {run: /a, mode: oneshot}, follower: {run: /b, on_failure: block}", True, True, True, 67_000),
        ("leader: {run: /a, mode: service}, follower: /b", True, False, True, 67_000),
        ("leader: {run: /a}, stop: /b", False, False, False, 67_000),
        ("leader: /a, follower: {run: /b, on_failure: retry}", False, False, True, 6_500),
        ("leader: {run: /a, mode: any}, follower: {run: /b, on_failure: retry}", False, False, True, 6_500),
        ("leader: {run: [IP, --oneshot]}, follower: {run: [IP]}", False, False, True, 6_500),
        ("leader: {run: /a, mode: service}, follower: {run: /b, on_failure: ignore}", False, False, False, 6_500),
        ("leader: {run: /a, mode: oneshot}, follower: {run: /b, on_failure: ignore}", False, False, True, 67_000),
        ("leader: /a, follower: {run: /b, on_failure: retry}, power_off: /c", True, True, True, 67_000),
        ("leader: {run: [IP, --, /a]}, follower: {run: [IP, --, /b]}", True, True, True, 67_000),
        ("leader: {run: [IP, --, /a], mode: service}, follower: {run: [IP, --, /b]}", True, False, True, 67_000),
        ("leader: {run: [IP, --, /a]}, follower: {run: [IP]}", False, False, False, 6_500),
        ("leader: {run: [IP], mode: service}, follower: {run: [IP]}", False, False, False, 6_500),
        ("leader: /a", False, False, False, 6_500),
        ("leader: /a, follower: follower.sh", False, False, False, 6_500),
        ("leader: leader.sh, follower: /b", False, False, False, 6_500),
    ],
)
def test_follower_hook_of_the_user_blocks_unless_it_opts_out(hooks, blocks, spares_daemon, lasting, handover_ms):
    hooks = hooks.replace("IP", "/usr/bin/env, zraft-floating-ip, 10.0.0.9/24")
    settings = hook_settings(load(bundled.DIRECTORY, hooks), "n1", {})
    assert (settings.cleanup.blocks, "follower" in settings.cleanup.before_signal) == (blocks, spares_daemon)
    assert (settings.cleanup.is_lasting, settings.handover_ms) == (lasting, handover_ms)


@pytest.mark.parametrize(
    ("follower", "blocks"), [("", True), (", follower: /c", True), (", follower: {run: /c, on_failure: retry}", False)]
)
def test_stop_hook_counts_as_the_follower_hook(follower, blocks):
    settings = hook_settings(load(bundled.DIRECTORY, f"leader: /a, stop: /b{follower}"), "n1", {})
    assert ("stop" in settings.cleanup.blocking) is blocks


@pytest.mark.parametrize(
    "others",
    ["", ", stop: /c", ", follower: /b", ", follower: follower.sh", ", follower: {run: /b, on_failure: retry}"],
)
def test_hook_without_a_mode_behaves_as_any(others):
    without, given = (
        hook_settings(load(bundled.DIRECTORY, f"leader: {{run: /a{mode}}}{others}"), "n1", {})
        for mode in ("", ", mode: any")
    )
    context = RunContext("leader", None, 3, "election", "n1", None, 1)
    assert (without.cleanup, new_cleanup(without)) == (given.cleanup, new_cleanup(given))
    assert run_order(without, "leader", 1, context) == run_order(given, "leader", 1, context)


def test_default_script_with_a_new_command_is_the_users(tmp_path: Path) -> None:
    copy = Path(shutil.copy(bundled.DIRECTORY / "leader.sh", tmp_path))
    assert bundled.is_default(Script.parse([str(copy)]))
    copy.write_text(copy.read_text() + "docker start app\n")
    assert not bundled.is_default(Script.parse([str(copy)]))


@pytest.mark.processes
@pytest.mark.parametrize(
    ("script", "report"),
    [("true", "ended"), ("exit 3", "ended"), ("sleep 600 &", "exited"), ("exec sleep 600", "started")],
)
def test_guard_withholds_its_proof_until_the_cleanup_has_ended(guard, tmp_path: Path, script, report) -> None:
    guard.shell(1, "leader", script, script_lease=lease(lasting=True))
    guard.until(report, seq=1)
    guard.shell(2, "follower", f"until [ -e {tmp_path}/go ]; do sleep 0.02; done", follows=1)
    guard.until("started", seq=2)
    guard.never("released", 0.2)
    (tmp_path / "go").touch()
    guard.until("released")


@pytest.mark.parametrize(
    ("run", "line"),
    [
        ("systemctl start app",) * 2,
        ("/usr/bin/systemctl start app",) * 2,
        ("[docker, start, my app]", "docker start 'my app'"),
    ],
)
def test_command_for_a_shell_gets_an_example(tmp_path: Path, run: str, line: str) -> None:
    (error,), _ = check_hooks(load(tmp_path, f"leader: {{run: {run}}}"))
    assert error.endswith(f'[/bin/sh, -c, "{line}"], and its directory as cwd: "{tmp_path}"')


def test_example_of_a_command_keeps_its_path_in_the_directory(tmp_path: Path) -> None:
    (tmp_path / "lead.sh").touch()
    (error,), _ = check_hooks(load(tmp_path, "leader: ./lead.sh --fast"))
    assert '[/bin/sh, -c, "./lead.sh --fast"]' in error


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("x y", ":1: not KEY=VALUE"),
        ("ZRAFT_TERM=1", "must not start"),
        ("A=\0", "zero byte"),
        ("A=" + "x" * 70_000, "64 KiB"),
    ],
    ids=range(4),
)
def test_invalid_env_file_is_refused(tmp_path: Path, text: str, why: str) -> None:
    (tmp_path / "env").write_text(text)
    (error,), _ = check_hooks(load(tmp_path, "leader: {run: /bin/sh, env_file: env}"))
    assert "hooks.leader: env_file: " in error and why in error


def test_path_in_a_variable_replaces_only_run(tmp_path: Path) -> None:
    written = "leader: {run: [/a, x], user: nobody}, check: {run: /a, rise: 9}"
    hooks = load(tmp_path, written, ZRAFT_SCRIPT_LEADER_PATH="/b", ZRAFT_HOOKS_CHECK="/c").hooks
    assert (hooks.leader.run, hooks.leader.user, hooks.check.run, hooks.check.rise) == (("/b",), "nobody", ("/c",), 9)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root runs programs as another user")
def test_user_that_cannot_read_the_configuration_is_warned_about(tmp_path: Path) -> None:
    (tmp_path / "cluster.yaml").touch(0o600)
    _, (warning,) = check_hooks(load(tmp_path, "leader: {run: [/bin/sh, -c, zraft kv get a], user: nobody}"))
    assert "nobody cannot read $ZRAFT_CONFIG" in warning and "zraft key create" in warning


def test_list_in_place_of_a_script_gets_an_example(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r'{run: \[/bin/sh, -c, "docker start x"\]}'):
        load(tmp_path, "leader: [docker, start, x]")
