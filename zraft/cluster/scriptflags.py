"""The flags for scripts, from the text that was typed to the file of a run directory, which keeps them.

`zraft.config.upoptions.FLAGS` lists them.
"""

import os
import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path
from shutil import which
from typing import NamedTuple

from zraft import config
from zraft.config import HookCheck, HookProgram, Hooks
from zraft.config.hooklist import save_flags
from zraft.config.loading import load_file_alone
from zraft.config.schema import scripts_of
from zraft.config.upoptions import (
    ENV_FILE,
    FLAGS,
    LEADER_MODE,
    NONE,
    START_PERIOD,
    Additions,
    Command,
    command_line,
    with_flags,
)
from zraft.errors import ConfigError
from zraft.floatingip.commandline import Call, own_command
from zraft.hooks.shellwords import is_plain_word

_DAY_S = 86_400
Script = Path | Command | str
"""A file, a command line, or `NONE`."""


class Scripts(NamedTuple):
    """The leader and the follower script, the mode of the first, the check, and their variables; None if not given."""

    leader: Script | None = None
    follower: Script | None = None
    mode: str | None = None
    check: Script | None = None
    env_file: Path | str | None = None
    """A file, or `NONE`."""
    start_period: str | None = None
    """In seconds."""

    @classmethod
    def of(
        cls,
        leader: str | None,
        follower: str | None,
        mode: str | None,
        env_file: str | None,
        check: str | None = None,
        *,
        start_period_s: float | None = None,
    ) -> "Scripts":
        """Return what the texts of the flags mean in the working directory; raise `ConfigError` if nothing."""
        return cls(
            None if leader is None else _script(leader, "--leader-script"),
            None if follower is None else _script(follower, "--follower-script"),
            mode,
            None if check is None else _script(check, "--check"),
            None if env_file is None else NONE if _is_none(env_file) else Path(env_file),
            None if start_period_s is None else _seconds(start_period_s, "--start-period"),
        )

    @property
    def by_key(self) -> dict[str, str | Command]:
        """What is given, by its key in the configuration; paths are absolute."""
        return {key: _plain(value) for key, value in zip(FLAGS, self, strict=True) if value is not None}

    @property
    def commands(self) -> dict[str, str]:
        """The flags that give a command line, by event."""
        return {key.split(".")[1]: FLAGS[key] for key, value in self.by_key.items() if isinstance(value, Command)}

    @property
    def words(self) -> str:
        """The flags for a command line, each after a blank."""
        return "".join(f" {FLAGS[key]} {shlex.quote(_typed(value))}" for key, value in self.by_key.items())

    def save(self, file: Path) -> tuple[str, ...]:
        """Write the scripts into a configuration file, if its format allows that; return notes on what is dropped."""
        if not any(self):
            return ()
        before = load_file_alone(str(file)).hooks
        if not save_flags(file, self.by_key):
            return ()
        after = with_flags(before, self.by_key)
        notes = (*(f"{each} in {file}" for each in _losses(before, after)), *_without_variables(before, after))
        return tuple(f"note: {each}" for each in notes)

    def unkept(self, file: Path, environment: Mapping[str, str]) -> dict[str, str]:
        """Return a note, by key, for each flag that a start without flags would not follow."""
        if not any(self):
            return {}
        plain, notes = config.load(file, env=Additions().added_to(environment)), {}
        hooks = plain.hooks
        for key, value in self.by_key.items():
            before, hooks = scripts_of(hooks), with_flags(hooks, {key: value})
            changed = [
                event for event in before | scripts_of(hooks) if before.get(event) != scripts_of(hooks).get(event)
            ]
            if not changed:
                continue
            what, other = _setting(key, scripts_of(plain.hooks).get(changed[0]))
            variable = plain.origins.get(f"hooks.{changed[0]}")
            why = (
                f"but without the flag, {variable} beats the file, and" if variable else f"for this start only; {file}"
            )
            notes[key] = f"note: {what}: {_typed(value)}, {why} names {other or NONE}"
        return notes


def _script(text: str, flag: str) -> Script:
    """Return what a flag names. A file comes first, then a path that lacks its file; all else is for the shell."""
    if _is_none(text):
        return NONE
    if not text.strip():
        raise ConfigError(f"{flag}: is empty; give a file, a command, or {NONE} to remove the script")
    is_word = is_plain_word(text)
    hides_program = is_word and os.path.isdir(text) and which(text)
    if (os.path.lexists(text) and not hides_program) or (is_word and "/" in text):
        return Path(text)
    command = Command(text, os.getcwd())
    if any("\ud800" <= each <= "\udfff" for each in "".join(command)):
        raise ConfigError(f"{flag}: the command or this directory's name is not UTF-8; put the command into a file")
    return command


def _seconds(seconds: float, flag: str) -> str:
    if not 0 <= seconds <= _DAY_S:
        raise ConfigError(f"{flag}: must be from 0 to {_DAY_S} seconds")
    return f"{seconds:.8g}"


def _is_none(text: str) -> bool:
    return text == NONE and not os.path.isfile(text)


def _plain(value: Script) -> str | Command:
    return value if isinstance(value, Command) else os.path.abspath(value) if isinstance(value, Path) else str(value)


def _typed(value: str | Command) -> str:
    return value.line if isinstance(value, Command) else value


def _shown(script: HookProgram | HookCheck) -> str:
    return command_line(script) or shlex.join(own_command(script.run))


def _setting(key: str, script: HookProgram | HookCheck | None) -> tuple[str, str | None]:
    """Return the name of what a flag sets, and the value that `script` has for it."""
    if key == ENV_FILE:
        return "env_file of the scripts", None if script is None else script.env_file
    if key == START_PERIOD:
        return "start period", f"{script.start_period_ms / 1_000:.8g}" if isinstance(script, HookCheck) else None
    if key == LEADER_MODE:
        return "leader mode", script.mode if isinstance(script, HookProgram) else None
    return f"{key.removeprefix('hooks.')} script", None if script is None else _shown(script)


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
        for name in ("cwd", "env_file"):
            if (was := getattr(old, name, None)) not in (None, now := getattr(new, name, None)):
                yield f"{event} script: {name}: {now or NONE} replaces {was}"


def _without_variables(before: Hooks, after: Hooks) -> Iterator[str]:
    """Yield a line for each added script that lacks the `env_file` of an earlier one."""
    scripts = scripts_of(after)
    shared = next((each.env_file for each in scripts.values() if each.env_file), None)
    for event, script in scripts.items():
        if shared and script.env_file is None and event not in scripts_of(before):
            yield f"the {event} script does not get the variables of {shared}; for that, repeat --script-env-file"
