"""Saves the job's flags of ``cluster up`` and ``join`` in the text of a configuration file.

It also returns notes for the user: on saved settings that the flags replace, and on flags that count only for this
start.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path

from zraft import config
from zraft.config.edit import UnusualLayout
from zraft.config.job.definition import Job
from zraft.config.job.edit import NONE, JobEdit
from zraft.config.job.hook_list import with_scripts
from zraft.config.loading import load_file_alone
from zraft.config.project_paths import LOST
from zraft.config.schema import PROGRAMS
from zraft.config.up_options import Additions, Step, steps_of
from zraft.job.hook_names import hook_name

_NAMES = {
    "grace_s": "grace period in seconds",
    "stop_grace_s": "stop grace in seconds",
    "start_period_s": "start period in seconds",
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
    losses = [f"{each} in {file}" for each in _losses(before, after)]
    return text, (*losses, *_without_variables(before, after))


def unkept(file: Path, text: str, edit: JobEdit, environment: Mapping[str, str]) -> dict[str, str]:
    """Return a note, by key, for each flag that a later start without flags would not follow.

    That happens if `text` does not have the flag's value, or a variable overrides it. A key that ``-- CMD`` only
    implies gets an empty note.
    """
    if not edit.flags:
        return {}
    without_flags = config.load(file, text=text, env=Additions().added_to(environment))
    notes = {}
    job = Job.of(without_flags.hooks)
    # Apply the flags one by one to the job that a start without flags gets. A flag that changes it is not kept.
    for key, step in steps_of(edit).items():
        before = job
        job = step.edit.apply(before)
        changed = [name for name in Job.__struct_fields__ if getattr(before, name) != getattr(job, name)]
        if changed and step.field in edit.flags:
            what, saved_value = _setting(key, step, Job.of(without_flags.hooks), changed[0])
            why = f"for this start only; {file}"
            if variable := without_flags.origins.get(f"hooks.{changed[0]}"):
                why = f"but without the flag, {variable} beats the file, and"
            notes[key] = f"note: {what}: {step.text}, {why} names {saved_value or NONE}"
        elif changed:
            notes[key] = ""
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


def _losses(before: Job, after: Job) -> Iterator[str]:
    """Yield a note for each saved script or setting that the flags remove or replace.

    A plain path that another script replaces gets no note. The caller appends "in FILE" to each note, which then reads
    like "follower hook: ./stop.sh is no longer in cluster.yaml".
    """
    for event, old in before.scripts.items():
        new = after.scripts.get(event)
        if new is None:
            variables = f", with env_file {old.env_file}," if old.env_file else ""
            yield f"{hook_name(event)}: {old}{variables} is no longer"
            continue
        if old.command and (old.command.arguments or old.floating_ips) and new.argv != old.argv:
            yield f"{hook_name(event)}: {new} replaces {old}"
        for name, verb in (("cwd", "runs in"), ("env_file", "reads")):
            was = getattr(old, name)
            now = getattr(new, name)
            # A path that begins with LOST leads into a project that cannot be found, so its change is no loss.
            if was not in (None, now) and not was.startswith(LOST):
                change = f"now {verb} {now} instead of {was}" if now else f"no longer {verb} {was}"
                yield f"the {hook_name(event)} {change}; that is saved"


def _without_variables(before: Job, after: Job) -> Iterator[str]:
    """Yield a line for each added script that lacks the `env_file` of an earlier one."""
    scripts = after.scripts
    shared = next((each.env_file for each in scripts.values() if each.env_file), None)
    for event, script in scripts.items():
        if shared and script.env_file is None and event not in before.scripts:
            yield f"the {hook_name(event)} does not get the variables of {shared}; for that, repeat --script-env-file"
