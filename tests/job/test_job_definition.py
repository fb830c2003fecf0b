"""`Job` holds all that `Hooks` does, and one function decides its mode."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import asdict

from zraft.config import HookCheck, HookProgram, Hooks
from zraft.config.job.definition import Arguments, Check, Hook, Job, Script, ShellLine, mode_of, settings_in
from zraft.config.job.edit import JobEdit, TypedLine
from zraft.config.up_options import Additions, steps_of
from zraft.job import bundled

HOLDER = ("/usr/bin/env", "zraft-floating-ip", "10.0.0.9/24")
BEGINNINGS = st.sampled_from([("/job",), ("/bin/sh", "-c"), HOLDER, ("/opt/zraft-floating-ip", "--oneshot")])
WORDS = st.lists(st.sampled_from(["--", "/bin/sh", "-c", "a | b", "", "leader", "fd00::9/64"]), max_size=5)
RUNS = st.builds(lambda first, rest: (*first, *rest), BEGINNINGS, WORDS)
HOOKS = st.none() | st.just("/job") | st.builds(HookProgram, RUNS, st.sampled_from([None, "oneshot"]))


@given(HOOKS, HOOKS, st.none() | st.builds(HookCheck, RUNS))
def test_hooks_come_back_as_they_were(leader, stop, check):
    hooks = Hooks(leader=leader, stop=stop, check=check, grace_ms=7)
    assert Job.of(hooks).hooks() == hooks
    assert JobEdit().apply(Job.of(hooks)).hooks() == hooks


@pytest.mark.parametrize(("mode", "timeout_ms"), [("any", 9), (None, 9), ("oneshot", None)])
def test_new_hook_without_a_mode_keeps_the_timeout_of_the_mode_any(mode, timeout_ms):
    job = Job.of(Hooks(leader=HookProgram(("/old",), mode=mode, timeout_ms=9)))
    assert JobEdit(leader=Path("/new")).apply(job).leader.timeout_ms == timeout_ms


@pytest.mark.parametrize(("own", "released"), [(Hook, HookProgram), (Check, HookCheck)])
def test_scripts_have_the_released_fields_and_defaults(own, released):
    assert {"run": ()} | settings_in(own()) == asdict(released(()))


@pytest.mark.parametrize(
    ("words", "command"),
    [
        ((), None),
        (("--", "a", "b c"), Arguments("a", ("b c",))),
        (("--", "/bin/sh", "-c", "a | b"), ShellLine("a | b")),
    ],
)
def test_command_is_found_behind_the_addresses(words, command):
    script = Script.parse((*HOLDER, *words))
    assert (script.command, script.floating_ips.ips) == (command, ("10.0.0.9",))


@pytest.mark.parametrize(
    ("program", "mode"),
    [
        (HookProgram(("/job",)), None),
        (HookProgram(HOLDER), None),
        (HookProgram(("/job",), on_success="restart"), "service"),
        (HookProgram((*HOLDER, "--", "/job")), "service"),
        (HookProgram((*HOLDER, "--", "/job"), "oneshot"), "oneshot"),
    ],
)
def test_mode_is_given_or_implied(program, mode):
    assert mode_of(Job.of(Hooks(program)).leader) == mode


@pytest.mark.parametrize(
    ("follower", "mode"),
    [((*HOLDER, "--", "/stop"), None), (HOLDER, "service"), ((str(bundled.DIRECTORY / "follower.sh"),), "service")],
)
def test_command_behind_floating_ips_may_exit_only_with_a_follower_hook_of_the_user(follower, mode):
    assert bundled.job_mode(Job.of(Hooks(HookProgram((*HOLDER, "--", "/job")), HookProgram(follower)))) == mode


def test_flags_reach_a_node_with_their_types():
    steps = steps_of(JobEdit(TypedLine("exec a", "/srv", is_job=True), mode="any", grace_s=0.25).with_implied())
    assert Additions.of(Additions(steps).added_to({})).flags == steps
