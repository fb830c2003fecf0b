"""Which folders of tests `.ci/run` takes for the packages that have changed."""

import shutil
import subprocess

import pytest

from tests.support.changes import FOLDERS, changed_lines, folders_for, folders_of, main
from tests.support.sandbox import ROOT


def git(place, *words):
    subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@example.org", *words], cwd=place, check=True)


def write(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    """Return a repository whose first commit has the tag ``release``."""
    if shutil.which("git") is None:
        pytest.skip("needs git")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")
    for name in ("zraft/hooks/guard/queue.py", "zraft/raft/core.py", "zraft/keys.py", "README.md"):
        write(tmp_path / name, b"one\ntwo\n")
    git(tmp_path, "init", "-q")
    git(tmp_path, "add", ".")
    git(tmp_path, "commit", "-qm", "Release")
    git(tmp_path, "tag", "release")
    return tmp_path


def test_each_package_has_folders_that_exist():
    packages = [path.parent.name for path in ROOT.glob("zraft/*/__init__.py")]
    assert [package for package in packages if not folders_of(package)] == []
    assert [name for folders in FOLDERS.values() for name in folders if not (ROOT / "tests" / name).is_dir()] == []
    assert FOLDERS.keys() <= {path.stem for path in (ROOT / "zraft").iterdir()}


def test_closest_folders_come_first_and_larger_changes_before_smaller_ones():
    lines = {"storage": 1, "raft": 20, "replica": 300, "text": 4_000}
    assert folders_for(lines) == ["replica", "raft", "storage", "simulation"]


def test_lines_count_for_both_ends_of_a_move_and_without_a_commit(checkout):
    write(checkout / "zraft/docs/a picture.png", b"\0")
    write(checkout / "README.md", b"")
    (checkout / "zraft/job").mkdir()
    git(checkout, "mv", "zraft/hooks/guard/queue.py", "zraft/job")
    git(checkout, "add", ".")
    git(checkout, "commit", "-qm", "Move")
    write(checkout / "zraft/keys.py", b"one\ntwo\nthree\n")
    assert changed_lines("release", checkout) == {"hooks": 2, "job": 2, "docs": 1, "keys": 1}


def test_change_of_the_hooks_chooses_their_folder_first(checkout, capsys):
    main("release", checkout)
    assert capsys.readouterr() == ("", "")
    write(checkout / "zraft/hooks/guard/queue.py", b"")
    main("release", checkout)
    assert capsys.readouterr().out.splitlines()[0] == "tests/hooks"


@pytest.mark.parametrize("has_history", [True, False], ids=["shallow clone", "archive"])
def test_checkout_without_the_release_chooses_nothing_and_says_so(checkout, capsys, has_history):
    if not has_history:
        shutil.rmtree(checkout / ".git")
    main("e55372c7", checkout)
    out, err = capsys.readouterr()
    assert out == "" and err.startswith("NOT RUN") and "e55372c7" in err
