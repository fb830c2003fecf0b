"""What a start says, or refuses, if the job may not be the one that the user means."""

import getpass
import json
import os
import re
from pathlib import Path

import pytest

from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script
from tests.support.ports import free_ports_in_a_row
from zraft import config
from zraft.cluster.launch import UpOptions, prepare
from zraft.config.edit import with_value
from zraft.job.flags import parse_flags
from zraft.job.script_env import ScriptEnvironment

FILE = Path(".zraft/cluster.yaml")


@pytest.fixture(autouse=True)
def here(place, monkeypatch):
    (made := place / "app-1").mkdir()
    monkeypatch.chdir(made)
    write_script(made / "job")
    return made


def up(*job, leader=None, follower=None, env_file=None, **flags):
    scripts = parse_flags(leader, follower, None, env_file, job=job or None, run_directory=FILE.parent, **flags)
    launch = prepare(UpOptions(edit=scripts, directory=FILE.parent), {"PATH": os.environ["PATH"]}, lambda _: True)
    launch.lock.release()
    return "\n".join(launch.notes)


def edit_job(key, value):
    FILE.write_text(with_value(FILE.read_text(), ("hooks", "leader", key), value))


def activate(directory, monkeypatch):
    directory.mkdir()
    write_script(directory / "worker")
    monkeypatch.setenv("PATH", str(directory), prepend=os.pathsep)


def test_new_command_names_only_the_resets_that_no_flag_asks_for():
    up("./job", stop_signal="QUIT", signal_to="all")
    assert "the new leader hook resets sigterm;" in up("./job", stop_signal="TERM")


def test_program_that_is_found_elsewhere(here, monkeypatch):
    activate(here / "venv", monkeypatch)
    up("worker")
    assert "instead of" not in up("worker")
    activate(here / "system", monkeypatch)
    assert f"runs {here}/system/worker instead of {here}/venv/worker" in up("worker")


def test_hooks_in_two_directories(here):
    up(leader="./job", follower="./job")
    edit_job("cwd", "/")
    assert f"the leader hook in /, the follower hook in {here};" in up()
    assert "different directories" not in up(cwd=".")


def test_run_directory_in_a_new_checkout(here, monkeypatch):
    for name in ("nohup.out", "job.log"):
        (here / name).touch()
    assert "has moved" not in up("./job") + up()
    (new := here.with_name("app-2")).mkdir()
    write_script(new / "job")
    (here / ".zraft").rename(new / ".zraft")
    monkeypatch.chdir(new)
    assert f"still runs the code in {here};" in up()
    assert "has moved" not in up("./job") + up()


def test_later_check_runs_as_the_job_does(here, monkeypatch):
    (here / "job.env").write_text("DB=main\n")
    with monkeypatch.context() as shell:
        activate(here / "venv", shell)
        up("worker", env_file="job.env")
    edit_job("env", {"PORT": "80"})
    edit_job("user", getpass.getuser())
    up(leader_check="worker --check")
    settings = config.load(FILE, env={})
    found = ScriptEnvironment.of(settings.hooks.check, settings)
    assert found.env == {"DB": "main", "PORT": "80"}
    assert found.path_env["PATH"].startswith(f"{here}/venv:")
    assert settings.hooks.check.user == getpass.getuser()


@pytest.mark.processes
def test_two_hosts_in_the_layout_of_a_deployment():
    with temporary_cluster("zn") as cluster:
        root = cluster.place

        def host(name):
            for release in ("r1", "r2"):
                (root / name / release).mkdir(parents=True)
            (root / name / "current").symlink_to("r1")
            listen = f"tcp://127.0.0.1:{free_ports_in_a_row(3)}"
            return ["--dir", f"{name}/.zraft", "--id", name, "--listen", listen, "--cwd", f"{name}/current"]

        token = re.search(r"zraft1\w+", cluster.run("init", *host("a"), "--", "sleep", "600").stdout)[0]
        join = ["join", token, *host("b"), "--", "sleep", "600"]
        cluster.run(*join)
        cluster.environment |= {"ZRAFT_CONFIG": str(root / "a" / FILE)}
        assert "differs" not in cluster.run("status").stdout

        (root / "a/current").unlink()
        (root / "a/current").symlink_to("r2")
        line = "the job differs between nodes: release (r2 on a vs r1 on b)"
        assert line in cluster.run("job", "restart", "--watch", "0").stderr
        assert line in cluster.run("job", "status").stdout
        assert cluster.run("status").stdout.count(line) == 1
        keys = json.loads(cluster.run("job", "status", "--json").stdout)
        assert keys["differences"] == [{"aspect": "release", "groups": [["a"], ["b"]]}]
        (root / "a" / FILE).write_text((root / "a" / FILE).read_text().replace("sleep 600", "sleep 601"))
        assert "to apply the file: zraft job reload" in cluster.run("job", "restart", "--watch", "0").stderr
        del cluster.environment["ZRAFT_CONFIG"]

        write_script(root / "sleep")
        assert f"now runs {root}/sleep instead of" in cluster.run(*join, PATH=f"{root}:{os.defpath}").stderr

        with pytest.MonkeyPatch.context() as below:
            below.setattr(cluster, "place", root / "a/current")
            refusal = cluster.run("cluster", "up", "--detach", "--", "sleep", "700", code=2).stderr
        assert f"--dir {root}/a/.zraft" in refusal
        assert not (root / "a/current/.zraft").exists()
