"""What a start says about the user's scripts: where their output is, and which variables they lack."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from shlex import quote

from zraft.config import Config, HookCheck, HookProgram
from zraft.config.environment import PREFIX
from zraft.config.schema import scripts_of
from zraft.hooks import bundled
from zraft.hooks.programs import base_environment
from zraft.hooks.scriptenv import ScriptEnvironment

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
    return [f"the output of your scripts: zraft cluster logs --follow {where}".rstrip()]


def missing_variables(settings: Config, variables: Mapping[str, str], file: Path) -> Iterator[str]:
    """Yield a note on the `variables` of ``--env-file`` that a script does not get; without their values."""
    wanted = [name for name in variables if not name.startswith(PREFIX) and name not in base_environment(variables)]
    lacking: dict[tuple[str, ...], list[str]] = {}
    for event, script in _own_scripts(settings).items():
        given = ScriptEnvironment.of(script, settings.path).env
        if names := tuple(name for name in wanted if name not in given):
            lacking.setdefault(names, []).append(event)
    if file.is_file() and not any(name.startswith(PREFIX) for name in variables):
        fix = f"add --script-env-file {quote(str(file))}"
    else:
        fix = f"put them into a file without {PREFIX} variables, and add --script-env-file FILE"
    for names, events in lacking.items():
        scripts = f"{' and '.join(events)} {'scripts do' if events[1:] else 'script does'}"
        yield f"the {scripts} not get {', '.join(names)} of {file}, which is for the nodes; {fix}"


def _own_scripts(settings: Config) -> dict[str, HookProgram | HookCheck]:
    return {event: each for event, each in scripts_of(settings.hooks).items() if not bundled.is_default(each.run)}
