"""Warns if a node starts in another environment than the shell in which the job was given.

To *give* the job is to pass ``-- CMD`` to a command such as ``zraft job set``. `JobRecord` then remembers that shell's
PATH, and the names of its variables. A later start, as under systemd, may lack those variables, or find another
program.
"""

import os
import re
from collections.abc import Mapping

from zraft.config import Config
from zraft.config.job.definition import Job
from zraft.config.job.edit import JobEdit
from zraft.config.job.job_record import JobRecord, project_entries
from zraft.job.script_env import ScriptEnvironment, inherited
from zraft.system.links import is_below
lazy from zraft.job.shell_words import simple_commands

_SESSION_VARIABLES = re.compile(
    r"""PATH|HOME|USER|LOGNAME|SHELL|HOSTNAME|MAIL|MOTD_SHOWN|LANG|LANGUAGE|LC_\w+|TMPDIR|SUDO_\w+
    |SSH_(TTY|CLIENT|CONNECTION|AUTH_SOCK|AGENT_PID|ASKPASS)|GPG_(TTY|AGENT_INFO)
    |_|PWD|OLDPWD|SHLVL|PS[0-4]|PROMPT_COMMAND|HIST(SIZE|FILE|FILESIZE|CONTROL|TIMEFORMAT)|BASH_FUNC_.*|ZSH|ZDOTDIR
    |TERM|TERM_\w+|TERMCAP|TERMINFO(_DIRS)?|COLORTERM|COLORFGBG|CLICOLOR|COLUMNS|LINES|TMUX(_\w+)?|STY|WINDOW(ID)?
    |LS_?COLORS|LESS(OPEN|CLOSE)?|PAGER|EDITOR|VISUAL|MANPATH|INFOPATH|GIT_ASKPASS
    |(VSCODE|ITERM|KITTY|ALACRITTY|WEZTERM|KONSOLE|VTE|WT|WSL|GNOME|KDE|GDM|GTK|XDG|XPC)_\w+
    |DISPLAY|WAYLAND_DISPLAY|XAUTHORITY|XMODIFIERS|DBUS_SESSION_BUS_ADDRESS|DESKTOP_SESSION|GDMSESSION|SESSION_MANAGER
    |__CF\w+|COMMAND_MODE|SECURITYSESSIONID|INVOCATION_ID|JOURNAL_STREAM|SYSTEMD_EXEC_PID|HONCHO_PROCESS_NAME
    |VIRTUAL_ENV(_PROMPT)?|_OLD_VIRTUAL_\w+|CONDA_(SHLVL|PROMPT_MODIFIER)|PYTHONUNBUFFERED""",
    re.VERBOSE,
)
"""The variables of a login, a shell, a terminal or a desktop, which are not recorded.

Those of a virtual environment are among them, since the job needs only its part of the PATH.
"""


def record_of(environment: Mapping[str, str], edit: JobEdit) -> JobRecord | None:
    """Return what to remember of the environment in which ``-- CMD`` is given; None if `edit` has no ``-- CMD``."""
    if (job := edit.job_line) is None:
        return None
    names = tuple(name for name in inherited(environment) if not _SESSION_VARIABLES.fullmatch(name))
    path = environment.get("PATH")
    name = _searched_program(job.line)
    directories = path.split(os.pathsep) if path and name else []
    # The first directory of the PATH that has the job's program.
    found = next((each for each in directories if programs_named(name, each, job.cwd)), None)
    program = None if found is None else name
    return JobRecord(path, names, found, program)


def _searched_program(line: str) -> str:
    """Return the first program of a command line if the shell searches it on the PATH; else an empty text."""
    first_command = next(simple_commands(line))
    name = next(iter(first_command.words), None)
    return "" if not name or "/" in name else name


def lost_variables(config: Config, environment: Mapping[str, str]) -> list[str]:
    """Return the variables with which the job was given, and which it does not get from a start in `environment`."""
    job = Job.of(config.hooks).leader
    if job is None or not job.inherit_env:
        return []
    return [name for name in unset_variables(config, JobRecord.of(config)) if name not in environment]


def unset_variables(config: Config, record: JobRecord) -> list[str]:
    """Return the variables of `record` that neither `env` nor `env_file` gives to the job."""
    job = Job.of(config.hooks).leader
    if job is None or not record.variables:
        return []
    configured = ScriptEnvironment.of(job, config).env
    return [name for name in record.variables if name not in configured]


