"""``zraft job show``: prints the job that is saved on this host."""

import json
from typing import Any

from zraft.cli.common.options import AsJson
from zraft.cli.common.streams import print_note, print_wrapped
from zraft.cli.job.place import Directory, OwnFile, file_to_read, how_to_give
from zraft.config import Config, read_env_file
from zraft.config.job.definition import Job
from zraft.config.job.job_record import JobRecord
from zraft.config.loading import load_file_alone
from zraft.config.schema import scripts_of
from zraft.errors import ConfigError
from zraft.job import bundled
lazy from zraft.job.checking.summary import what_hooks_get
lazy from zraft.job.saved_job import shown, values_of
lazy from zraft.job.set_line import set_line

_JSON_DEFAULTS = {"leader": None, "follower": None, "check": None, "floating_ips": (), "path": None, "program": None}
"""The keys that ``--json`` always prints, with their values if they are not set."""


def show(*, directory: Directory = None, config_file: OwnFile = None, as_json: AsJson = False) -> None:
    """Print the job that is saved on this host.

    The output ends with a zraft job set line that gives another host the same job. Settings without a flag are named
    before it.

    Of the job's variables, only the names are printed. The cluster need not run; zraft job status shows what runs.
    """
    settings = load_file_alone(str(file_to_read(directory, config_file).absolute()))
    try:
        record = JobRecord.of(settings)
    except ValueError as error:
        print_note(str(error))
        record = JobRecord()
    values = values_of(settings, record) | _variables_in_files(settings)
    if record.variables:
        values["shell_variables"] = [*record.variables]
    line, without_flag = set_line(settings)
    if as_json:
        copy = {"set_line": line, "without_flag": without_flag}
        print(json.dumps({"file": settings.path} | _JSON_DEFAULTS | _nested(values) | copy, indent=2))
        return
    leader = Job.of(settings.hooks).leader
    if leader is None or bundled.is_default(leader):
        print_wrapped(f"no job is saved in {settings.path}; {how_to_give(settings.path)}")
    else:
        print_wrapped(f"saved in {settings.path}")
    for key, value in values.items():
        print(f"{key}: {shown(value)}")
    if sentences := list(what_hooks_get(Job.of(settings.hooks))):
        print()
    for sentence in sentences:
        print_wrapped(sentence)
    if without_flag or line:
        print()
    if without_flag:
        print_wrapped(f"No flag sets these, so copy them from the file: {', '.join(without_flag)}")
    if line:
        shell = ", in a shell with the job's PATH" if "path" in values else ""
        print_wrapped(f"To give this job to a host that has none, run there{shell}:")
        print(line)  # Never wrapped, so that it can be copied.


def _variables_in_files(settings: Config) -> dict[str, list[str]]:
    """Return the names of the variables in the `env_file` of each hook; note a file that cannot be read."""
    found = {}
    for event, script in scripts_of(settings.hooks).items():
        if script.env_file is not None:
            try:
                found[f"{event}.env_file_variables"] = sorted(read_env_file(script.env_file, once=False))
            except ConfigError as error:
                print_note(f"{event}.env_file: {error}")
    return found


def _nested(values: dict[str, Any]) -> dict[str, Any]:
    """Return the values with each key such as ``leader.cwd`` turned into a nested object."""
    found: dict[str, Any] = {}
    for key, value in values.items():
        event, _, name = key.partition(".")
        if name:
            found.setdefault(event, {})[name] = value
        else:
            found[key] = value
    return found
