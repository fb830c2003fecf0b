"""Chooses the folders of tests for the packages that have changed since a commit, the most relevant first.

``python -m tests.support.changes`` prints them for the last release, and ``.ci/run`` runs their slow tests.
"""

import subprocess
import sys
from collections import Counter
from collections.abc import Mapping
from pathlib import Path

from tests.compatibility.released_versions import LATEST
from tests.support.sandbox import ROOT

FOLDERS = {
    "admin": ("cli", "cluster", "job"),
    "cli": ("cli", "screens"),
    "client": ("client", "patterns", "coordination"),
    "contrib": ("patterns",),
    "docs": ("project",),
    "floating_ip": ("hooks", "cluster", "promises"),
    "gateway": ("gateway", "etcd"),
    "hooks": ("hooks", "job", "explorer", "promises"),
    "machines": ("machines", "replicated", "coordination"),
    "pytest_plugin": ("patterns",),
    "raft": ("raft", "simulation"),
    "releases": ("compatibility",),
    "replica": ("replica", "simulation"),
    "testing": ("replicated",),
    "wire": ("wire", "compatibility"),
}
"""The folders that test a package or module of zraft, the closest first. Any other has the folder of its own name."""


def folders_of(package: str) -> tuple[str, ...]:
    """Return the folders below ``tests/`` for a package or module. A small module that all packages use has none."""
    if package in FOLDERS:
        return FOLDERS[package]
    return (package,) if (ROOT / "tests" / package).is_dir() else ()


def changed_lines(commit: str, checkout: Path) -> Counter[str]:
    """Return how many lines of each package differ from a commit. Raise `CalledProcessError` if git cannot tell."""
    command = ["git", "diff", "--numstat", "-z", "--no-renames", "--relative=zraft/", commit, "--"]
    listed = subprocess.run(command, cwd=checkout, capture_output=True, text=True, check=True).stdout
    lines: Counter[str] = Counter()
    for row in listed.split("\0")[:-1]:
        added, deleted, path = row.split("\t", 2)
        package = Path(path).parts[0].removesuffix(".py")
        is_binary = added == "-"
        lines[package] += 1 if is_binary else int(added) + int(deleted)
    return lines


def folders_for(lines: Mapping[str, int]) -> list[str]:
    """Return each folder once: first the closest one of each package, and those of larger changes before the others."""
    ranked = sorted(
        (distance, -count, folder)
        for package, count in lines.items()
        for distance, folder in enumerate(folders_of(package))
    )
    return list(dict.fromkeys(folder for _, _, folder in ranked))


def main(commit: str, checkout: Path) -> None:
    """Print one folder on each line. In a checkout without the commit, print none, and say why on stderr."""
    try:
        lines = changed_lines(commit, checkout)
    except subprocess.CalledProcessError as error:
        reason = error.stderr.partition("\n")[0]
        print(
            f"NOT RUN: the tests of changed packages, since git cannot compare with {commit}: {reason}", file=sys.stderr
        )
        return
    for folder in folders_for(lines):
        print(f"tests/{folder}")


if __name__ == "__main__":
    main(LATEST, ROOT)
