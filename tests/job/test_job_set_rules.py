"""``job set``, ``job show`` and ``job remove`` on a run directory whose nodes are stopped."""

import json
import os
import random
import shutil
from pathlib import Path

import pytest

from tests.support.executables import write_script
from zraft.cli import commands
from zraft.cli.common.job_options import JobFlags
from zraft.cli.job.change_words import old_grace_notes
from zraft.cluster.job import change as job_change
from zraft.cluster.launch import UpOptions, prepare
from zraft.config import load
from zraft.config.edit import with_value
from zraft.config.effective import report_of
from zraft.config.job.definition import Job
from zraft.errors import ConfigError
from zraft.files import Lock
from zraft.job import bundled
from zraft.job.bundled import job_mode
from zraft.job.checking.start_check import check_hooks
from zraft.job.flags import parse_flags
from zraft.storage.segments import LOCK_NAME

RUN = Path(".zraft")
FILE = RUN / "cluster.yaml"


@pytest.fixture(autouse=True)
def here(place, monkeypatch):
    shop = place / "shop"
    for directory in (shop, shop / "one", shop / "two"):
        directory.mkdir()
        write_script(directory / "a")
        write_script(directory / "b")
    (shop / "job.env").write_text("PASSWORD=hunter2\n")
    monkeypatch.chdir(shop)
    up()
    return shop


@pytest.fixture
def job(capsys):
    def run(verb, *words):
        capsys.readouterr()
        assert commands.run(["job", verb, "--json", *words]) == 0
        return json.loads(capsys.readouterr().out)

    return run


def up(*command, **flags):
    scripts = parse_flags(None, None, None, None, job=command or None, run_directory=RUN, **flags)
    prepare(UpOptions(edit=scripts, directory=RUN), {"PATH": os.environ["PATH"]}, lambda _: True).lock.release()


def edit(**keys):
    for key, value in keys.items():
        FILE.write_text(with_value(FILE.read_text(), ("hooks", "leader", key), value))


def files():
    return {each.name: each.read_text() for each in RUN.iterdir() if each.is_file()}


def test_hook_in_place_of_a_job_starts_afresh(job, here):
    """In Unitech/pm2#1893, a second start kept the way in which the first program was run."""
    up("./a", stop_signal="QUIT", on_success="restart")
    edit(timeout_ms=9_000, on_failure="retry", env={"TOKEN": "hunter2"})
    assert job("set", "--", "./b")["kept"]["leader.timeout_ms"] == 9_000
    job("set", "--leader-script", "./b")
    assert job("show")["leader"] == {"command": f"{here}/b", "cwd": str(here), "env": ["TOKEN"]}
    assert "job.json" not in files()


def test_variables_of_the_earlier_shell_are_named_before_they_are_forgotten(capsys):
    scripts = parse_flags(None, None, None, None, job=["./a"], run_directory=RUN)
    shell = {"PATH": os.environ["PATH"], "DATABASE": "shop", "PASSWORD": "hunter2"}
    prepare(UpOptions(edit=scripts, directory=RUN), shell, lambda _: True).lock.release()
    words = ["job", "set", "--script-env-file", "job.env", "--", "./b"]
    assert commands.run(words) == 0
    assert "was given with DATABASE. " in capsys.readouterr().err
    assert commands.run(words) == 0
    assert "DATABASE" not in capsys.readouterr().err


def test_file_that_is_given_again_loses_its_arguments(job, here):
    edit(run=[f"{here}/a", "--old"])
    job("set", "--leader-script", "./a")
    assert job("show")["leader"]["command"] == f"{here}/a"


@pytest.mark.parametrize("is_start", [True, False])
def test_cwd_keeps_its_link_also_in_the_path(job, here, monkeypatch, is_start):
    """In Unitech/pm2#1663, the saved directory was the target of the link."""
    Path("current").symlink_to("one")
    monkeypatch.setenv("PATH", f"{here}/one:{os.defpath}")
    if is_start:
        up("a", cwd="current")
    else:
        job("set", "--cwd", "current", "--", "a")
    assert job("show")["leader"]["cwd"] == f"{here}/current"
    assert job("show")["program"] == f"{here}/current/a"
    assert not job("set", "--cwd", "current", "--", "a")["changed"]


