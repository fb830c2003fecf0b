"""The scripts of a configuration: settings, users, and the checks at the start of a node."""

import os
import pwd
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.executables import write_script
from zraft import config
from zraft.config import Config
from zraft.config.job.definition import Mode
from zraft.config.schema import HOOK_EVENTS
from zraft.errors import ConfigError
from zraft.hooks import programs as account
from zraft.hooks.deciding.guarantee import parts, waits_ms
from zraft.hooks.programs import RunContext, hook_settings, run_order
from zraft.hooks.restart_policy import OnFailure
from zraft.job import bundled
from zraft.job.checking.start_check import check_hooks
from zraft.node.bootstrap import check_scripts

NODE = '\nnodes:\n- {id: n1, peer: "tcp://127.0.0.1:1", client: "tcp://127.0.0.1:2", events: "tcp://127.0.0.1:3"}\n'
NOW = RunContext("leader", "follower", 3, "election", "n1", None, 9)
NOBODY = pwd.getpwnam("nobody")
Load = Callable[..., Config]


@pytest.fixture
def load(tmp_path: Path) -> Load:
    """Load a configuration, in whose directory is a script, good.sh, that can be run."""
    write_script(tmp_path / "good.sh")
    tmp_path.chmod(0o755)

    def load(text: str, **env: str) -> Config:
        (tmp_path / "cluster.yaml").write_text(text + NODE)
        return config.load(tmp_path / "cluster.yaml", env=env)

    return load


def test_run_order_matches_configuration(load: Load, tmp_path: Path) -> None:
    found = load(
        "hooks: {leader: {run: [good.sh, -v], mode: service, on_failure: retry, timeout_ms: 70, cwd: /tmp, env: {A: b}},"
        " grace_ms: 8}"
    )
    settings = hook_settings(found, "n1", {"n1": "tcp://127.0.0.1:2"})
    assert (settings.programs["leader"].mode, settings.programs["leader"].on_failure) == (Mode.SERVICE, OnFailure.RETRY)
    order = run_order(settings, "leader", 5, NOW)
    assert order["argv"] == [f"{tmp_path}/good.sh", "-v", "leader", "leader", "n1", "3"]
    assert (order["timeout_ms"], order["grace_ms"], order["cwd"], order["user"]) == (70, 8, "/tmp", None)
    assert (order["env"]["A"], order["env"]["ZRAFT_TIMEOUT_MS"]) == ("b", "70")


def test_defaults_are_config_directory_and_no_time_limit(load: Load, tmp_path: Path) -> None:
    settings = hook_settings(load("hooks: {leader: good.sh, follower: good.sh, timeout_ms: 90}"), "n1", {})
    orders = {event: run_order(settings, event, 1, NOW) for event in settings.programs}
    assert {event: order["timeout_ms"] for event, order in orders.items()} == {"leader": None, "follower": 90}
    assert {order["cwd"] for order in orders.values()} == {str(tmp_path)}


def test_yield_after_defaults_to_longest_election_timeout(load: Load) -> None:
    assert hook_settings(load("election: {timeout_upper_ms: 1500}"), "n1", {}).yield_after_ms == 1_500
    found = load("hooks: {yield_after_ms: 700, kill_margin_ms: 80, clock_drift_max: 0, grace_ms: 20}")
    settings = hook_settings(found, "n1", {})
    assert (settings.handover_ms, waits_ms(settings)) == (800, 800)


def test_oneshot_cleanup_counts_towards_handover(load: Load) -> None:
    found = load("hooks: {leader: {run: good.sh, mode: oneshot}, follower: {run: good.sh, timeout_ms: 3000}}")
    settings = hook_settings(found, "n1", {})
    assert settings.handover_ms == 1_000 + 5_000 + 500 + 3_000 + 500
    assert [part.what for part in parts(settings)][3:] == ["follower", "kill margin"]


def test_slower_cleanup_of_oneshot_counts(load: Load) -> None:
    cleanup_hooks = "follower: {run: good.sh, timeout_ms: 1000}, stop: {run: good.sh, timeout_ms: 20000}"
    settings = hook_settings(load(f"hooks: {{leader: {{run: good.sh, mode: oneshot}}, {cleanup_hooks}}}"), "n1", {})
    assert settings.handover_ms == 1_000 + 5_000 + 500 + 20_000 + 500
    assert parts(settings)[3] == ("stop", 20_000)


