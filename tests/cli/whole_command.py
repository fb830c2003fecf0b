"""Runs zraft in a process of its own, until it ends."""

import subprocess
import sys
from pathlib import Path

from tests.sandbox import clean_environment

WAIT_S = 30.0


def environment(**more: str) -> dict[str, str]:
    return clean_environment() | more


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
