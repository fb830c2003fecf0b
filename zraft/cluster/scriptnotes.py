"""What a start says about the user's scripts: where their output is, and which variables they lack."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from shlex import quote

from zraft.config import Config
from zraft.config.environment import PREFIX
from zraft.config.job.definition import Check, Hook, Job
from zraft.hooks.programs import VARIABLES, base_environment
from zraft.job import bundled
from zraft.job.scriptenv import ScriptEnvironment
from zraft.job.shellwords import simple_commands, variables_read

_SET_ANYWAY = ("PATH", "PWD", "OLDPWD", "PPID", "IFS", "LINENO", "OPTIND", "OPTARG", "ZRAFT_FLOATING_IPS")
_WITH_OUTPUT = ("TRACE", "DEBUG", "INFO")


def logs_output(settings: Config) -> bool:
    """Return whether the log of a node has the output of its scripts."""
    return settings.log.level in _WITH_OUTPUT


def output_lines(settings: Config, where: str) -> list[str]:
    """Return where the user's scripts print in a detached cluster. `where` is how a command names it, or empty."""
    if not _own_scripts(settings).keys() - {"check"}:
        return []
    if not logs_output(settings):
        return [f"note: log.level {settings.log.level} drops the output of your scripts; INFO keeps it"]
    return [f"the output of your scripts: zraft job logs --follow {where}".rstrip()]


def missing_variables(settings: Config, variables: Mapping[str, str], file: Path) -> Iterator[str]:
    """Yield a note on the `variables` of ``--env-file`` that a script does not get; without their values."""
    wanted = [name for name in variables if not name.startswith(PREFIX) and name not in base_environment(variables)]
    lacking: dict[tuple[str, ...], list[str]] = {}
    for event, script in _own_scripts(settings).items():
        given = ScriptEnvironment.of(script, settings).env
        if names := tuple(name for name in wanted if name not in given and not script.inherit_env):
            lacking.setdefault(names, []).append(event)
    if file.is_file() and not any(name.startswith(PREFIX) for name in variables):
        fix = f"add --script-env-file {quote(str(file))}"
    else:
        fix = f"put them into a file without {PREFIX} variables, and add --script-env-file FILE"
    for names, events in lacking.items():
        scripts = f"{' and '.join(events)} {'scripts do' if events[1:] else 'script does'}"
        yield f"the {scripts} not get {', '.join(names)} of {file}, which is for the nodes; {fix}"


def unread_variables(settings: Config, flags: Mapping[str, str], shell: Mapping[str, str]) -> list[str]:
    """Return one note if commands of `flags`, by event, use variables that they do not get, or have an unread .env."""
    found = []
    for event, script in _own_scripts(settings).items():
        line = script.line
        if event not in flags or line is None or script.inherit_env:
            continue
        if any(each.words[:1] in (["."], ["eval"]) for each in simple_commands(line)):
            continue  # It may set any variable.
        given = {*VARIABLES, *_SET_ANYWAY, *base_environment(shell), *ScriptEnvironment.of(script, settings).env}
        used = [name for name, is_expanded in variables_read(line).items() if is_expanded or name in shell]
        lacking = [f"${name}" for name in used if name not in given]
        file = Path(script.cwd or "", ".env")
        if event == "leader" and script.env_file is None and ".env" not in line and file.is_file():
            lacking.append(f"the variables of {file}")
        found += [f"{flags[event]} does not get {', '.join(lacking)}"] if lacking else []
    fix = "add --script-env-file FILE, or give the job as -- CMD, which inherits your environment"
    return ["; ".join([*found, fix])] if found else []


def _own_scripts(settings: Config) -> dict[str, Hook | Check]:
    return {event: each for event, each in Job.of(settings.hooks).scripts.items() if not bundled.is_default(each)}
