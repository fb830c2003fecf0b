"""The flags for scripts, from the text that was typed to the file of a run directory, which keeps them.

`zraft.config.upoptions.FLAGS` lists them.
"""

import json
import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from shutil import which
from typing import NamedTuple

from zraft import config
from zraft.config import HookCheck, HookProgram, Hooks
from zraft.config.edit import UnusualLayout
from zraft.config.hooklist import with_scripts
from zraft.config.jobrecord import JobRecord
from zraft.config.loading import load_file_alone
from zraft.config.projectpaths import LOST, typed_directory, typed_path
from zraft.config.schema import OnSuccess, StopSignal, scripts_of
from zraft.config.settings import convert, signal_name
from zraft.config.upoptions import (
    CWD,
    ENV_FILE,
    GRACE,
    JOB,
    LEADER_CHECK,
    LEADER_MODE,
    NONE,
    ON_SUCCESS,
    START_PERIOD,
    STOP_SIGNAL,
    Additions,
    Command,
    command_line,
    flag_of,
    with_flags,
)
from zraft.errors import ConfigError
from zraft.floatingip.commandline import Call, own_command
from zraft.hooks.checking.jobshell import record_of
from zraft.hooks.checking.shellcheck import with_exec
from zraft.hooks.shellwords import exec_line, is_plain_word

_DAY_S = 86_400
_JOB_BYTES_MAX = 1 << 16
"""The shell gets the line as one argument, and Linux limits that to 128 KiB."""
Script = Path | Command | str
"""A file, a command line, or `NONE`."""


