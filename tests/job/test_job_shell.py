"""A job does not depend on the shell of the last start: its PATH is saved, and lost variables are named."""

import os
import shutil
from pathlib import Path

import pytest

from tests.support.executables import write_script
from zraft import config
from zraft.cli import commands, service
from zraft.cluster.launch import UpOptions, prepare
from zraft.errors import ConfigError
from zraft.hooks.checking.preflight import Needs, why_cannot_run
from zraft.hooks.programs import hook_settings
from zraft.job.flags import parse_flags
from zraft.job.script_env import SHIM_DIRECTORY
from zraft.supervisor.reload import Reload

PLAIN = "/usr/bin:/bin"


@pytest.fixture
def up(place, monkeypatch):
    """Return a function that prepares a start in a directory, and returns the job's PATH and the notes."""
    for name in ("shop", "releases/1", "releases/2"):
        (place / name / "venv/bin").mkdir(parents=True)
        write_script(place / name / "venv/bin/mailer")

    def start(*job, at="shop", run=".zraft", path=PLAIN, leader=None, env_file=None, fresh=False, **variables):
        monkeypatch.chdir(place / at)
        monkeypatch.setenv("PWD", str(place / at))
        monkeypatch.setenv("PATH", path)
        scripts = parse_flags(leader, None, None, env_file, job=job or None, run_directory=Path(run))
        options = UpOptions(edit=scripts, directory=Path(run), fresh=fresh)
        launch = prepare(options, {"PATH": path, **variables}, lambda _: True)
        launch.lock.release()
        program = hook_settings(config.load(launch.settings.path, env=launch.environment), "n1", {}).programs["leader"]
        return program.path_env["PATH"].removesuffix(f":{SHIM_DIRECTORY}"), "\n".join(launch.notes)

    return start


def test_job_keeps_its_path_after_a_reboot(up, place):
    """As in Supervisor/supervisor#847 and Unitech/pm2#2006."""
    active = f"{place}/shop/venv/bin:relative::{PLAIN}"
    assert up("mailer", path=active)[0] == active
    path, notes = up()
    assert path == active and "note" not in notes


def test_path_follows_a_copy_of_the_project(up, place):
    up("mailer", path=f"{place}/shop/venv/bin:{PLAIN}")
    shutil.copytree(place / "shop", place / "copy")
    assert up(at="copy")[0] == f"{place}/copy/venv/bin:{PLAIN}"


def test_real_path_of_a_release_follows_the_link(up, place):
    (place / "current").symlink_to("releases/1")
    up("mailer", at="current", run=place / "data", path=f"{place}/releases/1/venv/bin:{PLAIN}")
    assert up(run=place / "data")[0] == f"{place}/current/venv/bin:{PLAIN}"


def test_start_that_would_find_another_program_says_which_one_runs(up, place):
    old, new = (f"{place}/releases/{number}/venv/bin" for number in "12")
    up("mailer", path=f"{old}:{PLAIN}")
    assert f"the job runs {old}/mailer" in up(path=f"{new}:{PLAIN}")[1]
    path, notes = up("mailer", path=f"{new}:{PLAIN}")
    assert path.startswith(new) and "the job runs" not in notes


def test_lost_variables_are_named_and_their_values_are_not_saved(up, place):
    """As in Unitech/pm2#5591."""
    up("true", DATABASE="hunter2", KEPT="1", SSH_TTY="/dev/pts/1", TERM="xterm", VIRTUAL_ENV="/venv")
    assert not [each for each in Path(".zraft").rglob("*") if each.is_file() and "hunter2" in each.read_text()]
    assert "the job was given with DATABASE, which this start lacks" in up(KEPT="2")[1]
    (notes,) = service._environment_notes(config.load(".zraft/cluster.yaml", env={}))
    assert "DATABASE, KEPT, which a start by systemd lacks" in notes
    (place / "shop/vars").write_text("DATABASE=x\n")
    assert "given with KEPT, which" in up(env_file="vars")[1]
    up("true")
    assert "given with" not in up()[1]


def test_env_file_goes_on_top_and_is_not_expanded(up, place):
    (place / "shop/vars").write_text("PATH=/opt/bin:${PATH}\n")
    path, notes = up("/bin/true", env_file="vars")
    assert path == "/opt/bin:${PATH}" and "stays text: ${PATH} in PATH;" in notes