@pytest.mark.parametrize(
    ("cwd", "active", "program", "warns"),
    [
        ("current", "one", "a", True),
        ("current", "two", "a", False),
        ("current", "one", "sleep", False),
        ("two", "one", "a", False),
    ],
)
def test_program_of_an_older_release_is_named(here, monkeypatch, capsys, *, cwd, active, program, warns):
    (here / "current").symlink_to("two")
    monkeypatch.setenv("PATH", f"{here / active}:{os.environ['PATH']}")
    assert commands.run(["job", "set", "--cwd", cwd, "--", program]) == 0
    assert ("does not follow the link" in capsys.readouterr().err) is warns


def test_program_that_is_found_elsewhere_is_a_difference(job, here, monkeypatch):
    monkeypatch.setenv("COLOUR", "blue")
    for name in ("one", "two"):
        monkeypatch.setenv("PATH", f"{here}/{name}:{os.defpath}")
        found = job("set", "--", "a")["differences"]
    assert {"key": "program", "old": f"{here}/one/a", "new": f"{here}/two/a"} in found
    assert "COLOUR" not in files()["job.json"]


def test_floating_ips_stay_until_the_job_is_removed(job):
    edit(run=["/usr/bin/env", "zraft-floating-ip", "127.0.0.9/8@lo"], mode="service")
    assert job("set", "--leader-script", "./a")["kept"]["floating_ips"] == ["127.0.0.9/8@lo"]
    assert job_mode(Job.of(load(FILE).hooks)) == "service"
    job("set", "--follower-script", "./b")
    assert job_mode(Job.of(load(FILE).hooks)) is None
    assert job("remove")["rewrite_unit"]
    assert job("show")["floating_ips"] == []


def test_unit_is_written_again_for_other_time_limits(job):
    assert not job("set", "--", "./a")["rewrite_unit"]
    assert job("set", "--grace", "30")["rewrite_unit"]


def test_unit_is_written_again_for_the_first_follower_hook(job):
    """The stop timeout stays the same, but the unit gets a stop order."""
    assert job("set", "--leader-script", "./a", "--follower-script", "./a")["rewrite_unit"]
    assert not job("set", "--follower-script", "./b")["rewrite_unit"]


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ("", "nothing to set"),
        ("-- ./missing", "missing"),
        ("--start-period 0", "there is no check"),
        ("--cwd nowhere", "is not a directory"),
        ("--script-env-file lost.env", "lost.env"),
        ("--config .zraft/cluster.yaml -- ./b", "--dir"),
        ("--dir other -- ./b", "no cluster here"),
        ("--floating-ip 127.0.0.9/8", "several hosts"),
    ],
)
def test_refused_command_saves_nothing(job, words, why):
    up("./a")
    before = files()
    with pytest.raises(ConfigError, match=why):
        job("set", *words.split())
    assert files() == before
    assert not Path("other").exists()


def test_command_needs_its_interpreter_on_the_path_of_this_shell(job, here, monkeypatch):
    up("./a")
    (here / "b").write_text("#!/usr/bin/env shop-runtime\n")
    write_script(here / "one" / "shop-runtime")
    before = files()
    with pytest.raises(ConfigError, match="its interpreter shop-runtime"):
        job("set", "--", "./b")
    assert files() == before
    monkeypatch.setenv("PATH", str(here / "one"), prepend=os.pathsep)
    assert job("set", "--", "./b")["changed"]


def test_job_whose_environment_is_gone_can_be_given_again(job, here, monkeypatch):
    monkeypatch.setenv("PATH", f"{here}/one:{here}/two", prepend=os.pathsep)
    job("set", "--", "a")
    (here / "one" / "a").unlink()
    job("set", "--", "a")
    assert job("show")["program"] == f"{here}/two/a"


def test_layout_that_cannot_be_edited_is_refused(job):
    FILE.write_text(FILE.read_text() + "hooks:\n  ? leader\n  : ../a\n")
    with pytest.raises(ConfigError, match="by hand"):
        job("set", "--", "./b")


def test_second_change_at_the_same_time_is_refused(job):
    with job_change.exclusively(RUN), pytest.raises(ConfigError, match="another command"):
        job("set", "--", "./a")


def test_record_that_cannot_be_written_leaves_the_old_job(job):
    before = files()
    (RUN / "job.json.draft").mkdir()
    with pytest.raises(ConfigError, match="cannot be written"):
        job("set", "--", "./a")
    assert files() == before


