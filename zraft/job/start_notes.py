"""The notes that ``cluster up``, ``init`` and ``join`` print if the job may not be the one that the user means.

Each public function looks for one kind of surprise, and returns its notes. A *script* is a hook, or the health check.

To *give* the job is to pass ``-- CMD``, which also saves the shell's PATH. A path is *behind a link* if it leads
through a symbolic link such as ``current``, which a deployment may switch.
"""

import os
import shlex
from collections.abc import Mapping
from pathlib import Path

from zraft.config import Config
from zraft.config.environment import read_text
from zraft.config.job.definition import Arguments, Hook, Job, Mode
from zraft.config.job.edit import JobEdit
from zraft.config.job.job_record import JobRecord
from zraft.config.loading import load_file_alone
from zraft.config.project_record import find_home
from zraft.errors import ConfigError
from zraft.job import bundled
from zraft.job.checking.job_shell import programs_named
from zraft.job.hook_names import hook_name
from zraft.job.script_env import ScriptEnvironment, cleanup_directories
from zraft.job.shell_words import code_files, simple_commands
from zraft.system.links import is_below

_SYSTEM_LINKS = ("/bin", "/sbin", "/lib", "/lib64", "/etc", "/home", "/opt", "/srv", "/tmp", "/var", "/var/run")  # noqa: S108
"""Directories that are links on some systems. No deployment switches them."""
_SYSTEM_TREES = ("/usr/bin", "/usr/sbin", "/usr/lib", "/usr/local/opt", "/opt/homebrew", "/snap", "/run/current-system")
"""Directories whose links belong to a package manager."""
_HARM = "After a switch of that link, the new release's follower hook would have to stop the old service."


def moved_program(file: Path, text: str, after: Config, edit: JobEdit, shell: Mapping[str, str]) -> list[str]:
    """Return a note if the PATH that ``-- CMD`` saves leads to another program than the PATH that it replaces.

    `text` is the configuration before the flags are saved, and `shell` the current environment.
    """
    job = edit.job_line
    leader = after.hooks.program("leader")
    if job is None or leader is None:
        return []
    before = load_file_alone(str(file), text)
    try:
        saved_path = JobRecord.of(before).path
    except ValueError:  # The record is damaged, and this very command replaces it.
        return []
    # The first word of the first command.
    name = next(iter(next(simple_commands(job.line)).words), None)
    if saved_path is None or not name or "/" in name or "PATH" in ScriptEnvironment.of(leader, after).env:
        return []
    old = programs_named(name, saved_path, job.cwd)
    new = programs_named(name, shell.get("PATH", os.defpath), job.cwd)
    # Compare the directories, since the python of each virtual environment is a link to the same program.
    if not old or not new or os.path.samefile(os.path.dirname(old[0]), os.path.dirname(new[0])):
        return []
    note = (
        f"the job now runs {new[0]} instead of {old[0]}, since this shell's PATH replaces the saved one; to go"
        " back, activate that environment, and run zraft job set -- CMD"
    )
    return [note]


def different_directories(settings: Config) -> list[str]:
    """Return a note if the user's hooks do not share a directory, so that one misses the files of another."""
    directories = {
        event: ScriptEnvironment.of(script, settings).cwd or os.path.dirname(settings.path)
        for event, script in Job.of(settings.hooks).scripts.items()
        if event != "check" and bundled.is_own(script) and script.managed is None
    }
    if len({*map(os.path.realpath, directories.values())}) <= 1:
        return []
    places = ", ".join(f"the {hook_name(event)} in {directory}" for event, directory in directories.items())
    return [f"the hooks run in different directories: {places}; if they share files, give them one with --cwd DIR"]


def scripts_behind_link(settings: Config) -> list[str]:
    """Return a warning if a deployment could make the follower hook run from another release than the leader hook.

    That happens if a hook's path leads through a symbolic link such as ``current``, which the deployment switches.
    zraft remembers the links of the working directory and of a cleanup hook's file. It applies them only to the hook's
    program and to relative paths.
    """
    job = Job.of(settings.hooks)
    cleanup_hooks = _cleanup_hooks_of_pair(job)
    for hook in cleanup_hooks:
        if warning := _command_behind_link(hook, settings):
            return [warning]
    if job.leader is None or not cleanup_hooks:
        return []
    link = _link_outside_of_directory(job.leader, settings)
    if not link or (_is_file(job.leader) and any(is_below(each, [link]) for each in cleanup_directories(settings))):
        return []
    return [_directory_warning(link)]


