"""Turns the job's flags, as they were typed, into a `JobEdit`: looks for their files, and checks their values."""

import json
import os
import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from shutil import which
from typing import Literal

from zraft.config.environment import read_env_file
from zraft.config.job.edit import JOB, NONE, Given, JobEdit, TypedLine
from zraft.config.project_paths import typed_directory, typed_path
from zraft.config.schema import OnFollowerFailure, OnPowerOffFailure, OnSuccess, SignalTo, StopSignal
from zraft.config.settings import convert, signal_name
from zraft.config.up_options import Step
from zraft.errors import ConfigError
from zraft.job.checking.shell_check import with_exec
from zraft.job.shell_words import exec_line, is_plain_word
from zraft.managed.command_line import split
from zraft.text import duration_s

_DAY_S = 86_400
_JOB_BYTES_MAX = 1 << 16
"""The shell gets the line as one argument, and Linux limits that to 128 KiB."""


def parse_flags(
    leader: str | None,
    follower: str | None,
    mode: str | None,
    env_file: str | None,
    check: str | None = None,
    *,
    leader_check: str | None = None,
    start_period_s: float | None = None,
    check_timeout_s: float | None = None,
    grace_s: float | None = None,
    stop_grace: str | None = None,
    follower_timeout_s: float | None = None,
    on_follower_failure: str | None = None,
    on_success: str | None = None,
    stop_signal: str | None = None,
    signal_to: str | None = None,
    power_off: str | None = None,
    on_power_off_failure: str | None = None,
    cwd: str | None = None,
    managed: str | None = None,
    job: Sequence[str] | None = None,
    run_directory: Path | None = None,
) -> JobEdit:
    """Return what the texts of the flags mean in the working directory; raise `ConfigError` if one is invalid.

    Each parameter is the text of one flag, and None if that was not given. `job` has the words after ``--``. Relative
    paths of scripts start at ``--cwd``, and that of the `env_file` at the directory of the user's shell.
    """
    if job is not None and leader is not None:
        raise ConfigError(f"{JOB} and --leader-script exclude each other: a cluster has one job")
    if check is not None and leader_check is not None:
        raise ConfigError("--check and --leader-check exclude each other: a node has one health check")
    if managed not in (None, NONE):
        commands = {JOB: job, "--leader-script": leader, "--follower-script": follower}
        _check_service(managed, [flag for flag, value in commands.items() if value is not None])
    has_paths = any((managed, job, leader, follower, check, leader_check, power_off, env_file, cwd))
    shell_directory = typed_directory(run_directory) if has_paths else ""
    script_directory = shell_directory if cwd is None else _directory(cwd, shell_directory)
    if cwd is not None and os.path.realpath(script_directory) == os.path.realpath(shell_directory):
        shell_directory = script_directory  # Under sudo and Ansible, $PWD lacks the link that --cwd names.
    script = None if leader is None else _script(leader, "--leader-script", script_directory)
    return JobEdit(
        leader=script if job is None else _job(job, script_directory),
        follower=None if follower is None else _script(follower, "--follower-script", script_directory),
        mode=mode,
        check=None if check is None else _check(check, "--check", script_directory),
        leader_check=None if leader_check is None else _check(leader_check, "--leader-check", script_directory),
        env_file=None if env_file is None else _env_file(env_file, shell_directory),
        start_period_s=_seconds(start_period_s, "--start-period", 0),
        check_timeout_s=_seconds(check_timeout_s, "--check-timeout", 0.001),
        grace_s=_seconds(grace_s, "--grace", 0.001),
        stop_grace_s=None if stop_grace is None else _stop_grace(stop_grace),
        follower_timeout_s=_seconds(follower_timeout_s, "--follower-timeout", 0.001),
        on_follower_failure=None if on_follower_failure is None else _on_follower_failure(on_follower_failure),
        on_success=None if on_success is None else _keyword(on_success, OnSuccess, "--on-success"),
        stop_signal=None if stop_signal is None else _stop_signal(stop_signal),
        signal_to=None if signal_to is None else _keyword(signal_to, SignalTo, "--signal-to"),
        power_off=None if power_off is None else _script(power_off, "--power-off-script", script_directory),
        on_power_off_failure=None if on_power_off_failure is None else _on_power_off_failure(on_power_off_failure),
        cwd=None if cwd is None else Path(script_directory),
        managed=managed,
        directory=script_directory or None,
    ).with_implied()


def _check_service(text: str, other_flags: Sequence[str]) -> None:
    if other_flags:
        raise ConfigError(
            f"--managed and {other_flags[0]} exclude each other: zraft starts and stops the service itself"
        )
    try:
        split(text, "n1")
    except ValueError as error:
        raise ConfigError(f"--managed: {error}") from None


