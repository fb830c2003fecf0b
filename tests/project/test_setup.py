"""`scripts/setup`, on a small project with real environments. A stand-in for pip notes its calls, so no index is needed.

The cases follow reports on environments: YelpArchive/venv-update#49, pypa/virtualenv#2308, pypa/pipx#146,
pypa/pipenv#1918 and Strong-AI-Lab/Von#9.
"""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.executables import write_script
from tests.support.sandbox import ROOT

PIP = """
import os, pathlib, sys
with open("pip-calls", "a") as calls:
    print(*sys.argv[1:], file=calls)
if "--editable" in sys.argv:
    pathlib.Path(__file__).parent.with_name("zraft.pth").write_text(os.getcwd())
    pathlib.Path(sys.prefix, "bin/zraft").touch(0o755)
"""
ENSUREPIP = f"""
import pathlib, sysconfig
pip = pathlib.Path(sysconfig.get_path("purelib"), "pip")
pip.mkdir(exist_ok=True)
(pip / "__main__.py").write_text({PIP!r})
"""
VENV = f"""
import os, subprocess, sys
*options, place = sys.argv[1:]
subprocess.run([sys.executable, "-I", "-m", "venv", "--without-pip", *options, place], check=True)
subprocess.run([os.path.join(place, "bin/python"), "-c", {ENSUREPIP!r}], check=True)
"""
"""``python -m venv`` finds this in the project. It makes a real environment, with the stand-in in place of pip."""
MODULES = ("cli/cluster.py", "cli/gateway.py", "gateway/server.py", "node/server.py")
OLD_PYTHON = '[ "$1" = -V ] && echo Python 3.9.6'
NEW_PYTHON = f'echo "${{0##*/}}" >> asked; exec {shlex.quote(sys.executable)} "$@"'


class Project:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.said = ""

    def set_up(self, *words: str, code: int = 0, **variables: str) -> list[str]:
        """Run the script from another directory; return the calls of pip."""
        (calls := self.path / "pip-calls").write_text("")
        usual = {"PATH": os.environ["PATH"], "PYTHON": sys.executable, "PYTHONDONTWRITEBYTECODE": "1"}
        command = [self.path / "scripts/setup", *words]
        done = subprocess.run(command, cwd="/", env=usual | variables, capture_output=True, text=True, check=False)
        self.said = done.stderr
        assert done.returncode == code, done
        return calls.read_text().splitlines()

    def installs_zraft(self, *words: str) -> bool:
        return any("--editable" in call for call in self.set_up(*words))

    def imported_file(self) -> Path:
        """Return the zraft that a shell finds after ``activate``."""
        line = ". .venv/bin/activate && python -I -c 'import zraft; print(zraft.__file__)'"
        return Path(subprocess.check_output(["sh", "-c", line], cwd=self.path, text=True).strip())


@pytest.fixture
def project(tmp_path: Path) -> Project:
    path = tmp_path.resolve() / "my clone"
    for name in ("scripts/setup", "pyproject.toml"):
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, path / name)
    for name in MODULES:
        (path / "zraft" / name).parent.mkdir(parents=True, exist_ok=True)
        (path / "zraft" / name).touch()
    (path / "zraft/__init__.py").touch()
    (path / "zraft/releases.py").write_text('VERSION = "1.0"\n')
    (path / "zraft/unused.py").touch()
    (path / "venv.py").write_text(VENV)
    (path / "ensurepip.py").write_text(ENSUREPIP)
    return Project(path)


def path_with(project: Project, pythons: dict[str, str]) -> str:
    """Return a ``PATH`` that has only these scripts as its Pythons, and the other programs that the setup needs."""
    (place := project.path / "bin").mkdir()
    for name in ("cat", "cksum", "dirname", "grep"):
        (place / name).symlink_to(shutil.which(name))
    for name, script in pythons.items():
        write_script(place / name, script)
    return str(place)


@pytest.mark.processes
@pytest.mark.parametrize(
    ("pythons", "taken"),
    [
        ({"python3": NEW_PYTHON, "python3.15": NEW_PYTHON}, "python3"),
        ({"python3": OLD_PYTHON, "python3.15": NEW_PYTHON}, "python3.15"),
        ({"python3.15": NEW_PYTHON}, "python3.15"),
    ],
    ids=["new python3", "old python3", "no python3"],
)
def test_first_python_that_is_new_enough_makes_the_environment(project: Project, pythons, taken) -> None:
    project.set_up(PYTHON="", PATH=path_with(project, pythons))
    assert {*(project.path / "asked").read_text().split()} == {taken}
    assert project.imported_file() == project.path / "zraft/__init__.py"


def test_setup_without_a_new_python_says_how_to_get_one(project: Project) -> None:
    project.set_up(code=2, PYTHON="", PATH=path_with(project, {"python3": OLD_PYTHON}))
    assert "python3 says: Python 3.9.6" in project.said and "python3.15 is not installed" in project.said
    assert "uv python install 3.15" in project.said
    assert not (project.path / ".venv").exists()


def test_old_python_is_named_and_makes_no_environment(project: Project) -> None:
    """No other Python takes the place of the one that the user has asked for."""
    project.set_up(code=2, PYTHON="mine", PATH=path_with(project, {"mine": OLD_PYTHON, "python3.15": NEW_PYTHON}))
    assert "3.15" in project.said and "3.9.6" in project.said
    assert not (project.path / ".venv").exists()


