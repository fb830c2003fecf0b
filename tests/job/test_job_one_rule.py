"""The rules by which every command applies the job's flags, also beside ``--config``."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.executables import write_script
from zraft import config
from zraft.cluster.launch import UpOptions, prepare
from zraft.cluster.run_directory import RunDirectory
from zraft.config import Config, HookProgram, Hooks
from zraft.config.effective import settings_of
from zraft.config.job.definition import Job
from zraft.config.job.edit import JobEdit, TypedLine
from zraft.job.flags import parse_flags
from zraft.job.saving import unkept

SCRIPTS = [Path("/typed/script"), TypedLine("sh script", "/typed")]
FIELDS = {"follower": "follower", "power_off": "power_off", "check": "check", "leader_check": "check"}


def job_with(leader: HookProgram) -> Job:
    return Job.of(Hooks(leader))


@pytest.mark.parametrize("cwd", ["/srv", None])
@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.parametrize(("field", "event"), FIELDS.items())
def test_script_that_is_given_later_runs_in_the_directory_of_the_job(field, event, script, cwd):
    job = job_with(HookProgram(("/job",), cwd=cwd))
    edit = JobEdit(**{field: script}, directory="/typed")
    assert edit.apply(job).scripts[event].cwd == cwd
    assert edit.apply(edit.apply(job)).scripts[event].cwd == cwd
    assert {each.cwd for each in replace(edit, cwd=Path("/new")).apply(job).scripts.values()} == {"/new"}


@pytest.mark.parametrize("script", SCRIPTS)
def test_scripts_that_are_given_with_the_job_run_where_they_were_typed(script):
    job = JobEdit(script, script, check=script, directory="/typed").apply(job_with(HookProgram(("/job",), cwd="/srv")))
    assert {each.cwd for each in job.scripts.values()} == {"/typed"}


@pytest.mark.parametrize("floating_ips", [None, ("192.0.2.9/24",)])
def test_check_without_a_job_runs_where_it_was_typed(floating_ips):
    edit = JobEdit(check=SCRIPTS[0], directory="/typed", floating_ips=floating_ips)
    assert edit.apply(Job.of(Hooks())).check.cwd == "/typed"


def test_same_flags_again_keep_a_timeout_that_belongs_to_their_mode():
    job = job_with(HookProgram(("/job",), cwd="/srv", on_success="restart", timeout_ms=9_000))
    assert JobEdit(Path("/job"), on_success="restart", directory="/srv").apply(job) == job


@pytest.fixture
def own_file(place, monkeypatch) -> Path:
    """Return a configuration of the user, whose job is a service in another directory than the current one."""
    monkeypatch.chdir(place)
    write_script(place / "start")
    (place / "conf").mkdir()
    file = place / "conf/own.yaml"
    job = "hooks: {leader: {run: /bin/true, mode: service, cwd: /, env: {A: b}}, grace_ms: 2000}\n"
    file.write_text(RunDirectory(file.parent).text(1, JobEdit()) + job)
    return file


def of_nodes(file: Path, edit: JobEdit) -> Config:
    """Return the configuration that the nodes of a start with ``--config`` get."""
    text = file.read_text()
    launch = prepare(UpOptions(file=file, edit=edit), {"PATH": os.environ["PATH"]}, lambda _: True)
    launch.lock.release()
    assert file.read_text() == text
    return config.load(file, env=launch.environment)


def test_hooks_beside_a_configuration_follow_the_same_rules(own_file, place):
    edit = parse_flags("./start", "./start", None, None, "./start", check_timeout_s=7, grace_s=2)
    settings = of_nodes(own_file, edit)
    assert settings.hooks == edit.apply(Job.of(config.load(own_file, env={}).hooks)).hooks()
    assert settings.hooks.leader == HookProgram((f"{place}/start",), cwd=str(place), env={"A": "b"})
    origins = {key: each.origin for key, each in settings_of(settings).items()}
    assert origins["hooks.leader.mode"] == origins["hooks.leader.cwd"] == "--leader-script"
    assert origins["hooks.check.timeout_ms"] == "--check-timeout"
    assert origins["hooks.grace_ms"].startswith(str(own_file)), "a flag that changes nothing does not beat the file"


def test_flag_that_repeats_the_file_outlasts_the_reset_by_a_new_command(own_file):
    edit = parse_flags("./start", None, "service", None)
    assert of_nodes(own_file, edit).hooks.leader.mode == "service"
    notes = unkept(own_file, own_file.read_text(), edit, {})
    assert [key for key, note in notes.items() if note] == ["hooks.leader"]


def test_flags_from_a_supervisor_of_the_previous_release_keep_the_directory(own_file):
    variables = {"_ZRAFT_UP": '[{"hooks.leader": "/bin/false"}, {}, null]'}
    leader = config.load(own_file, env=variables).hooks.leader
    assert (leader.run, leader.cwd) == (("/bin/false",), "/")
