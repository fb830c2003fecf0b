"""The user, the working directory and the variables with which a script runs: a hook, or the health check."""

import json
import os
import pwd
import sys
from collections.abc import Mapping
from typing import Any, NamedTuple

from zraft.config.environment import PREFIX, read_env_file
from zraft.config.job.definition import Arguments, Check, Hook, Job, Script
from zraft.config.job.job_record import JobRecord, project_entries
from zraft.config.schema import Config, HookCheck, HookProgram, scripts_of
from zraft.errors import ConfigError
from zraft.floating_ip.command_line import ON_PATH
from zraft.job import bundled
from zraft.job.checking.permissions import steps_to
from zraft.system.disk import has_acl
from zraft.system.links import PROJECT_PATH, cleanup_variables, is_below
from zraft.system.process_tree import SHELLS
lazy from zraft.job.shell_words import words_of_exec_line

ENV_FILE_BYTES_MAX = 1 << 16
"""The size limit for the variables in an `env_file`. Each order to the guard carries them."""
INHERITED_BYTES_MAX = 1 << 18
"""The size limit for inherited variables, as JSON."""
SAFE_PATH = {"PYTHONSAFEPATH": "set-by-zraft"}
"""The variable that zraft sets for its own processes. Python takes any value; this one marks it as not for the job."""
SHIM_DIRECTORY = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "hooks", "bin")
"""A directory for PATH with only zraft's programs. A virtual environment's ``bin`` would also add its ``python``."""
_LINE = "_ZRAFT_LINE"
_SHELL_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Where a shell searches without a PATH."""


class Account(NamedTuple):
    """A user account that runs a script."""

    name: str
    uid: int
    gid: int
    groups: tuple[int, ...]
    home: str

    @property
    def environment(self) -> dict[str, str]:
        """Variables that name the user. Otherwise the script would get the home directory of another user."""
        return {"HOME": self.home, "USER": self.name, "LOGNAME": self.name}

    def obstacles(self, path: str, right: int = os.X_OK) -> list[str]:
        """Return the directories on the way to `path` that the user cannot enter, and the file if `right` is denied.

        Checks only modes; access control lists may permit more.
        """
        steps = steps_to(path) if os.path.exists(path) else ()
        return [step for step in steps if not self._may(os.stat(step), os.X_OK if os.path.isdir(step) else right)]

    def _may(self, info: os.stat_result, right: int) -> bool:
        """Return whether the mode of a file gives this user a right, by its bits for owner, group or others."""
        if info.st_uid == self.uid:
            shift = 6
        else:
            shift = 3 if info.st_gid in (self.gid, *self.groups) else 0
        return bool(info.st_mode >> shift & right)


def account_of(name: str | None) -> Account | None:
    """Return the account that a script runs as; None for the user of this process.

    Raises
    ------
    ValueError
        The user does not exist, or this process may not change to it. The message says what to do.
    """
    if name is None:
        return None
    try:
        found = pwd.getpwnam(name)
    except KeyError:
        raise ValueError(f"user: this host has no user {name!r}; correct the name, or create the user") from None
    if found.pw_uid == os.geteuid():
        return None
    if os.geteuid() != 0:
        raise ValueError(
            f"user: only root can run a script as {name}; run the node as root or as {name}, or remove the option"
        )
    groups = tuple(sorted(os.getgrouplist(name, found.pw_gid)))
    return Account(name, found.pw_uid, found.pw_gid, groups, found.pw_dir)


class ScriptEnvironment(NamedTuple):
    """The user, working directory and environment variables of a script."""

    account: Account | None
    cwd: str | None
    """The script's working directory; None for the directory of the configuration."""
    env: dict[str, str]
    path_env: dict[str, str]
    """The variables that put ``zraft`` on the script's PATH; they override `env`."""

    @classmethod
    def of(cls, program: Hook | Check | HookProgram | HookCheck, config: Config) -> ScriptEnvironment:
        """Look up the user, and read the `env_file`; raise ValueError, with the key and the fix, if that fails."""
        account = account_of(program.user)
        saved_path = JobRecord.of(config).path if program.inherit_env else None
        if program.inherit_env and len(json.dumps(inherited(os.environ))) > INHERITED_BYTES_MAX:
            raise ValueError(f"inherit_env: the environment has over {INHERITED_BYTES_MAX >> 10} KiB; unset a part")
        cwd = program.cwd
        # If the script's user cannot enter the default directory, and no access control list may allow it, use "/".
        if (
            cwd is None
            and account is not None
            and not all(map(has_acl, account.obstacles(os.path.dirname(config.path))))
        ):
            cwd = "/"  # As under systemd. A run directory is closed to other users.
        env = ({} if account is None else account.environment) | _read(program.env_file) | program.env
        path_env = _path_env(env.get("PATH", saved_path or os.environ.get("PATH")))
        # The keeper resolves the links in the project's entries of PATH. Name those that the directory does not cover.
        if saved_path and (
            outside_cwd := [each for each in project_entries(config) if not is_below(each, [cwd or ""])]
        ):
            path_env[PROJECT_PATH] = os.pathsep.join(outside_cwd)
        if isinstance(program, Check | HookCheck):  # A hook gets these with each order.
            path_env |= cleanup_variables(cleanup_directories(config))
        return cls(account, cwd, env, path_env)

    @property
    def user(self) -> dict[str, Any] | None:
        """The user in the form of `zraft.hooks.guard.protocol`."""
        account = self.account
        return None if account is None else {"uid": account.uid, "gid": account.gid, "groups": list(account.groups)}


