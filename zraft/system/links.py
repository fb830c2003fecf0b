"""Keeps a run in its release, by resolving links such as ``current`` just before the run starts.

A *release* is a directory with one deployed version of a project, to which such a symbolic link points. A working
directory stays where it is when a link is switched, but a path in a variable does not. Python, for one, finds its
packages through the entry of PATH in which it was found.

A cleanup belongs to the release of the run that it undoes. So that run takes a *snapshot* of the links at its start,
and the cleanup follows the snapshot. It is ASCII text, since it travels in variables and events, and a path need not be
UTF-8. Without links, it is empty.
"""

import json
import os
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

PROJECT_PATH = "_ZRAFT_PROJECT_PATH"
"""The variable in which a node names further entries of PATH that are the project's. The hook does not get it."""
CLEANUP_DIRECTORIES = "_ZRAFT_CLEANUP_DIRECTORIES"
"""The variable with a JSON list of the directories that hold the cleanup hooks' files. The hook does not get it."""
SNAPSHOT = "_ZRAFT_LINKS"
"""The variable with the snapshot that a run follows."""
TAKE_SNAPSHOT = "_ZRAFT_LINKS_OF"
"""The variable in which a node asks for a snapshot, of a JSON list of directories. The hook does not get it."""
NAME_RELEASE = "_ZRAFT_RELEASE_OF"
"""The variable in which a node asks for `release_name`, with a JSON list of its last arguments. No hook gets it."""
_MERGED_INTO_USR = ("/bin", "/sbin")
"""Directories that many systems link into ``/usr``. No deployment switches them."""


class Start(NamedTuple):
    """The directory, the command line and the variables of a run."""

    cwd: str
    argv: list[str]
    env: dict[str, str]


def pinned(cwd: str, argv: Sequence[str], env: Mapping[str, str], snapshot: str = "") -> Start:
    """Return a start without the links in its directory, and in the project's entries of PATH. This may block.

    The working directory and the files of the cleanup hooks decide which links are resolved, so all hooks with the same
    directory see the same paths. A `snapshot` only says where those links pointed.
    """
    links = _Links(snapshot)
    start = Start(links.resolve(cwd), [*argv], dict(env))
    links_of_cwd = [*links.found()]
    for each in json.loads(start.env.pop(CLEANUP_DIRECTORIES, "[]")):
        if each not in _MERGED_INTO_USR:
            links.resolve(each)
    links_of_programs = [*links.found()]
    # Only the entries of PATH below these directories belong to the release.
    project_roots = [cwd, *links_of_cwd, *start.env.pop(PROJECT_PATH, "").split(os.pathsep)]
    if "PATH" in env:
        entries = env["PATH"].split(os.pathsep)
        start.env["PATH"] = os.pathsep.join(
            links.entry(each) if is_below(each, project_roots) else each for each in entries
        )
    if "PWD" in env:  # A shell believes this variable, if it leads to the working directory.
        start.env["PWD"] = start.cwd
    directory, name = os.path.split(argv[0])
    # Resolve only the program's directory. The file itself may be a link that must stay, as the python of a venv is.
    if is_below(directory, links_of_programs):
        start.argv[0] = os.path.join(links.resolve(directory), name)
    return start


def release_name(cwd: str, config_path: str, *code_files: str) -> str:
    """Return the name of a job's release, such as ``r2``; empty if it has no such link. This may block.

    That is the target of the innermost link in the path of the job's working directory, or else in the path of its
    code. A link does not count if its target has the same name, as with ``/bin``, or if its target holds the
    configuration.
    """
    config_file = os.path.realpath(config_path)
    for directory in (cwd, *(os.path.dirname(os.path.join(cwd, file)) for file in code_files)):
        names = [name for name in directory.split("/") if name not in ("", ".")]
        for depth in range(len(names), 0, -1):
            link = "/".join(("", *names[:depth]))
            target = os.path.realpath(link) if os.path.islink(link) else link
            if os.path.basename(target) != names[depth - 1] and not is_below(config_file, [target]):
                return os.path.basename(target).encode(errors="backslashreplace").decode()
    return ""


def cleanup_variables(directories: Sequence[str]) -> dict[str, str]:
    """Return the variable that tells `pinned` of these directories of cleanup hooks; none without any. No I/O."""
    return {CLEANUP_DIRECTORIES: json.dumps(directories)} if directories else {}


def take_snapshot(directories: Iterable[str]) -> str:
    """Return a snapshot of the links on the way to these directories. This may block."""
    links = _Links()
    for directory in directories:
        if os.path.isabs(directory) and directory not in _MERGED_INTO_USR and os.path.isdir(directory):
            links.resolve(directory)
    return _as_snapshot(links.found())


def without_gone(snapshot: str) -> tuple[str, dict[str, str]]:
    """Split a snapshot into what still exists, and the links whose old targets are deleted. This may block."""
    targets = _targets(snapshot)
    gone = {link: target for link, target in targets.items() if _is_gone(target)}
    return _as_snapshot({link: target for link, target in targets.items() if link not in gone}), gone


def as_it_stood(path: str, snapshot: str) -> str:
    """Return an absolute path with the links of a snapshot replaced. No I/O."""
    targets = _targets(snapshot)
    real = "/"
    for name in filter(None, path.split("/")):
        real = os.path.normpath(os.path.join(real, name))
        real = targets.get(real, real)
    return real


def is_switched(one: str, other: str) -> bool:
    """Return whether a link has different targets in two snapshots."""
    others = _targets(other)
    return any(others.get(link, target) != target for link, target in _targets(one).items())


def _targets(snapshot: str) -> dict[str, str]:
    """Return a snapshot as a dictionary from each link to its target."""
    return json.loads(snapshot) if snapshot else {}


def _as_snapshot(targets: Mapping[str, str]) -> str:
    return json.dumps(targets) if targets else ""


def _is_gone(path: str) -> bool:
    try:
        os.stat(path)
    except OSError as error:  # After any other error it may still be there, and its use will tell.
        return isinstance(error, FileNotFoundError | NotADirectoryError)
    return False


def is_below(path: str, directories: Sequence[str]) -> bool:
    """Return whether a path is written as one of these directories, or below it. The root directory does not count."""
    return any(f"{path}/".startswith(f"{each.rstrip('/')}/") for each in directories if each.strip("/"))


class _Links:
    """Resolves paths, and reads each link only once. Two calls of `os.path.realpath` could find two releases."""

    def __init__(self, snapshot: str = "") -> None:
        self._earlier = _targets(snapshot)
        """The targets that the snapshot prescribes, by link."""
        self._real: dict[str, str] = {}
        """Where each path that was seen so far leads; a path that is no link leads to itself."""

    def found(self) -> dict[str, str]:
        """Return the links that have been followed so far, with their targets."""
        return {path: real for path, real in self._real.items() if path != real}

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
        """Return where one path leads: by the snapshot if that has it, and otherwise by the file system."""
        if path in self._earlier:
            self._real[path] = self._earlier[path]
        elif path not in self._real:
            self._real[path] = path  # This also ends a loop of links.
            try:
                target = os.readlink(path)
            except OSError:  # It is no link. If it is missing or closed, its use will tell.
                return path
            self._real[path] = self.resolve(os.path.join(os.path.dirname(path), target))
        return self._real[path]