def lost_variables_warning(config: Config, environment: Mapping[str, str], start: str = "this start") -> str:
    """Return which variables the job lacks after a start in `environment`, and what to do; empty if it has all."""
    if not (names := lost_variables(config, environment)):
        return ""
    job = Job.of(config.hooks).leader
    if job is not None and job.env_file:
        fix = f"add lines such as {names[0]}=... to {job.env_file}, and run zraft job restart"
    else:
        fix = (
            f"put lines such as {names[0]}=... into a file, and name it with --script-env-file FILE, or as env_file of"
            f" hooks.leader in {config.path}"
        )
    return (
        f"the job was given with {', '.join(names)}, which {start} lacks. If the job needs any of these, {fix}. If not,"
        " give the job again from a shell without them"
    )


def other_program_warning(config: Config, environment: Mapping[str, str]) -> str:
    """Return which program runs, if the PATH of `environment` would find another one than the job's; else empty."""
    job = Job.of(config.hooks).leader
    if job is None or not job.inherit_env or (saved := JobRecord.of(config).path) is None:
        return ""
    if (path := environment.get("PATH", os.defpath)) == saved or "PATH" in ScriptEnvironment.of(job, config).env:
        return ""
    if not (name := _searched_program(job.line or "")):
        return ""
    cwd = job.cwd or os.path.dirname(config.path)
    on_saved_path = programs_named(name, saved, cwd)
    on_this_path = programs_named(name, path, cwd)
    if not on_this_path:
        return ""
    other = on_this_path[0]
    # Compare the directories, since the python of each virtual environment is a link to the same program.
    if on_saved_path and os.path.samefile(os.path.dirname(on_saved_path[0]), os.path.dirname(other)):
        return ""
    what = f"the job runs {on_saved_path[0]}, from" if on_saved_path else f"{name} is not on"
    return (
        f"{what} the PATH with which the job was given, although this start would find {other}. To change that, give"
        " the job again with zraft job set -- CMD, or set PATH in its env_file"
    )


def project_program(config: Config) -> str | None:
    """Return the file as which the saved PATH found the job's program, if that file is inside the project.

    Return None if the user has since changed the program, or sets PATH for the job.
    """
    job = Job.of(config.hooks).leader
    if job is None or not job.inherit_env or (record := JobRecord.of(config)).program_directory is None:
        return None
    name = _searched_program(job.line or "")
    is_edited = record.program not in (None, name)
    if not name or is_edited or "PATH" in ScriptEnvironment.of(job, config).env:
        return None
    cwd = job.cwd or os.path.dirname(config.path)
    file = os.path.join(cwd, record.program_directory, name)
    return file if is_below(file, [cwd, *project_entries(config)]) else None


def substitute_warning(config: Config) -> str:
    """Return which program runs in place of the job's own, as when a release lacks its virtual environment."""
    job = Job.of(config.hooks).leader
    if job is None or not job.inherit_env or (record := JobRecord.of(config)).program_directory is None:
        return ""
    name = _searched_program(job.line or "")
    cwd = job.cwd or os.path.dirname(config.path)
    if not name or programs_named(name, record.program_directory, cwd):
        return ""
    others = [] if "PATH" in ScriptEnvironment.of(job, config).env else programs_named(name, record.path or "", cwd)
    if not others:  # The preflight check reports a program that is nowhere.
        return ""
    return (
        f"the job was given with the {name} of {record.program_directory}, which has none now, so it runs {others[0]}."
        " Bring that directory back, or give the job again"
    )


def node_warnings(config: Config, environment: Mapping[str, str]) -> list[str]:
    """Return what a job lacks on a node with this environment, although it may start."""
    # The preflight check reports a missing program of the project.
    substitute = "" if project_program(config) else substitute_warning(config)
    warnings = (substitute, lost_variables_warning(config, environment))
    return [each for each in warnings if each]


def start_warnings(config: Config, environment: Mapping[str, str]) -> list[str]:
    """Return how a start in `environment` differs from the shell in which the job was given."""
    other = other_program_warning(config, environment)
    warnings = (other, substitute_warning(config), lost_variables_warning(config, environment))
    return [each for each in warnings if each]


def programs_named(name: str, path: str, cwd: str) -> list[str]:
    """Return the executable files of this name on a PATH, in its order. Relative entries start at `cwd`."""
    files = [os.path.join(cwd, directory, name) for directory in path.split(os.pathsep)]
    return [each for each in files if os.path.isfile(each) and os.access(each, os.X_OK)]
