"""The record by which a run directory finds its project again.

The *project* is the directory with the user's code. The run directory's *home* is its path within the project.

A path in the project is saved relative to the run directory, such as ``cwd: ".."``, so that a copy of the project runs
its own code. But the run directory may also be moved alone, for example to another disk, and ``..`` is then the wrong
directory. To tell the two moves apart, each start notes in ``project.json`` where the run directory is in its project,
and some of the project's file names.
"""

import json
import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from zraft.config.places import FILE, LOCK, RUN_DIRECTORY

RECORD = "project.json"
_NAMES_MAX = 50


class ProjectRecord(NamedTuple):
    """Where a run directory was at its last start."""

    home: Path
    """Its path in the project. That path may be a link to it, or may no longer exist since it has moved."""
    project: Path
    names: tuple[str, ...]
    """Some of the names at the top of the project, by which a copy is recognised."""

    @classmethod
    def of(cls, home: Path, project: Path) -> ProjectRecord:
        """Return the record for a project as it is now."""
        own = home.relative_to(project).parts[0]
        try:
            names = sorted(name for name in os.listdir(project) if name != own)
        except OSError:  # It is gone, or closed to this user. The record then has only the place.
            names = []
        return cls(home, project, tuple(names[:_NAMES_MAX]))

    @classmethod
    def read(cls, directory: Path) -> ProjectRecord | None:
        """Return the record of a run directory; None if it has no valid one."""
        with suppress(OSError, ValueError, KeyError, TypeError):  # The caller then goes by other evidence.
            fields = json.loads((directory / RECORD).read_text())
            record = cls(Path(fields["home"]), Path(fields["project"]), tuple(map(os.fspath, fields["names"])))
            return record if record.project in record.home.parents else None
        return None

    @property
    def text(self) -> str:
        """The content of its file."""
        return json.dumps({"home": str(self.home), "project": str(self.project), "names": self.names}, indent=1) + "\n"

    def project_at(self, home: Path) -> Path:
        """Return where the project is, if the run directory is at `home` in it."""
        depth = len(self.home.relative_to(self.project).parts)
        parts = home.parts[:-depth] or "/"
        return Path(*parts)

    def locate(self, real: Path, named: Path) -> Path | None:
        """Return the place in the project of a run directory that is now at `real`; None if there is no way to tell.

        `named` is the link through which the user has named it, or else `real`.
        """
        if real == self.home:
            return real
        if named != real and self._is_in_project(named):
            return named
        if Path(os.path.realpath(self.home)) == real:  # A link has stayed behind.
            return self.home
        if self._is_in_project(real):
            return real
        # Without recorded names, a run directory that has kept its name may have moved together with its project.
        may_be_whole_move = not self.names and real.name == self.home.name
        return self.home if self._is_vacant() and not may_be_whole_move else None

    def _is_in_project(self, place: Path) -> bool:
        """Return whether a run directory at this place is in the project, or in a copy of it."""
        project = self.project_at(place)
        if project == self.project:
            return True
        if self.names:
            return self._has_most_names(project)
        return place.name == self.home.name and not self._is_vacant()

    def _is_vacant(self) -> bool:
        """Return whether the project is still there, without a run directory."""
        is_there = os.path.isdir(self.project) and (not self.names or self._has_most_names(self.project))
        return is_there and not os.path.exists(self.home)

    def _has_most_names(self, directory: Path) -> bool:
        """Return whether a directory has more than half of the project's recorded names."""
        return 2 * sum(os.path.lexists(directory / name) for name in self.names) > len(self.names)


def find_home(real: Path, named: Path) -> tuple[Path | None, ProjectRecord | None]:
    """Return the home of the run directory at `real`, and the record that says so. Either is None if unknown.

    `named` is the link through which the user has named the run directory, or else `real`.
    """
    if (record := ProjectRecord.read(real)) is not None:
        return record.locate(real, named), record
    # Old data: 0.15 has kept no record, but the lock file tells where its last supervisor was started.
    started_in = _last_start(real)
    if started_in is not None and started_in != real:
        record = ProjectRecord.of(started_in, started_in.parent)
        return record.locate(real, named), record
    is_in_place = started_in == real and real.name == RUN_DIRECTORY
    is_link_to_elsewhere = named.name == RUN_DIRECTORY and not real.is_relative_to(named.parent)
    home = named if is_link_to_elsewhere and not is_in_place else real
    return home, None


def is_run_directory(directory: Path) -> bool:
    """Return whether zraft keeps a cluster in a directory. Another configuration is the user's, and gets no record."""
    return os.path.exists(directory / LOCK) or os.path.exists(directory / RECORD)


def _last_start(directory: Path) -> Path | None:
    """Return where the run directory was at its last start, by the supervisor's lock file; None if that is unknown."""
    with suppress(OSError, ValueError, TypeError):  # No supervisor has written it.
        (file,) = map(Path, json.loads((directory / LOCK).read_text()))
        return file.parent if file.name == FILE and file.is_absolute() and file.parent != file.parent.parent else None
    return None
