"""The line by which a start says what the job runs, and the sentences on what its hooks get."""

import os
from collections.abc import Iterator

from zraft.config import Config
from zraft.config.job.definition import Hook, Job, Script
from zraft.config.job.job_record import JobRecord
from zraft.job import bundled
from zraft.job.hook_names import name_in
from zraft.job.script_env import ScriptEnvironment
from zraft.job.state.command_words import command_text, program_text
from zraft.text import one_line


def start_lines(config: Config, *, is_for_log: bool = False) -> list[str]:
    """Return the line for the user's leader hook, or else for the follower hook; empty if there is neither.

    With `is_for_log`, the line has only the program, because the arguments may hold secrets.
    """
    job = Job.of(config.hooks)
    for event, script in (("leader", job.leader), ("follower", job.follower)):
        if script is None or script.command is None or bundled.is_default(script):
            continue
        if script.managed is not None:
            return [one_line(f"Job: {script.managed}")]
        what = program_text(script) if is_for_log else command_text(script)
        directory = ScriptEnvironment.of(script, config).cwd or os.path.dirname(config.path) or "/"
        inherited_from = "inherited from this environment" if script.inherit_env else ""
        if script.inherit_env and JobRecord.of(config).path is not None:
            inherited_from += ", with the saved PATH"
        # Where the variables come from, each overriding the ones before it. Sources that are not used are left out.
        sources = ", then ".join(filter(None, (inherited_from, script.env_file, "env" if script.env else None)))
        variables = f"; variables: {sources}" if sources else ""
        mode = f"; mode: {given}" if event == "leader" and (given := bundled.job_mode(job)) else ""
        if script.stop_signal != "TERM":
            mode += f"; stop signal: {script.stop_signal}"
        if script.sigterm == "main":
            mode += "; only the main process is signalled"
        return [one_line(f"{name_in(job, event).capitalize()}: {what}; in {directory}{variables}{mode}")]
    return []


def what_hooks_get(job: Job) -> Iterator[str]:
    """Yield how the user's hooks run otherwise than in a shell. That may explain why one fails."""
    hooks = [each for each in job.scripts.values() if _is_own_hook(each)]
    if any(each.line is None for each in hooks):
        yield "A hook file gets four arguments: event, role, node and term."
    if any(not each.inherit_env for each in hooks):
        file = next((each.env_file for each in hooks if each.env_file), None)
        advice = f"put them into {file}" if file else "use --script-env-file FILE"
        yield f"A hook does not inherit your environment; to give it variables, {advice}"


def _is_own_hook(script: Script) -> bool:
    return isinstance(script, Hook) and script.managed is None and bundled.is_own(script)