def test_start_beside_a_running_node_saves_nothing():
    up("./a")
    before = files()
    (RUN / "data/n2").mkdir()
    lock = Lock(RUN / "data/n2" / LOCK_NAME)
    with pytest.raises(ConfigError, match="n2 is already running"):
        up("./b")
    lock.release()
    assert files() == before


CHOICES = {
    "--follower-script": ["./a", "./b x", "none"],
    "--check": ["./b", "none"],
    "--leader-mode": ["oneshot", "service", "any"],
    "--stop-signal": ["QUIT", "INT"],
    "--script-env-file": ["job.env", "none"],
    "--grace": ["2", "7"],
    "--cwd": ["one", "two"],
}
PROGRAMS = [{}, {"--": "./a"}, {"--": "./b"}, {"--leader-script": "./a"}, {"--leader-script": "./b x"}]
EVENTS = {"--": "leader", "--leader-script": "leader", "--follower-script": "follower", "--check": "check"}


def modelled(saved, flags, here):
    """Return the scripts after ``job set`` or a start, as the manual describes it; None for a refusal."""
    given = {EVENTS[flag]: flags[flag] for flag in EVENTS if flag in flags}
    cwd = here / flags.get("--cwd", "")
    scripts = {event: dict(keys) for event, keys in saved.items() if given.get(event) != "none"}
    variables = {key: value for keys in saved.values() for key, value in keys.items() if key.startswith("env_file")}
    for event in (each for each in given if given[each] != "none"):
        if event == "leader" or event not in scripts:
            inherits = event != "leader" and scripts.get("leader", {}).get("inherit_env")
            scripts[event] = variables | {"inherit_env": inherits}
        scripts[event] |= {"command": given[event] if " " in given[event] else str(cwd / given[event]), "cwd": str(cwd)}
        if "leader" in scripts:
            scripts[event]["cwd"] = scripts["leader"]["cwd"]
        scripts[event] |= {"inherit_env": True} if "--" in flags else {}
    of_leader = {"command": f"exec {flags['--']}", "mode": "service"} if "--" in flags else {}
    of_leader |= {"mode": flags["--leader-mode"]} if "--leader-mode" in flags else {}
    of_leader |= {"stop_signal": flags["--stop-signal"]} if "--stop-signal" in flags else {}
    of_all = {"cwd": str(cwd)} if "--cwd" in flags else {}
    if flags.get("--script-env-file") == "none":
        of_all |= dict.fromkeys(variables)
    elif "--script-env-file" in flags:
        of_all |= {"env_file": f"{here}/job.env", "env_file_variables": ["PASSWORD"]}
    if not flags or (of_leader and "leader" not in scripts) or (any(of_all.values()) and not scripts):
        return None
    scripts.get("leader", {}).update(of_leader)
    return {event: {key: value for key, value in (keys | of_all).items() if value} for event, keys in scripts.items()}


def start_with(flags):
    """Save these flags as ``cluster up`` does."""
    typed = JobFlags(**{flag[2:].replace("-", "_"): value for flag, value in flags.items() if flag != "--"})
    typed = typed._replace(grace=typed.grace and float(typed.grace))
    given = typed.edit([flags["--"]] if "--" in flags else None, RUN)
    prepare(UpOptions(edit=given, directory=RUN), {"PATH": os.environ["PATH"]}, lambda _: True).lock.release()


@pytest.mark.parametrize("seed", range(2))
def test_random_commands_agree_with_a_model(job, here, seed):
    chance = random.Random(seed)
    scripts = {}
    grace_ms = 5_000
    for _ in range(25):
        flags = {flag: chance.choice(values) for flag, values in CHOICES.items() if chance.random() < 0.3}
        flags |= chance.choice(PROGRAMS)
        words = [word for pair in flags.items() for word in pair]
        wanted = modelled(scripts, flags, here)
        wanted_ms = int(flags["--grace"]) * 1_000 if "--grace" in flags else grace_ms
        is_change = (wanted, wanted_ms) != (scripts, grace_ms)
        if chance.random() < 0.1:
            assert job("remove")["changed"] is (bool(scripts) or grace_ms != 5_000)
            scripts = {}
            grace_ms = 5_000
        elif wanted is None:
            with pytest.raises(ConfigError):
                job("set", *words)
        elif chance.random() < 0.15:
            assert job("set", "--dry-run", *words)["changed"] is is_change, words
            up()
        else:
            if chance.random() < 0.5:
                assert job("set", *words)["changed"] is is_change, words
            else:
                start_with(flags)
            scripts = wanted
            grace_ms = wanted_ms
        shown = job("show")
        assert {event: shown[event] for event in EVENTS.values() if shown[event]} == scripts, words
        assert shown["grace_ms"] == grace_ms