def as_words(edit: JobEdit) -> str:
    """Return the flags of an edit for a command line, each after a blank."""
    flags = {edit.flag_of(field): Step(field, value).text for field, value in edit.flags.items()}
    job = f" -- {flags.pop(JOB)}" if JOB in flags else ""
    return "".join(f" {flag} {shlex.quote(value)}" for flag, value in flags.items()) + job


def _script(text: str, flag: str, here: str) -> Given:
    """Return what the text of a flag means: ``none``, a path, or a line for the shell.

    It is a path if that file exists, or if it is a single word with a slash. But a directory does not hide a program of
    the same name on the PATH.
    """
    if _is_none(text):
        return NONE
    if not text.strip():
        raise ConfigError(f"{flag}: is empty; give a file, a command, or {NONE} to remove the script")
    is_word = is_plain_word(text)
    path = os.path.join(here, text)
    hides_program = is_word and os.path.isdir(path) and which(text)
    if (os.path.lexists(path) and not hides_program) or (is_word and "/" in text):
        return typed_path(text, here)
    return _checked(TypedLine(text, here), flag)


def _directory(text: str, shell: str) -> str:
    if not text:
        raise ConfigError("--cwd: is empty; give the directory of the scripts")
    directory = str(typed_path(text, shell))
    if not os.path.isdir(directory):
        raise ConfigError(f"--cwd: {directory} is not a directory; create it first, or give another")
    return directory


def _env_file(text: str, shell: str) -> Path | Literal["none"]:
    if _is_none(text):
        return NONE
    path = typed_path(text, shell)
    continued: list[str] = []
    with suppress(ConfigError):  # The check of the job reports all other mistakes, also for a saved job.
        read_env_file(path, once=False, continued=continued)
    if continued:
        raise ConfigError(*continued)
    return path


def _check(text: str, flag: str, here: str) -> Given:
    """Do the same as `_script` for a health check, which replaces its shell if it is one program."""
    script = _script(text, flag, here)
    return script._replace(line=with_exec(script.line)) if isinstance(script, TypedLine) else script


def _job(words: Sequence[str], here: str) -> TypedLine:
    """Return the line for the shell that runs exactly the words of ``-- CMD``."""
    if not (line := exec_line(words)):
        raise ConfigError(f"{JOB}: there is no command after --; name one, such as: -- python3 job.py")
    if " " in words[0] and not words[1:] and not which(words[0]):
        raise ConfigError(
            f"{JOB}: there is no such program; leave out the quotes, or for a shell write: -- sh -c '...'"
        )
    return _checked(TypedLine(line, here, is_job=True), JOB)


def _checked(command: TypedLine, flag: str) -> TypedLine:
    """Return the command; raise `ConfigError` if it is not UTF-8, or is too long."""
    # Python decodes bytes that are not UTF-8 to these surrogates.
    if any("\ud800" <= each <= "\udfff" for each in command.line + command.cwd):
        raise ConfigError(f"{flag}: the command or this directory's name is not UTF-8; put the command into a file")
    if command.is_job and len(json.dumps(command.line)) > _JOB_BYTES_MAX:
        raise ConfigError(f"{flag}: has over {_JOB_BYTES_MAX >> 10} KiB; pass the name of a file instead")
    return command


def _seconds(seconds: float | None, flag: str, least: float) -> float | None:
    if seconds is not None and not least <= seconds <= _DAY_S:
        raise ConfigError(f"{flag}: must be from {least} to {_DAY_S} seconds")
    return seconds


def _stop_grace(text: str) -> float | Literal["none"] | None:
    if text == NONE:
        return NONE
    try:
        seconds = duration_s(text)
    except ValueError:
        raise ConfigError(
            f"--stop-grace: {text!r} is not a time; give a number of seconds, a time such as 5m, or {NONE} to remove it"
        ) from None
    return _seconds(seconds, "--stop-grace", 0.001)


def _keyword(text: str, kind: object, flag: str) -> str:
    """Return the text if it is one of the words that the `Literal` type `kind` allows; else raise `ConfigError`."""
    try:
        return str(convert(text, kind, strict=False))
    except ValueError as error:
        raise ConfigError(f"{flag}: {error}") from None


def _on_follower_failure(text: str) -> str:
    return _keyword(text, OnFollowerFailure, "--on-follower-failure")


def _on_power_off_failure(text: str) -> str:
    return _keyword(text, OnPowerOffFailure, "--on-power-off-failure")


def _stop_signal(text: str) -> str:
    return _keyword(signal_name(text), StopSignal, "--stop-signal")


def _is_none(text: str) -> bool:
    """Return whether a text is the word ``none``, and not the name of an existing file."""
    return text == NONE and not os.path.isfile(text)
