"""The job that a host has saved, as values by key: what ``job show`` prints, and ``job set`` compares."""

import os
from typing import Any, NamedTuple

from zraft.config import Config, read_env_file
from zraft.config.job.definition import Check, Hook, Job
from zraft.config.job.edit import NONE
from zraft.config.job.job_record import JobRecord
from zraft.config.job.managed import without_supplied
from zraft.errors import ConfigError
from zraft.job import compare
from zraft.job.checking.job_shell import programs_named
from zraft.job.compare import Values, part_of
from zraft.job.shell_words import simple_commands

_SUPPLIED = ("leader", "follower")


class Difference(NamedTuple):
    """A key with two values; None stands for a missing key."""

    key: str
    old: Any
    new: Any

    def __str__(self) -> str:
        return f"{self.key}: {shown(self.old)} -> {shown(self.new)}"


def values_of(settings: Config, record: JobRecord) -> Values:
    """Return the job of a configuration by key, for display and JSON. Variables appear without their values."""
    values: Values = {}
    job = Job.of(settings.hooks)
    for key, value in compare.values_of(job).items():
        event, _, name = key.partition(".")
        if name == "command":
            values[key] = str(value)
            # This is the default. A configured directory comes later, and replaces it.
            values[f"{event}.cwd"] = os.path.dirname(settings.path)
        elif name and name != "floating_ips":
            values[key] = sorted(value) if name == "env" else value
    if job.managed is not None:  # The hooks that zraft supplies are left out.
        written = compare.values_of(without_supplied(job))
        values = {key: value for key, value in values.items() if key in written or part_of(key) not in _SUPPLIED}
        values = {"managed": job.managed} | values
    if call := job.floating_ips:
        values["floating_ips"] = [*call.addresses]
    values["grace_ms"] = settings.hooks.grace_ms
    if job.stop_grace_ms is not None:
        values["stop_grace_ms"] = job.stop_grace_ms
    if job.power_off is not None or job.on_power_off_failure != "block":
        values["on_power_off_failure"] = job.on_power_off_failure
    if record.path is not None and any(each.inherit_env for each in job.scripts.values()):
        values["path"] = record.path
        if program := _program(settings, record.path):
            values["program"] = program
    return values


def differences(old: Values, new: Values) -> list[Difference]:
    """Return the keys whose values differ. In a script that both have, a missing key counts as its default."""
    return [Difference(key, _value(old, key), _value(new, key)) for key in compare.differing_keys(new, old)]


def shown(value: Any) -> str:
    """Return a value for people."""
    if isinstance(value, list):
        return ", ".join(map(str, value)) or NONE
    if isinstance(value, bool):
        return str(value).lower()
    return NONE if value is None else str(value)


def _value(values: Values, key: str) -> Any:
    """Return the value of a key. For a script that exists, a missing key has its default."""
    event, _, name = key.partition(".")
    if key in values or f"{event}.command" not in values:
        return values.get(key)
    if key == "follower.on_failure":
        return "block"
    return getattr(Check() if event == "check" else Hook(), name, None)


def _program(settings: Config, path: str) -> str | None:
    """Return where the job's program is on the saved `path`; None if it is not there, or is not searched on it."""
    job = Job.of(settings.hooks).leader
    if job is None or not job.inherit_env or not (line := job.line) or _may_set_path(job):
        return None
    # The first word of the first command.
    name = next(iter(next(simple_commands(line)).words), None)
    if not name or "/" in name:
        return None
    return next(iter(programs_named(name, path, job.cwd or os.path.dirname(settings.path))), None)


def _may_set_path(job: Hook) -> bool:
    """Return whether the job's own variables set PATH; also True if its `env_file` cannot be read."""
    try:
        return "PATH" in job.env or (job.env_file is not None and "PATH" in read_env_file(job.env_file, once=False))
    except ConfigError:  # `job show` and the check of the scripts report the file.
        return True