def test_job_that_0_15_has_saved_inherits_the_path(up):
    up("true", path=f"/first:{PLAIN}")
    os.remove(".zraft/job.json")
    assert up(path=f"/second:{PLAIN}")[0] == f"/second:{PLAIN}"


@pytest.mark.parametrize("flags", [{"leader": "none"}, {"fresh": True}])
def test_record_goes_with_the_job(up, flags):
    up("true")
    up(**flags)
    assert not os.path.exists(".zraft/job.json")


def test_damaged_record_is_an_error_until_the_job_is_given_again(up):
    up("true")
    Path(".zraft/job.json").write_text('{"path": 3}')
    with pytest.raises(ConfigError, match="job.json: cannot be read: it is damaged"):
        up()
    assert up("true")[0] == PLAIN


def test_release_without_its_virtual_environment_is_named(up, place):
    own, system = place / "shop/venv/bin", place / "releases/2/venv/bin"
    up("mailer", path=f"{own}:{system}:{PLAIN}")
    assert "was given with" not in up()[1]
    shutil.rmtree(own)
    assert f"the mailer of {own}, which has none now, so it runs {system}/mailer" in up()[1]


def test_restart_names_the_substitute_of_a_lost_program(up, place):
    own = place / "shop/venv/bin"
    system = place / "releases/2/venv/bin"
    up("mailer", path=f"{own}:{system}:{PLAIN}")
    running = config.load(".zraft/cluster.yaml", env={})
    assert Reload(running, {}).check(running) == []
    shutil.rmtree(own)
    (warning,) = Reload(running, {}).check(running)
    assert f"so it runs {system}/mailer" in warning


def test_dry_run_shows_the_saved_path(up, place, capsys):
    up("mailer", path=f"{place}/shop/venv/bin:{PLAIN}")
    up()
    commands.run(["hooks", "run", "leader", "--dry-run"])
    assert f"\nPATH={place}/shop/venv/bin:{PLAIN}:" in capsys.readouterr().out


def preflight_of(run_directory):
    settings = config.load(run_directory / "cluster.yaml", env={})
    return why_cannot_run(Needs.of(settings, settings.hooks.program("leader")))


def test_program_is_searched_on_the_path_of_the_env_file(up, place):
    """As in Supervisor/supervisor#787: the search must use the job's PATH, and not that of its supervisor."""
    (place / "shop/vars").write_text(f"PATH={place}/shop/venv/bin\n")
    up("mailer", env_file="vars")
    assert not preflight_of(place / "shop/.zraft")
    (place / "shop/venv/bin/mailer").unlink()
    assert "no program mailer" in preflight_of(place / "shop/.zraft")


def test_job_can_start_after_its_first_release_is_deleted(up, place):
    """As in Unitech/pm2#5939: the job was given below ``current``, which has pointed to another release since."""
    (place / "current").symlink_to("releases/1")
    up("mailer", at="current", run=place / "data", path=f"{place}/releases/1/venv/bin:{PLAIN}")
    os.chdir(place)
    shutil.rmtree(place / "releases/1")
    assert "there is no directory" in preflight_of(place / "data")
    (place / "current").unlink()
    (place / "current").symlink_to("releases/2")
    assert not preflight_of(place / "data")


@pytest.mark.parametrize("exception", ["", "own PATH", "outside the project", "edited command"])
def test_program_of_the_project_has_no_substitute(up, place, exception):
    own = place / ("releases/1" if exception == "outside the project" else "shop") / "venv/bin"
    path = f"{own}:{place}/releases/2/venv/bin:{PLAIN}"
    (place / "shop/vars").write_text(f"PATH={path}" if exception == "own PATH" else "")
    up("mailer", path=path, env_file="vars")
    file = place / "shop/.zraft/cluster.yaml"
    assert not preflight_of(file.parent)
    if exception == "edited command":
        file.write_text(file.read_text().replace("mailer", "cat"))
    shutil.rmtree(own)
    up()
    why = preflight_of(file.parent)
    assert not why if exception else f"{own}/mailer, which is gone" in why
