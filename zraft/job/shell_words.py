"""Splits a command line for the shell into its simple commands, as far as that is possible without running it.

`shlex` cannot do this: it drops the quotes, and so takes ``";"`` for ``;``, and ``'$A'`` for ``$A``.

`_TOKEN` does the splitting. Each match is a comment, a redirection, an operator or a word, in the group of that name,
and the other groups are None. The last match is the empty end of the line. An *exec line* is a result of `exec_line`.
"""

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import dropwhile, takewhile
from typing import NamedTuple

from zraft.config.job.definition import Command, ShellLine

_TOKEN = re.compile(
    r"""(?:[ \t]|\\\n)*+
    (?: (?P<comment>\#.*)
      | (?P<redirection>[0-9]*+(?:>>|>[&|]?|<[&>]?))
      | (?P<operator>&&|\|\||[;&|()\n])
      | (?P<word>(?:'[^']*+'?|"(?:\\[\s\S]|[^"\\])*+"?|\\[\s\S]|[^ \t\n;&|<>()'"\\])++)
      | \Z )""",
    re.VERBOSE,
)
_NESTED = re.compile(r"\$\(|`|\$\{(?!\w+\})|<<")
"""Where substitutions and here-documents begin, which have a grammar of their own."""
_EXPANDED = re.compile(r"[$*?\\\r]|\[.*\]")
"""What makes the value of a word unknown, also within quotes. `shlex` would split at a carriage return."""
_ASSIGNMENT = re.compile(r"[A-Za-z_]\w*=")
_PREFIXES = ("!", "{", "}", "if", "then", "elif", "else", "fi", "while", "until", "do", "done", "exec", "env", "nohup")
"""Words that may stand before a program, and are left out."""
_VARIABLE = re.compile(r"\$\{?([A-Za-z_]\w*)")
"""A use of a variable, such as ``$NAME`` or ``${NAME}``."""
_LITERAL = re.compile(r"""\\.|'[^']*+'|(?P<double>"(?:\\.|[^"\\])*+")""")
"""An escaped character, or a quoted text."""
_SETTING = re.compile(r"(?<![\w-])(?:(\w++)=(?![^ ]*\$\{?\1\b)|for (\w+)|read ([\w -]+))")
"""What sets a variable: an assignment that does not read the same variable, ``for``, or ``read``."""
_INNER_LINE = re.compile(r"""\bsh -[a-z]*c '((?:[^']|'"'"')*+)'""")
"""The line in ``sh -c '...'``."""
_PLAIN = re.compile(r"""[^\s;&|<>()'"\\$`*?\[#~=]+""")
"""A word without any character that is special to the shell."""
_INTERPRETER = re.compile(r"(python|pypy|ruby|perl|php)[0-9.]*|(ba|da|z)?sh|node")
_SWITCH = re.compile(r"-[uBOvwx]+")
"""Options that take no value in any interpreter, and leave its first operand a file."""
_WRAPPERS = {
    "stdbuf": re.compile(r"(-[ioe] ?\w+ )+"),
    "timeout": re.compile(r"[0-9.]+[smhd]? "),
    "nice": re.compile(r"(-n ?-?[0-9]+ )?"),
}
"""Programs that run another one, with the usual forms of the words before that one."""
_LONG_OPTION = re.compile(r"""(?<![^\s'"])--\w[\w.-]*=""")
"""The start of ``--port=80``. Any other equals sign may belong to an assignment."""
_UNCLEAR_END = re.compile(rf"{_NESTED.pattern}|\\|=\(")
"""What lets a value go on beyond its word: a substitution, a here-document, an escaped quote or an array."""
HIDDEN = "***"


class SimpleCommand(NamedTuple):
    """A program with its arguments, without redirections."""

    assignments: list[str]
    """The words before the program that set variables, as typed."""
    words: list[str | None]
    """The other words without their quotes; None for one whose value only the running shell knows."""
    end: str
    """The operator after it, such as ``|``; empty for the last one."""


def is_plain_word(text: str) -> bool:
    """Return whether the shell would take a text for one word, and leave it as it is."""
    return bool(_PLAIN.fullmatch(text))


