"""The scripts that come with zraft never stop the start; those of users are checked, and mended by one command."""

import os
import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from zraft import config
from zraft.job import bundled
from zraft.job.checking.start_check import check_hooks, with_bundled

NODE = '\nnodes:\n- {id: n1, peer: "tcp://127.0.0.1:1", client: "tcp://127.0.0.1:2", events: "tcp://127.0.0.1:3"}\n'


def load(place: Path, hooks: str, **env: str) -> config.Config:
    return with_bundled(config.load(place / "cluster.yaml", text=f"hooks: {hooks}{NODE}", env=env))


def copy(place: Path, mode: int) -> Path:
    """Make a directory with the bundled scripts, as a clone has it."""
    place.mkdir()
    for name in ("leader.sh", "follower.sh"):
        shutil.copyfile(bundled.DIRECTORY / name, place / name)
        (place / name).chmod(mode)
    place.chmod(mode | 0o111)
    return place


@pytest.mark.parametrize("mode", [0o777, 0o775, 0o666, 0o644])
def test_bundled_scripts_run_with_any_mode(tmp_path, monkeypatch, mode):
    monkeypatch.setattr(bundled, "DIRECTORY", copy(tmp_path / "scripts", mode))
    found = load(tmp_path, "{leader: {run: [scripts/leader.sh, -v]}}")
    assert check_hooks(found) == ([], [])
    shell = () if mode & 0o100 else ("/bin/sh",)
    assert found.hooks.program("leader").run == (*shell, f"{tmp_path}/scripts/leader.sh", "-v")


def test_copy_that_others_can_change_is_never_run(tmp_path):
    """It is the same as the bundled script now, but need not stay so."""
    copy(tmp_path / "scripts", 0o777)
    found = load(tmp_path, "{leader: scripts/leader.sh}")
    assert check_hooks(found) == ([], [])
    assert found.hooks.program("leader").run[-1] == str(bundled.DIRECTORY / "leader.sh")


def test_safe_copy_is_run_so_that_edits_count(tmp_path):
    copy(tmp_path / "scripts", 0o755)
    assert load(tmp_path, "{leader: scripts/leader.sh}").hooks.leader == f"{tmp_path}/scripts/leader.sh"


def test_edited_copy_is_a_script_of_the_user(tmp_path):
    script = copy(tmp_path / "scripts", 0o777) / "leader.sh"
    script.write_text(script.read_text().replace("leads", "LEADS"))
    (error,), _ = check_hooks(load(tmp_path, "{leader: scripts/leader.sh}"))
    assert "is writable by every user" in error


def test_link_among_bundled_scripts_is_not_trusted(tmp_path, monkeypatch):
    theirs = copy(tmp_path / "theirs", 0o777)
    monkeypatch.setattr(bundled, "DIRECTORY", copy(tmp_path / "scripts", 0o755))
    (bundled.DIRECTORY / "job").symlink_to(theirs / "leader.sh")
    assert check_hooks(load(tmp_path, "{leader: scripts/job}"))[0]


def test_one_error_has_one_command_that_mends_all(tmp_path):
    place = tmp_path / "my scripts"
    (place / "deep").mkdir(parents=True)
    for name, mode in {"lead": 0o777, "deep/follow": 0o666, "check": 0o775}.items():
        (place / name).write_text("#!/bin/sh\n")
        (place / name).chmod(mode)
    place.chmod(0o777)
    if os.geteuid() == 0:
        os.chown(place / "deep", 12_345, -1)
    hooks = "{leader: my scripts/lead, follower: my scripts/deep/follow, check: my scripts/check}"
    (error,), warnings = check_hooks(load(tmp_path, hooks))
    assert warnings == [] and "hooks.check_permissions" in error
    subprocess.run(["sh", "-c", error.partition("; run: ")[2]], check=True)
    assert check_hooks(load(tmp_path, hooks)) == ([], [])


def test_option_skips_only_the_check_of_permissions(tmp_path):
    script = tmp_path / "lead"
    script.write_text("#!/bin/sh\n")
    script.chmod(0o777)
    assert check_hooks(load(tmp_path, "{leader: lead, check_permissions: false}")) == ([], [])
    (error,), _ = check_hooks(load(tmp_path, "{leader: lead, stop: none}", ZRAFT_HOOKS_CHECK_PERMISSIONS="false"))
    assert "there is no such file" in error


def test_script_on_a_read_only_mount_gets_the_option_and_no_command(tmp_path, monkeypatch):
    (tmp_path / "lead").write_text("#!/bin/sh\n")
    (tmp_path / "lead").chmod(0o777)
    monkeypatch.setattr(os, "statvfs", lambda path: SimpleNamespace(f_flag=os.ST_RDONLY))
    (error,), _ = check_hooks(load(tmp_path, "{leader: lead}"))
    assert "set hooks.check_permissions to false" in error and "chmod" not in error
    assert check_hooks(load(tmp_path, "{leader: lead}", ZRAFT_HOOKS_CHECK_PERMISSIONS="false")) == ([], [])
