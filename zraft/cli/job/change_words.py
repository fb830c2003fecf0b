"""Describes a change of the job to the user: the parts that are new, and side effects that may surprise.

A *key* names one setting of the job, such as ``leader.command`` or ``grace_ms``.

A `Change` has the job in two forms: `old` and `new` map keys to values, and `before` and `after` are the whole
configurations. Its `edit` is what the user has typed, and its `differences` are the keys whose values change.
"""

import os
from collections.abc import Iterator, Mapping
from typing import Any

from zraft.admin.observe import drift
from zraft.cluster.job.change import Change
from zraft.config import Hooks
from zraft.config.effective import Report
from zraft.config.job.definition import Job
from zraft.config.job.edit import NONE
from zraft.job import bundled
from zraft.job.compare import Values, part_of, reported_job
from zraft.job.hook_names import name_in
from zraft.job.saved_job import Difference, shown
from zraft.job.shell_words import variables_read
from zraft.raft.types import NodeId

_PARTS = {
    "managed": "managed service",
    "leader.command": "command",
    "follower.command": "follower hook",
    "check.command": "health check",
    "stop.command": "stop hook",
    "power_off.command": "power-off hook",
    "floating_ips": "floating IPs",
    "stop_grace_ms": "stop grace",
}
"""The main parts of a job by their keys. A change of one of them always gets a line."""
_IMPLIED = ("inherit_env",)
"""Settings that ``-- CMD`` implies. They get no line, because the line on variables says what matters."""


def all_lines(change: Change) -> Iterator[str]:
    """Yield each key that differs, and each that a new command takes over."""
    yield from map(str, change.differences)
    yield from (f"kept {key}: {shown(value)}" for key, value in kept(change).items())


def short_lines(change: Change) -> list[str]:
    """Return a line for each main part that changes, and then for each other setting."""
    commands_first = sorted(change.differences, key=lambda each: each.key not in _PARTS)
    # Without empty lines and duplicates. If none is left, the raw differences are better than nothing.
    lines = [*dict.fromkeys(filter(None, (_line(each, change) for each in commands_first)))]
    if not lines:
        lines = ["PATH: that of this shell" if each.key == "path" else str(each) for each in change.differences]
    if [line.partition(": ")[0] for line in lines[:2]] == ["Leader hook", "Follower hook"]:
        lines[:2] = [f"{lines[0]}; f{lines[1][1:]}"]
    default_grace = ("grace_ms", Hooks().grace_ms)
    kept_settings = [
        f"{_name(key)} ({_text(key, value)})" for key, value in kept(change).items() if (key, value) != default_grace
    ]
    return [*lines, f"Kept: {', '.join(kept_settings)}"] if kept_settings else lines


def outdated_lines(change: Change, outdated: Mapping[NodeId, list[str]]) -> list[str]:
    """Return what else changes for the running nodes, because the file was edited after they had read it."""
    told = {part_of(each.key) for each in change.differences}
    if told & {"floating_ips", "managed"}:  # Both stand for a leader hook and a follower hook.
        told |= {"leader", "follower"}
    others = {name: [key for key in keys if part_of(key) not in told] for name, keys in outdated.items()}
    texts = drift.by_text({name: [", ".join(keys)] for name, keys in others.items() if keys})
    return [f"what runs on {names} differs from the saved job in {keys}" for keys, names in texts.items()]


def reloaded_line(difference: Difference) -> str:
    """Return the line of ``job reload`` for one key of the file."""
    key, old, new = difference
    if key == "leader.command" and new is None:
        return f"Removed the job: {_text(key, old)}"
    if key.endswith((".env", ".env_file_content")):  # Nodes report only checksums.
        return f"{key.removesuffix('_content')}: other variables"
    return str(difference)


def kept(change: Change) -> Values:
    """Return what a new command takes over from the saved job."""
    if "leader" not in change.edit.new_scripts and change.edit.managed in (None, NONE):
        return {}
    keys = [f"leader.{name}" for name in ("env_file", "user", "env", "timeout_ms", "on_failure")]
    keys += ["follower.command", "check.command", "stop.command", "power_off.command", "floating_ips"]
    keys += ["follower.on_failure", "grace_ms", "stop_grace_ms"]
    return {key: change.new[key] for key in keys if key in change.new and change.new[key] == change.old.get(key)}