def exec_line(words: Sequence[str]) -> str:
    """Return a shell line that execs a program with exactly these words; empty if they name no program.

    As in a Procfile, assignments and ``exec`` may come first.
    """
    assignments = [word.partition("=") for word in takewhile(_ASSIGNMENT.match, words)]
    command = [*dropwhile(lambda word: word == "exec", words[len(assignments) :])]
    if not command or not command[0]:
        return ""
    settings = [f"{name}={shlex.quote(value)}" for name, _, value in assignments]
    env = ["env", *settings] if settings else []
    return " ".join(["exec", *env, shlex.join(command)])


def words_of_exec_line(line: str) -> list[str]:
    """Return the program and the arguments of a result of `exec_line`; empty for any other line."""
    try:
        words = shlex.split(line)[1:]
    except ValueError:  # An open quote.
        return []
    # Check that `exec_line` gives this very line again. A leading "env" is either the user's, or was added by it.
    possible_inputs = [words, words[1:]] if words[:1] == ["env"] else [words]
    return words if line in map(exec_line, possible_inputs) else []


def only_program(line: str) -> tuple[int, str] | None:
    """Return the position and the name of the program if a line is one simple command; else None.

    The name is empty if only the running shell knows it.
    """
    tokens = [*_TOKEN.finditer(line.rstrip())]
    # The first token after the assignments. There always is one, since the end of the line matches too.
    first = next(each for each in tokens if not _ASSIGNMENT.match(each["word"] or ""))
    if any(each["operator"] for each in tokens) or not first["word"] or _NESTED.search(line[: first.end()]):
        return None
    with suppress(ValueError):  # An open quote, which the check of the syntax reports.
        return first.start("word"), _value(first["word"]) or ""
    return None


def has_bash_redirection(line: str) -> bool:
    """Return whether ``&>`` occurs outside quotes in a line, or in the inner line of its ``sh -c '...'``."""
    # In an inner line, the five characters '"'"' stand for one single quote.
    lines = [line, *(each.replace("""'"'"'""", "'") for each in _INNER_LINE.findall(line))]
    return any(
        token["operator"] == "&" and each.startswith(">", token.end())
        for each in lines
        for token in _TOKEN.finditer(each)
    )


def variables_read(line: str) -> dict[str, bool]:
    """Return the variables that a line reads and does not set.

    The value is True if this shell expands the variable, and False if it is only passed on, as in single quotes.
    """
    words = " ".join(token["word"] or ";" for token in _TOKEN.finditer(line))
    # This shell expands what is left without escaped characters and single quotes; double quotes protect nothing.
    expanded = {*_VARIABLE.findall(_LITERAL.sub(lambda found: re.sub(r"\\.", "", found["double"] or " "), words))}
    # Each match has one group that is not empty. That of `read` may have several names.
    set_by_line = {name for found in _SETTING.findall(words) for name in "".join(found).split()}
    return {name: name in expanded for name in _VARIABLE.findall(words) if name not in set_by_line}


def has_pipeline(line: str) -> bool:
    """Return whether a line has the operator ``|`` outside quotes and comments."""
    return any(token["operator"] == "|" for token in _TOKEN.finditer(line))


def without_values(line: str) -> str | None:
    """Return a line with `HIDDEN` for the values of its assignments; None if it is unclear where one of them ends.

    Programs such as ``sudo`` and ``docker run -e`` take assignments as arguments, so their position does not matter.
    A word that may have an assignment inside it, such as the text of ``sh -c``, is hidden as a whole.
    """
    if _may_assign(line) and _UNCLEAR_END.search(line) and not words_of_exec_line(line):
        return None
    return _TOKEN.sub(_without_value, line)