@pytest.mark.parametrize(
    ("hooks", "blocks", "is_before_signal", "is_lasting"),
    [
        ("leader: good.sh, follower: good.sh", True, True, True),
        ("leader: {run: good.sh, mode: service}, follower: good.sh", True, False, True),
        ("leader: good.sh, follower: {run: good.sh, on_failure: ignore}", False, False, True),
        ("leader: {run: good.sh, mode: service}, follower: {run: good.sh, on_failure: ignore}", False, False, False),
        ("leader: {run: good.sh, mode: oneshot}", False, False, True),
        ("leader: good.sh", False, False, False),
        ("leader: SAMPLE, follower: good.sh", False, False, False),
    ],
)
def test_rule_of_the_cleanup(load, hooks, blocks, is_before_signal, is_lasting):
    found = load("hooks: {" + hooks.replace("SAMPLE", str(bundled.DIRECTORY / "leader.sh")) + "}")
    rule = hook_settings(found, "n1", {}).cleanup
    assert (rule.blocks, bool(rule.before_signal), rule.is_lasting) == (blocks, is_before_signal, is_lasting)


# -- users -------------------------------------------------------------------------------------------------------------


def test_unknown_user_is_error(load: Load) -> None:
    found = load("hooks: {leader: {run: good.sh, user: no-such-user}}")
    line = "hooks.leader: user: this host has no user 'no-such-user'; correct the name, or create the user"
    assert check_hooks(found)[0] == [f"{line} (in {found.path})"]
    with pytest.raises(ConfigError, match="no user 'no-such-user'"):
        check_scripts(found)


