"""Checks the hooks and health checks that are shell lines, so that a typo shows at the start and not at a failover.

Nothing of a command is run. So the check follows a line only as far as it can know the directory and the PATH, and
skips words with variables or patterns. A node refuses to start only if the shell is missing (`start_check`).
While it runs, `preflight` checks what is certain.
"""

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from zraft.config import Config
from zraft.config.job.definition import SHELL, Check, Hook, Job
from zraft.job.checking.permissions import Flaw, describe, flaws_of, has_no_modes
from zraft.job.checking.start_check import start_error
from zraft.job.script_env import ScriptEnvironment
from zraft.job.shell_words import (
    SimpleCommand,
    has_bash_redirection,
    is_interpreter,
    only_program,
    script_operand,
    simple_commands,
    wrapped_command,
)
from zraft.system.modes import lacks_modes

_LOOK_UP = 'command -v -- "$0"'
"""Makes the shell print what a name stands for. Only the path of a program has a slash."""
_OPAQUE = (".", "eval", "alias", "case", "command", "type", "which", "hash", "[", "test")
"""The check stops at these commands: a later program may be found in another way, or may be missing on purpose."""
_WITHOUT_EFFECT = (":", "cd", "date", "echo", "export", "for", "printf", "set", "sleep", "trap", "true", "umask")
"""Without a redirection, these create no file for a later command."""


def check_commands(config: Config, flags: Mapping[str, str] = frozendict()) -> tuple[list[str], list[str]]:
    """Return the errors and the warnings for the command lines of a configuration that has passed `check_hooks`.

    `flags` has the flag that gives a command, by event. Only such a command can have errors: one in a file may be
    meant for programs that are installed later.
    """
    errors: list[str] = []
    warnings: list[str] = []
    for event, script in Job.of(config.hooks).scripts.items():
        if (line := script.line) is not None:
            walk = _Walk(script, config)
            walk.follow(line)
            option = flags.get(event) or config.origins.get(f"hooks.{event}", f"hooks.{event}")
            first_mistake = [f"{option}: {each}" for each in walk.mistakes[:1]]
            if event in flags:
                errors += first_mistake
            else:
                warnings += first_mistake
            warnings += [f"{option}: {each}" for each in walk.doubts]
            if walk.flaws and config.hooks.check_permissions and not _is_covered_by_data_warning(walk.flaws, config):
                warnings.append(f"{option}: {describe(walk.flaws)}")
    return errors, warnings


def _is_covered_by_data_warning(flaws: Sequence[Flaw], config: Config) -> bool:
    """Return whether the start already warns that the data is on a file system without modes, as these files are."""
    data = Path(config.storage.directory)
    # The data directory may not exist yet, so its nearest existing ancestor is tested.
    return has_no_modes(flaws) and lacks_modes(next(filter(os.path.exists, (data, *data.parents))))


def with_exec(line: str) -> str:
    """Return a line with ``exec`` if it is one external program, so that `with_all_variables` can skip the shell."""
    if (found := only_program(line)) is None:
        return line
    at, name = found
    is_external = "/" in _ask_shell(".", os.environ.get("PATH", os.defpath), "-c", _LOOK_UP, name).stdout
    return f"{line[:at]}exec {line[at:]}" if is_external else line


