"""The ``zraft job set`` line that gives a saved job to a host that has none.

The line is the inverse of `JobEdit.apply`: each of the `FLAGS` reads the key that it would set. Applying the result
then shows which flags are needless, and which settings the line misses. So a new flag needs no code here.
"""

import os
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from zraft.config import Config, Hooks
from zraft.config.job.definition import Check, Hook, Job, ShellLine
from zraft.config.job.edit import FLAGS, NONE, JobEdit, TypedLine
from zraft.config.job.hook_list import SHORT_LIMITS
from zraft.config.schema import PROGRAMS
from zraft.config.up_options import Step
from zraft.job import bundled, compare
from zraft.job.shell_words import exec_line, is_plain_word, words_of_exec_line

_CONTROL = re.compile(r"[\x00-\x09\x0b-\x1f\x7f]")
"""The characters that a terminal does not show as they are. A newline within quotes can be copied."""


class SetLine(NamedTuple):
    """A command line for a job, and what it leaves out."""

    line: str | None
    """None if there is no job, or if no flag gives its leader hook."""
    without_flag: list[str]
    """The scripts and settings that the line does not give, such as ``stop`` or ``leader.user``."""


def set_line(settings: Config) -> SetLine:
    """Return the line for the job of a configuration. It has no value of `env`."""
    saved = Job.of(settings.hooks)
    if saved.leader is None or bundled.is_default(saved.leader):
        return SetLine(None, [])
    job = _spelled_out(saved, os.path.dirname(settings.path))
    edit = _scripts(job)
    if saved.leader.command is not None and edit.leader is None and saved.managed is None:
        return SetLine(None, ["leader"])
    edit = _with_settings(edit, job)
    return SetLine(" ".join(map(_quoted, _words(edit, job))), _missed(job, _applied(edit, job)))


def _spelled_out(job: Job, home: str) -> Job:
    """Return the same job as flags would save it. `home` is the default directory of its scripts."""
    scripts: dict[str, Any] = {}
    for event, script in job.scripts.items():
        if script.command is None:  # It only holds addresses, so the surroundings of a command mean nothing.
            scripts[event] = replace(script, cwd=None, env_file=None, inherit_env=False)
        elif script.managed is None:
            scripts[event] = replace(script, cwd=script.cwd or home)
        else:  # The hooks of a managed service need no directory, but get that of ``--cwd``.
            other = job.check or job.power_off
            scripts[event] = replace(script, cwd=script.cwd or (other and (other.cwd or home)))
    if job.follower is not None and job.follower.on_failure == "block":
        scripts["follower"] = replace(scripts["follower"], on_failure=Hook().on_failure)
    return replace(job, **scripts)


def _scripts(job: Job) -> JobEdit:
    """Return the edit that gives the job's scripts, with the directory and the file of variables of the first one."""
    check_field = "leader_check" if job.check is not None and job.check.only_leader else "check"
    scripts = {"leader": job.leader, "follower": job.follower, check_field: job.check, "power_off": job.power_off}
    given: dict[str, Any] = {field: _given(script) for field, script in scripts.items()}
    if job.managed is not None and job.leader is not None:
        cwd, env_file = (Path(each) if each else None for each in (job.leader.cwd, job.leader.env_file))
        return JobEdit(**given, managed=job.managed, cwd=cwd, env_file=env_file)
    if job.leader is not None and _job_words(job.leader):
        given["leader"] = given["leader"]._replace(is_job=True)
    first = next((script for field, script in scripts.items() if given[field]), None)
    if first is not None:
        given |= {"cwd": first.cwd and Path(first.cwd), "env_file": first.env_file and Path(first.env_file)}
    return JobEdit(**given)


def _given(script: Hook | Check | None) -> Path | TypedLine | None:
    """Return a script as a flag gives it; None if it has no command, or has arguments, which no flag takes."""
    if script is None or script.command is None:
        return None
    if isinstance(script.command, ShellLine):
        return None if script.command.parameters else TypedLine(script.command.line, script.cwd or "")
    return None if script.command.arguments else Path(script.command.program)


def _job_words(leader: Hook) -> list[str]:
    """Return the words after ``--`` that give this hook; empty if ``-- CMD`` would give another."""
    if not (leader.inherit_env and leader.mode and _given(leader) and leader.line):
        return []
    words = words_of_exec_line(leader.line)
    # Before assignments, `exec_line` has added "env".
    return words[1:] if exec_line(words[1:]) == leader.line else words


def _with_settings(edit: JobEdit, job: Job) -> JobEdit:
    """Return the edit with each further flag that has an effect."""
    for field, flag in FLAGS.items():
        event, _, name = flag.key.removeprefix("hooks.").rpartition(".")
        owner = job.scripts.get(event) if event else job
        if owner is None or name in PROGRAMS or field in ("leader_check", "managed"):  # `_scripts` has given those.
            continue
        value = getattr(owner, name)
        if value is not None and field.endswith("_s"):
            value /= 1_000
        extended = replace(edit, **{field: value})
        if _applied(extended, job) != _applied(edit, job):
            edit = extended
    return edit


def _applied(edit: JobEdit, job: Job) -> Job:
    """Return what ``job set`` saves on a host without a job, given these flags and the floating IPs of `job`."""
    empty = replace(Job.of(Hooks()), **SHORT_LIMITS if job.has_only_ips else {})
    result = edit.with_implied().apply(empty)
    if job.floating_ips is None:
        return result
    return JobEdit(floating_ips=job.floating_ips.addresses, follower_timeout_s=edit.follower_timeout_s).apply(result)


def _missed(job: Job, result: Job) -> list[str]:
    """Return the keys in which `result` differs from the job; for a script that it lacks, only the event."""
    keys = compare.differing_keys(compare.values_of(job), compare.values_of(result))
    commands = {event: script.command for event, script in result.scripts.items()}
    lacking = [event for event, script in job.scripts.items() if script.command != commands.get(event)]
    return [*lacking, *(key for key in keys if key.partition(".")[0] not in lacking)]


def _words(edit: JobEdit, job: Job) -> Iterator[str]:
    yield from ("zraft", "job", "set")
    for address in job.floating_ips.addresses if job.floating_ips else ():
        yield from ("--floating-ip", address)
    for field, value in edit.flags.items():
        if value is not edit.job_line:
            yield from (FLAGS[field].name, _text(Step(field, value), edit))
    if edit.job_line and job.leader:
        yield from ("--", *_job_words(job.leader))


def _text(step: Step, edit: JobEdit) -> str:
    """Return the value of a flag. A line for the shell that would be taken for a file, or for none, gets a blank."""
    text = step.text
    if not isinstance(step.value, TypedLine):
        return text
    is_file = (is_plain_word(text) and "/" in text) or os.path.isfile(os.path.join(edit.cwd or "", text))
    return f"{text} " if is_file or text == NONE else text


def _quoted(word: str) -> str:
    """Return a word for any POSIX shell, in characters that survive copying from a terminal."""
    return _CONTROL.sub(lambda found: f"""'"$(printf '\\{ord(found[0]):03o}')"'""", shlex.quote(word))
