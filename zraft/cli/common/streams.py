"""The standard streams of a command: their setup, and the printing of notes, errors and wrapped text.

Standard output either takes all that is written, or keeps the error, so that the command can report it at its end.
"""

import io
import os
import re
import select
import shutil
import sys
from contextlib import suppress
from typing import TextIO
lazy from textwrap import fill

from zraft.named_files import WholeOutput
from zraft.system import journal
from zraft.text import several_lines

reader_wait_s: float | None = None
"""How long `say` waits for the reader of standard error; None for no limit."""
wraps_messages = False
"""Whether notes and errors are wrapped at words on a terminal."""
_COLUMNS_MIN = 40
_COMMAND = r"\bRun: .*|(?:(?<=[:;] )|(?<=\b(?:or|is) )|(?<=\b(?:[Rr]un|see) ))zraft [a-z].*?(?=[:;,.] |$)"
"""A command to copy: all that follows ``Run:``, or one of zraft that a text introduces, to the end of its clause."""
_GLUE = "\0"
"""Stands for a space at which no line may end."""


class Messages(io.TextIOWrapper):
    """Standard error. A message may quote arguments, keys and files, so control characters in it are escaped."""

    def write(self, text: str) -> int:
        """Write `text`. Only a message begins with the name of the program; a progress bar needs its escape codes."""
        super().write(several_lines(text) if text.startswith("zraft: ") else text)
        return len(text)


def prepare() -> WholeOutput:
    """Set up the standard streams; return the raw file behind standard output, which records a failed write."""
    for descriptor in range(3):
        try:
            os.fstat(descriptor)
        except OSError:  # It was closed at the start, so the first socket or file would get its number.
            os.open(os.devnull, os.O_RDWR)  # This takes the lowest free number, which is that one.
    output = WholeOutput(1, "w", closefd=False)
    if sys.stdout is sys.__stdout__:  # A stream that the caller has replaced stays as it is.
        is_unbuffered = getattr(sys.stdout, "write_through", False)
        sys.stdout = io.TextIOWrapper(
            output if is_unbuffered else io.BufferedWriter(output),
            encoding=getattr(sys.stdout, "encoding", None),
            errors="backslashreplace",  # A terminal or cron job without UTF-8 must not cut a command short.
            line_buffering=output.isatty(),
            write_through=is_unbuffered,
        )
    if sys.stderr is sys.__stderr__:
        encoding = getattr(sys.stderr, "encoding", None)
        raw_stderr = open(2, "wb", closefd=False)  # noqa: SIM115 - stays open
        sys.stderr = Messages(raw_stderr, encoding, errors="backslashreplace", line_buffering=True)
    return output


def say(text: str) -> None:
    """Print the lines of a message to standard error."""
    with suppress(OSError):  # If standard error cannot be written, the exit code still tells what happened.
        # If standard error is systemd's journal, each line begins with the prefix that marks it as an error.
        level_prefix = journal.with_level("ERROR", "").rstrip() if text and journal.is_journal(2) else ""
        for line in filter(None, text.split("\n")):
            # Give up if descriptor 2, standard error, does not become writable in time.
            if reader_wait_s is not None and not select.select([], [2], [], reader_wait_s)[1]:
                return
            print(level_prefix, _message(f"zraft: {line}"), sep="", file=sys.stderr)


def print_note(text: str) -> None:
    """Print a note to standard error, for example that a node does not answer."""
    print(_message(f"zraft: note: {text}"), file=sys.stderr)


def print_wrapped(line: str) -> None:
    """Print a line of prose to standard output; on a terminal, wrapped at words."""
    print(_wrapped(line, sys.stdout), flush=True)


def terminal_size() -> os.terminal_size:
    """Return the size of the terminal at standard output.

    ``COLUMNS`` and ``LINES`` do not follow a resize, so they count only for a pipe, or a terminal without a size.
    """
    fallback = shutil.get_terminal_size()
    try:
        size = os.get_terminal_size(1)
    except OSError:
        return fallback
    return os.terminal_size((size.columns or fallback.columns, size.lines or fallback.lines))


def _message(text: str) -> str:
    return _wrapped(text, sys.stderr) if wraps_messages else text


def _wrapped(text: str, stream: TextIO) -> str:
    """Return a text in lines that fit a terminal. A command, path or flag stays whole; a file gets it unchanged."""
    columns = os.get_terminal_size(stream.fileno()).columns if stream.isatty() else 0
    if columns < _COLUMNS_MIN or len(text) <= columns:
        return text
    indent = " " * (len(text) - len(text.lstrip(" ")) + 2)
    glued = re.sub(_COMMAND, lambda command: command[0].replace(" ", _GLUE), text)
    lines = fill(glued, columns, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
    return lines.replace(_GLUE, " ")