def cleanup_directories(config: Config) -> tuple[str, ...]:
    """Return the directories of the user's follower and stop hooks, for those that are files with an absolute path."""
    job = Job.of(config.hooks)
    commands = [each.command for each in (job.follower, job.stop) if each and bundled.is_own(each) and not each.managed]
    programs = [each.program for each in commands if isinstance(each, Arguments)]
    return tuple(os.path.dirname(each) for each in programs if os.path.isabs(each))


def inherited(of_node: Mapping[str, str]) -> dict[str, str]:
    """Return what `inherit_env` passes on: all but zraft's own variables, and the node's socket to systemd."""
    return {
        name: text
        for name, text in of_node.items()
        if not name.startswith((PREFIX, f"_{PREFIX}"))
        and name not in ("", "NOTIFY_SOCKET")
        and SAFE_PATH.get(name) != text  # PYTHONSAFEPATH is passed on only if the user has set it.
    }


def with_all_variables(argv: list[str], env: dict[str, str], cwd: str) -> tuple[list[str], dict[str, str]]:
    """Return a command line and its variables, changed if necessary so that the program gets every variable.

    A job is saved as a line for ``/bin/sh``, but dash drops variables with names such as ``spring.profiles.active``.
    If there are any, a line that only execs one program is therefore started by ``env``, without the shell.
    """
    if all(name.isascii() and name.isidentifier() for name in env):
        return argv, env
    script = Script.parse(argv)
    words = words_of_exec_line(script.line or "")
    if not words or "=" in words[0]:  # env would take such a program for a variable.
        return argv, env
    # ON_PATH[0] is /usr/bin/env.
    without_shell = Script(Arguments(ON_PATH[0], ("--", *words)), script.floating_ips)
    return [*without_shell.argv], env | {"PWD": cwd}  # The shell would have set that.


def with_hidden_line(argv: list[str], env: dict[str, str]) -> tuple[list[str], dict[str, str]]:
    """Return a command line and its variables, with the line of ``sh -c LINE`` moved into a variable.

    Otherwise a line such as ``pgrep -f shopd || exit 1`` would find its own shell. ``$0`` and ``$@`` stay as they are.
    """
    match argv:
        case [shell, "-c", line, *parameters] if os.path.basename(shell) in SHELLS and not line.startswith(("-", "+")):
            return [shell, "-c", f'eval "${_LINE}"', *parameters], env | {_LINE: line}
    return argv, env


def _path_env(path: str | None) -> dict[str, str]:
    """Return the variables that put the programs of this zraft at the end of a PATH."""
    return {"PATH": f"{path or _SHELL_PATH}{os.pathsep}{SHIM_DIRECTORY}", "_ZRAFT_PYTHON": sys.executable}


def env_files(config: Config) -> list[str]:
    """Return each `env_file` of the scripts once."""
    return sorted({script.env_file for script in scripts_of(config.hooks).values() if script.env_file})


def env_file_warnings(env_file: str) -> list[str]:
    """Return why a node would not start with this file, or else its continued lines; without any of its values."""
    continued: list[str] = []
    try:
        _read(env_file, continued)
    except ValueError as error:
        return [f"{error}. Repair the file before any restart: the node does not start without it"]
    return [f"env_file: {each}. Then run zraft job restart" for each in continued]


def _read(env_file: str | None, continued: list[str] | None = None) -> dict[str, str]:
    try:
        variables = {} if env_file is None else read_env_file(env_file, once=False, continued=continued)
    except ConfigError as error:
        raise ValueError(f"env_file: {error.mistakes[0]}") from error
    for name, value in variables.items():
        if name.startswith(PREFIX):
            raise ValueError(
                f"env_file: {env_file}: {name} must not start with {PREFIX}: zraft sets these variables itself"
            )
        if "\0" in value:
            raise ValueError(f"env_file: {env_file}: {name} has a zero byte; remove it")
    if sum(len(f"{name}={value}".encode()) for name, value in variables.items()) > ENV_FILE_BYTES_MAX:
        raise ValueError(
            f"env_file: {env_file}: has over {ENV_FILE_BYTES_MAX >> 10} KiB of variables; pass a path instead"
        )
    return variables