def test_other_user_needs_root(load: Load, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(account.os, "geteuid", lambda: 4_321)
    with pytest.raises(ConfigError) as refused:
        hook_settings(load("hooks: {leader: {run: good.sh, user: nobody}}"), "n1", {})
    assert "hooks.leader: user: only root can run a script as nobody; " in str(refused.value)


def test_own_user_needs_no_change(load: Load) -> None:
    try:
        own = pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        pytest.skip("this user has no name, as under docker run --user")
    assert (
        hook_settings(load(f"hooks: {{stop: {{run: good.sh, user: {own}}}}}"), "n1", {}).programs["stop"].user is None
    )


def test_root_runs_script_with_groups_and_home_of_user(load: Load, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(account.os, "geteuid", lambda: 0)
    found = load("hooks: {leader: {run: good.sh, user: nobody, env: {HOME: /elsewhere}}}")
    program = hook_settings(found, "n1", {}).programs["leader"]
    groups = sorted(os.getgrouplist("nobody", NOBODY.pw_gid))
    assert program.user == {"uid": NOBODY.pw_uid, "gid": NOBODY.pw_gid, "groups": groups}
    assert program.env == {"USER": "nobody", "LOGNAME": "nobody", "HOME": "/elsewhere"}


# -- what is refused ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("option", [*(f"hooks.{event}" for event in HOOK_EVENTS), "hooks.check"])
def test_all_scripts_are_checked(load: Load, tmp_path: Path, option: str) -> None:
    key = option.removeprefix("hooks.")
    pair = "leader: {run: /bin/true, mode: oneshot}, follower: /bin/true, " if key == "power_off" else ""
    found = load(f"hooks: {{{pair}{key}: {{run: none.sh}}}}")
    mistakes, _ = check_hooks(found)
    (mistake,) = mistakes
    assert mistake.startswith(
        f"{option}: {tmp_path}/none.sh (in {found.path}): there is no such file; correct the path"
    )
    assert check_hooks(load(f"hooks: {{{pair}{key}: good.sh}}"))[0] == []


def test_error_names_variable_instead_of_file(load: Load) -> None:
    mistakes, _ = check_hooks(load("", ZRAFT_HOOKS_CHECK="{run: /none}"))
    assert mistakes[0].startswith("ZRAFT_HOOKS_CHECK: /none: there is no such file; ")


def test_working_directory_must_exist(load: Load, tmp_path: Path) -> None:
    found = load("hooks: {follower: {run: good.sh, cwd: none}}")
    assert check_hooks(found)[0] == [
        f"hooks.follower: cwd: {tmp_path}/none is not a directory; create it, or choose another (in {found.path})"
    ]


def test_scripts_are_checked_before_directory_exists(tmp_path: Path) -> None:
    """A cluster that would refuse its scripts is not made at all."""
    later = tmp_path / "later" / "cluster.yaml"
    for program in (
        "/usr/bin/true",
        "{run: /usr/bin/true, user: nobody}" if os.geteuid() == 0 else "{run: /usr/bin/true}",
    ):
        found = config.load(later, text=f"hooks: {{leader: {program}}}{NODE}", env={})
        assert check_hooks(found) == ([], [])


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives a file to another user")
def test_script_may_belong_to_its_user_but_no_third_one(load: Load, tmp_path: Path) -> None:
    os.chown(tmp_path / "good.sh", NOBODY.pw_uid, NOBODY.pw_gid)
    assert check_hooks(load("hooks: {leader: {run: good.sh, user: nobody}}"))[0] == []
    (mistake,) = check_hooks(load("hooks: {leader: good.sh}"))[0]
    assert f"belongs to another user (uid {NOBODY.pw_uid})" in mistake


@pytest.mark.skipif(os.geteuid() != 0, reason="only root runs programs as another user")
def test_path_closed_to_user_is_warned_about(load: Load, tmp_path: Path) -> None:
    found = load("hooks: {leader: {run: sub/good.sh, user: nobody}}")
    (tmp_path / "sub").mkdir(mode=0o750)
    (tmp_path / "good.sh").rename(tmp_path / "sub" / "good.sh")
    mistakes, warnings = check_hooks(found)
    sub = tmp_path / "sub"
    line = f"{sub} is not accessible to nobody; run: chmod o+x {sub}, or move the script"
    assert mistakes == []
    assert f"hooks.leader: user: {line} (in {found.path})" in warnings
    os.chown(sub, 0, NOBODY.pw_gid)
    assert not any(line in each for each in check_hooks(found)[1])


@pytest.mark.skipif(os.geteuid() != 0, reason="only root runs programs as another user")
def test_working_directory_closed_to_user_is_warned_about(load: Load, tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    closed = f"hooks.stop: user: {tmp_path} is not accessible to nobody"
    assert any(
        each.startswith(closed)
        for each in check_hooks(load("hooks: {stop: {run: /usr/bin/true, user: nobody, cwd: .}}"))[1]
    )
    elsewhere = load("hooks: {stop: {run: /usr/bin/true, user: nobody}}")
    assert hook_settings(elsewhere, "n1", {}).programs["stop"].cwd == "/", "a run directory is its owner's alone"
    assert check_hooks(elsewhere) == ([], [])


@pytest.mark.parametrize(
    ("key", "signal_to"),
    [("", "group"), (", sigterm: group", "group"), (", sigterm: main", "main"), (", sigterm: all", "all")],
)
def test_missing_sigterm_means_group(tmp_path: Path, key: str, signal_to: str) -> None:
    loaded = config.load(tmp_path / "cluster.yaml", text=f"hooks: {{leader: {{run: /job{key}}}}}{NODE}", env={})
    order = run_order(hook_settings(loaded, "n1", {}), "leader", 1, NOW)
    assert order["signal_to"] == signal_to


@pytest.mark.parametrize(
    ("hooks", "stop_grace_ms"),
    [
        ("leader: /job", 30_000),
        ("leader: /job, grace_ms: 100", 30_000),
        ("leader: /job, grace_ms: 45000", 45_000),
        ("leader: /job, stop_grace_ms: 6000", 6_000),
        ("leader: {run: /job, mode: oneshot}", 0),
        (f"leader: {bundled.DIRECTORY}/leader.sh", 0),
    ],
)
def test_stop_grace_has_a_default_and_is_no_part_of_the_lease(tmp_path: Path, hooks: str, stop_grace_ms: int) -> None:
    loaded = config.load(tmp_path / "cluster.yaml", text=f"hooks: {{{hooks}}}{NODE}", env={})
    settings = hook_settings(loaded, "n1", {})
    assert settings.stop_grace_ms == stop_grace_ms
    assert settings.handover_ms == settings.yield_after_ms + settings.grace_ms + settings.kill_margin_ms
