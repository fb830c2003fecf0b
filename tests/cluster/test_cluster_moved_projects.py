"""Where the job runs after its project or its run directory was moved or copied.

Each case starts a cluster as far as `prepare`, and then loads the configuration as a node would: by its real path,
in another directory.
"""

import itertools
import os
import shutil
from contextlib import chdir
from pathlib import Path

import pytest

from tests.compatibility import archives
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.executables import write_script
from zraft import config
from zraft.cluster import launch
from zraft.cluster.run_directory import record_control
from zraft.config.loading import load_file_alone
from zraft.config.machine_list import Choice
from zraft.errors import ConfigError
from zraft.job.checking.start_check import check_hooks
from zraft.job.flags import parse_flags

JOBS = {"file": "job.sh", "command": "sh job.sh"}
MOVES = [("in place", ""), *itertools.product(["linked", "--dir"], ["zraft", ".zraft"])]
"""What happens to the run directory, and its name on the other disk."""
REFUSED = "refused"


def start(project: Path, directory: str | Path = ".zraft", leader: str | None = None, **more) -> Path | str:
    """Start in a project; return the project whose job the nodes run, or `REFUSED`."""
    with chdir(project):
        scripts = parse_flags(leader, more.pop("follower", None), None, None, run_directory=Path(directory))
        try:
            started = launch.prepare(launch.UpOptions(1, Path(directory), edit=scripts, **more), {}, lambda _: True)
        except ConfigError as error:
            print(error)
            return REFUSED
    record_control(started.lock, started.settings)
    started.lock.release()
    with chdir("/"):
        of_node = config.load(started.settings.path, env=started.environment)
    assert check_hooks(of_node)[0] == []
    job = of_node.hooks.program("leader")
    assert load_file_alone(started.settings.path).hooks.program("leader") == job, "the loaders disagree"
    return Path(job.cwd or os.path.dirname(job.run[0]))


def new_project(place: Path, name: str = "shop") -> Path:
    (project := place / name).mkdir()
    write_script(project / "job.sh", f"pwd -P >> {place}/places; exec sleep 600")
    (project / "README").touch()
    (place / "disk").mkdir(exist_ok=True)
    return project


def make_it_old(project: Path, version: str) -> None:
    """Leave what that version writes: 0.15 has no record, and 0.14 saves absolute paths. A test below checks this."""
    if version != "now":
        (project / ".zraft/project.json").unlink()
    if version == "0.14":
        file = project / ".zraft/cluster.yaml"
        file.write_text(file.read_text().replace('"..', f'"{project}'))


def move_run_directory(project: Path, how: str, name: str) -> str | Path:
    """Return the --dir of the next start."""
    target = project.parent / "disk" / name
    if how != "in place":
        (project / ".zraft").rename(target)
    if how == "linked":
        (project / ".zraft").symlink_to(target)
    return target if how == "--dir" else ".zraft"


def carry(project: Path, how: str) -> Path:
    if how == "stays":
        return project
    other = project.with_name("other")
    shutil.copytree(project, other, symlinks=True) if how == "copied" else project.rename(other)
    return other


@pytest.mark.long
@pytest.mark.parametrize("project_is", ["stays", "copied", "moved"])
@pytest.mark.parametrize(("run_directory", "name"), MOVES)
@pytest.mark.parametrize("job", JOBS)
@pytest.mark.parametrize("version", ["0.14", "0.15", "now"])
def test_job_runs_in_its_project_or_the_start_is_refused(place, version, job, run_directory, name, project_is):  # noqa: PLR0917
    first = new_project(place)
    assert start(first, leader=JOBS[job]) == first
    make_it_old(first, version)
    directory = move_run_directory(first, run_directory, name)
    project = carry(first, project_is)

    # An absolute path names the first project. So does a run directory that a copy of the project does not include.
    belongs_to_first = version == "0.14" or run_directory == "--dir"
    expected = project if not belongs_to_first else REFUSED if project_is == "moved" else first
    if (version, job, run_directory, name, project_is) == ("0.15", "command", "--dir", ".zraft", "moved"):
        expected = place / "disk"  # Without a record, this looks just like a move of the project to there.
    assert start(project, directory) == expected
    assert start(project, directory) == expected, "the first start has changed what the next one finds"
    assert start(project, directory, leader=JOBS[job]) == project
    assert start(project, directory) == project, "the repeated flag is kept"


@pytest.mark.parametrize("job", JOBS.values())
def test_copy_runs_its_own_job_if_the_link_was_there_first(place, job):
    first = new_project(place)
    (first / ".zraft").symlink_to(place / "disk")
    assert start(first, leader=job) == first
    assert start(copy := carry(first, "copied")) == copy
    assert start(first) == first