def refuse_follower_behind_link(file: Path, after: Config, edit: JobEdit) -> None:
    """Raise `ConfigError` if the flags give a new follower hook that would follow a switched link.

    The hook that `file` has already is not refused, so that a command which has worked can be repeated.
    """
    job = Job.of(after.hooks)
    hook = job.follower
    if "follower" not in edit.new_scripts or hook is None or hook not in _cleanup_hooks_of_pair(job):
        return
    if not (why := _command_behind_link(hook, after)):
        return
    before = load_file_alone(str(file), read_text(file, "the configuration")) if file.is_file() else None
    saved = None if before is None else Job.of(before.hooks).follower
    if saved is None or saved.command != hook.command:
        raise ConfigError(f"--follower-script: {why}, or give the hook as a file without arguments")


def _cleanup_hooks_of_pair(job: Job) -> list[Hook]:
    """Return the user's cleanup hooks, if the leader hook may start a service that only they stop."""
    if not bundled.is_own(job.leader) or bundled.job_mode(job) is Mode.SERVICE:
        return []
    return [each for each in (job.follower, job.stop) if each is not None and bundled.is_own(each)]


def _is_file(hook: Hook) -> bool:
    """Return whether a hook's code is its program, with an absolute path. The keeper resolves the links in that."""
    command = hook.command
    return isinstance(command, Arguments) and os.path.isabs(command.program) and len(code_files(command)) == 1


def _command_behind_link(hook: Hook, settings: Config) -> str:
    """Return the warning on a cleanup hook whose code is behind a link, and is an argument or in a shell line."""
    if _is_file(hook):
        return ""
    if link := _link_outside_of_directory(hook, settings):
        is_absolute = _absolute_path_behind_link(hook) is not None
        return _directory_warning(link, "write its path relative to the link, and " if is_absolute else "")
    if path := _absolute_path_behind_link(hook):
        fix = "To prevent that, write the path relative to --cwd"
        return f"a hook's command has the absolute path {path}, which leads through a link. {_HARM} {fix}"
    return ""


def _directory_warning(link: str, first_step: str = "") -> str:
    fix = f"To prevent that, {first_step}add --cwd {shlex.quote(link)}"
    return f"a hook is behind the link {link}, but its working directory is not. {_HARM} {fix}"


def _absolute_path_behind_link(hook: Hook) -> str | None:
    """Return the absolute path of a hook's code if it leads through a link, and is an argument or in a shell line."""
    files = [] if hook.command is None else code_files(hook.command)
    if not files or not os.path.isabs(files[0]) or files[0] == hook.argv[0]:
        return None
    return files[0] if _links_on_way_to(Path(files[0]).parent) else None


def _link_outside_of_directory(hook: Hook, settings: Config) -> str | None:
    """Return the last link on the way to a hook's script that is not on the way to its working directory."""
    files = [] if hook.command is None else code_files(hook.command)
    if not files:
        return None
    directory = Path(hook.cwd or os.path.dirname(settings.path))
    followed = {*map(os.path.realpath, _links_on_way_to(directory))}
    links = _links_on_way_to((directory / files[0]).parent)
    return next((os.path.normpath(each) for each in links if os.path.realpath(each) not in followed), None)


def _links_on_way_to(directory: Path) -> list[Path]:
    """Return the links in a path, the last one first, without those of the system."""
    return [
        each
        for each in (directory, *directory.parents)
        if os.path.islink(each) and str(each) not in _SYSTEM_LINKS and not is_below(str(each), _SYSTEM_TREES)
    ]


def old_project(file: Path, settings: Config) -> list[str]:
    """Return a note if the run directory was moved out of its project, while the job still runs that project's code."""
    job = Job.of(settings.hooks).leader
    if job is None or job.command is None or bundled.is_default(job):
        return []
    real = Path(os.path.realpath(file.parent))
    # `home` is the place of the run directory in its project, and `record` names that project.
    home, record = find_home(real, file.parent if file.parent.is_symlink() else real)
    if home is None or record is None or Path(os.path.realpath(home)) == real:
        return []
    if not Path(job.cwd or job.command.program).is_relative_to(record.project):
        return []
    note = (
        f"the run directory has moved to {real}, but the job still runs the code in {record.project}; to run other"
        " code, go to its directory, and give the job again with zraft job set"
    )
    return [note]
