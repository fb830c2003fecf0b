"""Saves flags in a configuration file as a start does, but without its checks."""

from pathlib import Path

from zraft.cluster import file_flags
from zraft.config.environment import read_text
from zraft.config.job.edit import JobEdit
from zraft.config.machine_list import Choice

NO_SCRIPTS, NO_MACHINES = JobEdit(), Choice()


def save_flags(
    file: Path, scripts: JobEdit = NO_SCRIPTS, machines: Choice = NO_MACHINES, http: int | None = None
) -> tuple[str, ...]:
    """Return the notes on what the flags have replaced."""
    before = read_text(file, "the configuration")
    after, notes = file_flags.with_flags(file, before, scripts, machines, {}, http=http)
    file_flags.save_job(file, after, scripts, None)
    return notes
