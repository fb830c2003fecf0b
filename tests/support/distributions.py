"""Builds the wheel or the source archive of this checkout."""

import subprocess
import sys
from pathlib import Path

from tests.support.sandbox import ROOT


def build(target: str, folder: Path) -> Path:
    """Build a ``wheel`` or an ``sdist`` in an empty folder; return its file."""
    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", target, "-d", folder], cwd=ROOT, check=True)
    (built,) = folder.iterdir()
    return built