def test_link_that_0_15_has_already_followed_leads_to_the_project(place):
    project = new_project(place)
    start(project, leader="sh job.sh")
    make_it_old(project, "0.15")
    move_run_directory(project, "linked", "zraft")
    (project / ".zraft/supervisor.lock").write_text(f'{{"{place}/disk/zraft/cluster.yaml": "ipc:///s"}}')
    assert start(project) == project


def test_link_to_a_run_directory_that_is_in_its_project_changes_nothing(place):
    project, elsewhere = new_project(place), new_project(place, "elsewhere")
    start(project, leader="sh job.sh")
    (elsewhere / ".zraft").symlink_to(project / ".zraft")
    assert start(elsewhere) == project


@pytest.mark.parametrize("new_name", ["state", "var/zraft"])
def test_run_directory_may_move_within_its_project(place, new_name):
    project = new_project(place)
    start(project, leader="sh job.sh")
    (project / "var").mkdir()
    (project / ".zraft").rename(project / new_name)
    assert start(project, new_name) == project


def test_directory_with_a_few_of_the_same_names_is_not_taken_for_the_project(place):
    project = new_project(place)
    start(project, leader="sh job.sh")
    (place / "disk/README").touch()
    assert start(project, move_run_directory(project, "--dir", ".zraft")) == project


def test_copy_of_only_the_run_directory_is_refused_with_the_way_out(place, capsys):
    project = new_project(place)
    start(project, leader="sh job.sh", follower="job.sh")
    shutil.copytree(project / ".zraft", copy := place / "disk/.zraft")
    before = (copy / "cluster.yaml").read_text()
    assert start(project, copy) == start(project, copy, leader="sh job.sh") == REFUSED
    first, second = capsys.readouterr().out.splitlines()
    assert "without its project" in first and "-- CMD or --leader-script, --follower-script" in first
    assert "--leader-script" not in second and (copy / "cluster.yaml").read_text() == before
    assert config.load(copy / "cluster.yaml", env={}).nodes, "other commands still find the nodes"
    assert start(project, copy, leader="sh job.sh", follower="job.sh") == project


def test_modules_stay_with_the_project_and_data_with_the_run_directory(place):
    project = new_project(place)
    machines = Choice({"jobs": "jobs:Jobs"}, (str(project),))
    start(project, leader="job.sh", machines=machines, tries_machines=False)
    moved = move_run_directory(project, "--dir", "zraft")
    settings = config.load(moved / "cluster.yaml", env={})
    assert (settings.modules.path, settings.storage.directory) == ((str(project),), str(moved / "data"))


@pytest.mark.parametrize("text", ["", "[]", '{"home": "/", "project": "/", "names": []}', '{"home": 1}'])
def test_damaged_record_is_written_again(place, text):
    project = new_project(place)
    start(project, leader="sh job.sh")
    (project / ".zraft/project.json").write_text(text)
    assert start(project) == project
    assert start(project, move_run_directory(project, "--dir", ".zraft")) == project


def test_refused_start_leaves_the_file_without_any_of_its_flags(place):
    project = new_project(place)
    start(project, leader="job.sh")
    before = (project / ".zraft/cluster.yaml").read_text()
    assert start(project, leader="sh job.sh", follower="no-such-program", http=31_999) == REFUSED
    assert (project / ".zraft/cluster.yaml").read_text() == before


@pytest.mark.processes
@pytest.mark.parametrize("version", ["0.14", "0.15", "now"])
def test_real_job_stays_in_the_project_when_its_run_directory_moves(clusters: Cluster, version):
    project = new_project(clusters.place)
    clusters.place, places = project, clusters.place / "places"
    if version == "now":
        clusters.run("cluster", "up", "--nodes", "1", "--detach", "--leader-script", "sh job.sh")
        eventually("the job runs", places.exists)
        clusters.run("cluster", "down")
        places.unlink()
    else:
        archives.unpack_project(archives.HERE / f"saved-command-{version}.0.tar.xz", project)
    assert (project / ".zraft/project.json").exists() == (version == "now")
    assert ('cwd: ".."' in (project / ".zraft/cluster.yaml").read_text()) == (version != "0.14")
    move_run_directory(project, "linked", "zraft")
    clusters.run("cluster", "up", "--detach", "--wait")
    eventually("the job runs", places.exists)
    clusters.run("cluster", "down")
    assert places.read_text().split() == [str(project)]
