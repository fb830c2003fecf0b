"""The code of released versions, taken from this repository's history."""

import io
import subprocess
import tarfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FIRST = "8131aa2"
"""Version 0.1.0; its data format is number 1."""
SECOND = "11ccf7c"
"""Version 0.2.0; its data format is number 2."""
THIRD = "235df60"
"""Version 0.3.0; its data format is number 3."""


def unpack(commit: str, place: Path) -> Path:
    """Put the package of a commit into `place`, with its scripts and its configuration; skip the test in a copy without history."""
    if not (ROOT / ".git").exists():
        pytest.skip("needs the history of the repository")
    archive = subprocess.run(
        ["git", "archive", commit, "zraft", "scripts", "config"], cwd=ROOT, capture_output=True, check=False
    )
    assert archive.returncode == 0, f"{archive.stderr!r}; a shallow clone lacks {commit}: git fetch --unshallow"
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(place, filter="data")
    return place
