"""The code of an earlier commit, to measure against."""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def unpack(commit: str, place: str) -> None:
    """Put the files of a commit into a directory. Compile them and this checkout, so that no start pays for that."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=True)  # noqa: S603, S607
    subprocess.run(["tar", "-x", "--no-same-permissions"], input=archive.stdout, cwd=place, check=True)  # noqa: S607
    subprocess.run([sys.executable, "-m", "compileall", "-q", f"{place}/zraft", ROOT / "zraft"], check=True)  # noqa: S603
