"""Saves the job's flags of ``cluster up`` and ``join`` in the text of a configuration file.

It also returns notes for the user: on saved settings that the flags replace, and on flags that count only for this
start.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path

from zraft import config
from zraft.config.edit import UnusualLayout
from zraft.config.job.definition import Hook, Job, settings_in
from zraft.config.job.edit import NONE, JobEdit
from zraft.config.job.hook_list import with_scripts
from zraft.config.loading import load_file_alone
from zraft.config.project_paths import LOST, FileBase
from zraft.config.schema import PROGRAMS
from zraft.config.up_options import Additions, Step, edit_of, steps_of
from zraft.job.hook_names import hook_name

_NAMES = {
    "managed": "managed service",
    "grace_s": "grace period in seconds",
    "stop_grace_s": "stop grace in seconds",
    "start_period_s": "start period in seconds",
    "check_timeout_s": "timeout of the health check in seconds",
    "follower_timeout_s": "timeout of the follower hook in seconds",
    "on_follower_failure": "on_failure of the follower hook",
    "mode": "leader mode",
    "on_power_off_failure": "on_power_off_failure",
    "env_file": "env_file of the scripts",
    "cwd": "cwd of the scripts",
    "on_success": "on_success of the leader hook",
    "stop_signal": "stop_signal of the leader hook",
    "signal_to": "sigterm of the leader hook",
}
"""What the notes call each field of `JobEdit` that is a setting, and not a command."""


def written_in(file: Path, text: str, edit: JobEdit) -> tuple[str, tuple[str, ...]]:
    """Return the text of `file` with the edit applied, and notes on what the edit replaces.

    If the file's layout does not allow the edit, the text is unchanged.
    """
    if not edit.flags:
        return text, ()
    before = Job.of(load_file_alone(str(file), text).hooks)
    after = edit.apply(before)
    try:
        text = with_scripts(text, before, after, file)
    except UnusualLayout:
        return text, ()  # `unkept` then says that the flags count for this start only.
    losses = [*_losses(before, after, str(FileBase(file).directory))]
    if before.leader and after.leader and (reset := _reset_settings(before.leader, after.leader, edit)):
        losses.append(f"the new leader hook resets {', '.join(reset)}; that is saved")
    return text, tuple(f"{each} in {file}" for each in losses)


def unkept(file: Path, text: str, edit: JobEdit, environment: Mapping[str, str]) -> dict[str, str]:
    """Return a note, by key, for each flag that a later start without flags would not follow.

    That happens if `text` does not have the flag's value, or a variable overrides it. A key gets an empty note if
    ``-- CMD`` only implies it, or if it only keeps a saved value that a new command would reset.
    """
    if not edit.flags:
        return {}
    without_flags = config.load(file, text=text, env=Additions().added_to(environment))
    saved = Job.of(without_flags.hooks)
    wanted = edit.apply(saved)
    # Drop each flag without which this start gets the same job.
    steps = steps_of(edit)
    for key in [*steps]:
        others = {name: step for name, step in steps.items() if name != key}
        if edit_of(others, edit.directory).apply(saved) == wanted:
            steps = others
    notes = dict.fromkeys(steps, "")
    for key, step in steps.items():
        part = key.split(".")[1]
        if part == "*":  # The flag concerns all scripts, so the note is about the first that changes.
            part = next(event for event, each in wanted.scripts.items() if each != saved.scripts.get(event))
        what, saved_value = _setting(key, step, saved, part)
        if step.field in edit.flags and step.text != saved_value:
            why = f"for this start only; {file}"
            if variable := without_flags.origins.get(f"hooks.{part}"):
                why = f"but without the flag, {variable} beats the file, and"
            notes[key] = f"note: {what}: {step.text}, {why} names {saved_value or NONE}"
    return notes


def _setting(key: str, step: Step, job: Job, part: str) -> tuple[str, str | None]:
    """Return the name of what a step sets, and the value that `job` has for it.

    `part` is the field of `Job` that the step changes, such as ``leader``. `key` is the step's key in `steps_of`; its
    last component names the attribute that holds the value.
    """
    script = job.scripts.get(part)
    if step.field not in _NAMES:
        command = None if script is None else str(script)
        return hook_name(part), command
    if step.field == "on_follower_failure":
        return _NAMES[step.field], job.hooks().on_failure_of("follower")
    value = getattr(script if part in PROGRAMS else job, key.rpartition(".")[2], None)
    # A number is a time in milliseconds, which the flags give in seconds.
    text = f"{value / 1_000:.8g}" if isinstance(value, int) else value
    return _NAMES[step.field], text


def _losses(before: Job, after: Job, default_cwd: str) -> Iterator[str]:
    """Yield a note for each saved script or setting that the flags remove or replace.

    A plain path that another script replaces gets no note. A script without a `cwd` runs in `default_cwd`.

    The caller appends "in FILE" to each note, as in "follower hook: ./stop.sh is no longer in cluster.yaml".
    """
    for event, old in before.scripts.items():
        new = after.scripts.get(event)
        if new is None and old.managed and event == "follower":
            continue
        if new is None:
            variables = f", with env_file {old.env_file}," if old.env_file else ""
            yield f"{hook_name(event)}: {old}{variables} is no longer"
            continue
        if old.managed and new.managed and event == "follower":
            continue
        if old.command and (old.command.arguments or old.floating_ips) and new.argv != old.argv:
            yield f"{hook_name(event)}: {new} replaces {old}"
        changes = {"reads": (old.env_file, new.env_file)}
        if old.command:
            changes["runs in"] = (old.cwd or default_cwd, new.cwd or default_cwd)
        for verb, (was, now) in changes.items():
            # A path that begins with LOST leads into a project that cannot be found, so its change is no loss.
            if was not in (None, now) and not was.startswith(LOST):
                change = f"now {verb} {now} instead of {was}" if now else f"no longer {verb} {was}"
                yield f"the {hook_name(event)} {change}; that is saved"


def _reset_settings(old: Hook, new: Hook, edit: JobEdit) -> list[str]:
    """Return the settings of the leader hook that return to their defaults, although no flag names them."""
    named = {key.rpartition(".")[2] for key in steps_of(edit) if key.startswith(("hooks.leader.", "hooks.*."))}
    defaults = settings_in(Hook())
    return [
        name for name in defaults if name not in named and getattr(old, name) != getattr(new, name) == defaults[name]
    ]