def _ask_shell(cwd: str, path: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(  # noqa: S603 - the shell only parses the line, or looks a name up
        [SHELL[0], *arguments],
        cwd=cwd if os.access(cwd, os.X_OK) else "/",
        env={"PATH": path},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )


class _Walk:
    """Goes through one command line, with the directory and the PATH that the shell will have."""

    def __init__(self, script: Hook | Check, config: Config) -> None:
        found = ScriptEnvironment.of(script, config)
        self._cwd = found.cwd or os.path.dirname(config.path) or "/"
        self._path = found.path_env["PATH"]
        script_user = [found.account.uid] if found.account else []
        self._trusted = (0, os.geteuid(), *script_user)
        """The users that may own the files: root, the user of the node, and that of the script."""
        self._may_create = False
        """Whether an earlier program of the line may create the files of a later one."""
        self.mistakes: list[str] = []
        """What is certain to make the line fail."""
        self.doubts: list[str] = []
        """What may make it fail."""
        self.flaws: list[Flaw] = []
        """How other users could replace the files that the line runs."""

    def follow(self, line: str) -> None:
        """Check the syntax of a line, and then its commands, as far as they can be followed."""
        if (parsed := self._ask_shell("-n", "-c", line)).returncode:
            why = parsed.stderr.strip().removeprefix(f"{SHELL[0]}: ")
            self.mistakes.append(f"{line}: is no file, and no command for {SHELL[0]}: line {why}")
            return
        if has_bash_redirection(line) and self._ask_shell("-c", '[ "$BASH_VERSION" ]').returncode:
            self.doubts.append(
                f"&> is for bash; {SHELL[0]} may run the command in the background, and exit with 0; write >FILE 2>&1"
            )
        for command in simple_commands(line):
            if not self._step(command, line):
                return

    def _step(self, command: SimpleCommand, line: str) -> bool:
        """Check one command; return whether the next one can be checked too."""
        words = command.words
        settings = [*command.assignments]
        if words and words[0] == "export":
            settings += [word or "PATH=" for word in words]  # A word with an unknown value may set PATH.
        if any(each.startswith("PATH=") for each in settings) or (words and command.end == "("):
            return False  # A word before "(" begins the definition of a function.
        if not words:
            return command.end != ")"
        name, *arguments = words
        if name == "." and arguments and "/" in (arguments[0] or ""):
            self._check_operand("the shell", arguments)
        if name is None or name in _OPAQUE or name.startswith("-"):
            return False
        if name == "cd":
            return self._change_directory(arguments) and command.end in ("&&", "||", ";", "\n")
        self._check_program(name, line)
        while (inner := wrapped_command(name, arguments)) and inner[0]:
            name = inner[0]
            arguments = inner[1:]
            self._check_program(name, line)
        if is_interpreter(name):
            self._check_operand(name, arguments)
        # The programs of a pipeline start together, so one cannot prepare a file for the next.
        if command.end != "|" and (name not in _WITHOUT_EFFECT or ">" in line):
            self._may_create = True
        return command.end != ")"  # A subshell may have changed the directory.

    def _change_directory(self, arguments: Sequence[str | None]) -> bool:
        """Follow a ``cd``; return whether the new directory is known, and exists."""
        if len(arguments) != 1 or not arguments[0] or arguments[0].startswith("-"):
            return False
        self._cwd = self._absolute(arguments[0])
        if not os.path.isdir(self._cwd):
            self._note_missing(f"cd {arguments[0]}: there is no directory {self._cwd}")
        return os.path.isdir(self._cwd)

    def _check_program(self, name: str, line: str) -> None:
        """Check that a program is on the PATH, or that its file can be run and is safe from other users."""
        if "/" not in name:
            if not self._is_known(name):
                no_file = "there is no such file, and " if name == line else ""
                self.mistakes.append(f"{name}: {no_file}no such program is on the PATH; {self._advice(name)}")
        elif not os.path.exists(path := self._absolute(name)):
            self._note_missing(f"{path}: there is no such file")
        elif why := start_error(path, through_shell=True):
            self._note_missing(f"{path}: {why}", fix="")
        else:
            self.flaws += flaws_of(path, self._trusted)

    def _advice(self, program: str) -> str:
        if program == "source":
            return f"{SHELL[0]} calls that command . (a dot); for a virtual environment, just name its bin/python"
        if "$" in self._path:
            return "the PATH of the script has a $, but variables in an env_file are not expanded; write it out"
        if os.path.isfile(self._absolute(program)):
            return f"for the file in {self._cwd}, write ./{program}"
        return "correct the name, or install the program"

    def _check_operand(self, interpreter: str, arguments: Sequence[str | None]) -> None:
        """Check the file that an interpreter is to run."""
        if not (operand := script_operand(arguments)):
            return
        path = self._absolute(operand)
        name = os.path.basename(interpreter)
        if os.path.exists(path):
            self.flaws += flaws_of(path, self._trusted)
        elif name == "node" and not os.path.splitext(operand)[1]:
            return  # Node.js tries several suffixes, and has commands of its own.
        elif name != "bash" or "/" in operand or not self._is_known(operand):
            self._note_missing(f"{path}: there is no such file for {name}")  # Only bash also searches the PATH.

    def _note_missing(self, what: str, fix: str = "; correct the command") -> None:
        """Record a missing file: as a mistake, or as a doubt if an earlier command may create it."""
        if self._may_create:
            self.doubts.append(f"{what}; the script fails unless its earlier commands change that")
        else:
            self.mistakes.append(what + fix)

    def _absolute(self, path: str) -> str:
        whole = Path(self._cwd, path)
        return os.path.realpath(whole) if ".." in whole.parts else str(whole)

    def _is_known(self, name: str) -> bool:
        """Return whether a name is a command of the shell, or a program on the PATH."""
        return not self._ask_shell("-c", _LOOK_UP, name).returncode

    def _ask_shell(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return _ask_shell(self._cwd, self._path, *arguments)
