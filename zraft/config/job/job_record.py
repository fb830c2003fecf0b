"""What a run directory remembers of the shell in which its job was given: the PATH, and the names of other variables.

A job inherits the environment of each start. After a reboot, or under systemd, that is no longer the shell with the
active virtual environment. So the PATH is saved, and the job always gets it. Other variables may hold secrets, so only
their names are saved, and a start can say which ones it lacks.

The record is ``job.json`` beside the configuration. It applies to each hook or check with ``inherit_env``.
"""

import json
import os
import zlib
from pathlib import Path
from typing import NamedTuple

import msgspec

from zraft.config.job.edit import JOB
from zraft.config.project_paths import FileBase
from zraft.config.schema import Config
from zraft.errors import ConfigError
lazy from zraft.files import replace_text, why_unwritable

JOB_RECORD = "job.json"


class PathEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """One directory of a PATH."""

    directory: str
    in_project: bool = False
    """Whether it is saved relative to the configuration. Other entries stay as they were written."""
    has_program: bool = False
    """Whether the job's program was found here when the job was given."""


class _Content(msgspec.Struct):
    """The content of ``job.json``."""

    path: list[PathEntry] | None
    variables: list[str]
    program: str | None = None


class JobRecord(NamedTuple):
    """The shell in which the job was given.

    Old data: the defaults stand for a job without a record, such as one that 0.15 has saved.
    """

    path: str | None = None
    variables: tuple[str, ...] = ()
    program_directory: str | None = None
    """The directory of `path` in which the job's program was found; None if it was not searched there."""
    program: str | None = None
    """The name of that program. Old data: None in a record of 0.16."""

    @classmethod
    def of(cls, config: Config) -> JobRecord:
        """Return the record for the job of a configuration; raise `ValueError` if its file is damaged."""
        content = _read(config)
        if content.path is None:
            return cls(None, tuple(content.variables))
        return _record_of(content, FileBase(config.path))


def _record_of(content: _Content, base: FileBase) -> JobRecord:
    saved = content.path or []
    entries = [base.project_path(each.directory) if each.in_project else each.directory for each in saved]
    found = next((entry for entry, each in zip(entries, saved, strict=True) if each.has_program), None)
    return JobRecord(os.pathsep.join(entries), tuple(content.variables), found, content.program)


def project_entries(config: Config) -> list[str]:
    """Return the directories of the saved PATH that are saved as parts of the project; raise as `JobRecord.of` does."""
    base = FileBase(config.path)
    return [base.project_path(each.directory) for each in _read(config).path or () if each.in_project]


def _read(config: Config) -> _Content:
    if not config.path or config.origins.get("hooks.leader") == JOB:  # The job is given in this very shell.
        return _Content(None, [])
    file = FileBase(config.path).directory / JOB_RECORD
    try:
        return msgspec.convert(json.loads(file.read_text()), _Content)
    except FileNotFoundError:
        return _Content(None, [])
    except (OSError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) else "it is damaged"
        raise ValueError(f"{file}: cannot be read: {why}; repair or remove it, or give the job again") from error


def save(file: Path, record: JobRecord, typed_in: str) -> None:
    """Write the record beside the configuration `file`, for a job that was typed in the directory `typed_in`."""
    base = FileBase(file)
    text = json.dumps(msgspec.to_builtins(_content_of(record, typed_in, base)), indent=1) + "\n"
    try:
        replace_text(base.directory / JOB_RECORD, text, 0o600)
    except OSError as error:
        raise ConfigError(f"{base.directory / JOB_RECORD}: cannot be written: {why_unwritable(error)}") from error


def as_saved(file: Path, record: JobRecord, typed_in: str) -> JobRecord:
    """Return what `JobRecord.of` would find after `save` with these arguments."""
    base = FileBase(file)
    return record if record.path is None else _record_of(_content_of(record, typed_in, base), base)


def _content_of(record: JobRecord, typed_in: str, base: FileBase) -> _Content:
    entries = None
    if record.path is not None:
        entries = [
            msgspec.structs.replace(_entry(each, typed_in, base), has_program=each == record.program_directory)
            for each in record.path.split(os.pathsep)
        ]
    return _Content(entries, sorted(record.variables), record.program)


def checksum(path: str | None) -> int:
    """Return the checksum that stands for a saved PATH in the report of a node."""
    return zlib.crc32(os.fsencode(path or ""))


def saved_checksum(config: Config) -> int | None:
    """Return the `checksum` for the job of a configuration; None if its record cannot be read."""
    try:
        return checksum(JobRecord.of(config).path)
    except ValueError:  # The check of the scripts says why.
        return None


def forget(file: Path) -> None:
    """Remove the record beside the configuration `file`, if there is one."""
    record = FileBase(file).directory / JOB_RECORD
    try:
        record.unlink(missing_ok=True)
    except OSError as error:
        raise ConfigError(f"{record}: cannot be deleted: {error.strerror}; delete it yourself") from error


def _entry(directory: str, typed_in: str, base: FileBase) -> PathEntry:
    """Return a directory of the PATH as it is saved: if it is in the project, relative to the configuration.

    It then follows a project that moves, and a link such as ``current``. That matters because a virtual environment's
    ``activate`` adds the real path of a release, which is gone some deployments later.
    """
    if not os.path.isabs(directory):
        return PathEntry(directory)
    # The *release* is the real directory in which the job was typed. A directory in it is spelled through `typed_in`,
    # with that path's links. The first spelling that can be saved as a relative path wins.
    release = Path(os.path.realpath(typed_in))
    real = Path(os.path.realpath(directory))
    spellings = [real] if ".." in Path(directory).parts else [Path(directory), real]
    in_release = [each for each in spellings if each.is_relative_to(release) and release.parents]  # Not for "/".
    if in_release:
        directory = str(typed_in / in_release[0].relative_to(release))
    candidates = [directory] if in_release else map(str, spellings)
    for spelling in candidates:
        if not os.path.isabs(saved := base.saved_path(spelling)):
            return PathEntry(saved, in_project=True)
    return PathEntry(directory)