class Scripts(NamedTuple):
    """What a command says about the job. A field is None if its flag is not given."""

    leader: Script | None = None
    follower: Script | None = None
    mode: str | None = None
    check: Script | None = None
    leader_check: Script | None = None
    env_file: Path | str | None = None
    """A file, or `NONE`."""
    start_period_s: float | None = None
    grace_s: float | None = None
    on_success: str | None = None
    stop_signal: str | None = None
    cwd: Path | None = None
    """The directory of all scripts, with its links."""
    removes_stop: bool | None = None
    """Whether the hook ``stop`` goes too, as in ``zraft job remove``."""

    @classmethod
    def of(
        cls,
        leader: str | None,
        follower: str | None,
        mode: str | None,
        env_file: str | None,
        check: str | None = None,
        *,
        leader_check: str | None = None,
        start_period_s: float | None = None,
        grace_s: float | None = None,
        on_success: str | None = None,
        stop_signal: str | None = None,
        cwd: str | None = None,
        job: Sequence[str] | None = None,
        run_directory: Path | None = None,
    ) -> "Scripts":
        """Return what the texts of the flags mean in the working directory; raise `ConfigError` if nothing."""
        if job is not None and leader is not None:
            raise ConfigError(f"{JOB} and --leader-script exclude each other: a cluster has one leader script")
        if check is not None and leader_check is not None:
            raise ConfigError("--check and --leader-check exclude each other: a node has one health check")
        has_paths = any((job, leader, follower, check, leader_check, env_file, cwd))
        shell = typed_directory(run_directory) if has_paths else ""
        here = shell if cwd is None else _directory(cwd, shell)
        if cwd is not None and os.path.realpath(here) == os.path.realpath(shell):
            shell = here  # Under sudo and Ansible, only the flag knows the link.
        script = None if leader is None else _script(leader, "--leader-script", here)
        return cls(
            leader=script if job is None else _job(job, here),
            follower=None if follower is None else _script(follower, "--follower-script", here),
            mode=mode,
            check=None if check is None else _check(check, "--check", here),
            leader_check=None if leader_check is None else _check(leader_check, "--leader-check", here),
            env_file=None if env_file is None else NONE if _is_none(env_file) else typed_path(env_file, shell),
            start_period_s=None if start_period_s is None else _seconds(start_period_s, "--start-period", 0),
            grace_s=None if grace_s is None else _seconds(grace_s, "--grace", 0.001),
            on_success=None if on_success is None else _keyword(on_success, OnSuccess, "--on-success"),
            stop_signal=None if stop_signal is None else _stop_signal(stop_signal),
            cwd=None if cwd is None else Path(here),
        )

    @property
    def is_given(self) -> bool:
        """Whether any flag is given."""
        return any(each is not None for each in self)

    @property
    def _given(self) -> dict[str, str | Command]:
        values = {
            "hooks.leader": self.leader,
            "hooks.follower": self.follower,
            "hooks.stop": NONE if self.removes_stop else None,
            LEADER_MODE: self.mode,
            "hooks.check": self.check,
            LEADER_CHECK: self.leader_check,
            ENV_FILE: self.env_file,
            START_PERIOD: self.start_period_s,
            GRACE: self.grace_s,
            ON_SUCCESS: self.on_success,
            STOP_SIGNAL: self.stop_signal,
            CWD: self.cwd,
        }
        return {key: _plain(value) for key, value in values.items() if value is not None}

    def apply(self, hooks: Hooks) -> Hooks:
        """Return the hooks as the flags leave them."""
        return with_flags(hooks, self.by_key)

    @property
    def by_key(self) -> dict[str, str | Command]:
        """What is given, and what ``-- CMD`` is short for, by its key in the configuration; paths are absolute."""
        given = self._given
        if not (isinstance(self.leader, Command) and self.leader.is_job):
            return given
        scripts = [key for key in ("hooks.leader", "hooks.follower", "hooks.check") if given.get(key, NONE) != NONE]
        scripts += ["hooks.check"] if given.get(LEADER_CHECK, NONE) != NONE else []
        given |= {LEADER_MODE: given.get(LEADER_MODE, "service"), "hooks.leader.sigterm": "group"}
        return given | {f"{key}.inherit_env": "true" for key in scripts}

    @property
    def commands(self) -> dict[str, str]:
        """The flags that give a command line, by event."""
        return {key.split(".")[1]: flag_of(key, each) for key, each in self._given.items() if isinstance(each, Command)}

    @property
    def words(self) -> str:
        """The flags for a command line, each after a blank."""
        flags = {flag_of(key, value): _typed(value) for key, value in self._given.items()}
        job = f" -- {flags.pop(JOB)}" if JOB in flags else ""
        return "".join(f" {flag} {shlex.quote(value)}" for flag, value in flags.items()) + job

    def written_in(self, file: Path, text: str) -> tuple[str, tuple[str, ...]]:
        """Return the text of `file` with the scripts, if its format allows that, and notes on what they replace."""
        if not self.is_given:
            return text, ()
        before = load_file_alone(str(file), text).hooks
        after = self.apply(before)
        try:
            text = with_scripts(text, before, after, file)
        except UnusualLayout:
            return text, ()  # `unkept` then says that the flags count for this start only.
        notes = (*(f"{each} in {file}" for each in _losses(before, after)), *_without_variables(before, after))
        return text, tuple(f"note: {each}" for each in notes)

    def shell_record(self, environment: Mapping[str, str]) -> JobRecord | None:
        """Return what to remember of the shell in which ``-- CMD`` is given; None without that."""
        if isinstance(self.leader, Command) and self.leader.is_job:
            return record_of(environment, self.leader)
        return None

    def unkept(self, file: Path, text: str, environment: Mapping[str, str]) -> dict[str, str]:
        """Return a note, by key, for each flag that a start without flags would not follow; empty for implied keys."""
        if not self.is_given:
            return {}
        plain, notes = config.load(file, text=text, env=Additions().added_to(environment)), {}
        hooks = plain.hooks
        for key, value in self.by_key.items():
            before, hooks = hooks, with_flags(hooks, {key: value})
            old, new = ({**scripts_of(each), "grace_ms": each.grace_ms} for each in (before, hooks))
            if not (changed := [name for name in old | new if old.get(name) != new.get(name)]):
                continue
            what, other = _setting(key, plain.hooks, changed[0])
            variable = plain.origins.get(f"hooks.{changed[0]}")
            why = (
                f"but without the flag, {variable} beats the file, and" if variable else f"for this start only; {file}"
            )
            notes[key] = f"note: {what}: {_typed(value)}, {why} names {other or NONE}" if key in self._given else ""
        return notes


def _script(text: str, flag: str, here: str) -> Script:
    """Return what a flag names. A file comes first, then a path that lacks its file; all else is for the shell."""
    if _is_none(text):
        return NONE
    if not text.strip():
        raise ConfigError(f"{flag}: is empty; give a file, a command, or {NONE} to remove the script")
    is_word = is_plain_word(text)
    path = os.path.join(here, text)
    hides_program = is_word and os.path.isdir(path) and which(text)
    if (os.path.lexists(path) and not hides_program) or (is_word and "/" in text):
        return typed_path(text, here)
    return _checked(Command(text, here), flag)


def _directory(text: str, shell: str) -> str:
    if not text:
        raise ConfigError("--cwd: is empty; give the directory of the scripts")
    directory = str(typed_path(text, shell))
    if not os.path.isdir(directory):
        raise ConfigError(f"--cwd: {directory} is not a directory; create it first, or give another")
    return directory