def simple_commands(line: str) -> Iterator[SimpleCommand]:
    """Yield the simple commands of a valid line, up to its first substitution or here-document."""
    nested = _NESTED.search(line)
    # Cut the line where its grammar gets too hard.
    line = line if nested is None else f"{line[: nested.start()]}$"  # The $ makes the cut word unknown.
    command = SimpleCommand([], [], "")
    is_redirection_target = False
    at = 0
    while (token := _TOKEN.match(line, at)) and token.lastgroup:  # At the end of the line, no group matches.
        at = token.end()
        if token["operator"]:
            yield command._replace(end=token["operator"])
            command = SimpleCommand([], [], "")
        elif token["word"] and not is_redirection_target and (command.words or token["word"] not in _PREFIXES):
            if not command.words and _ASSIGNMENT.match(token["word"]):
                command.assignments.append(token["word"])
            else:
                command.words.append(_value(token["word"]))
        is_redirection_target = bool(token["redirection"])
    yield command


def wrapped_command(program: str, arguments: Sequence[str | None]) -> list[str | None]:
    """Return the command that a wrapper such as ``timeout 60`` runs; empty for other programs, or unusual options."""
    if program not in _WRAPPERS:
        return []
    # One blank follows each word, so the blanks in a match count the wrapper's own arguments. A "$" stands for a word
    # that is unknown, is empty or has a blank, and matches no pattern.
    words = "".join(f"{each} " if each and " " not in each else "$ " for each in arguments)
    found = _WRAPPERS[program].match(words)
    if not found:
        return []
    inner = [*arguments[found[0].count(" ") :]]
    has_other_option = inner and (inner[0] or "").startswith("-")
    return [] if has_other_option else inner


def is_interpreter(program: str) -> bool:
    """Return whether a program, such as ``python3``, runs the file that its first operand names."""
    return bool(_INTERPRETER.fullmatch(os.path.basename(program)))


def script_operand(arguments: Sequence[str | None]) -> str:
    """Return the file that an interpreter with these arguments runs; empty if there is none, or it is not known."""
    operand = next((each for each in arguments if each is None or not _SWITCH.fullmatch(each)), None)
    return "" if not operand or operand[0] in "-+" else operand


def code_files(command: Command) -> list[str]:
    """Return the program of a command, preceded by the file that it runs if it is an interpreter."""
    words: list[str | None] = [command.program, *command.arguments]
    try:
        if isinstance(command, ShellLine):
            words = next(simple_commands(command.line)).words
    except ValueError:  # An open quote.
        return []
    if not words or not (program := words[0]):
        return []
    operand = script_operand(words[1:]) if is_interpreter(program) else ""
    return [operand, program] if operand else [program]


def chain_of(line: str) -> list[SimpleCommand]:
    """Return the commands of a line that fails if any of them does, as ``cd app && ./run``; empty for other lines."""
    if words := words_of_exec_line(line):  # Its arguments are quoted, whatever they look like.
        settings = [*takewhile(_ASSIGNMENT.match, words[1:])] if words[0] == "env" else []
        program_at = len(settings) + 1 if settings else 0  # After "env" and its assignments.
        return [SimpleCommand(settings, [*words[program_at:]], "")]
    tokens = [*_TOKEN.finditer(line.strip())]
    if _NESTED.search(line) or any(each["word"] == "!" or each["operator"] not in (None, "&&") for each in tokens):
        return []
    try:
        return [*simple_commands(line.strip())]
    except ValueError:  # An open quote.
        return []


def _may_assign(text: str) -> bool:
    """Return whether a text has an equals sign that is not that of a long option."""
    return "=" in _LONG_OPTION.sub("", text)


def _without_value(token: re.Match[str]) -> str:
    """Return a token with `HIDDEN` for the value that it may assign. The name of a plain assignment stays."""
    text = token["word"] or token["comment"] or ""
    if not _may_assign(text):
        return token[0]
    space = token[0].removesuffix(text)
    assignment = _ASSIGNMENT.match(text)
    name = assignment[0] if assignment else ""
    return f"{space}{name}{HIDDEN}"


def _value(word: str) -> str | None:
    """Return a word without its quotes; None if only the running shell knows its value."""
    if _EXPANDED.search(word.replace("\\ ", "")):
        return None
    (value,) = shlex.split(word)
    return os.path.expanduser(value) if word.startswith("~") else value
