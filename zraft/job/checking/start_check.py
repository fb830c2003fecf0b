"""Checks the configured scripts when a node starts, so that a mistake does not wait for the first election.

A *script* is a hook, or the health check.

The check says whether each script can be run, and whether other users could replace it (`permissions`).
"""

import codecs
import errno
import json
import os
import re
import shlex
import stat
from typing import NamedTuple
lazy from shutil import which

import msgspec

from zraft.config import Config
from zraft.config.env_file import unexpanded_warning
from zraft.config.job.definition import Check, Hook, Job
from zraft.config.job.edit import FLAGS, JOB
from zraft.config.project_paths import LOST
from zraft.config.schema import HOOK_EVENTS
from zraft.job import bundled
from zraft.job.checking.address_check import address_warnings
from zraft.job.checking.permissions import MAKE_EXECUTABLE, Flaw, describe, flaws_of
from zraft.job.script_env import ScriptEnvironment

_CALLS_ZRAFT = re.compile(rb"^[^#\n]*\bzraft}?\"? +[a-z](?!.*--config)", re.MULTILINE)
"""A line that runs a zraft command without ``--config``, which then needs ``$ZRAFT_CONFIG``."""
_NO_INTERPRETER = "has no interpreter in its first line; begin it with: #!/bin/sh"
_SEARCHED_BYTES = 1 << 14
_FIRST_LINE_BYTES = 256
"""Length of the first line that the kernel reads."""


def with_bundled(config: Config) -> Config:
    """Return the configuration with bundled scripts in place of any copies of them that `check_hooks` refuses."""
    job = Job.of(config.hooks)
    changed = {}
    for event, script in job.scripts.items():
        original = bundled.original_of(script.program) if event in HOOK_EVENTS else None
        if script.command is None or original is None:
            continue
        errors, _ = check_script(script.program, event)
        if errors:
            command = bundled.command_of(original, script.command.arguments)
            changed[event] = msgspec.structs.replace(script, command=command, as_written=None)
    return msgspec.structs.replace(config, hooks=msgspec.structs.replace(job, **changed).hooks())


class _Script(NamedTuple):
    """A script to check; the first fields are the parameters of `check_script`."""

    path: str
    option: str
    config_path: str = ""
    trusted: tuple[int, ...] = ()
    arguments: tuple[str, ...] = ()


def check_hooks(config: Config) -> tuple[list[str], list[str]]:
    """Return the errors and the warnings for all configured scripts, as `check_script` does."""
    if lost := _lost_project(config):
        return [lost], []
    errors: list[str] = []
    warnings: list[str] = []
    scripts: list[_Script] = []
    for event, program in Job.of(config.hooks).scripts.items():
        path, *arguments = _own_program(program, config.path)
        option, config_path = _origin(config, f"hooks.{event}")
        script = _Script(path, option, config_path, arguments=tuple(arguments))
        scripts.append(_check_environment(program, config, script, errors, warnings))
    script_errors, script_warnings = _check_scripts(scripts, checks_permissions=config.hooks.check_permissions)
    errors += _power_off_errors(config)
    if not errors:
        warnings += address_warnings(config)
    return errors + script_errors, script_warnings + warnings


def _power_off_errors(config: Config) -> list[str]:
    """Refuse a power-off hook beside a follower hook that succeeds without stopping anything."""
    job = Job.of(config.hooks)
    if job.power_off is None or bundled.is_own(job.follower):
        return []
    option, file = _origin(config, "hooks.power_off")
    where = f" (in {file})" if file else ""
    error = (
        f"{option}: needs a follower hook that stops the service, which the sample does not; give --follower-script,"
        f" or remove the power-off hook with --power-off-script none{where}"
    )
    return [error]


def _lost_project(config: Config) -> str:
    """Return the error for scripts whose paths lead into a project that cannot be found; empty if there are none.

    The loader marks such a path with the prefix `LOST`.
    """
    fixes = []
    for event, script in Job.of(config.hooks).scripts.items():
        if any(path and path.startswith(LOST) for path in (script.program, script.cwd)):
            flags = {"leader": f"{JOB} or --leader-script", "follower": "--follower-script", "check": "--check"}
            flags["power_off"] = FLAGS["power_off"].name
            fixes.append(flags.get(event, f"an absolute path in hooks.{event}"))
        if script.env_file and script.env_file.startswith(LOST):
            fixes.append(FLAGS["env_file"].name)
    if not fixes:
        return ""
    return (
        f"{os.path.dirname(config.path)} was moved or copied without its project, and zraft cannot tell where the"
        " scripts are; go to the project, and give them again with zraft cluster up:"
        f" {', '.join(dict.fromkeys(fixes))}. Or make run, cwd and env_file absolute in {config.path}"
    )


def _own_program(program: Hook | Check, config_path: str) -> tuple[str, ...]:
    """Return the command line to check: the command behind floating IPs, unless it is searched on the PATH."""
    command = program.command
    if program.floating_ips is None or command is None or "/" not in command.program:
        return program.argv
    return os.path.join(program.cwd or os.path.dirname(config_path), command.program), *command.arguments