def test_python_without_venv_is_told_the_package_of_its_own_version(project: Project) -> None:
    (project.path / "venv.py").write_text("raise SystemExit(1)")
    project.set_up(code=2)
    assert f"install python3.{sys.version_info.minor}-venv" in project.said


@pytest.mark.processes
def test_setup_installs_and_compiles_although_python_would_write_no_bytecode(project: Project) -> None:
    project.set_up()
    assert project.imported_file() == project.path / "zraft/__init__.py"
    assert list(project.path.glob("zraft/__pycache__/unused.*.pyc"))
    required = (project.path / ".venv/zraft-requirements.txt").read_text()
    assert "pyzmq" in required and "fastapi" in required and "pytest" not in required


@pytest.mark.processes
def test_zraft_is_installed_again_only_if_it_has_changed(project: Project) -> None:
    """While pip replaces it, the hooks of a running cluster would not find it."""
    assert project.installs_zraft()
    assert not project.installs_zraft()
    assert not project.installs_zraft("--tests")
    required = (project.path / ".venv/zraft-requirements.txt").read_text()
    assert "pytest" in required and "zraft" not in required, "an index may have a stranger's package of that name"
    (project.path / "zraft/releases.py").write_text('VERSION = "1.10"\n')
    assert project.installs_zraft()
    (project.path / ".venv/bin/zraft").unlink()
    assert project.installs_zraft()


@pytest.mark.processes
@pytest.mark.parametrize("carry", [shutil.move, lambda old, new: shutil.copytree(old, new, symlinks=True)])
def test_moved_or_copied_project_gets_its_own_environment(project: Project, carry) -> None:
    project.set_up()
    other = Project(project.path.with_name("other"))
    carry(project.path, other.path)
    other.set_up()
    assert "moved or copied" in other.said
    assert other.imported_file() == other.path / "zraft/__init__.py"


@pytest.mark.processes
@pytest.mark.parametrize(
    "form",
    [
        'case "$0" in "${BASH_SOURCE-}") exit 33 ;; esac\nUSUAL',
        "USUAL\n[ -f local.env ] && . ./local.env",
        "USUAL\necho welcome; cd /",
        'VIRTUAL_ENV="$(dirname "$(dirname "$SCRIPT_PATH")")"',
    ],
    ids=["uv", "line that fails", "line that prints", "relocatable"],
)
def test_environment_with_another_activate_and_no_pip_keeps_its_files(project: Project, form: str) -> None:
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", project.path / ".venv"], check=True)
    (own := project.path / ".venv/bin/own-program").touch()
    activate = project.path / ".venv/bin/activate"
    text = form.replace("USUAL", activate.read_text())
    activate.write_text(text)
    (project.path / "sh").symlink_to(shutil.which("bash"))
    project.set_up(PATH=f"{project.path}:{os.environ['PATH']}")
    assert own.exists() and activate.read_text() == text


@pytest.mark.processes
def test_environment_that_was_made_through_a_link_has_not_moved(project: Project, tmp_path: Path) -> None:
    """One environment can have two paths, as in pypa/virtualenv#1248."""
    (tmp_path / "link").symlink_to(project.path)
    project.set_up(ZRAFT_VENV=str(tmp_path / "link/.venv"))
    assert not project.installs_zraft()


@pytest.mark.processes
@pytest.mark.parametrize(("script", "code", "is_kept"), [("exit 127", 2, True), ("echo True", 0, False)])
def test_python_that_fails_is_not_taken_for_an_old_one(project: Project, script, code, is_kept) -> None:
    """An update of the host can break it, as in spotify/dh-virtualenv#48, and the user may be able to mend that."""
    project.set_up()
    (own := project.path / ".venv/bin/own-program").touch()
    (project.path / ".venv/bin/python").unlink()
    write_script(project.path / ".venv/bin/python", script)
    project.set_up(code=code)
    assert own.exists() == is_kept


@pytest.mark.processes
def test_each_slow_step_prints_a_line(project: Project) -> None:
    project.set_up()
    steps = [line.split()[1] for line in project.said.splitlines()]
    assert steps == ["preparing", "installing", "installing", "compiling"]


@pytest.mark.processes
def test_environment_whose_python_is_gone_is_created_again(project: Project) -> None:
    project.set_up()
    for link in project.path.glob(".venv/bin/python*"):
        link.unlink()
        link.symlink_to("/no/longer/there")
    project.set_up()
    assert project.imported_file() == project.path / "zraft/__init__.py"


@pytest.mark.processes
@pytest.mark.parametrize("lost", ["bin/activate", "lib/*/site-packages/pip"])
def test_half_made_environment_is_completed_and_keeps_its_packages(project: Project, lost: str) -> None:
    project.set_up()
    (own := project.path / ".venv/bin/own-program").touch()
    (path,) = (project.path / ".venv").glob(lost)
    shutil.move(path, project.path / "lost")
    project.set_up()
    assert own.exists() and project.imported_file() == project.path / "zraft/__init__.py"


@pytest.mark.processes
def test_directory_that_is_no_environment_keeps_its_files(project: Project, tmp_path: Path) -> None:
    (tmp_path / "notes").mkdir()
    (precious := tmp_path / "notes/precious").touch()
    project.set_up(ZRAFT_VENV=str(tmp_path / "notes"))
    assert precious.exists()


@pytest.mark.processes
def test_zraft_that_cannot_be_imported_is_an_error(project: Project) -> None:
    (project.path / "zraft/node/server.py").write_text("import lost_dependency\n")
    project.set_up(code=1)
    assert "lost_dependency" in project.said and "delete .venv" in project.said
