"""The code of the previous release, taken from this repository's history, and the recorded data of all releases."""

import lzma
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script
from tests.support.sandbox import ROOT

LATEST = "e55372c7"
"""The previous release, 0.22."""
NEW = {"PYTHONPATH": str(ROOT)}
"""For commands of this checkout."""


def unpack(commit: str, place: Path, *more: str) -> Path:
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
    return place


def unpack_data(archive: Path, place: Path) -> None:
    """Put the recorded data of a release into `place`, owned by this user."""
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
def old_cluster(place: str, commit: str = LATEST, nodes: int = 3) -> Iterator[tuple[Cluster, Path]]:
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
