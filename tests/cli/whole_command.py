"""Runs zraft until it ends."""

import subprocess
import sys
from pathlib import Path

from tests.support.sandbox import clean_environment
from tests.support.short_commands import as_text, run_zraft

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


def run_short(*arguments: str, cwd: Path, **more: str) -> subprocess.CompletedProcess[str]:
    """Do the same inside this process, if the command is a short one."""
    return as_text(run_zraft(arguments, cwd=cwd, env=environment(**more), timeout_s=WAIT_S))
