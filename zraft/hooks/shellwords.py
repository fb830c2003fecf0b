"""Splits a command line for the shell into its simple commands, as far as that is possible without running it.

`shlex` cannot do this: it drops the quotes, and so takes ``";"`` for ``;``, and ``'$A'`` for ``$A``.
"""

import os
import re
import shlex
from collections.abc import Iterator
from typing import NamedTuple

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
_PLAIN = re.compile(r"""[^\s;&|<>()'"\\$`*?\[#~=]+""")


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


def has_pipeline(line: str) -> bool:
    """Return whether a line has the operator ``|`` outside quotes and comments."""
    return any(token["operator"] == "|" for token in _TOKEN.finditer(line))


def simple_commands(line: str) -> Iterator[SimpleCommand]:
    """Yield the simple commands of a valid line, up to its first substitution or here-document."""
    nested = _NESTED.search(line)
    line = line if nested is None else f"{line[: nested.start()]}$"  # So the word that it begins in is unknown.
    command, is_target, at = SimpleCommand([], [], ""), False, 0
    while (token := _TOKEN.match(line, at)) and token.lastgroup:
        at = token.end()
        if token["operator"]:
            yield command._replace(end=token["operator"])
            command = SimpleCommand([], [], "")
        elif token["word"] and not is_target and (command.words or token["word"] not in _PREFIXES):
            if not command.words and _ASSIGNMENT.match(token["word"]):
                command.assignments.append(token["word"])
            else:
                command.words.append(_value(token["word"]))
        is_target = bool(token["redirection"])
    yield command


def _value(word: str) -> str | None:
    if _EXPANDED.search(word.replace("\\ ", "")):
        return None
    (value,) = shlex.split(word)
    return os.path.expanduser(value) if word.startswith("~") else value
