"""Adds the end of the nodes' logs to the report of a failed test, since their directories are deleted afterwards."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

LINES_SHOWN = 80
FILES_SHOWN = 16
"""Of each directory, the logs that were written last."""
_BYTES_READ = 32_768
_SUFFIXES = (".log", ".out", ".err")
"""A node that `NodeRig` starts has no log file, but its output is saved under the last two."""

Section = tuple[str, str]
"""A title and a text in pytest's report."""

_in_use: list[Path] = []
_of_deleted: list[Section] = []
"""The logs of the directories that the current test has finished with."""


@contextmanager
def shown_on_failure(place: Path) -> Iterator[None]:
    """Show the logs within `place` if a test fails while the block is open, or if the test that closes it fails."""
    _in_use.append(place)
    try:
        yield
    finally:
        _in_use.remove(place)
        _of_deleted.extend(_sections(place))


def forget_deleted() -> None:
    """Forget the logs that earlier tests have left."""
    _of_deleted.clear()


def sections() -> list[Section]:
    """Return the end of each log, for the report of the current test."""
    return [*_of_deleted, *(section for place in _in_use for section in _sections(place))]


def _sections(place: Path) -> list[Section]:
    """Return the ends of the newest logs within `place`."""
    logs = []
    for folder, _, names in os.walk(place):
        for path in (Path(folder, name) for name in names if name.endswith(_SUFFIXES)):
            written_at, text = _read_end(path)
            if text:
                logs.append((written_at, f"End of {path}", text))
    return sorted((title, text) for _, title, text in sorted(logs)[-FILES_SHOWN:])


def _read_end(path: Path) -> tuple[float, str]:
    """Return when a log was written, and its last lines or why they cannot be read."""
    try:
        if not path.is_file():  # Some tests put a pipe or a device in the place of a log.
            return 0, ""
        with path.open("rb") as file:
            status = os.fstat(file.fileno())
            file.seek(max(0, status.st_size - _BYTES_READ))
            lines = file.read(_BYTES_READ).decode(errors="replace").splitlines()
    except OSError as error:
        return 0, f"cannot be read: {error}"
    return status.st_mtime, "\n".join(lines[-LINES_SHOWN:])
