"""Keeps a run in its release, by resolving links such as ``current`` just before the run starts.

A working directory stays where it is when a link is switched, but a path in a variable does not. Python, for one, finds
its packages through the entry of PATH in which it was found.
"""

import os
from collections.abc import Mapping, Sequence
from typing import NamedTuple

PROJECT_PATH = "_ZRAFT_PROJECT_PATH"
"""The variable in which a node names further entries of PATH that are the project's. The script does not get it."""


class Start(NamedTuple):
    """The directory, the command line and the variables of a run."""

    cwd: str
    argv: list[str]
    env: dict[str, str]


def pinned(cwd: str, argv: Sequence[str], env: Mapping[str, str]) -> Start:
    """Return a start without the links in its directory, and in the project's entries of PATH. This may block."""
    links = _Links()
    start = Start(links.resolve(cwd), [*argv], dict(env))
    passed = links.found()
    roots = [cwd, *passed, *start.env.pop(PROJECT_PATH, "").split(os.pathsep)]
    if "PATH" in env:
        entries = env["PATH"].split(os.pathsep)
        start.env["PATH"] = os.pathsep.join(links.entry(each) if is_below(each, roots) else each for each in entries)
    if "PWD" in env:  # A shell believes this variable, if it leads to the working directory.
        start.env["PWD"] = start.cwd
    directory, name = os.path.split(argv[0])
    if is_below(directory, passed):  # The file itself may be a link that must stay, as the python of a venv is.
        start.argv[0] = os.path.join(links.resolve(directory), name)
    return start


def is_below(path: str, directories: Sequence[str]) -> bool:
    """Return whether a path is written as one of these directories, or below it. The root directory does not count."""
    return any(f"{path}/".startswith(f"{each.rstrip('/')}/") for each in directories if each.strip("/"))


class _Links:
    """Reads each link only once. Two calls of `os.path.realpath` could find two releases."""

    def __init__(self) -> None:
        self._real: dict[str, str] = {}

    def found(self) -> list[str]:
        """Return the links that have been followed so far."""
        return [path for path, real in self._real.items() if path != real]

    def entry(self, directory: str) -> str:
        """Return the real form of a directory, unless a PATH cannot hold that."""
        real = self.resolve(directory)
        return directory if os.pathsep in real else real

    def resolve(self, path: str) -> str:
        """Return a path without its links."""
        real = "/" if os.path.isabs(path) else os.getcwd()
        for name in filter(None, path.split("/")):
            real = self._follow(os.path.normpath(os.path.join(real, name)))
        return real

    def _follow(self, path: str) -> str:
        if path not in self._real:
            self._real[path] = path  # This also ends a loop of links.
            try:
                target = os.readlink(path)
            except OSError:  # It is no link. If it is missing or closed, its use will tell.
                return path
            self._real[path] = self.resolve(os.path.join(os.path.dirname(path), target))
        return self._real[path]