def _check(text: str, flag: str, here: str) -> Script:
    script = _script(text, flag, here)
    return script._replace(line=with_exec(script.line)) if isinstance(script, Command) else script


def _job(words: Sequence[str], here: str) -> Command:
    if not (line := exec_line(words)):
        raise ConfigError(f"{JOB}: there is no command after --; name one, such as: -- python3 job.py")
    if " " in words[0] and not words[1:] and not which(words[0]):
        raise ConfigError(
            f"{JOB}: there is no such program; leave out the quotes, or for a shell write: -- sh -c '...'"
        )
    return _checked(Command(line, here, is_job=True), JOB)


def _checked(command: Command, flag: str) -> Command:
    if any("\ud800" <= each <= "\udfff" for each in command.line + command.cwd):
        raise ConfigError(f"{flag}: the command or this directory's name is not UTF-8; put the command into a file")
    if command.is_job and len(json.dumps(command.line)) > _JOB_BYTES_MAX:
        raise ConfigError(f"{flag}: has over {_JOB_BYTES_MAX >> 10} KiB; pass the name of a file instead")
    return command


def _seconds(seconds: float, flag: str, least: float) -> float:
    if not least <= seconds <= _DAY_S:
        raise ConfigError(f"{flag}: must be from {least} to {_DAY_S} seconds")
    return seconds


def _keyword(text: str, kind: object, flag: str) -> str:
    try:
        return str(convert(text, kind, strict=False))
    except ValueError as error:
        raise ConfigError(f"{flag}: {error}") from None


def _stop_signal(text: str) -> str:
    return _keyword(signal_name(text), StopSignal, "--stop-signal")


def _is_none(text: str) -> bool:
    return text == NONE and not os.path.isfile(text)


def _plain(value: Script | float) -> str | Command:
    if isinstance(value, int | float):
        return f"{value:.8g}"
    return value if isinstance(value, Command) else os.path.abspath(value) if isinstance(value, Path) else str(value)


def _typed(value: str | Command) -> str:
    return value.line.removeprefix("exec " * value.is_job) if isinstance(value, Command) else value


def _shown(script: HookProgram | HookCheck) -> str:
    return command_line(script) or shlex.join(own_command(script.run))


def _setting(key: str, hooks: Hooks, event: str) -> tuple[str, str | None]:
    """Return the name of what a flag sets, and the value that `hooks` have for it."""
    script = scripts_of(hooks).get(event)
    if key == GRACE:
        return "grace period in seconds", f"{hooks.grace_ms / 1_000:.8g}"
    field = key.rpartition(".")[2]
    if key in (ENV_FILE, CWD):
        return f"{field} of the scripts", getattr(script, field, None)
    if key == START_PERIOD:
        return "start period in seconds", None if hooks.check is None else f"{hooks.check.start_period_ms / 1_000:.8g}"
    if key == LEADER_MODE:
        return "leader mode", script.mode if isinstance(script, HookProgram) else None
    if key in (ON_SUCCESS, STOP_SIGNAL):
        return f"{field} of the leader script", getattr(script, field, None)
    return f"{key.split('.')[1]} script", None if script is None else _shown(script)


def _losses(before: Hooks, after: Hooks) -> Iterator[str]:
    """Yield what flags take from the saved scripts, apart from a plain path that another script replaces."""
    for event, old in scripts_of(before).items():
        new = scripts_of(after).get(event)
        if new is None:
            variables = f", with env_file {old.env_file}," if old.env_file else ""
            yield f"{event} script: {_shown(old)}{variables} is no longer"
            continue
        call = Call.of(old.run)
        if (old.run[1:] if call is None else call.command) and new.run != old.run:
            yield f"{event} script: {_shown(new)} replaces {_shown(old)}"
        for name, verb in (("cwd", "runs in"), ("env_file", "reads")):
            was, now = getattr(old, name), getattr(new, name)
            if was not in (None, now) and not was.startswith(LOST):
                change = f"now {verb} {now} instead of {was}" if now else f"no longer {verb} {was}"
                yield f"the {event} script {change}; that is saved"


def _without_variables(before: Hooks, after: Hooks) -> Iterator[str]:
    """Yield a line for each added script that lacks the `env_file` of an earlier one."""
    scripts = scripts_of(after)
    shared = next((each.env_file for each in scripts.values() if each.env_file), None)
    for event, script in scripts.items():
        if shared and script.env_file is None and event not in scripts_of(before):
            yield f"the {event} script does not get the variables of {shared}; for that, repeat --script-env-file"
