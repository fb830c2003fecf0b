"""Hook programs in the configuration: paths, maps, mistakes and warnings."""

import pytest

from zraft.config import HookCheck, HookProgram


def test_map_configures_a_program(load, tmp_path):
    hooks = load(
        """
hooks:
  leader:
    run: [bin/lead, --fast, ""]
    mode: service
    timeout_ms: 30000
    on_failure: retry
    user: backup
    cwd: ../work
    env: {TARGET: "/srv", _n1: ""}
  follower: {run: bin/follow}
  check: {run: [bin/check, "1"], interval_ms: 500, timeout_ms: 400, rise: 1, fall: 5}
"""
    ).hooks
    assert hooks.leader == HookProgram(
        run=(f"{tmp_path}/bin/lead", "--fast", ""),
        mode="service",
        timeout_ms=30_000,
        on_failure="retry",
        user="backup",
        cwd=str(tmp_path.parent / "work"),
        env={"TARGET": "/srv", "_n1": ""},
    )
    assert hooks.follower == HookProgram((f"{tmp_path}/bin/follow",))
    assert hooks.check == HookCheck((f"{tmp_path}/bin/check", "1"), 500, 400, 1, 5)


def test_path_is_enough_for_a_program(load, tmp_path):
    hooks = load("hooks: {leader: l.sh, check: c.sh}").hooks
    assert hooks.leader == f"{tmp_path}/l.sh"
    assert hooks.program("leader") == HookProgram((f"{tmp_path}/l.sh",))
    assert hooks.program("stop") is None
    assert hooks.check == HookCheck((f"{tmp_path}/c.sh",), 2_000, 5_000, 2, 3)


@pytest.mark.parametrize(
    ("leader", "expected"),
    [
        ("l.sh", None),
        ("{run: l.sh}", None),
        ("{run: l.sh, mode: service}", None),
        ("{run: l.sh, mode: service, timeout_ms: 9}", 9),
        ("{run: l.sh, mode: oneshot}", 700),
        ("{run: l.sh, mode: oneshot, timeout_ms: null}", 700),
        ("{run: l.sh, mode: oneshot, timeout_ms: 9}", 9),
    ],
)
def test_leader_program_has_timeout_only_if_oneshot_or_set(load, leader, expected):
    assert load(f"hooks: {{leader: {leader}, follower: f.sh, timeout_ms: 700}}").hooks.timeout_of("leader") == expected


def test_other_programs_have_default_timeout(load):
    hooks = load("hooks: {follower: f.sh, stop: {run: s.sh, timeout_ms: 900}, candidate: c.sh, timeout_ms: 700}").hooks
    assert [hooks.timeout_of(event) for event in ("follower", "stop", "candidate")] == [700, 900, 700]
    assert hooks.stopping_ms == 30_000 + 5_000 + 700 + 900, "the stop grace, a script's grace, and each that cleans up"


