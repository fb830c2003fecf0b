"""Runs zraft in a process of its own, until it ends."""

import os
import subprocess
import sys
from pathlib import Path

import zraft

WAIT_S = 30.0


def environment(**more: str) -> dict[str, str]:
    kept = {key: value for key, value in os.environ.items() if not key.startswith("ZRAFT_")}
    return kept | {"PYTHONPATH": str(Path(zraft.__file__).parents[1])} | more


def python(*arguments: str, cwd: Path, stdout: int = subprocess.PIPE, **more: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=cwd,
        env=environment(**more),
        stdout=stdout,
        stderr=subprocess.PIPE,
        text=True,
        timeout=WAIT_S,
        check=False,
    )


def run(*arguments: str, cwd: Path, **more: str) -> subprocess.CompletedProcess[str]:
    return python("-m", "zraft", *arguments, cwd=cwd, **more)
