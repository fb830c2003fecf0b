"""Warns of a health check that searches the command lines of processes, if it would find one of zraft's own.

A check such as ``pgrep -f job.py`` should fail when the job is gone. But the words of the job and of the check are also
in the command line of a ``zraft cluster up`` in the foreground. The check finds that, and passes for ever.
"""

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import takewhile

from zraft.config import Config
from zraft.config.job.definition import Check, Job
from zraft.errors import ConfigError

_THIS_COMMAND = "this command"
_SEARCHERS = ("pgrep", "pkill")
_FULL = re.compile(r"--full|-[a-z]*f[a-z]*")
"""The option with which pgrep and pkill search whole command lines."""
_EXACT = re.compile(r"--exact|-[a-z]*x[a-z]*")
_END = re.compile(r"[;&|<>()`]+")
"""A shell operator, which ends the arguments of a command."""
_DESCRIPTOR = re.compile(r"(?<=\s)[0-9](?=[<>])")
"""The number in a redirection such as ``2>``, which is no argument."""
_SEARCHED_BYTES = 1 << 14


def search_warnings(config: Config, own_line: Sequence[str] = (), flag: str = "") -> list[str]:
    """Return a warning if the check would find a process of zraft.

    `own_line` is the command line of this process if it keeps running, or waits for the job. `flag` is the flag that
    gives the check, if any.

    Raises
    ------
    ConfigError
        The check of a flag would find `own_line`, and no option of pgrep can exclude that.
    """
    job = Job.of(config.hooks)
    if job.check is None:
        return []
    lines = {" ".join(own_line): _THIS_COMMAND, f"zraft node run --config {config.path}": "a node"}
    if job.leader is not None and job.floating_ips is not None:
        lines[" ".join(job.leader.argv)] = "the holder of the floating IP"
    for program, (*option_values, pattern) in _searches(_text_of(job.check)):
        for line, whose in lines.items():
            if line and _matches(pattern, line):
                option = flag or config.origins.get("hooks.check", "hooks.check")
                text = (
                    f"{option}: {program} -f also finds the command line of {whose}, so the check cannot fail while"
                    f" that runs; begin the pattern with ^ and the job's program, or use {program} -x NAME"
                )
                if flag and whose == _THIS_COMMAND and not option_values:
                    raise ConfigError(text)
                return [text]
    return []


def _text_of(check: Check) -> str:
    """Return the lines for the shell that a check runs, as far as they can be read."""
    if check.line is not None:
        return check.line
    with suppress(OSError), open(check.program, "rb") as file:  # The check of the scripts reports such a file.
        if (start := file.read(_SEARCHED_BYTES)).startswith(b"#!"):
            return os.fsdecode(start)
    return str(check)


def _searches(text: str) -> Iterator[tuple[str, list[str]]]:
    """Yield the program and the operands of each ``pgrep -f`` or ``pkill -f`` in a text for the shell."""
    for line in text.splitlines():
        words = _words(line)
        for at, word in enumerate(words):
            if at and words[at - 1] == "-c":  # The text of sh -c.
                yield from _searches(word)
            if (program := os.path.basename(word).lstrip("`")) not in _SEARCHERS:
                continue
            arguments = [*takewhile(lambda each: not _END.fullmatch(each), words[at + 1 :])]
            operands = [each for each in arguments if not each.startswith("-")]
            if operands and any(map(_FULL.fullmatch, arguments)) and not any(map(_EXACT.fullmatch, arguments)):
                yield program, [each.rstrip("`") for each in operands]


def _words(line: str) -> list[str]:
    """Split a line. Unlike `shell_words`, this keeps the text of a word with ``*`` or ``[``, as a pattern has them."""
    lexer = shlex.shlex(_DESCRIPTOR.sub("", line), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    try:
        return [*lexer]
    except ValueError:  # A quote goes on in the next line.
        return []


def _matches(pattern: str, line: str) -> bool:
    if "[[" in pattern:  # Python reads a class such as [[:space:]] in another way.
        return False
    try:
        return re.search(pattern, line) is not None
    except re.error:
        return False