def _origin(config: Config, option: str) -> tuple[str, str]:
    """Return what has configured a script, for messages: (option, file), or (variable or flag, "")."""
    origin = config.origins.get(option)
    return (option, config.path) if origin is None else (origin, "")


def _check_environment(
    program: Hook | Check, config: Config, script: _Script, errors: list[str], warnings: list[str]
) -> _Script:
    """Check a script's user, directory and variables; return the script with that user as a trusted owner.

    What is wrong is appended to `errors` and `warnings`.
    """
    option = script.option
    where = f" (in {script.config_path})" if script.config_path else ""
    account = None
    cwd = program.cwd
    config_path = config.path
    try:
        found = ScriptEnvironment.of(program, config)
        account = found.account
        for warning in _unexpanded_warnings(program, found):
            if not any(each.endswith(warning) for each in warnings):  # Scripts often share their variables.
                warnings.append(f"{option}: {warning}")
    except ValueError as error:
        errors.append(f"{option}: {error}{where}")
    if cwd is not None and not os.path.isdir(cwd):
        errors.append(f"{option}: cwd: {cwd} is not a directory; create it, or choose another{where}")
    if program.inherit_env and program.user is not None:
        warnings.append(
            f"{option}: inherit_env gives the user {program.user} all variables of the node, also its secrets;"
            f" to choose them, use env_file instead{where}"
        )
    if account is None:
        return script
    # The script's user must reach both the script and its working directory.
    for path, other_fix in ((script.path, "move the script"), (cwd or "/", "set cwd to another directory")):
        for step in account.obstacles(path):
            is_private = step == os.path.dirname(config_path)  # `zraft cluster up` would close it again.
            if is_private:
                fix = other_fix
            else:
                rights = "x" if os.path.isdir(step) else "rx"
                fix = f"run: chmod o+{rights} {shlex.quote(step)}, or {other_fix}"
            warnings.append(f"{option}: user: {step} is not accessible to {account.name}; {fix}{where}")
    if account.obstacles(config_path, os.R_OK) and _calls_zraft(script):
        warnings.append(
            f"{option}: user: {account.name} cannot read $ZRAFT_CONFIG, so zraft commands in the script fail; give them"
            f" --config with a file of zraft key create, or run the node as {account.name}{where}"
        )
    return script._replace(trusted=(0, os.geteuid(), account.uid))


def _unexpanded_warnings(program: Hook | Check, found: ScriptEnvironment) -> list[str]:
    """Return a warning for `env_file` and one for `env`, if values that come from there refer to variables."""
    known = {"PATH", *os.environ, *found.env}
    of_file = {name: value for name, value in found.env.items() if name not in program.env}
    warnings = (
        program.env_file and unexpanded_warning(of_file, program.env_file, known),
        unexpanded_warning(program.env, "env", known),
    )
    return [each for each in warnings if each]


def _calls_zraft(script: _Script) -> bool:
    """Return whether the script's file, or one of its arguments, runs a zraft command without ``--config``."""
    if not (os.path.isfile(script.path) and os.access(script.path, os.R_OK)):
        return False
    with open(script.path, "rb") as file:
        return any(map(_CALLS_ZRAFT.search, (file.read(_SEARCHED_BYTES), *map(os.fsencode, script.arguments))))


def check_script(
    path: str, option: str, config_path: str = "", trusted: tuple[int, ...] = ()
) -> tuple[list[str], list[str]]:
    """Return the errors that forbid running the script at the absolute `path`, and the warnings; each is one line.

    `option` is the option, variable or flag that names the script, such as ``hooks.leader``, and `config_path` is its
    file. `trusted` has the user ids that may own the script and the directories of its path; by default root and the
    user of this process.
    """
    return _check_scripts([_Script(path, option, config_path, trusted)], checks_permissions=True)


def _check_scripts(scripts: list[_Script], *, checks_permissions: bool) -> tuple[list[str], list[str]]:
    """Return an error for each script that cannot be run, and one error or warning for the permissions of all."""
    errors: list[str] = []
    flawed: list[_Script] = []
    flaws: list[Flaw] = []
    for script in scripts:
        found = _flaws(script) if checks_permissions else []
        error = _command_line_error(script) or start_error(script.path)
        # If permissions must be fixed anyway, a missing execute right goes into the same command.
        if error is not None and found and not os.access(script.path, os.X_OK, effective_ids=True):
            found.append(Flaw(f"{script.path} is not executable", script.path, MAKE_EXECUTABLE))
        elif error is not None:
            errors.append(f"{_named([script])}: {error}")
        flaws += found
        if found:
            flawed.append(script)
    if not flaws:
        return errors, []
    line = f"{_named(flawed)}: {describe(flaws)}"
    if any(flaw.is_error for flaw in flaws):
        return [*errors, line], []
    return errors, [line]


