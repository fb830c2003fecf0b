"""The code of released versions, taken from this repository's history, and their recorded data."""

import lzma
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import version
from pathlib import Path

import pytest

from tests.cluster.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script
from tests.support.sandbox import ROOT

V0_1 = "8131aa2"
"""Its data format is number 1."""
V0_2 = "11ccf7c"
"""Its data format is number 2."""
V0_3 = "235df60"
"""Its data format is number 3."""
V0_6 = "232baa3"
"""Its data format is number 4."""
V0_8 = "8664eba"
"""Its data format is number 5."""
V0_10 = "333c29ca"
"""Its data format is number 6."""
V0_11 = "ac530597"
"""Its data format is number 7."""
V0_12 = "2cbaa31a"
"""Its data format is number 8."""
V0_13 = "39034eb8"
"""Its data format is number 9."""
V0_14 = "c8a2dc96"
"""It has the same data format."""
V0_15 = "fb83b18f"
"""It has the same data format."""
V0_16 = "5eadbed3"
"""It has the same data format."""
V0_17 = "3f06818b"
"""Its data format is number 10."""
V0_18 = "f2ca92e2"
"""It has the same data format."""
V0_19 = "4e9455b6"
"""It has the same data format."""
V0_20 = "05e57d92"
"""It has the same data format."""
LATEST = "a17d1eee"
"""The previous release, 0.21. It has the same data format."""
NEW = {"PYTHONPATH": str(ROOT)}
"""For commands of this checkout."""
_RECORDER = """
def _record(event, arguments):
    import os
    if event == "exec" and getattr(arguments[0], "co_filename", "").startswith(__path__[0]):
        with open(f"{__path__[0]}/../{os.getpid()}.loaded", "a") as file:
            print(arguments[0].co_filename, file=file)

__import__("sys").addaudithook(_record)
"""
"""At the end of ``zraft/__init__.py``, it makes each process list the files of zraft that it loads."""


def unpack(commit: str, place: Path, *more: str, runs_commands: bool = True) -> Path:
    """Put the package of a commit into `place`, with its scripts, its configuration and `more` paths.

    Skip the test in a copy without history. Continuous integration sets ZRAFT_NEEDS_HISTORY, and fails instead.
    """
    if not _has(commit):
        reason = f"needs commit {commit}, which an archive and a shallow clone lack: git fetch --unshallow"
        assert not os.environ.get("ZRAFT_NEEDS_HISTORY"), reason
        pytest.skip(f"NOT RUN: {reason}")
    archive = subprocess.run(
        ["git", "archive", commit, "zraft", "scripts", "config", *more], cwd=ROOT, capture_output=True, check=True
    )
    place.mkdir(parents=True, exist_ok=True)
    subprocess.run(
        ["tar", "-x", "--no-same-owner", "--no-same-permissions"], input=archive.stdout, cwd=place, check=True
    )
    if runs_commands and commit not in (V0_13, V0_14, V0_15, V0_16, V0_17, V0_18, V0_19, V0_20, LATEST):
        _add_old_typer(place)
    return place


def _add_old_typer(place: Path) -> None:
    """Put an old typer beside a release, unless it is installed. The commands of 0.8 to 0.12 fail from 0.29 on."""
    if tuple(map(int, version("typer").split(".")[:2])) >= (0, 29):
        install = ["install", "--quiet", "--disable-pip-version-check", "--no-compile", "--target", place, "typer<0.29"]
        subprocess.run([sys.executable, "-m", "pip", *install], check=True)


def unpack_data(archive: Path, place: Path) -> None:
    """Put the recorded data of a release into `place`, owned by this user. `tarfile` has filters only from 3.11.4."""
    place.mkdir(exist_ok=True)
    subprocess.run(["tar", "-x", "--no-same-owner"], input=lzma.decompress(archive.read_bytes()), cwd=place, check=True)


def _has(commit: str) -> bool:
    if not (ROOT / ".git").exists() or shutil.which("git") is None:
        return False
    return not subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True, check=False).returncode


def mount_tally(cluster: Cluster) -> None:
    """Have the next nodes mount `tally.Tally`, and take snapshots often. Old nodes find it in their code, new ones beside their configuration."""
    for directory in (cluster.place / "code", cluster.directory):
        shutil.copy(Path(__file__).with_name("tally.py"), directory)
    cluster.environment["ZRAFT_MACHINES"] = '{tally: "tally:Tally"}'
    cluster.environment["ZRAFT_STORAGE_SNAPSHOT_BYTES"] = str(1 << 20)


@contextmanager
def old_cluster(place: str, commit: str = V0_1, nodes: int = 3) -> Iterator[tuple[Cluster, Path]]:
    """Start a cluster of a released version, whose leader script notes its node; give it with the directory of its code."""
    with temporary_cluster(place) as made:
        code = unpack(commit, made.place / "code")
        made.environment["PYTHONPATH"] = str(code)
        # A guard that is late by more than this ends its node; the tests may share the machine with others.
        made.environment["ZRAFT_HOOKS_KILL_MARGIN_MS"] = "5000"
        script = write_script(
            made.place / "lead.sh", f'echo "$ZRAFT_NODE $ZRAFT_TERM" >> {made.place}/led\nexec sleep 1000'
        )
        made.run("cluster", "up", "--nodes", str(nodes), "--detach", "--leader-script", str(script))
        made.remember()
        yield made, code


def install_over(code: Path) -> None:
    """Replace the package as pip does: the old files go, and those of this checkout come.

    The copy is made first. On a busy host it takes seconds, in which the keeper of a check would find half a package.
    """
    new = shutil.copytree(ROOT / "zraft", code / "new", ignore=shutil.ignore_patterns("__pycache__"))
    (code / "zraft").rename(code / "before")  # Not removed, since a keeper that starts may write compiled files there.
    new.rename(code / "zraft")


def record_loading(code: Path) -> None:
    """Make each process of this code list the files that it loads, in ``PID.loaded`` beside the package."""
    with (code / "zraft/__init__.py").open("a") as file:
        file.write(_RECORDER)


def loaded_modules(record: Path) -> list[str]:
    """Return the modules in a file of `record_loading`."""
    paths = [Path(line).relative_to(record.parent).with_suffix("") for line in record.read_text().splitlines()]
    return [".".join(path.parts).removesuffix(".__init__") for path in paths if path.name != "__main__"]
