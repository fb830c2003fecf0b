"""Saves the flags of a command in the configuration of a run directory.

All edits are made in the text. The caller checks the result, and then writes it once. So a command that is refused
leaves the file as it was, and a node never reads half of a change.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from zraft.cluster.run_directory import RunDirectory
from zraft.config import accounts
from zraft.config.edit import rewrite, with_option
from zraft.config.environment import read_text
from zraft.config.job import job_record
from zraft.config.job.edit import JobEdit
from zraft.config.job.job_record import JobRecord
from zraft.config.loading import load_file_alone
from zraft.config.machine_list import Choice
from zraft.config.node_list import with_gateways
from zraft.config.project_paths import FileBase
from zraft.config.schema import scripts_of
from zraft.errors import ConfigError
from zraft.files import replace_text
from zraft.job import saving
from zraft.supervisor.reload import load_supervised


def with_flags(
    file: Path,
    text: str,
    edit: JobEdit,
    machines: Choice,
    environment: Mapping[str, str],
    *,
    http: int | None = None,
    http_accounts: tuple[str, ...] = (),
) -> tuple[str, tuple[str, ...]]:
    """Return the text of `file` with these flags, and notes on the settings that they replace.

    If the format of the file cannot take hooks or machines, the text stays without them.

    Raises
    ------
    ConfigError
        The text is invalid, or cannot take the ports of ``--http`` or the accounts.
    """
    if http is not None:
        text = with_gateways(text, load_supervised(file, environment, text), http, environment)
    dropped = []
    if http_accounts:
        dropped = [each for each in load_file_alone(str(file), text).gateway.accounts if each not in http_accounts]
        text = with_option(text, "gateway", "accounts", list(http_accounts))
    text, notes = saving.written_in(file, text, edit)
    if dropped:
        notes += (f"{accounts.FLAG} replaces {accounts.KEY}, which had {', '.join(dropped)}",)
    if machines.machines:
        text = machines.written_in(file, text) or text
    return text, notes


def save_job(file: Path, text: str, edit: JobEdit, record: JobRecord | None) -> None:
    """Write the checked `text`, which already contains the `edit`. The file may be new.

    `record` describes the shell in which a new job was given, such as its PATH. It is saved beside the file.

    Raises
    ------
    ConfigError
        The file or the record cannot be written. An existing file then has its old text.
    """
    if not file.exists():
        RunDirectory(file.parent).write(text)
        _save_record(file, edit, record)
        return
    with undone_after(ConfigError, file):
        _replace(file, text)
        _save_record(file, edit, record)


@contextmanager
def undone_after(refusal: type[Exception], file: Path) -> Iterator[None]:
    """Put a configuration and the record of its job back as they are now, if the block raises `refusal`."""
    text = read_text(file, "the configuration")
    record_file = file.with_name(job_record.JOB_RECORD)
    record = _text_if_any(record_file)
    try:
        yield
    except refusal:
        _replace(file, text)
        if _text_if_any(record_file) != record:
            if record is None:
                job_record.forget(file)
            else:
                replace_text(record_file, record, 0o600)
        raise


def _text_if_any(file: Path) -> str | None:
    return file.read_text(errors="replace") if file.is_file() and os.access(file, os.R_OK) else None


def _replace(file: Path, text: str) -> None:
    """Write `text` into the configuration file, unless the file has it already."""
    FileBase(file).remember(text)
    if text != read_text(file, "the configuration"):
        rewrite(file, text)


def _save_record(file: Path, edit: JobEdit, record: JobRecord | None) -> None:
    """Save the record of a new job, or remove that of a job that is gone."""
    if record is not None and edit.job_line is not None:
        job_record.save(file, record, edit.job_line.cwd)
    elif edit.leader is not None:
        saved = scripts_of(load_file_alone(str(file)).hooks)
        # Only a hook that inherits the environment, as that of ``-- CMD`` does, uses the record.
        if not any(each.inherit_env for each in saved.values()):
            job_record.forget(file)
