"""What `zraft cluster up` adds to its nodes' configuration: defaults, and the flags that the file does not keep.

The nodes get both in one private variable. Ordinary variables would beat the file, and so hide later edits
from a restart.
"""

import json
from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from zraft.config.addresshooks import CLEANUP_MS
from zraft.config.schema import PROGRAMS, HookCheck, HookProgram, Hooks, scripts_of
from zraft.config.settings import Settings
from zraft.floatingip.commandline import Call, own_command

VARIABLE = "_ZRAFT_UP"
DEFAULT_OF_UP = "default of zraft cluster up"
"""The origin of such a default."""
LEADER_MODE, ENV_FILE = "hooks.leader.mode", "hooks.*.env_file"
START_PERIOD, GRACE = "hooks.check.start_period_ms", "hooks.grace_ms"
ON_SUCCESS, STOP_SIGNAL = "hooks.leader.on_success", "hooks.leader.stop_signal"
LEADER_CHECK = "hooks.check.only_leader"
"""Its flag sets the check itself too."""
CWD = "hooks.*.cwd"
JOB = "-- CMD"
FLAGS = {
    "hooks.leader": "--leader-script",
    "hooks.follower": "--follower-script",
    LEADER_MODE: "--leader-mode",
    "hooks.check": "--check",
    LEADER_CHECK: "--leader-check",
    ENV_FILE: "--script-env-file",
    START_PERIOD: "--start-period",
    GRACE: "--grace",
    ON_SUCCESS: "--on-success",
    STOP_SIGNAL: "--stop-signal",
    CWD: "--cwd",
}
"""The flags for scripts by the key that each sets, in the order in which they are applied. `JOB` sets further keys."""
NONE = "none"
"""The value that removes a script or an `env_file`. Paths are absolute here, so none is mistaken for it."""
SHELL = ("/bin/sh", "-c")


class Command(NamedTuple):
    """A command line for the shell, and the directory in which it was typed."""

    line: str
    cwd: str
    is_job: bool = False
    """Whether it was given as ``-- CMD``."""


Flags = Mapping[str, str | Command]
"""Values by their keys in the configuration; times are in seconds."""
Hook = str | HookProgram | HookCheck | None


class Additions(NamedTuple):
    """The defaults and flags of one ``zraft cluster up``."""

    flags: Mapping[str, str | Command] = {}
    """They beat variables."""
    defaults: Mapping[str, str] = {}
    """Values of options that nothing else sets."""
    env_file: str | None = None
    """The file of ``--env-file``, so that a restart can tell of an edit."""

    @classmethod
    def of(cls, env: Mapping[str, str]) -> "Additions":
        """Return the additions that an environment carries."""
        found = cls(*json.loads(env.get(VARIABLE) or "[]"))
        flags = {key: value if isinstance(value, str) else Command(*value) for key, value in found.flags.items()}
        return found._replace(flags=flags)

    def added_to(self, env: Mapping[str, str]) -> dict[str, str]:
        """Return an environment that carries these additions, and no others."""
        return {**env, VARIABLE: json.dumps(self)}

    def put_flags(self, settings: Settings) -> None:
        """Set what the flags say."""
        for key, value in self.flags.items():
            hooks = Hooks(**{event: settings.values[f"hooks.{event}"] for event in PROGRAMS})
            changed = set_by(key, value, hooks)
            if not changed and value != NONE:
                script = "leader script" if key.startswith("hooks.leader.") else "script"
                lack = "check; add --check" if key == START_PERIOD else f"{script}; add --leader-script"
                settings.mistakes.append(f"{flag_of(key, value)}: there is no {lack}")
            place = "hooks.check" if key == LEADER_CHECK else key
            for event, hook in changed.items():
                settings.values[f"hooks.{event}"] = hook
                settings.origins[place.replace("*", event)] = flag_of(key, value)
            if isinstance(value, Command):
                settings.origins[f"{place}.cwd"] = flag_of(key, value)

    def put_defaults(self, settings: Settings) -> None:
        """Set the options that still have no value."""
        for key, value in self.defaults.items():
            if settings.values[key] is None:
                settings.values[key], settings.origins[key] = value, DEFAULT_OF_UP


def flag_of(key: str, value: str | Command) -> str:
    """Return the flag that has set a key."""
    return JOB if isinstance(value, Command) and value.is_job else FLAGS.get(key, JOB)


def with_flags(hooks: Hooks, flags: Flags) -> Hooks:
    """Return the hooks that the flags save. Only here does a new check take after the job, and not for one start."""
    for key, value in flags.items():
        if key in ("hooks.check", LEADER_CHECK) and hooks.check is None:
            hooks = replace(hooks, check=_check_beside(hooks.program("leader")))
        hooks = replace(hooks, **set_by(key, value, hooks))
    return hooks


def set_by(key: str, value: str | Command, hooks: Hooks) -> dict[str, Hook | int]:
    """Return the hooks that one flag sets, by event. It changes only the fields that it names."""
    scripts = scripts_of(hooks)
    event, _, field = key.removeprefix("hooks.").partition(".")
    if key in (ENV_FILE, CWD):
        return {name: replace(each, **{field: None if value == NONE else value}) for name, each in scripts.items()}
    if key == GRACE:
        return {event: _milliseconds(value)}
    if key in ("hooks.check", LEADER_CHECK):
        check = replace(hooks.check or HookCheck(()), only_leader=key == LEADER_CHECK)
        return {event: _with_script(check, value)}
    if field:
        given = _milliseconds(value) if key == START_PERIOD else True if field == "inherit_env" else value
        return {event: replace(scripts[event], **{field: given})} if event in scripts else {}
    before = hooks.program(event)
    if before is not None and event != "stop" and (call := Call.of(before.run)) is not None:
        return {event: _behind_addresses(before, call, value)}
    return {event: _with_script(getattr(hooks, event), value)}


def _check_beside(job: HookProgram | None) -> HookCheck:
    """Return a new check, still without a command, that has the user, the PATH and the variables of the job."""
    if job is None:
        return HookCheck(())
    return HookCheck((), user=job.user, env=job.env, env_file=job.env_file, inherit_env=job.inherit_env)


def _milliseconds(seconds: str | Command) -> int:
    return round(float(str(seconds)) * 1_000)


def _behind_addresses(before: HookProgram, call: Call, script: str | Command) -> HookProgram:
    """Return a hook for floating IPs with another command. The addresses stay."""
    timeout_ms = None if before.timeout_ms == CLEANUP_MS and not call.command else before.timeout_ms
    inner = _with_script(replace(before, run=call.command, timeout_ms=timeout_ms), script)
    if isinstance(inner, HookProgram):
        return replace(inner, run=call._replace(command=inner.run).run)
    return HookProgram(call._replace(command=()).run, before.mode) if call.command else before


def _with_script(before: Hook, script: str | Command) -> Hook:
    if script == NONE:
        return None
    if isinstance(script, Command):
        kept = before if isinstance(before, HookProgram | HookCheck) else HookProgram(())
        return replace(kept, run=(*SHELL, script.line), cwd=script.cwd)
    if not isinstance(before, HookProgram | HookCheck):
        return script
    if before.run[:1] == (script,):
        return before  # With its arguments.
    # The directory of a command belongs to that command.
    return replace(before, run=(script,), cwd=None if command_line(before) else before.cwd)


def command_line(program: HookProgram | HookCheck) -> str | None:
    """Return the command line that a hook passes to the shell; None if it runs another program."""
    run = own_command(program.run)
    return run[2] if run[:2] == SHELL and run[2:] else None
