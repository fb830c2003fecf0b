"""Where the relative paths of a configuration start, and how a path is saved so that it means the same later.

Paths start at the directory of the file. Those of hooks and modules may lead out of it, into the user's project. They
follow a project that is copied or moved, and a link such as ``current``. If a run directory is moved alone, they stay
with the project; `project_record` tells which of the two has happened.

The *home* of a run directory is its place in the project. That differs from its real path if it was moved alone.
"""

import os
from functools import cached_property
from pathlib import Path
from typing import Any

from zraft.config.endpoints import absolute
from zraft.config.places import RUN_DIRECTORY
from zraft.config.project_record import RECORD, ProjectRecord, find_home, is_run_directory
from zraft.config.yaml_reader import read
from zraft.errors import ConfigError
lazy from zraft.files import replace_text, why_unwritable

LOST = "/(unknown project)"
"""Stands for a project that cannot be found. Only a start needs it, so the other commands still load the file."""


class Base:
    """Where the relative paths of a variable or a flag start: at `directory`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def project_path(self, path: str) -> str:
        """Return the absolute form of the path of a hook, its directory, its `env_file`, or a module."""
        return absolute(path, self.directory)


class FileBase(Base):
    """Where the relative paths of a configuration file start. Every reader and writer of such a file uses this."""

    def __init__(self, file: str | Path) -> None:
        parent = Path(file).parent
        super().__init__(Path(os.path.realpath(parent)))
        self.file = self.directory / Path(file).name
        is_link = os.path.islink(parent)
        self._named = Path(os.path.realpath(parent.parent), parent.name) if is_link else self.directory
        """The directory as the user has named it: the link, if it is one, and else the real path."""

    @cached_property
    def _found(self) -> tuple[Path | None, ProjectRecord | None]:
        """`_home`, and the record from which it follows."""
        if self.file.exists() and not is_run_directory(self.directory):
            return self.directory, None
        return find_home(self.directory, self._named)

    @property
    def _home(self) -> Path | None:
        """The place of the directory in its project; None if the project cannot be found."""
        home, _ = self._found
        return home

    def project_path(self, path: str) -> str:
        """Return the absolute form of a path that may lead into the project; below `LOST` if that is not found."""
        if not _leads_out(path):
            return absolute(path, self.directory)
        return f"{LOST}/{path}" if self._home is None else absolute(path, self._home)

    def saved_path(self, path: str) -> str:
        """Return an absolute path as the file should have it: relative if both are in one project.

        A project is the directory that has ``.zraft``, or else the working directory.
        """
        if path.startswith(f"{LOST}/"):
            return path.removeprefix(f"{LOST}/")
        if (home := self._home) is None:
            return path
        project = self._project(home)
        if project == project.parent or not home.is_relative_to(project) or not Path(path).is_relative_to(project):
            return path
        relative = os.path.relpath(path, home)
        return relative if relative.startswith(".") else f"./{relative}"

    def saved_directory(self, directory: str) -> str:
        """Return a directory of modules as the file should have it: relative if it holds the run directory."""
        if directory.startswith(f"{LOST}/"):
            return self.saved_path(directory)
        home = self._home
        return os.path.relpath(directory, home) if home is not None and home.is_relative_to(directory) else directory

    def _project(self, home: Path) -> Path:
        """Return the project of a run directory whose place in it is `home`."""
        _, record = self._found
        if home.name == RUN_DIRECTORY:
            return home.parent
        return Path.cwd() if record is None or home == self.directory else record.project_at(home)

    def remember(self, text: str) -> None:
        """Note where the project of a run directory with this configuration is; raise `ConfigError` if that fails.

        The nodes get the file's real path. So they know of a link to the run directory only from this record.
        """
        home = self._home
        before = ProjectRecord.read(self.directory)
        if not is_run_directory(self.directory) or (home is None and _levels_up(text)):
            return
        record = None
        if home is not None and home.parents and (levels := _levels_up(text)):
            # The project is `levels` above the home, but at most the root.
            record = ProjectRecord.of(home, home.parents[min(levels, len(home.parents)) - 1])
        try:
            if record is None and before is not None:
                (self.directory / RECORD).unlink()
            elif record is not None and record != before:
                replace_text(self.directory / RECORD, record.text, 0o600)
        except OSError as error:
            # A full disk must not prevent a start for which only the names are out of date.
            if record is None or before is None or record.home != before.home:
                raise ConfigError(f"{self.directory / RECORD}: cannot be written: {why_unwritable(error)}") from error


def _leads_out(path: str) -> bool:
    return Path(os.path.normpath(path)).parts[:1] == ("..",)


def _levels_up(text: str) -> int:
    """Return how many levels above a valid file's directory its project is; 0 if no path leads out of the directory.

    That is the smallest number of ``..`` among the paths of hooks and modules that have any.
    """
    document = read(text).value or {}
    paths: list[Any] = _as_list((document.get("modules") or {}).get("path"))
    for script in (document.get("hooks") or {}).values():
        fields = script if isinstance(script, dict) else {"run": script}
        paths += [*_as_list(fields.get("run"))[:1], fields.get("cwd"), fields.get("env_file")]
    levels = [Path(os.path.normpath(path)).parts.count("..") for path in paths if isinstance(path, str)]
    return min(filter(None, levels), default=0)


def _as_list(value: Any) -> list[Any]:
    return [*value] if isinstance(value, list) else [value]


def typed_directory(run_directory: Path | None) -> str:
    """Return the working directory as the shell names it, with its links.

    Links above a project that contains its run directory are resolved: such a project moves as a whole.
    """
    real = os.getcwd()
    named = os.environ.get("PWD", "")
    if named != os.path.abspath(named) or os.path.realpath(named) != real:
        return real
    holds_cluster = run_directory is not None and Path(os.path.realpath(run_directory)).is_relative_to(real)
    return real if holds_cluster and not os.path.islink(named) else named


def typed_path(text: str, directory: str) -> Path:
    """Return the absolute form of a path that was typed in `directory`. After a link, ``..`` leads elsewhere."""
    start = os.path.realpath(directory) if ".." in Path(text).parts else directory
    return Path(os.path.abspath(os.path.join(start, text)))