def test_follower_timeout_is_saved_and_needs_a_follower_script(job):
    job("set", "--leader-mode", "oneshot", "--leader-script", "./a")
    with pytest.raises(ConfigError, match="add --follower-script"):
        job("set", "--follower-timeout", "12")
    job("set", "--follower-script", "./b", "--follower-timeout", "0.5")
    job("set", "--follower-script", "./a")
    assert job("show")["follower"]["timeout_ms"] == 500


def test_follower_policy_is_saved_and_kept_but_block_is_never_written(job, capsys):
    job("set", "--leader-script", "./a")
    with pytest.raises(ConfigError, match="add --follower-script"):
        job("set", "--on-follower-failure", "retry")
    with pytest.raises(ConfigError, match="--on-follower-failure: "):
        job("set", "--follower-script", "./b", "--on-follower-failure", "step_down")
    job("set", "--follower-script", "./b", "--on-follower-failure", "block")
    assert "on_failure" not in FILE.read_text()
    changes = job("set", "--on-follower-failure", "ignore")["differences"]
    assert changes == [{"key": "follower.on_failure", "old": "block", "new": "ignore"}]
    assert commands.run(["job", "set", "--leader-script", "./b"]) == 0
    assert "follower's on_failure (ignore)" in capsys.readouterr().out
    job("set", "--on-follower-failure", "block")
    assert "on_failure" not in FILE.read_text()


def test_power_off_policy_is_saved_only_if_it_is_wait(job):
    hooks = ("--leader-script", "./a", "--follower-script", "./b", "--power-off-script", "./b")
    job("set", *hooks, "--on-power-off-failure", "wait")
    assert load(FILE, env={}).hooks.on_power_off_failure == "wait"
    job("set", "--on-power-off-failure", "block")
    assert "on_power_off_failure" not in FILE.read_text()


def test_change_is_told_with_its_surprises(job, here, capsys, monkeypatch):
    monkeypatch.setenv("PATH", f"{here}/one:{os.environ['PATH']}")
    job("set", "--stop-signal", "QUIT", "--follower-script", "true", "--", "a")
    monkeypatch.setenv("PATH", f"{here}/two:{os.environ['PATH']}")
    assert commands.run(["job", "set", "--grace", "0.5", "--", "a", "x"]) == 0
    assert capsys.readouterr().out.partition("Saved in")[0].splitlines() == [
        "Job: a x",
        "grace is now 0.5 s (was 5 s)",
        f"the program is now {here}/two/a (was {here}/one/a)",
        "stop_signal is now TERM (was QUIT)",
        "Kept: follower hook (true)",
    ]


@pytest.mark.parametrize(("grace", "kept"), [("1", ["Kept: grace (1 s)"]), ("5", [])])
def test_grace_of_the_old_program_is_named_unless_it_is_the_default(job, capsys, grace, kept):
    job("set", "--grace", grace, "--", "./a")
    assert commands.run(["job", "set", "--", "./b"]) == 0
    assert [line for line in capsys.readouterr().out.splitlines() if line.startswith("Kept")] == kept


def test_removed_job_leaves_no_grace_period(job):
    job("set", "--grace", "1", "--stop-grace", "2", "--", "./a")
    job("remove")
    assert "grace" not in FILE.read_text()


def test_check_timeout_is_saved_and_may_exceed_the_interval(job):
    with pytest.raises(ConfigError, match="--check-timeout: there is no check; add --check"):
        job("set", "--check-timeout", "9", "--", "./a")
    job("set", "--leader-check", "./b", "--", "./a")
    assert load(FILE).hooks.check.timeout_ms == 5_000
    job("set", "--check-timeout", "9")
    job("set", "--check", "./a")
    assert load(FILE).hooks.check.timeout_ms == 9_000


