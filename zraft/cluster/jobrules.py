"""What ``zraft job set`` makes of the saved hooks: which keys it resets, keeps and passes on. No I/O."""

from pathlib import Path

from msgspec.structs import replace

from zraft.cluster.scriptflags import Scripts
from zraft.config import HookProgram, Hooks
from zraft.config.schema import scripts_of
from zraft.config.upoptions import Command
from zraft.errors import ConfigError
from zraft.floatingip.commandline import Call

_OF_THE_PROGRAM = ("mode", "on_success", "stop_signal", "sigterm", "inherit_env")
_OF_THE_MODE = ("timeout_ms", "on_failure")


def given_scripts(scripts: Scripts) -> dict[str, Path | Command]:
    """Return the files and commands that the flags name, by event."""
    found = {"leader": scripts.leader, "follower": scripts.follower, "check": scripts.check or scripts.leader_check}
    return {event: each for event, each in found.items() if isinstance(each, Path | Command)}


def redefined(before: Hooks, scripts: Scripts, directory: str) -> Hooks:
    """Return the hooks after ``job set``. The scripts that it is given run in `directory`.

    Raises `ConfigError` if the mode ``oneshot`` would be lost.
    """
    given = given_scripts(scripts)
    old = before.program("leader")
    if old is not None and "leader" in given:
        hooks = _with_new_program(before, old, scripts)
    else:
        hooks = scripts.apply(before)
    for event, script in given.items():
        hooks = _with_keys(hooks, event, cwd=directory)
        if isinstance(script, Path):
            hooks = _without_arguments(hooks, event, script)
        if not _has_own_script(before, event):
            hooks = _like_the_others(hooks, event, before if scripts.env_file is None else hooks)
    return hooks


def _with_new_program(before: Hooks, old: HookProgram, scripts: Scripts) -> Hooks:
    if old.mode == "oneshot" and scripts.mode is None:
        raise ConfigError(
            "the saved leader script has the mode oneshot, which keeps two copies apart, and a new command would drop"
            " it; add --leader-mode oneshot to keep it, or --leader-mode service or any"
        )
    hooks = _reset(before, _OF_THE_PROGRAM)
    if Call.of(old.run) is not None:
        hooks = _with_keys(hooks, "leader", mode="service")  # The default behind a floating IP.
    hooks = scripts.apply(hooks)
    new = hooks.program("leader")
    return hooks if new is None or new.mode == old.mode else _reset(hooks, _OF_THE_MODE)


def _reset(hooks: Hooks, names: tuple[str, ...]) -> Hooks:
    return _with_keys(hooks, "leader", **{name: getattr(HookProgram(()), name) for name in names})


def _with_keys(hooks: Hooks, event: str, **keys: object) -> Hooks:
    return replace(hooks, **{event: replace(scripts_of(hooks)[event], **keys)})


def _without_arguments(hooks: Hooks, event: str, file: Path) -> Hooks:
    """Drop the arguments with which the same file was saved; the older commands keep them."""
    call = Call.of(scripts_of(hooks)[event].run)
    command = (str(file),)
    return _with_keys(hooks, event, run=command if call is None else call._replace(command=command).run)


def _has_own_script(hooks: Hooks, event: str) -> bool:
    script = scripts_of(hooks).get(event)
    if script is None:
        return False
    call = Call.of(script.run)
    return call is None or bool(call.command)


def _like_the_others(hooks: Hooks, event: str, source: Hooks) -> Hooks:
    """Give an added script the `env_file` of those in `source`, and the job's `inherit_env`."""
    files = (each.env_file for each in scripts_of(source).values())
    hooks = _with_keys(hooks, event, env_file=next(filter(None, files), None))
    job = hooks.program("leader")
    return hooks if job is None else _with_keys(hooks, event, inherit_env=job.inherit_env)