def test_map_in_variable_replaces_whole_program(load, tmp_path, monkeypatch):
    here = tmp_path / "here"
    here.mkdir()
    monkeypatch.chdir(here)
    env = {"ZRAFT_SCRIPT_LEADER_PATH": "{run: l.sh, cwd: .}"}
    loaded = load("hooks: {leader: {run: other, mode: service}}", env=env)
    assert loaded.hooks.leader == HookProgram((f"{here}/l.sh",), cwd=str(here))
    assert loaded.origins == dict.fromkeys(("hooks.leader", "hooks.leader.*"), "ZRAFT_SCRIPT_LEADER_PATH")
    assert load("hooks: {check: c.sh}", env={"ZRAFT_HOOKS_CHECK": "null"}).hooks.check is None


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("{run: l, mod: any}", "FILE:1: hooks.leader.mod: no such key (did you mean mode?); correct or remove it"),
        ("{run: l,\n  env: {A: b,\n   1a: c}}", "FILE:3: hooks.leader.env.1a: must have a name of A-Z a-z 0-9 _ that does not start with a digit"),
        ("{run: l, env: {ZRAFT_TERM: '1'}}", "FILE:1: hooks.leader.env.ZRAFT_TERM: must not start with ZRAFT_: zraft sets these variables itself"),
        ("{run: l, env: {A: 1}}", "FILE:1: hooks.leader.env.A: must be text, not 1; put it in quotes"),
        ("{run: l, env: [A]}", "FILE:1: hooks.leader.env: must be a map (NAME: text), not a list"),
        ("{mode: any}", "FILE:1: hooks.leader: run: missing; name the program, and its arguments if it needs any"),
        ("{run: []}", "FILE:1: hooks.leader.run: must be a path, or a list of a path and arguments, all of them text"),
        ("{run: ''}", "FILE:1: hooks.leader.run: must be a path, or a list of a path and arguments, all of them text"),
        ("{run: [l, 5]}", "FILE:1: hooks.leader.run: must be a path, or a list of a path and arguments, all of them text; put numbers in quotes"),
        ("{run: l, mode: forever}", "FILE:1: hooks.leader.mode: must be any, oneshot, service or null, not 'forever'"),
        ("{run: l, on_failure: 3}", "FILE:1: hooks.leader.on_failure: must be step_down, retry or ignore, not 3"),
        ("{run: l, timeout_ms: 0}", "FILE:1: hooks.leader.timeout_ms: must be a whole number from 1 to 86400000 or null, not 0"),
        ("{run: l, user: 33}", "FILE:1: hooks.leader.user: must be text or null, not 33; put it in quotes"),
        ("{run: l, cwd: ''}", "FILE:1: hooks.leader.cwd: must be text or null, not ''"),
        ("[l]", "FILE:1: hooks.leader: must be a path, a map with run: and more, or null, not a list"),
        ("l, stop: {run: s, mode: any}", "FILE:1: hooks.stop.mode: is only for hooks.leader; remove it"),
        ("l, follower: {run: s, on_failure: step_down}", "FILE:1: hooks.follower.on_failure: must be block, retry or ignore, not 'step_down'"),
        ("l, stop: {run: s, on_failure: retry}", "FILE:1: hooks.stop.on_failure: is only for hooks.leader, hooks.follower, hooks.leader_changed; remove it"),
        ("l, check: {run: c, mode: any}", "FILE:1: hooks.check.mode: no such key; correct or remove it"),
        ("l, check: {run: c, rise: 0}", "FILE:1: hooks.check.rise: must be a whole number from 1 to 10000000, not 0"),
        ("l, clock_drift_max: 0.6", "FILE:1: hooks.clock_drift_max: must be a number from 0 to 0.5, not 0.6"),
        ("l, clock_drift_max: .nan", "FILE:1: hooks.clock_drift_max: must be a number from 0 to 0.5, not nan"),
        ("l, yield_after_ms: soon", "FILE:1: hooks.yield_after_ms: must be a whole number from 1 to 86400000 or null, not 'soon'"),
        ("l, yield_after_ms: 200", "FILE:1: hooks.yield_after_ms: 200 must be above two heartbeats of 100 ms, or one that is late stops the job; use 500 or more, or null"),
    ],
)  # fmt: skip
def test_mistake_has_line_key_and_advice(refusal, text, expected):
    assert refusal(f"hooks: {{leader: {text}}}") == [expected]


def test_all_mistakes_of_a_map_are_reported_at_once(refusal):
    assert len(refusal("hooks: {leader: {mode: x, user: 1, env: {1: a, ZRAFT_A: 2}}}")) == 5


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("{run: l, mode: x}", "hooks.leader.mode: must be any, oneshot, service or null, not 'x'"),
        ("{run: l", "hooks.leader: not YAML: did not find expected ',' or '}'"),
    ],
)
def test_mistake_in_variable_is_reported(refusal, text, expected):
    assert refusal(env={"ZRAFT_HOOKS_LEADER": text}) == [f"ZRAFT_HOOKS_LEADER: {expected}"]


def test_yield_below_election_timeout_gives_warning(load):
    (warning,) = load("hooks: {yield_after_ms: 499}").warnings
    assert "hooks.yield_after_ms: 499 ms is less than election.timeout_lower_ms, 500 ms; a leader would" in warning
    assert load("hooks: {yield_after_ms: 500}").warnings == ()


def test_oneshot_without_follower_program_gives_warning(load):
    (warning,) = load("hooks: {leader: {run: l, mode: oneshot}}").warnings
    assert "last until hooks.follower undoes them, but hooks.follower is not set; set it" in warning
    assert load("hooks: {leader: {run: l, mode: oneshot}, follower: f}").warnings == ()