def test_unexpanded_path_is_noted_with_its_source(here):
    up("./a")
    edit(env={"PATH": "$PATH:/opt/tools", "PLAIN": "x"})
    (of_env,) = check_hooks(load(FILE))[1]
    assert "in env are not expanded, so this stays text: $PATH in PATH;" in of_env
    (here / "job.env").write_text("TOOLS=${PATH}\n")
    edit(env_file=f"{here}/job.env")
    of_file, still_of_env = check_hooks(load(FILE))[1]
    assert f"in {here}/job.env are not expanded, so this stays text: ${{PATH}} in TOOLS;" in of_file
    assert still_of_env == of_env


@pytest.mark.parametrize("flags", ["--grace 1", "--cwd one", "--follower-timeout 2", "--leader-mode service"])
def test_setting_that_a_flag_changes_is_told(job, capsys, flags):
    job("set", "--leader-mode", "oneshot", "--leader-script", "true", "--follower-script", "true")
    assert commands.run(["job", "set", *flags.split()]) == 0
    assert " is now " in capsys.readouterr().out.splitlines()[0]


def test_unchanged_sample_is_said_to_be_no_job(capsys):
    shutil.copy(bundled.DIRECTORY / "leader.sh", ".")
    os.chmod("leader.sh", 0o755)
    for script, is_said in (("leader.sh", True), ("./a", False)):
        assert commands.run(["job", "set", "--leader-script", script]) == 0
        assert ("does not count as a job" in capsys.readouterr().err) == is_said


@pytest.mark.parametrize("removal", [("set", "--stop-grace", "none"), ("remove",)])
def test_stop_grace_is_saved_kept_and_removed(job, removal):
    up("./a", stop_grace="5m")
    assert job("set", "--", "./b")["kept"]["stop_grace_ms"] == 300_000
    job("set", "--stop-grace", "5")
    assert job("show")["stop_grace_ms"] == 5_000
    job(*removal)
    assert "stop_grace" not in FILE.read_text()
    assert "stop_grace_ms" not in job("show")


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        ("--stop-grace 2", "2 s is below the grace period of 5 s"),
        ("--stop-grace soon", "is not a time"),
        ("--stop-grace nan", "--stop-grace: "),
        ("--stop-grace 0", "must be from"),
        ("--grace 31", "add --stop-grace none"),
        ("--leader-mode oneshot", "add --stop-grace none"),
        ("--leader-mode oneshot --stop-grace 60", "does not work in oneshot mode.* raise --grace"),
    ],
)
def test_refused_stop_grace_changes_no_file(job, flags, error):
    up("./a", stop_grace="30")
    before = files()
    with pytest.raises(ConfigError, match=error):
        job("set", *flags.split())
    assert files() == before


def test_stop_grace_is_checked_at_a_start_and_in_variables():
    up("./a", stop_grace="30")
    before = files()
    with pytest.raises(ConfigError, match="30 s is below the grace period of 31 s"):
        up(grace_s=31)
    assert files() == before
    for variable, value in (("ZRAFT_HOOKS_GRACE_MS", "31000"), ("ZRAFT_HOOKS_STOP_GRACE_MS", "4999")):
        with pytest.raises(ConfigError, match=variable):
            load(FILE, env={variable: value})
    edit(mode="oneshot")
    with pytest.raises(ConfigError, match=r"cluster.yaml:\d+: hooks.stop_grace_ms: .* remove this key"):
        load(FILE, env={})


@pytest.mark.parametrize(("stop_grace", "count"), [("60", 1), ("30", 0), ("none", 0)])
def test_new_stop_grace_does_not_apply_to_the_current_run(stop_grace, count):
    up("./a")
    flags = parse_flags(None, None, None, None, stop_grace=stop_grace)
    change = job_change.draft(FILE.absolute(), flags, (), {}, os.environ)
    assert "".join(old_grace_notes(change, report_of(change.before))).count("old grace of 30 s") == count
    assert not [*old_grace_notes(change, report_of(change.after))]


def sigterm():
    return load(FILE).hooks.program("leader").sigterm


def test_signal_to_is_saved_and_reset_with_a_new_program(job, capsys):
    up("./b", signal_to="main")
    job("set", "--grace", "3")
    assert sigterm() == "main"
    assert commands.run(["job", "set", "--", "./a"]) == 0
    assert "--signal-to group (was main)" in capsys.readouterr().out
    assert sigterm() == "group"
    job("set", "--signal-to", "all", "--", "./a")
    assert sigterm() == "all"
    up("./b")
    assert sigterm() == "group"
