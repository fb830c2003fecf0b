"""What displays call the job: its whole command, the command without its variables' values, or its program."""

from zraft.config.job.definition import SHELL, Script
from zraft.job.shell_words import chain_of, without_values
from zraft.text import one_line


def command_text(script: Script) -> str:
    """Return the command of a script as one would type it. It may hold secrets."""
    return one_line(str(script).removeprefix("exec "))


def arguments_text(script: Script) -> str:
    """Return the command of a script without the values of its assignments; empty if they cannot be told apart."""
    line = without_values(str(script)) or ""
    return one_line(line.removeprefix("exec "))


def program_text(script: Script) -> str:
    """Return only the program of a command, for readers who may not see its arguments and variables."""
    if script.managed is not None:
        return one_line(script.managed)
    program = script.program if script.command is None else script.command.program
    commands = chain_of(script.line) if script.line else []
    if len(commands) == 1 and commands[0].words:
        first = commands[0].words[0]
        if first and not first.startswith("-") and "=" not in first:  # Those are arguments of env.
            program = first
    is_shell_text = program == SHELL[0] or "=" in program
    return "a shell command" if is_shell_text else one_line(program)