def _flaws(script: _Script) -> list[Flaw]:
    """Return the unsafe owners and modes on a script's path. For a copy of a bundled script, only errors count."""
    if not os.path.isfile(script.path) or bundled.is_bundled(script.path):
        return []
    found = list(flaws_of(script.path, script.trusted or (0, os.geteuid())))
    is_harmless = not any(flaw.is_error for flaw in found) and bundled.original_of(script.path) is not None
    return [] if is_harmless else found


def _named(scripts: list[_Script]) -> str:
    """Format scripts for a message, with their options and their configuration file."""
    file = max(script.config_path for script in scripts)  # Each has the same file, or an empty text.
    return ", ".join(f"{script.option}: {script.path}" for script in scripts) + (f" (in {file})" if file else "")


def _command_line_error(script: _Script) -> str | None:
    """Return the advice for a missing program that seems to be a command for a shell; None for any other."""
    if os.path.lexists(script.path):
        return None
    base = os.path.dirname(script.config_path) or os.getcwd()
    written = script.path.removeprefix(base.rstrip("/") + "/")
    # It looks like a command if it has a blank, or is a bare name that has arguments or is on the PATH.
    if " " not in written and ("/" in written or not (script.arguments or which(written))):
        return None
    base = _directory_of_job([*written.split(), *script.arguments], base)
    first = written.split()[0] if written.strip() else written
    # A leading ./ was dropped when the path was made absolute, but the shell needs it.
    here = "./" if not os.path.isabs(first) and os.path.isfile(os.path.join(base, first)) else ""
    line = json.dumps(" ".join([here + written, *map(shlex.quote, script.arguments)]), ensure_ascii=False)
    return (
        "there is no such file; zraft uses no shell or PATH, and adds arguments, so correct the path,"
        f" or write a command as run: [/bin/sh, -c, {line}], and its directory as cwd: {json.dumps(base)}"
    )


def _directory_of_job(words: list[str], base: str) -> str:
    """Return the directory to suggest as cwd: the first that has a file which one of the words names.

    The candidates are `base`, the working directory, and the parent of `base`, because a job is more often beside the
    Procfile than in ``config``.
    """
    here = os.getcwd()
    files = [word for word in words if not os.path.isabs(word)]
    parent = os.path.dirname(base)
    for directory in (base, here, parent):
        if any(os.path.isfile(f"{directory}/{each}") for each in files):
            return directory
    return here if here == parent else base


def start_error(path: str, *, through_shell: bool = False) -> str | None:
    """Return why `path` cannot be executed at all, or None. `through_shell`, a text file needs no ``#!`` line."""
    try:
        info = os.stat(path)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR):
            return "there is no such file; correct the path, or remove the option to run nothing"
        return f"cannot be read: {error.strerror}; correct the path, or the permissions of its directories"
    if not stat.S_ISREG(info.st_mode):
        kind = "a directory" if stat.S_ISDIR(info.st_mode) else "not a regular file"
        return f"is {kind}; name an executable file"
    if not os.access(path, os.X_OK, effective_ids=True):
        return f"is not executable; run: chmod +x {shlex.quote(path)}"
    why = _interpreter_error(path)
    return None if through_shell and why == _NO_INTERPRETER else why


def _interpreter_error(path: str) -> str | None:
    """Return why the kernel would refuse to execute `path`; None if it would not, or if the file cannot be read."""
    try:
        with open(path, "rb") as file:
            start = file.read(_FIRST_LINE_BYTES)
    except PermissionError:
        return None
    if not start.startswith(b"#!"):
        # Either a binary program or a text file. The kernel refuses a text file, although a shell would run it.
        if start.startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            return "begins with a byte order mark, so its first line is not read; save it as UTF-8 without one"
        return None if b"\0" in start else _NO_INTERPRETER
    # Only blanks and tabs separate words. A carriage return is part of the interpreter's name.
    first_line, _, _ = start.partition(b"\n")
    words = first_line.removeprefix(b"#!").replace(b"\t", b" ").strip(b" ").split(b" ")
    interpreter = os.fsdecode(words[0])
    exists = bool(interpreter) and os.access(interpreter, os.X_OK, effective_ids=True)
    if first_line.endswith(b"\r") and not (exists and _ignores_return(interpreter, words[1:])):
        what = "last word of its first line" if exists else "interpreter's name"
        return f"has Windows line endings, which become part of the {what}; run: sed -i 's/\\r$//' {shlex.quote(path)}"
    if exists:
        return None
    return f"its interpreter {interpreter!r} is missing or not executable; correct the first line"


def _ignores_return(interpreter: str, arguments: list[bytes]) -> bool:
    """Return whether an interpreter runs a script although its last argument ends with a carriage return."""
    name = os.path.basename(interpreter)
    if name == "env":
        return arguments[:1] == [b"-S"]  # It then splits the rest of the line at any white space.
    return not arguments or name.startswith(("perl", "ruby"))