def variable_lines(change: Change) -> Iterator[str]:
    """Yield which variables a new job gets, unless `notes` warns of that."""
    if not _reads_shell(change):
        yield from _about_variables(change)


def _reads_shell(change: Change) -> bool:
    """Return whether the command of a new job names a variable of this shell."""
    typed = change.edit.job_line
    return typed is not None and any(name in os.environ for name in variables_read(typed.line))


def _about_variables(change: Change) -> Iterator[str]:
    if change.edit.job_line:
        file = change.new.get("leader.env_file")
        advice = f"put them into {file}" if file else "use --script-env-file FILE"
        yield f"environment variables are not saved; {advice}"


def notes(change: Change) -> Iterator[str]:
    """Yield what runs, with which variables and in which directories, where that may surprise."""
    new = change.new
    if _reads_shell(change):
        yield from _about_variables(change)
    if "leader" in change.edit.new_scripts:
        if not bundled.is_own(Job.of(change.after.hooks).leader):
            yield "an unchanged sample runs, but does not count as a job; its lines are in zraft cluster logs"
    elif "path" in new and change.edit.cwd and new.get("leader.cwd") != change.old.get("leader.cwd"):
        yield "the saved PATH stays; if it leads into the old directory, give -- CMD again together with --cwd"
    if "leader.cwd" in new and new.get("follower.cwd") not in (None, new["leader.cwd"]):
        yield (
            f"the leader hook runs in {new['leader.cwd']}, and the follower hook in {new['follower.cwd']};"
            " --cwd DIR gives both one directory"
        )


def old_grace_notes(change: Change, running: Report) -> Iterator[str]:
    """Yield a note if the job's node, which has the settings `running`, does not know the new stop grace yet."""
    old = reported_job(running)
    if change.after.hooks.stop_grace_ms in (None, old.hooks().planned_grace_ms):
        return
    old_s = (old.hooks().planned_grace_ms or old.grace_ms) / 1_000
    yield f"the current run is still stopped with the old grace of {old_s:g} s; --stop-grace applies from the next run"


def _line(difference: Difference, change: Change) -> str:
    """Return the line for one changed setting; empty if it is not worth one."""
    key, old, new = difference
    if key in _PARTS:
        return _part_line(difference, change)
    if key == "program":  # The file that the job's command resolves to.
        is_moved = old and new and os.path.basename(old) == os.path.basename(new)
        return f"the program is now {new} (was {old})" if is_moved else ""
    # In "follower.cwd", the event is "follower" and the setting "cwd". A key of the whole job has no setting.
    event, _, setting = key.partition(".")
    command_key = f"{event}.command"
    if key == "leader.sigterm" and command_key in change.new:
        return f"--signal-to {new or 'group'} (was {old or 'group'})"
    is_of_removed_hook = bool(setting) and command_key not in change.new
    if key in ("path", "on_power_off_failure") or setting in _IMPLIED or is_of_removed_hook:
        return ""
    was = "" if old is None else f" (was {_text(key, old)})"
    is_of_new_hook = bool(setting) and command_key not in change.old
    return "" if is_of_new_hook else f"{_name(key)} is now {_text(key, new)}{was}"


def _part_line(difference: Difference, change: Change) -> str:
    """Return the line for a command, the floating IPs or the stop grace."""
    key, old, new = difference
    name = _PARTS[key]
    if key == "leader.command":
        settings = change.before if new is None else change.after
        name = name_in(Job.of(settings.hooks), "leader")
    if new is None:
        return f"Removed the {name}: {_text(key, old)}"
    text = _text(key, new)
    if os.path.dirname(text) == change.edit.directory:  # It is a file in the directory where the command was typed.
        text = f"./{os.path.basename(text)}"
    return f"{name[0].upper()}{name[1:]}: {text}"


def _name(key: str) -> str:
    """Return the name of a key for people, such as ``follower's directory`` for ``follower.cwd``."""
    name = key.removeprefix("leader.").removesuffix("_ms").replace("cwd", "directory")
    return _PARTS.get(key, name.replace(".", "'s "))


def _text(key: str, value: Any) -> str:
    """Return the value of a key for people."""
    if key.endswith("_ms") and value is not None:
        return f"{value / 1_000:g} s"
    return shown(value).removeprefix("exec ")
